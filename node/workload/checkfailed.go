package workload

import (
	"fmt"
	"strings"
)

// checkFailed begins the reason of an instance that is ill. Nodes of format 0 write it too, and it is stored within the
// reasons of rollouts and within events, so that it must stay as it is.
const checkFailed = "its health check failed "

// CheckFailed is the reason of an instance whose health check has failed so many times in a row, with what the check wrote.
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

// WithoutCheckOutput ends a text that has a reason of CheckFailed before what the check wrote.
func WithoutCheckOutput(text string) string {
	before, after, found := strings.Cut(text, checkFailed)
	if !found {
		return text
	}
	times, _, _ := strings.Cut(after, ": ")
	return before + checkFailed + times
}
