package agent

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// slowChecker is a board whose checks take their time.
type slowChecker struct {
	*checker
	hold chan struct{}
}

func (s slowChecker) Run(ctx context.Context, gate readiness.Gate) readiness.Report {
	select {
	case <-s.hold:
	case <-ctx.Done():
	}
	return s.checker.Run(ctx, gate)
}

// TestFirstReportWaitsForChecks: a node that reported itself healthy before its checks had run would become Ready.
func TestFirstReportWaitsForChecks(t *testing.T) {
	t.Parallel()
	b, hold := newBoard(t, nil), make(chan struct{})
	b.checker.set(readiness.Result{Check: "disk", Severity: readiness.SeverityError, Condition: topology.ReasonDiskPressure, Found: "full"})
	b.opts.Checker = slowChecker{b.checker, hold}
	b.start()
	b.waitConfirm(3, "") // everything else goes on
	b.master.edit(func(m *fakeMaster) {
		if len(m.reports) > 0 {
			t.Errorf("reported before the checks had run: %+v", m.reports[0])
		}
	})
	close(hold)
	b.waitReport("the first report", func(workload.Report) string { return "" })
	b.master.edit(func(m *fakeMaster) {
		if r := m.reports[0]; !r.Complete || !r.Conditions.Has(topology.ReasonDiskPressure) {
			t.Errorf("the first report: %+v", r)
		}
	})
}

// TestActiveConditionIsRecheckedSoon: an active condition is checked again soon, and a healthy node rarely.
func TestActiveConditionIsRecheckedSoon(t *testing.T) {
	t.Parallel()
	empty := readiness.Result{Check: "data_disk"}
	full := readiness.Result{Check: "data_disk", Severity: readiness.SeverityError, Condition: topology.ReasonDiskPressure}
	synctest.Test(t, func(t *testing.T) {
		board := &checker{results: []readiness.Result{full}}
		a := &Agent{opts: Options{Checker: board}}
		a.watched.done, a.examined.done = make(chan struct{}), make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- a.checkConditions(ctx) }()
		look := func(after time.Duration, pressed bool, runs int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			a.mu.Lock()
			defer a.mu.Unlock()
			if got := a.conditions.Has(topology.ReasonDiskPressure); got != pressed || board.runs != runs {
				t.Errorf("pressed %v after %d looks, want %v after %d", got, board.runs, pressed, runs)
			}
		}
		look(0, true, 1)
		board.set(empty)
		look(pressedInterval, false, 2)
		look(checkInterval-time.Second, false, 2)
		board.set(full)
		look(time.Second, true, 3)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// TestVoltageDipIsReported: the agent watches the voltage between its checks.
func TestVoltageDipIsReported(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.checker.dip = make(chan readiness.Result, 1)
	defer b.online()()
	b.checker.dip <- readiness.Result{Check: "under_voltage", Severity: readiness.SeverityWarning, Found: "too low"}
	b.waitReport("the alert", func(r workload.Report) string {
		if !slices.ContainsFunc(r.Alerts, func(a workload.Alert) bool { return a.Kind == "Readiness/under_voltage" }) {
			return fmt.Sprintf("the alerts are %+v", r.Alerts)
		}
		return ""
	})
}
