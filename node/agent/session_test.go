package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

func TestSessionAppliesPlanAndSendsReport(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	id := b.podman.Run(t, podmantest.Spec{Name: "web"})
	b.online()
	s := b.Status()
	if s.Master != "10.0.0.1:7443" || s.Reason != "" || s.PlanRevision != 3 || s.ApplyError != "" {
		t.Errorf("status = %+v, want master 10.0.0.1:7443, revision 3 and no error", s)
	}
	b.waitReport("the container", func(r workload.Report) string {
		if len(r.Containers) != 1 || r.Containers[0].ID != id || r.Containers[0].State != "running" || r.PodmanVersion != "5.4.2" {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) {
		h := m.hellos[0]
		if h.Node != "n-1" || h.Instance != "run-1" || h.MachineID != "m-1" || h.IP != "10.0.0.2" || h.GossipPort != 7946 || h.AppliedRevision != 0 {
			t.Errorf("hello: %+v", h)
		}
		if h := m.beats[0]; h.Node != "n-1" || h.Sequence != 1 || h.Usage.At.IsZero() || h.Usage.MemoryAvailable == 0 {
			t.Errorf("first heartbeat: %+v", h)
		}
		if r := m.reports[0]; r.Node != "n-1" || r.Sequence != 1 || r.Resources.CPU == 0 || r.Version != "v1" {
			t.Errorf("first report: %+v", r)
		}
	})
	if list := b.Containers(); len(list) != 1 || list[0].NodeName != "kitchen" || list[0].Node != "n-1" {
		t.Errorf("its own containers: %+v", list)
	}
	if v := b.View(); v.ClusterName != "home" || len(v.Nodes) != 2 || v.AsOf.IsZero() {
		t.Errorf("view: %+v", v)
	}
}

func TestAdvertisedAddressIsReported(t *testing.T) {
	t.Parallel()
	b := newBoard(t, func(o *Options) { o.Identity.Advertise = "192.168.7.7" })
	b.online()
	b.master.edit(func(m *fakeMaster) {
		if ip := m.hellos[0].IP; ip != "192.168.7.7" {
			t.Errorf("the node reported %s", ip)
		}
	})
}

func TestOfflineAgentRetriesUntilMasterReturns(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.down = errRefusedDial
	b.start()
	eventually(t, "offline with the reason", func() string {
		if s := b.Status(); s.Mode != ModeOffline || !strings.Contains(s.Reason, "connection refused") {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})
	b.master.edit(func(m *fakeMaster) { m.down = nil })
	b.Retry()
	b.waitMode(ModeOnline)
	b.waitConfirm(3, "")

	b.master.edit(func(m *fakeMaster) { m.down = errRefusedDial; m.cut(errors.New("connection reset by peer")) })
	b.waitMode(ModeOffline)
	since := b.Status().Since
	b.waitMaster("further attempts", func(m *fakeMaster) bool { return len(m.dials) > 4 })
	if s := b.Status(); !s.Since.Equal(since) || s.Master != "" {
		t.Errorf("while it stays offline, the time has started over: %+v", s)
	}
	b.master.edit(func(m *fakeMaster) { m.down = nil })
	b.waitMode(ModeOnline)
	b.master.edit(func(m *fakeMaster) {
		if got := m.hellos[len(m.hellos)-1].AppliedRevision; got != 3 {
			t.Errorf("applied revision in the hello = %d, want 3", got)
		}
	})
}

// elsewhere is a board's Elsewhere: where its master is found once it was looked for.
type elsewhere struct {
	sought chan struct{}
	at     string
}

func (e *elsewhere) Found() []string {
	select {
	case <-e.sought:
		return []string{e.at}
	default:
		return nil
	}
}

func (e *elsewhere) Seek() {
	select {
	case <-e.sought:
	default:
		close(e.sought)
	}
}

// TestDiscoversMastersAsFallback: it looks for other masters only when those that it knows do not answer, and goes on
// trying both.
func TestDiscoversMastersAsFallback(t *testing.T) {
	t.Parallel()
	e := &elsewhere{make(chan struct{}), "10.0.0.7:7443"}
	b := newBoard(t, func(o *Options) { o.Elsewhere = e })
	moved := "10.0.0.1:7443"
	b.opts.Connect = func(ctx context.Context, address string) (Uplink, string, error) {
		b.mu.Lock()
		gone := moved
		b.mu.Unlock()
		if address == gone {
			return nil, "", errRefusedDial
		}
		return b.master.connect(ctx, address)
	}
	b.start()
	b.waitMode(ModeOnline)
	if at := b.Status().Master; at != e.at {
		t.Errorf("it is attached to %s", at)
	}
	b.edit(func() { moved = e.at })
	b.master.edit(func(m *fakeMaster) { m.cut(errors.New("reset")) })
	eventually(t, "back at the address that it knew", func() string {
		if at := b.Status().Master; at != "10.0.0.1:7443" {
			return "it is attached to " + at
		}
		return ""
	})
}

// TestDiscoveredMastersComeFirst: where masters were found, none is waited for any longer at an address that it had
// once.
func TestDiscoveredMastersComeFirst(t *testing.T) {
	t.Parallel()
	e := &elsewhere{make(chan struct{}), "10.0.0.7:7443"}
	b := newBoard(t, func(o *Options) {
		o.Masters = []string{"10.0.0.1:7443", "10.0.0.2:7443", "10.0.0.3:7443"}
		o.Elsewhere = unsought{e}
	})
	dead := 0
	b.opts.Connect = func(ctx context.Context, address string) (Uplink, string, error) {
		if address == e.at {
			return b.master.connect(ctx, address)
		}
		dead++ // one is dialled at a time
		b.Retry()
		runtest.Until(t, "the agent consumes the wake-up for a known master", func() bool {
			return len(b.wake.connect) == 0
		})
		e.Seek()
		b.Retry()
		<-ctx.Done()
		return nil, "", ctx.Err()
	}
	b.start()
	b.waitMode(ModeOnline)
	if dead != 1 {
		t.Errorf("waited at %d dead addresses, want 1", dead)
	}
}

// unsought finds a master by itself.
type unsought struct{ *elsewhere }

func (unsought) Seek() {}

// TestConnectionsAreClosed, one for each that was made.
func TestConnectionsAreClosed(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	stop := b.online()
	for range 3 {
		b.master.edit(func(m *fakeMaster) { m.cut(errors.New("reset")); m.beats = nil })
		b.Retry()
		b.waitMaster("the next session", func(m *fakeMaster) bool { return len(m.beats) > 0 })
	}
	stop()
	b.master.edit(func(m *fakeMaster) {
		if m.open != 0 {
			t.Errorf("%d connections are open", m.open)
		}
	})
}

func TestTriesAllMastersOfView(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.view = view("10.0.0.1", "10.0.0.9")
	b.online()
	b.master.edit(func(m *fakeMaster) { m.dials, m.down = nil, errRefusedDial; m.cut(errors.New("reset")) })
	b.waitMaster("both are tried", func(m *fakeMaster) bool {
		return slices.Contains(m.dials, "10.0.0.9:7443") && slices.Contains(m.dials, "10.0.0.1:7443")
	})
}

func TestRemovedByNotice(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	b.master.notify(workload.Notice{Removed: "kitchen was removed by admin"})
	b.checkRemoved("kitchen was removed by admin")
}

func TestRemovedWhileAway(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.refuses = fmt.Errorf("%w: kitchen was removed by admin", topology.ErrRemoved)
	b.start()
	b.checkRemoved("kitchen was removed by admin")
}

// checkRemoved: it says so, once, lets go of the master and asks no more, and
// goes on with what runs on the board.
func (b *board) checkRemoved(reason string) {
	b.t.Helper()
	b.waitMode(ModeRemoved)
	eventually(b.t, "it lets go", func() string {
		problem := ""
		b.master.edit(func(m *fakeMaster) {
			if m.open > 0 {
				problem = "the session stands"
			}
		})
		b.edit(func() {
			if len(b.removed) != 1 || !strings.Contains(b.removed[0], reason) {
				problem = fmt.Sprintf("reported: %v", b.removed)
			}
		})
		return problem
	})
	if s := b.Status(); !strings.Contains(s.Reason, reason) {
		b.t.Errorf("status = %+v, want the reason %q", s, reason)
	}
	dials := 0
	b.master.edit(func(m *fakeMaster) { dials = len(m.dials) })
	b.Retry()
	id := b.podman.Run(b.t, podmantest.Spec{Name: "still-here"})
	runtest.Until(b.t, "the board's own containers", func() bool {
		return slices.ContainsFunc(b.Containers(), func(c workload.Container) bool { return c.ID == id })
	})
	b.master.edit(func(m *fakeMaster) {
		if len(m.dials) != dials {
			b.t.Error("it still asks to be let in")
		}
	})
}

// TestSuspectedMasterIsProbed: a suspected master is probed immediately, and abandoned if it hangs.
func TestSuspectedMasterIsProbed(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	beats := 0
	b.master.edit(func(m *fakeMaster) { beats = len(m.beats) })
	b.CheckMaster()
	b.waitMaster("a heartbeat", func(m *fakeMaster) bool { return len(m.beats) > beats })
	hang := make(chan struct{})
	defer close(hang)
	b.master.edit(func(m *fakeMaster) { m.hang = hang })
	b.CheckMaster()
	eventually(t, "offline, and why", func() string {
		if s := b.Status(); s.Mode != ModeOffline || !strings.Contains(s.Reason, errUnresponsive.Error()) {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})
}

func TestNoticesAreAnswered(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	id := b.podman.Run(t, podmantest.Spec{Name: "web"})
	b.online()
	b.master.notify(workload.Notice{Ping: 7})
	b.master.notify(workload.Notice{StatsQuery: 8})
	answered := func(ok func(workload.Answer) bool) func(*fakeMaster) bool {
		return func(m *fakeMaster) bool { return slices.ContainsFunc(m.answers, ok) }
	}
	b.waitMaster("pong", answered(func(a workload.Answer) bool { return a.Pong == 7 }))
	b.waitMaster("figures", answered(func(a workload.Answer) bool {
		return a.Stats != nil && a.Stats.Query == 8 && a.Stats.Error == "" && a.Stats.Stats[id].MemoryBytes == 1<<20
	}))
	b.podman.Fail(podmantest.OpStats, errors.New("no cgroup"))
	b.master.notify(workload.Notice{StatsQuery: 9})
	b.waitMaster("why there are none", answered(func(a workload.Answer) bool {
		return a.Stats != nil && a.Stats.Query == 9 && strings.Contains(a.Stats.Error, "no cgroup")
	}))
	b.master.notify(workload.Notice{Keyring: &workload.Keyring{Keys: [][]byte{{1}}}})
	b.master.notify(workload.Notice{}) // of a newer master
	runtest.Until(t, "the keys", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return len(b.rings) == 1
	})
}
