package api

import (
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"strings"
)

// This file reads the records of formats 0 to 2, which have no codes or marks.

// LastOutput precedes a container's output at the end of an app's alert or event. Viewers get only the text before it.
const LastOutput = "; last output: "

// CommandFailed precedes an error that may name a rule's program. Viewers do not get the text after it.
const CommandFailed = "cannot run the command"

// seeUnmarked is seeText for a text without marks.
func seeUnmarked(p auth.Principal, reason string) string {
	if p.Limited() {
		reason = placement.WithoutOtherApps(reason)
	}
	if !p.Confined() || may(p, auth.LogsRead) {
		return reason
	}
	reason, _, _ = strings.Cut(reason, LastOutput)
	// Podman and runc name the program after these causes.
	causes := []string{CommandFailed, "the container has no such command", "unable to start container process"}
	for _, cause := range causes {
		if before, _, found := strings.Cut(reason, cause); found {
			reason = before + cause
		}
	}
	return workload.WithoutCheckOutput(reason)
}

// legacySubject returns the app of a master's event that has no data, and whether the event quotes a container's
// output.
func legacySubject(e Event) (app string, output bool) {
	aboutApp := e.Kind == "App" || strings.HasPrefix(e.Kind, "Volume") || strings.HasPrefix(e.Kind, "Backup")
	if e.Data[workload.EventApp] != "" || !aboutApp {
		return "", false
	}
	words := strings.Fields(e.Message) // app NAME: …, or app NAME said: LINE
	if len(words) < 3 || words[0] != "app" {
		return "", false
	}
	return strings.TrimSuffix(words[1], ":"), words[2] == "said:"
}

// isLegacyEntry reports whether format 0 wrote an audit entry. Such an entry has no User and no App.
func isLegacyEntry(e auth.AuditEntry) bool { return e.Sequence == 0 && e.User == "" }

// legacyByUser reports whether an audit entry of format 0 is from a user.
func legacyByUser(e auth.AuditEntry, user string) bool {
	byRoot := user == "root" && e.Principal == auth.Local("", topology.RoleMaster).String()
	return isLegacyEntry(e) && (byRoot || e.Principal == "admin "+user)
}

// legacyOfApp reports whether an audit entry of format 0 is about an app.
func legacyOfApp(e auth.AuditEntry, app string) bool {
	return isLegacyEntry(e) && e.Action == string(auth.AppsWrite) && e.Resource == app
}
