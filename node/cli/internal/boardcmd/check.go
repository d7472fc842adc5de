package boardcmd

import (
	"fmt"
	"io"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/readiness"
)

// checkOutput is the output of `piccolo check -o json`.
type checkOutput struct {
	readiness.Report
	// Ready is false if an error prevents this board from joining or, if it has joined, from being Ready.
	Ready bool `json:"ready"`
	// Fixes is set only with --fix.
	Fixes []readiness.FixResult `json:"fixes,omitempty"`
}

// CheckCommand returns `piccolo check`.
func (a *Commands) CheckCommand() kit.Command {
	return kit.Command{
		Path:  "check",
		Usage: "check whether this machine meets the requirements for a node",
		Help: "Errors prevent a board from joining and a node from being Ready; warnings do not. " +
			"Exits with 5 if there is an error.",
		Examples: []string{
			"piccolo check",
			"piccolo check --master 10.0.0.1",
			"piccolo check --fix",
			"piccolo check -o json",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "fix", Usage: "apply the fixes that are safe"},
			&ucli.StringFlag{Name: "master", Usage: "also check that `MASTER[:PORT]` is reachable"},
		},
		Local: func(c *ucli.Context) error {
			master := c.String("master")
			if c.IsSet("master") {
				if err := kit.CheckMaster(master); err != nil {
					return err
				}
			}
			report, fixes, err := a.Machine.Check(c.Context, a.NodeOptions(), preflight.CheckOptions{
				Master:  master,
				Fix:     c.Bool("fix"),
				Waiting: a.printWaiting,
			})
			if err != nil {
				return err
			}
			answer := checkOutput{report, report.Worst() != readiness.SeverityError, fixes}
			if err := a.Print(answer, func(w io.Writer) { a.checkPage(w, answer) }); err != nil {
				return err
			}
			if !answer.Ready {
				return kit.ExitCode(api.KindUnavailable.Codes().Exit)
			}
			return nil
		},
	}
}

// printWaiting prints the reason why the checks are delayed.
func (a *Commands) printWaiting(text string) {
	a.Notef("%s", display.Sanitize(strings.ToUpper(text[:1])+text[1:]))
}

func (a *Commands) checkPage(w io.Writer, answer checkOutput) {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"CHECK", "RESULT", "FOUND"},
		Tint:    map[int]func(string) display.Color{1: display.SeverityColor},
	}
	for _, r := range answer.Results {
		g.Add(r.Check, string(r.Severity), r.Found)
	}
	g.Write(w)
	a.printFixes(w, answer)
	reported := false
	for _, f := range answer.Fixes {
		if f.Outcome != readiness.OutcomeApplied && f.Outcome != readiness.OutcomeFailed {
			continue // manual fixes are listed above
		}
		reported = true
		line := fmt.Sprintf("%s: %s", f.Outcome, f.Detail)
		if f.RebootNeeded {
			line += " (takes effect after a reboot)"
		}
		fmt.Fprintf(w, "Fix %s: %s\n", f.Check, display.Sanitize(line))
	}
	if !reported && len(answer.Fixes) > 0 {
		fmt.Fprintln(w, "None of these problems can be fixed automatically.")
		reported = true
	}
	if reported {
		fmt.Fprintln(w)
	}
	member := answer.Gate == readiness.GateRunning
	switch {
	case !answer.Ready && member:
		fmt.Fprintln(w, a.Paint(display.Red, "This node is NotReady until the errors are fixed."))
	case !answer.Ready:
		fmt.Fprintln(w, a.Paint(display.Red, "This board cannot join yet."))
	case !answer.Worst().Bad():
		fmt.Fprintln(w, a.Paint(display.Green, "All checks passed."))
	case member:
		fmt.Fprintln(w, a.Paint(display.Yellow, "This node can keep running, but review the warnings."))
	default:
		fmt.Fprintln(w, a.Paint(display.Yellow, "This board can join, but review the warnings."))
	}
}

func (a *Commands) printFixes(w io.Writer, answer checkOutput) {
	head := "\nTo fix:\n"
	fixable := false
	for _, r := range answer.Results {
		if !r.Severity.Bad() || r.Mend == "" {
			continue
		}
		line := r.Mend
		if r.RebootNeeded {
			line += " (then reboot)"
		}
		fmt.Fprintf(w, "%s  %s: %s\n", head, r.Check, display.Sanitize(line))
		head = ""
		fixable = fixable || r.Fix != ""
	}
	if fixable && answer.Fixes == nil {
		fmt.Fprintln(w, "  (run `piccolo check --fix` to apply the safe fixes)")
	}
	fmt.Fprintln(w)
}
