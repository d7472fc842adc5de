package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// logbook keeps what an agent logs.
type logbook struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logbook) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// lines that hold a text.
func (l *logbook) lines(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(strings.Split(l.b.String(), "\n"), func(s string) bool { return !strings.Contains(s, text) })
}

// dialled waits for so many more attempts to reach a master.
func (b *board) dialled(more int) {
	b.t.Helper()
	from := 0
	b.master.edit(func(m *fakeMaster) { from = len(m.dials) })
	eventually(b.t, "further attempts", func() (problem string) {
		b.Retry()
		b.master.edit(func(m *fakeMaster) {
			if len(m.dials) < from+more {
				problem = fmt.Sprintf("%d of %d", len(m.dials)-from, more)
			}
		})
		return problem
	})
}

// TestOutcomesAreLoggedOncePerKind: the first one, each of another kind, and none twice because a port or a time
// differs.
func TestOutcomesAreLoggedOncePerKind(t *testing.T) {
	t.Parallel()
	log := &logbook{}
	b := newBoard(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	b.master.down = errRefusedDial
	port := 0
	connect := b.opts.Connect
	b.opts.Connect = func(ctx context.Context, address string) (Uplink, string, error) {
		link, own, err := connect(ctx, address)
		if err != nil {
			port++
			err = fmt.Errorf("dial from port %d: %w", port, err)
		}
		return link, own, err
	}
	b.start()
	b.dialled(5)
	if got := log.lines("agent is"); len(got) != 1 || !strings.Contains(got[0], "level=WARN msg=\"agent is Offline\"") || !strings.Contains(got[0], "connection refused") {
		t.Errorf("after one kind of outcome: %q", got)
	}
	b.master.edit(func(m *fakeMaster) { m.down = errors.New("no route to host") })
	b.dialled(5)
	if got := log.lines("agent is"); len(got) != 2 || !strings.Contains(got[1], "still Offline") || !strings.Contains(got[1], "no route") {
		t.Errorf("after another kind: %q", got)
	}
	for i := range 3 * maxLoggedReasons { // a peer that says something new each time
		b.master.edit(func(m *fakeMaster) { m.down = errors.New("because " + strings.Repeat("x", i)) })
		b.dialled(2)
	}
	if got := log.lines("agent is"); len(got) != maxLoggedReasons {
		t.Errorf("%d lines, at most %d are allowed: %q", len(got), maxLoggedReasons, got)
	}
	b.master.edit(func(m *fakeMaster) { m.down = nil })
	b.Retry()
	b.waitMode(ModeOnline)
}

// TestRefusedIdentityIsAnError, with what to do, once.
func TestRefusedIdentityIsAnError(t *testing.T) {
	t.Parallel()
	log := &logbook{}
	b := newBoard(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	b.master.refuses = fmt.Errorf("refuse node kitchen: %w", topology.ErrIdentityInUse)
	b.start()
	b.dialled(4)
	if got := log.lines("level=ERROR"); len(got) != 1 || !strings.Contains(got[0], "in use by another machine") || !strings.Contains(got[0], "piccolo status") {
		t.Errorf("logged errors = %q, want one that mentions another machine and `piccolo status`", got)
	}
	if code := b.Status().Code; code != workload.ReasonIdentityInUse {
		t.Errorf("got the code %q", code)
	}
}

func TestNodeEventsAreReportedAtOnce(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var reported []string
	b := newBoard(t, func(o *Options) {
		o.Node.(*testNode).onEvent = func(kind, message string) {
			mu.Lock()
			defer mu.Unlock()
			reported = append(reported, kind+" "+message)
		}
	})
	wait := func(text string) {
		t.Helper()
		eventually(t, text, func() string {
			mu.Lock()
			defer mu.Unlock()
			if !slices.ContainsFunc(reported, func(s string) bool { return strings.HasPrefix(s, text) }) {
				return strings.Join(reported, "\n")
			}
			return ""
		})
	}
	b.online()
	wait("Mode Online: attached to 10.0.0.1:7443")
	b.podman.Service(t, podmantest.ServiceKill)
	wait("Podman Podman is not responding: ")
	b.podman.Service(t, podmantest.ServiceStart)
	wait("Podman Podman is responding again")
	b.master.edit(func(m *fakeMaster) { m.down = errRefusedDial; m.cut(errors.New("connection reset by peer")) })
	wait("Mode Offline: session with master 10.0.0.1:7443: connection reset by peer")
	b.master.edit(func(m *fakeMaster) { m.down, m.refuses = nil, topology.ErrRemoved })
	b.Retry()
	wait("Mode Removed: ")
}

// TestAsOfIsLastContact: AsOf is the time of the masters' last response, not the time when their loss was detected.
func TestAsOfIsLastContact(t *testing.T) {
	t.Parallel()
	clock := &handClock{now: time.Hour}
	pass := func(d time.Duration) time.Time {
		clock.pass(d)
		return time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC).Add(clock.Now())
	}
	b := newBoard(t, func(o *Options) { o.Clock, o.Now = clock, func() time.Time { return pass(0) } })
	stop := b.online()
	hang := make(chan struct{})
	defer close(hang)
	later := pass(time.Minute)
	b.master.notify(workload.Notice{PlanRevision: 3})
	eventually(t, "the notice advances AsOf", func() string {
		if got := b.View().AsOf; !got.Equal(later) {
			return got.String()
		}
		return ""
	})
	// Until the connection is closed, the answer to a report may still come, which also counts as contact.
	b.master.edit(func(m *fakeMaster) { m.hang, m.down, m.onClose = hang, errRefusedDial, func() { pass(time.Minute) } })
	b.CheckMaster()
	b.waitMode(ModeOffline)
	if got := b.View().AsOf; !got.Equal(later) {
		t.Errorf("AsOf = %s, want the last contact at %s", got, later)
	}
	stop()
	again, err := New(b.opts)
	if err != nil || !again.View().AsOf.Equal(later) {
		t.Errorf("stored AsOf = %s, %v; want the last contact at %s", again.View().AsOf, err, later)
	}
}

// TestDoubtDoesNotQueue: a sign of life that is on its way already, with all
// its time, does not delay the check of whether the master is alive.
func TestDoubtDoesNotQueue(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	hang := make(chan struct{})
	defer close(hang)
	b.master.edit(func(m *fakeMaster) { m.hang, m.beats, m.down = hang, nil, errRefusedDial })
	wake.Up(b.wake.interval) // the regular one
	b.waitMaster("the regular heartbeat", func(m *fakeMaster) bool { return len(m.beats) >= 1 })
	b.CheckMaster()
	b.waitMaster("a second heartbeat", func(m *fakeMaster) bool { return len(m.beats) >= 2 })
	b.waitMode(ModeOffline)
}

func TestRoundTenthsKeepsOneDecimal(t *testing.T) {
	t.Parallel()
	for in, want := range map[float64]float64{91.00502512562836: 91, 0.05: 0.1, 0: 0, 12.34: 12.3} {
		if got := roundTenths(in); got != want {
			t.Errorf("%v: %v, want %v", in, got, want)
		}
	}
}

// Once a master has admitted the node, a later disconnection is reported with its own cause.
func TestRefusalIsForgottenOnceOnline(t *testing.T) {
	t.Parallel()
	log := &logbook{}
	b := newBoard(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	b.master.refuses = topology.ErrUnknownNode
	b.start()
	eventually(t, "the refusal", func() string {
		if s := b.Status(); !strings.Contains(s.Reason, "do not know this node") || s.Code != workload.ReasonUnknownNode {
			return s.Reason
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) { m.refuses = nil })
	b.waitMode(ModeOnline)
	b.master.edit(func(m *fakeMaster) { m.down = errRefusedDial; m.cut(errors.New("the power is gone")) })
	eventually(t, "the reason", func() string {
		if len(log.lines("the power is gone")) == 0 {
			return strings.Join(log.lines("Offline"), "; ")
		}
		return ""
	})
}

// TestMasterResponseIsPreferredReason: a master's response is a more useful reason than the failure to reach other
// masters.
func TestMasterResponseIsPreferredReason(t *testing.T) {
	unknown, refused := fmt.Errorf("attach: %w", topology.ErrUnknownNode), errors.New("connection refused")
	var w answer
	for i, step := range []struct{ err, want error }{
		{refused, refused}, {unknown, unknown}, {refused, unknown}, {unknown, unknown},
		{refused, unknown}, {refused, unknown}, {refused, unknown}, {refused, unknown}, {refused, refused}, {refused, refused},
	} {
		if got := w.over(step.err, 2); got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}

// TestSinceFollowsTheClock: a board that boots in 1970 learns the time from its master,
// and is online since then anyway. What it has noted before is of that day, too.
func TestSinceFollowsTheClock(t *testing.T) {
	t.Parallel()
	var behind atomic.Int64
	behind.Store(int64(50 * 365 * 24 * time.Hour))
	b := newBoard(t, func(o *Options) {
		o.Now = func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) }
		o.Node.(*testNode).observeTime = func(time.Time) { behind.Store(0) }
	})
	b.checker.set(readiness.Result{Check: "clock", Severity: readiness.SeverityWarning, Found: "it is in 1976"})
	b.master.down = errRefusedDial
	b.start()
	eventually(t, "an alert of that time", func() string {
		if list := b.Alerts(); len(list) != 1 || time.Since(list[0].RaisedAt) < time.Hour {
			return fmt.Sprintf("%+v", list)
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) { m.down = nil })
	b.Retry()
	eventually(t, "it is online since a moment ago", func() string {
		if s := b.Status(); time.Since(s.Since) > time.Minute {
			return "since " + s.Since.String()
		}
		if list := b.Alerts(); len(list) != 1 || time.Since(list[0].RaisedAt) > time.Minute {
			return fmt.Sprintf("%+v", list)
		}
		if v, err := cache.Load[workload.View](b.disk, viewName); err != nil || time.Since(v.Value.AsOf) > time.Minute {
			return fmt.Sprintf("kept is a view of %s, %v", v.Value.AsOf, err)
		}
		return ""
	})
}

// TestCompletedJoinSurvivesPowerCut: after a power cut, the saved view alone shows that a node has finished joining,
// and that a master has finished fetching the data.
func TestCompletedJoinSurvivesPowerCut(t *testing.T) {
	t.Parallel()
	of := func(n topology.Node) string { return membership(workload.View{Nodes: []topology.Node{n}}) }
	at := func(s topology.NodeStatus) string { return of(topology.Node{ID: "n-1", Status: s}) }
	if of(topology.Node{Seat: topology.SeatJoining}) == of(topology.Node{Seat: topology.SeatStandby}) {
		t.Error("that a master has fetched the data is not kept")
	}
	if at(topology.StatusInitializing) == at(topology.StatusReady) {
		t.Error("that a node has become Ready for the first time is not kept")
	}
	if at(topology.StatusReady) != at(topology.StatusNotReady) {
		t.Error("each loss of a node is written")
	}
}
