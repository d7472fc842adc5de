package board

import "strings"

// This file reads the answers of nodes before format 5, whose outcomes have neither Busy nor Unstarted.

// legacyBusy reports whether such a node has refused an order because it is already running the rule.
func legacyBusy(err error) bool {
	return err != nil && strings.Contains(err.Error(), "is already running on")
}

// legacyUnstarted reports whether the job was stopped on such a node before the run began.
func legacyUnstarted(o outcome) bool { return o.Error == "stopped before it started" }
