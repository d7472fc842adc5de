package readiness

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// Gate is the stage at which checks run.
type Gate string

const (
	// GateJoin runs before a board joins. Any error rejects the board.
	GateJoin Gate = "join"
	// GateStart runs when a node's daemon starts. All errors are downgraded to warnings.
	GateStart Gate = "start"
	// GateRunning runs periodically on a running node. Its errors carry a Condition and block nothing.
	GateRunning Gate = "running"
)

// Severity classifies a Result.
type Severity string

const (
	// SeverityOK means that the check passed.
	SeverityOK Severity = "ok"
	// SeveritySkipped means that the check did not run because it lacked input.
	SeveritySkipped Severity = "skipped"
	// SeverityWarning is reported but blocks nothing.
	SeverityWarning Severity = "warning"
	// SeverityError rejects the board at GateJoin, and raises a node condition at GateRunning.
	SeverityError Severity = "error"
)

// rank orders severities; an unknown one counts as an error.
func (s Severity) rank() int {
	switch s {
	case SeverityOK, SeveritySkipped:
		return 0
	case SeverityWarning:
		return 1
	}
	return 2
}

// Bad reports whether s is a warning or an error.
func (s Severity) Bad() bool { return s.rank() > 0 }

// atMost returns s capped at limit.
func (s Severity) atMost(limit Severity) Severity {
	if s.rank() > limit.rank() {
		return limit
	}
	return s
}

// Result is the outcome of one check.
type Result struct {
	// Check is the check's name; the list is in docs/readiness.md.
	Check string `json:"check"`
	// Severity is the severity at the report's gate.
	Severity Severity `json:"severity"`
	// Found describes the finding, including the measured value and its limit.
	Found string `json:"found"`
	// Mend describes the remedy. It is empty if none is needed.
	Mend string `json:"mend,omitempty"`
	// Fix is the remedy that Checker.Fix can apply. It is empty if there is no automatic fix.
	Fix FixID `json:"fix,omitempty"`
	// RebootNeeded is set if the remedy takes effect only after a reboot.
	RebootNeeded bool `json:"reboot_needed,omitempty"`
	// Condition is the reason for NotReady that this result raises. It is
	// set at GateRunning only, and only if Severity is error or Hold is true.
	Condition topology.Reason `json:"condition,omitempty"`
	// Hold means that Condition keeps its previous state, because the value is between the two thresholds. If Condition
	// is empty, the check was inconclusive and all of its conditions keep their state.
	Hold bool `json:"hold,omitempty"`
	// timedOut is set if the check hit its deadline.
	timedOut bool
}

// Report holds the results of one run of a gate.
type Report struct {
	// Gate is the gate that was run.
	Gate Gate `json:"gate"`
	// At is the start of the run by the board's own clock, which may be wrong.
	At time.Time `json:"at"`
	// Results has one entry per check, in the order of the table.
	Results []Result `json:"results"`
}

// Over returns the results of below, each replaced by r's result for the same check if r has one. Gate and At come from
// r.
func (r Report) Over(below Report) Report {
	out := Report{Gate: r.Gate, At: r.At, Results: []Result{}}
	for _, res := range below.Results {
		if i := slices.IndexFunc(r.Results, func(own Result) bool { return own.Check == res.Check }); i >= 0 {
			res = r.Results[i]
		}
		out.Results = append(out.Results, res)
	}
	return out
}

// Blocking returns the results that reject the board, which are the errors of GateJoin. Other gates have none.
func (r Report) Blocking() []Result {
	if r.Gate != GateJoin {
		return nil
	}
	var out []Result
	for _, res := range r.Results {
		if res.Severity == SeverityError {
			out = append(out, res)
		}
	}
	return out
}

// Worst returns the highest severity in the report, or SeverityOK if the report is empty.
func (r Report) Worst() Severity {
	worst := SeverityOK
	for _, res := range r.Results {
		if res.Severity.rank() > worst.rank() {
			worst = res.Severity
		}
	}
	return worst
}

// Err returns nil if nothing blocks, else an error that wraps ErrNotReady and
// lists each blocking result with its remedy, one per line.
func (r Report) Err() error {
	blocking := r.Blocking()
	if len(blocking) == 0 {
		return nil
	}
	lines := make([]string, len(blocking))
	for i, res := range blocking {
		lines[i] = fmt.Sprintf("%s: %s", res.Check, res.Found)
		if res.Mend != "" {
			lines[i] += ". To fix it: " + res.Mend
		}
	}
	return fmt.Errorf("%w:\n  %s", ErrNotReady, strings.Join(lines, "\n  "))
}

// Conditions returns the reasons that are active after report, given those that were active before. It is a pure
// function, so the caller keeps the state.
//
// An error raises its reason, and a held reason keeps its previous state. Any other reason that the report's checks
// cover is cleared. Reasons that they do not cover pass through unchanged. Only GateRunning reports have any effect.
func Conditions(active topology.Reasons, report Report) topology.Reasons {
	if report.Gate != GateRunning {
		return active.With()
	}
	raised := topology.Reasons{}
	held := topology.Reasons{}
	covered := topology.Reasons{}
	for _, res := range report.Results {
		covered = covered.With(coveredBy(res.Check)...)
		switch {
		case res.Hold && res.Condition == "":
			held = held.With(coveredBy(res.Check)...)
		case res.Condition == "":
		case res.Hold:
			held = held.With(res.Condition)
		default:
			raised = raised.With(res.Condition)
		}
	}
	cleared := covered.Without(held...)
	return raised.With(active.Without(cleared...)...)
}
