package api

import (
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"strings"
)

// This file reads the wording of formats 0 to 2, whose records have no codes or marks.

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
