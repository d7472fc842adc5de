package agent

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store/outbox"
)

// allModes has them, the best first.
func allModes() []Mode {
	return []Mode{ModeOnline, ModeCatchingUp, ModeSuspect, ModeOffline, ModeRemoved}
}

func allSignals() []Signal {
	return []Signal{SignalAttached, SignalDoubted, SignalAssured, SignalLost, SignalCaughtUp, SignalRemoved}
}

// diagram renders the table as a Mermaid state diagram, for the documents.
func diagram() string {
	var b strings.Builder
	fmt.Fprintf(&b, "stateDiagram-v2\n    [*] --> %s\n", ModeOffline)
	for _, t := range Transitions() {
		fmt.Fprintf(&b, "    %s --> %s: %s\n", t.From, t.To, t.Signal)
		if t.Waiting != "" {
			fmt.Fprintf(&b, "    %s --> %s: %s while something waits\n", t.From, t.Waiting, t.Signal)
		}
	}
	return b.String()
}

// TestAnyCourseOfModes: whatever happens in whatever order, what a mode says
// is so.
func TestAnyCourseOfModes(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		mode, attached, doubted, removed := ModeOffline, false, false, false
		for range rapid.IntRange(1, 50).Draw(t, "signals") {
			s, waits := rapid.SampledFrom(allSignals()).Draw(t, "signal"), rapid.Bool().Draw(t, "waits")
			before := mode
			mode = mode.After(s, waits)
			switch s {
			case SignalRemoved:
				removed = true
			case SignalAttached:
				attached = true
			case SignalLost:
				attached, doubted = false, false
			case SignalDoubted:
				doubted = attached
			case SignalAssured:
				doubted = false
			}
			said := fmt.Sprintf("%s, %s, waiting %v: %s", before, s, waits, mode)
			switch {
			case removed != (mode == ModeRemoved):
				t.Fatal(said + ": removed is the end, and nothing else is")
			case removed:
				continue
			case attached != mode.Attached():
				t.Fatalf("%s: attached %v", said, attached)
			case doubted != (mode == ModeSuspect):
				t.Fatalf("%s: doubted %v", said, doubted)
			case s == SignalCaughtUp && mode == ModeCatchingUp:
				t.Fatal(said + ": nothing waits any more")
			case mode == ModeCatchingUp && before != mode && !waits:
				t.Fatal(said + ": nothing waited")
			}
		}
	})
}

// TestAllowsCoversEveryModeAndOperation: each pair is decided and documented, and an unknown mode or operation is none.
func TestAllowsCoversEveryModeAndOperation(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("../../docs/dev/offline.md")
	runtest.OK(t, err)
	for op, want := range map[Operation]string{OperationHistory: "Online CatchingUp", OperationNeighbour: "Offline"} {
		var allowed []string
		row := "\n| " + string(op)
		for _, m := range allModes() {
			word := " | –"
			if m.Allows(op) {
				allowed = append(allowed, string(m))
				word = " | yes"
			}
			row += word
		}
		if got := strings.Join(allowed, " "); got != want {
			t.Errorf("%s is allowed in %s, want %s", op, got, want)
		}
		if !strings.Contains(string(b), row+" |\n") {
			t.Errorf("docs/dev/offline.md lacks the row %s |", row)
		}
	}
	if Mode("x").Allows(OperationHistory) || ModeOnline.Allows("x") {
		t.Error("an unknown mode or operation is allowed")
	}
}

// TestOfflinePageMatchesModeTables holds docs/dev/offline.md to the tables.
func TestOfflinePageMatchesModeTables(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("../../docs/dev/offline.md")
	runtest.OK(t, err)
	page := string(b)
	if !strings.Contains(page, "```mermaid\n"+diagram()+"```\n") {
		t.Errorf("the diagram of docs/dev/offline.md is not the table's; put this in:\n```mermaid\n%s```", diagram())
	}
	for _, m := range allModes() {
		if !strings.Contains(page, "| `"+string(m)+"` | ") {
			t.Errorf("mode %s has no row", m)
		}
	}
	for _, s := range allSignals() {
		if !strings.Contains(page, "| "+string(s)+" | ") {
			t.Errorf("signal %s has no row", s)
		}
	}
}

// TestCatchingUpReportsWaitingEntries: what waits is said while it does, and a doubt in between
// changes neither that nor since when the node is attached.
func TestCatchingUpReportsWaitingEntries(t *testing.T) {
	t.Parallel()
	b := newBoard(t, remembering(t, &outbox.Moment{Trusted: true}))
	b.master.historyErr = errors.New("the disk is full")
	b.online(ModeCatchingUp)
	s := b.Status()
	if s.Waiting == 0 || s.Master != "10.0.0.1:7443" || s.Reason != "" {
		t.Errorf("status = %+v, want waiting entries, master 10.0.0.1:7443 and no reason", s)
	}
	since := s.Since
	hang := make(chan struct{})
	b.master.edit(func(m *fakeMaster) { m.hang = hang })
	b.CheckMaster()
	b.waitMode(ModeSuspect)
	if s := b.Status(); s.Master != "10.0.0.1:7443" || s.Reason == "" {
		t.Errorf("in doubt: %+v", s)
	}
	b.master.edit(func(m *fakeMaster) { m.hang = nil })
	close(hang)
	b.waitMode(ModeCatchingUp)
	b.master.edit(func(m *fakeMaster) { m.historyErr = nil })
	b.waitMode(ModeOnline)
	if s := b.Status(); !s.Since.Equal(since) || s.Reason != "" {
		t.Errorf("since %s, %+v", since, s)
	}
}

// TestSuspicionsAreNotReported: on a bad link there are many, and what matters is how they end.
func TestSuspicionsAreNotReported(t *testing.T) {
	t.Parallel()
	var reported atomic.Int64
	b := newBoard(t, func(o *Options) {
		o.Node.(*testNode).onEvent = func(kind, _ string) {
			if kind == "Mode" {
				reported.Add(1)
			}
		}
		o.Now = func() time.Time { return time.Unix(1, 0) }
	})
	b.Agent = b.newAgent()
	b.applySignal(SignalAttached, "10.0.0.1:7443", nil)
	for range 10 {
		b.applySignal(SignalDoubted, "", nil)
		b.applySignal(SignalAssured, "", nil)
	}
	if n := reported.Load(); n != 1 || b.Status().Mode != ModeOnline {
		t.Errorf("%d things said, %+v", n, b.Status())
	}
	b.applySignal(SignalDoubted, "", nil)
	b.applySignal(SignalLost, "", errors.New("silence"))
	if n := reported.Load(); n != 2 || b.Status().Mode != ModeOffline || b.Status().Reason != "silence" || b.Status().Master != "" {
		t.Errorf("%d things said, %+v", n, b.Status())
	}
}
