package clustercmd

import (
	"fmt"
	"io"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
)

// maxProblems limits the list so that the page fits on one screen.
const maxProblems = 10

func (a *Commands) problemLines(w io.Writer, problems []api.StatusProblem, now time.Time) {
	if len(problems) == 0 {
		return
	}
	fmt.Fprintf(w, "\nProblems:\n")
	for i, p := range problems {
		if i == maxProblems && !a.Wide() {
			fmt.Fprintf(w, "  … and %d more (-o wide)\n", len(problems)-i)
			return
		}
		text := p.Message
		if p.NodeName != "" {
			text = p.NodeName + ": " + text
		}
		if !p.Since.IsZero() {
			text += " (" + display.Ago(p.Since, now) + ")"
		}
		severity := display.Sanitize(string(p.Severity))
		fmt.Fprintf(w, "  %s %s\n", a.Paint(display.SeverityColor(severity), severity), display.Sanitize(text))
		for _, detail := range p.Details {
			fmt.Fprintf(w, "    %s\n", display.Sanitize(detail))
		}
		if p.Hint != "" {
			fmt.Fprintf(w, "    try: %s\n", display.Sanitize(p.Hint))
		}
	}
}
