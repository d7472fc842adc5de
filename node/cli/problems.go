package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/listening"
	"piccolo.io/piccolo/node/workload"
)

// maxProblems limits the list so that the page fits on one screen.
const maxProblems = 10

func (a *app) problemLines(w io.Writer, problems []api.StatusProblem, now time.Time) {
	if len(problems) == 0 {
		return
	}
	fmt.Fprintf(w, "\nProblems:\n")
	for i, p := range problems {
		if i == maxProblems && !a.wide() {
			fmt.Fprintf(w, "  … and %d more (-o wide)\n", len(problems)-i)
			return
		}
		text := p.Message
		if p.NodeName != "" {
			text = p.NodeName + ": " + text
		}
		if !p.Since.IsZero() {
			text += " (" + ago(p.Since, now) + ")"
		}
		severity := sanitize(string(p.Severity))
		fmt.Fprintf(w, "  %s %s\n", a.paint(severityColor(severity), severity), sanitize(text))
		for _, detail := range p.Details {
			fmt.Fprintf(w, "    %s\n", sanitize(detail))
		}
		if p.Hint != "" {
			fmt.Fprintf(w, "    try: %s\n", sanitize(p.Hint))
		}
	}
}

// portCheckTimeout ends the client's retries, because the command has already done its work.
const portCheckTimeout = 2 * time.Second

// portWarnings warns about the published ports of an app on which nothing listens.
func (a *app) portWarnings(ctx context.Context, conn *client.HTTP, app api.AppDetail) {
	forPeople := a.format() == "table" || a.wide()
	if !forPeople || len(app.Endpoints) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, portCheckTimeout)
	defer cancel()
	problems, _ := listening.Check.Call(ctx, conn, app.Name) // an older master cannot check them
	for _, p := range problems {
		switch text := sanitize(p.Message + "; " + p.Hint); {
		case p.Severity != workload.SeverityInfo:
			a.warnings([]string{text})
		case a.remarks != nil:
			a.remarks.note(text)
		default:
			a.notef("note: %s", text)
		}
	}
}
