package workload

import (
	"fmt"
	"strings"
)

// checkFailed is the prefix of an unhealthy instance's reason. It must not change: format 0 nodes also write it, and it
// is stored in rollout reasons and events.
const checkFailed = "its health check failed "

// CheckFailed returns the reason for an instance whose health check failed the given number of consecutive times,
// followed by the check's output.
func CheckFailed(times int, output string) string {
	reason := checkFailed + "once"
	if times != 1 {
		reason = fmt.Sprintf("%s%d times in a row", checkFailed, times)
	}
	if output != "" {
		reason += ": " + output
	}
	return reason
}

// WithoutCheckOutput truncates a text that contains a CheckFailed reason before the check's output.
func WithoutCheckOutput(text string) string {
	before, after, found := strings.Cut(text, checkFailed)
	if !found {
		return text
	}
	times, _, _ := strings.Cut(after, ": ")
	return before + checkFailed + times
}
