package agent

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
)

// remembering gives a board an outbox. clock is its clock at the moment.
func remembering(t testing.TB, clock *outbox.Moment) func(*Options) {
	return rememberingBy(t, func() outbox.Moment {
		clock.Up += time.Millisecond
		return outbox.Moment{Up: clock.Up, At: clock.At.Add(clock.Up), Trusted: clock.Trusted}
	})
}

func rememberingBy(t testing.TB, now func() outbox.Moment) func(*Options) {
	return func(o *Options) {
		box, err := outbox.New(outbox.Options{Dir: filepath.Join(t.TempDir(), "outbox"), Boot: "boot-1", Now: now, Linger: time.Microsecond})
		runtest.OK(t, err)
		o.Outbox, o.Moment = box, now
	}
}

func (m *fakeMaster) sequences() (out []uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.history {
		out = append(out, e.Sequence)
	}
	return out
}

func (b *board) waitSent() {
	b.t.Helper()
	runtest.Until(b.t, "an empty outbox", func() bool { return b.opts.Outbox.Stats().Waiting == 0 })
}

// waitEvent returns the first entry with a topic that reaches the master.
func (b *board) waitEvent(topic string) (found workload.Past) {
	b.t.Helper()
	b.waitMaster("the event "+topic, func(m *fakeMaster) bool {
		n := slices.IndexFunc(m.history, func(e workload.Past) bool { return e.Topic == topic })
		if n >= 0 {
			found = m.history[n]
		}
		return n >= 0
	})
	return found
}

// TestHistoryIsReplayedOnceInOrder: what happened while no master was there comes after the newest report, in order,
// each entry once although answers are lost, and the node is CatchingUp meanwhile.
func TestHistoryIsReplayedOnceInOrder(t *testing.T) {
	clock := outbox.Moment{Trusted: true}
	b := newBoard(t, remembering(t, &clock))
	lost := errors.New("the answer is lost")
	b.master.historyErr = lost
	for n := range 500 {
		b.opts.Outbox.Add(outbox.Entry{Kind: outbox.KindAudit, Message: fmt.Sprintf("%d %s", n, strings.Repeat("x", 500))})
	}
	b.start()
	b.waitMode(ModeCatchingUp)
	eventually(t, "the outbox to be on the disk", func() string {
		if s := b.opts.Outbox.Stats(); s.Unwritten > 0 {
			return fmt.Sprint(s.Unwritten, " wait for the disk")
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) { m.historyErr, m.historyLost = nil, lost })
	runtest.Until(t, "the first batch", func() bool { return len(b.master.sequences()) != 0 })
	b.master.edit(func(m *fakeMaster) { m.historyLost = nil; m.cut(lost) })
	b.waitMode(ModeOnline)
	b.waitSent()
	got := b.master.sequences()
	for n := 1; n < len(got); n++ {
		if got[n] <= got[n-1] {
			t.Fatalf("entry %d behind %d", got[n], got[n-1])
		}
	}
	b.master.mu.Lock()
	defer b.master.mu.Unlock()
	if b.master.order[0] != "report" {
		t.Errorf("the newest report was not the first: %q", b.master.order[:3])
	}
	if last := got[len(got)-1]; last < 260 {
		t.Errorf("the last entry is %d", last)
	}
}

// TestHistoryLostByMasters: what the masters had acknowledged and have lost comes
// again, in order.
func TestHistoryLostByMasters(t *testing.T) {
	clock := outbox.Moment{Trusted: true}
	b := newBoard(t, remembering(t, &clock))
	for n := range 30 {
		b.opts.Outbox.Add(outbox.Entry{Kind: outbox.KindAudit, Message: fmt.Sprint(n)})
	}
	b.start()
	settled := func() {
		t.Helper()
		b.waitMode(ModeOnline)
		b.waitSent()
	}
	settled()
	burnt := errors.New("the masters are burnt")
	b.master.edit(func(m *fakeMaster) { m.down = burnt; m.cut(burnt) })
	b.waitMode(ModeOffline)
	b.master.edit(func(m *fakeMaster) { m.down, m.cursor, m.history = nil, 10, m.history[:10] })
	settled()
	got := b.master.sequences()
	for n, sequence := range got {
		if sequence != uint64(n+1) {
			t.Fatalf("entry %d is in the place of %d", sequence, n+1)
		}
	}
	if len(got) < 30 {
		t.Errorf("%d entries", len(got))
	}
}

// TestUnacceptedHistoryIsResent: entries for which a master has no capacity are sent again.
func TestUnacceptedHistoryIsResent(t *testing.T) {
	clock := outbox.Moment{Trusted: true}
	b := newBoard(t, remembering(t, &clock))
	b.master.historyRoom = 7
	for n := range 30 {
		b.opts.Outbox.Add(outbox.Entry{Kind: outbox.KindAudit, Message: fmt.Sprint(n)})
	}
	b.start()
	b.waitMode(ModeOnline)
	b.waitSent()
	for n, got := range b.master.sequences() {
		if got != uint64(n+1) {
			t.Fatalf("entry %d is in the place of %d", got, n+1)
		}
	}
}

// TestHistoryIsRedatedWhenClockIsSet: events from before the clock was set are sent with their true time.
func TestHistoryIsRedatedWhenClockIsSet(t *testing.T) {
	clock := outbox.Moment{At: time.Unix(0, 0)}
	b := newBoard(t, remembering(t, &clock))
	b.opts.Outbox.Add(outbox.Entry{Kind: outbox.KindEvent, Topic: "Early", Message: "in 1970"})
	early := clock.Up
	set := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	clock.At, clock.Trusted = set, true
	b.online()
	if e, want := b.waitEvent("Early"), set.Add(early); !e.Trusted || !e.At.Equal(want) {
		t.Errorf("at %v, trusted %v, want %v", e.At, e.Trusted, want)
	}
}

// TestFutureHistoryIsRedated: events dated by a trusted clock that was ahead are sent with their true time, once the
// master has sent the time.
func TestFutureHistoryIsRedated(t *testing.T) {
	began, answer := time.Now(), make(chan struct{})
	var reported atomic.Bool
	b := newBoard(t, rememberingBy(t, func() outbox.Moment {
		m := outbox.Moment{Up: time.Since(began), At: time.Now(), Trusted: true}
		if !reported.Load() {
			m.At = m.At.Add(time.Hour)
		}
		return m
	}))
	b.node.observeTime = func(time.Time) { reported.Store(true) }
	b.opts.Outbox.Add(outbox.Entry{Kind: outbox.KindEvent, Topic: "Early", Message: "an hour ahead"})
	b.master.hang = answer
	b.start()
	b.waitReport("the first report", func(workload.Report) string { return "" })
	b.waitConfirm(3, "")
	close(answer)
	if e := b.waitEvent("Early"); !e.Trusted || e.At.Sub(began).Abs() > time.Minute {
		t.Errorf("at %v, trusted %v, want %v", e.At, e.Trusted, began)
	}
}

// TestCrashLoopHistoryIsBounded: a container that keeps exiting causes a bounded number of entries, but its final
// failure is always recorded.
func TestCrashLoopHistoryIsBounded(t *testing.T) {
	clock := outbox.Moment{Trusted: true}
	b := newBoard(t, remembering(t, &clock))
	b.start()
	a := b.Agent
	for n := range 200 {
		a.record("instance web", instanceEntry(workload.InstanceStatus{ID: "web", State: workload.StateBackOff, Reason: fmt.Sprint("it ended ", n)}))
	}
	a.record("failed web", instanceEntry(workload.InstanceStatus{ID: "web", State: workload.StateFailed, Reason: "given up"}))
	runtest.OK(t, b.opts.Outbox.Append(t.Context(), outbox.Entry{Kind: outbox.KindAudit}))
	all, err := b.opts.Outbox.Newest(1000)
	runtest.OK(t, err)
	count, failed := 0, false
	for _, e := range all {
		if e.Topic == topicInstance {
			count++
			failed = failed || strings.Contains(e.Message, "given up")
		}
	}
	if count > eventBurst+1 || !failed {
		t.Errorf("%d entries, final failure recorded: %v", count, failed)
	}
	if ok, quiet := a.eventLimiters.allow("instance web", a.opts.Clock.Now()+eventEvery); !ok || quiet != 200-eventBurst {
		t.Errorf("later: %v, %d were not reported", ok, quiet)
	}
}

// TestHistoryForgetsRemovedInstances: removed instances take no capacity from new ones, however many revisions a node
// has seen.
func TestHistoryForgetsRemovedInstances(t *testing.T) {
	b := newBoard(t, nil) // not running, so that only the test records instances
	a := b.newAgent()
	for n := range 2 * maxSubjects {
		id := fmt.Sprintf("shop-web-1-%08x", n)
		a.instances = map[string]recordedInstance{id: {state: workload.StateRunning}}
		if ok, _ := a.eventLimiters.allow("instance "+id, 0); !ok {
			t.Fatalf("nothing of the instance number %d is kept", n)
		}
		a.recordInstances() // it is in no plan any more
	}
	if n := len(a.eventLimiters.about); n > 0 {
		t.Errorf("%d things are remembered that are gone", n)
	}
}
