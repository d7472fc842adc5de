package workload

import "strings"

// This file reads the wording of formats 0 to 2, whose records have no codes or marks.

// These words are in old and new records.
const (
	checkFailed = "its health check failed "
	cannotMove  = " and cannot move: "
)

var legacyCodes = []struct {
	words string
	whole bool
	code  ReasonCode
}{
	{"stopped locally", true, ReasonStoppedLocally},
	{"stopped while its node is in Maintenance", true, ReasonMaintenance},
	{"stopped to make room for a service with a higher priority", true, ReasonDisplaced},
	{"its node's daemon is stopped; the container keeps running", true, ReasonDaemonStopped},
	{cannotMove, false, ReasonCannotMove},
	{"insufficient memory", false, ReasonNoRoom},
	{"insufficient CPU", false, ReasonNoRoom},
	{"the registry cannot be reached", false, ReasonPullNoRegistry},
	{"the registry allows no more pulls for now", false, ReasonPullLimit},
	{"the registry's certificate is not trusted", false, ReasonPullBadTLS},
	{"no such image", false, ReasonPullNotFound},
	{"the registry does not allow it", false, ReasonPullUnauthorized},
	{"pull image ", false, ReasonPullFailed},
}

// withLegacyCode derives a code for a text that has neither a code nor marks.
func withLegacyCode(t Text) Text {
	if t.Plain == "" || t.Code != "" || t.Marks != "" {
		return t
	}
	for _, l := range legacyCodes {
		if t.Plain == l.words || !l.whole && strings.Contains(t.Plain, l.words) {
			t.Code = l.code
			break
		}
	}
	return t
}

// IsImageUpdate reports whether an update rule created the revision.
func (a App) IsImageUpdate() bool {
	return a.ReasonCode == ReasonImageUpdate || a.ReasonCode == "" && strings.HasPrefix(a.Reason, "update ")
}

// CheckFailed is like Unhealthy, but does not mark the output.
func CheckFailed(times int, output string) string { return Unhealthy(times, output).Plain }

// WithoutCheckOutput truncates a text that contains a CheckFailed reason before the check's output.
func WithoutCheckOutput(text string) string {
	before, after, found := strings.Cut(text, checkFailed)
	if !found {
		return text
	}
	times, _, _ := strings.Cut(after, ": ")
	return before + checkFailed + times
}
