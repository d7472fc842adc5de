package cli

import (
	"fmt"
	"io"
	"net"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// checkOutput is the output of `piccolo check -o json`.
type checkOutput struct {
	readiness.Report
	// Ready is false if an error prevents this board from joining or, if it has joined, from being Ready.
	Ready bool `json:"ready"`
	// Fixes is set only with --fix.
	Fixes []readiness.FixResult `json:"fixes,omitempty"`
}

func (a *app) checkCommand() command {
	return command{
		path: "check", usage: "check whether this machine meets the requirements for a node",
		help:     "Errors prevent a board from joining and a node from being Ready; warnings do not. Exits with 5 if there is an error.",
		examples: []string{"piccolo check", "piccolo check --master 10.0.0.1", "piccolo check --fix", "piccolo check -o json"},
		flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "fix", Usage: "apply the fixes that are safe"},
			&ucli.StringFlag{Name: "master", Usage: "also check that `MASTER[:PORT]` is reachable"},
		},
		local: func(c *ucli.Context) error {
			master := c.String("master")
			if c.IsSet("master") {
				if err := checkMaster(master); err != nil {
					return err
				}
			}
			report, fixes, err := a.machine.check(c.Context, a.nodeOptions(), preflight.CheckOptions{Master: master, Fix: c.Bool("fix"), Waiting: a.waiting})
			if err != nil {
				return err
			}
			answer := checkOutput{report, report.Worst() != readiness.SeverityError, fixes}
			if err := a.print(answer, func(w io.Writer) { a.checkPage(w, answer) }); err != nil {
				return err
			}
			if !answer.Ready {
				return exitCode(api.KindUnavailable.Codes().Exit)
			}
			return nil
		},
	}
}

// waiting prints the reason why the checks are delayed.
func (a *app) waiting(text string) { a.notef("%s", sanitize(strings.ToUpper(text[:1])+text[1:])) }

// checkMaster accepts HOST, IP, [IP], HOST:PORT and [IP]:PORT.
func checkMaster(master string) error {
	bad := func(why string) error {
		return api.Invalidf("invalid master %q: %s", topology.Shorten(master), why).WithHint("use an address such as 10.0.0.1, board-1.lan or 10.0.0.1:7443")
	}
	if strings.Contains(master, "/") {
		return bad("must be a host, not a URL")
	}
	host, port := master, ""
	if h, p, err := net.SplitHostPort(master); err == nil {
		host, port = h, p
		if err := checkPort(port); err != nil {
			return bad(err.Error())
		}
	} else if inner, ok := strings.CutPrefix(master, "["); ok && strings.HasSuffix(inner, "]") && strings.Contains(inner, ":") {
		host = strings.TrimSuffix(inner, "]")
	} else if strings.Count(master, ":") == 1 || strings.ContainsAny(master, "[]") {
		return bad("the port is missing or not a number")
	}
	switch {
	case host == "":
		return bad("the host is missing")
	case len(host) > 253:
		return bad("the host name is longer than 253 characters")
	case net.ParseIP(strings.SplitN(host, "%", 2)[0]) != nil:
		return nil
	case strings.ContainsFunc(host, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '.' || r == '_')
	}):
		return bad("must be an IP address or a host name")
	}
	return nil
}

func (a *app) checkPage(w io.Writer, answer checkOutput) {
	g := &grid{app: a, head: []string{"CHECK", "RESULT", "FOUND"}, tint: map[int]func(string) color{1: severityColor}}
	for _, r := range answer.Results {
		g.add(r.Check, string(r.Severity), r.Found)
	}
	g.write(w)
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
		fmt.Fprintf(w, "Fix %s: %s\n", f.Check, sanitize(line))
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
		fmt.Fprintln(w, a.paint(red, "This node is NotReady until the errors are fixed."))
	case !answer.Ready:
		fmt.Fprintln(w, a.paint(red, "This board cannot join yet."))
	case !answer.Worst().Bad():
		fmt.Fprintln(w, a.paint(green, "All checks passed."))
	case member:
		fmt.Fprintln(w, a.paint(yellow, "This node can keep running, but review the warnings."))
	default:
		fmt.Fprintln(w, a.paint(yellow, "This board can join, but review the warnings."))
	}
}

func (a *app) printFixes(w io.Writer, answer checkOutput) {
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
		fmt.Fprintf(w, "%s  %s: %s\n", head, r.Check, sanitize(line))
		head = ""
		fixable = fixable || r.Fix != ""
	}
	if fixable && answer.Fixes == nil {
		fmt.Fprintln(w, "  (run `piccolo check --fix` to apply the safe fixes)")
	}
	fmt.Fprintln(w)
}
