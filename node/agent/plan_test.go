package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// kept is the plan on the board's disk.
func (b *board) kept() workload.Plan {
	b.t.Helper()
	p, err := cache.Load[workload.Plan](b.disk, planName)
	runtest.OK(b.t, err)
	return p.Value
}

// give makes p the masters' newest plan and notifies the node.
func (b *board) give(p *workload.Plan) {
	b.master.edit(func(m *fakeMaster) { m.plan = p })
	b.master.notify(workload.Notice{PlanRevision: p.Revision})
}

// waitConfirm waits for the newest confirmation.
func (b *board) waitConfirm(applied int64, errText string) {
	b.t.Helper()
	eventually(b.t, "confirmation", func() string {
		b.master.mu.Lock()
		defer b.master.mu.Unlock()
		last := confirm{}
		if n := len(b.master.confirms); n > 0 {
			last = b.master.confirms[n-1]
		}
		if last.applied != applied || (errText == "") != (last.err == "") || !strings.Contains(last.err, errText) {
			return fmt.Sprintf("%+v", last)
		}
		return ""
	})
}

// TestPlanIsSavedBeforeItIsApplied, so that a power cut in between leaves a node that knows what it does.
func TestPlanIsSavedBeforeItIsApplied(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.atApply = func(p workload.Plan) {
		onDisk, err := cache.Load[workload.Plan](b.disk, planName)
		if err != nil || onDisk.Value.Revision != p.Revision {
			t.Errorf("plan %d is applied, and on disk is %d: %v", p.Revision, onDisk.Value.Revision, err)
		}
	}
	b.online()
	b.give(plan(4, "debug"))
	b.waitConfirm(4, "")
	b.edit(func() {
		if len(b.applied) != 2 || b.applied[0].Revision != 3 || b.applied[1].LogLevel != "debug" {
			t.Errorf("applied plans = %+v, want revision 3, then one with log level debug", b.applied)
		}
	})
}

// TestNewestPlanWins: intermediate plans need not be applied.
func TestNewestPlanWins(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	for revision := int64(4); revision < 40; revision++ {
		b.give(plan(revision, "info"))
	}
	b.waitConfirm(39, "")
	b.edit(func() {
		for i := 1; i < len(b.applied); i++ {
			if b.applied[i].Revision <= b.applied[i-1].Revision {
				t.Errorf("plan %d after plan %d", b.applied[i].Revision, b.applied[i-1].Revision)
			}
		}
	})
}

// TestHeartbeatAnnouncesAPlan, where the notice was lost.
func TestHeartbeatAnnouncesAPlan(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	b.master.edit(func(m *fakeMaster) { m.plan = plan(4, "warn") })
	b.CheckMaster() // a heartbeat now
	b.waitConfirm(4, "")
}

// TestRejectedPlanKeepsPrevious: the previous plan stays applied and saved, and the reason is reported.
func TestRejectedPlanKeepsPrevious(t *testing.T) {
	t.Parallel()
	foreign, short := plan(4, "info"), plan(4, "info")
	foreign.Node, short.HeartbeatInterval = "n-2", topology.Duration(time.Millisecond)
	for why, try := range map[string]struct {
		plan   *workload.Plan
		refuse error
	}{
		"not for this one":   {foreign, nil},
		"heartbeat_interval": {short, nil},
		"log_level":          {plan(4, "loud"), nil},
		"cannot do that":     {plan(4, "info"), errors.New("cannot do that")},
	} {
		t.Run(why, func(t *testing.T) {
			t.Parallel()
			b := newBoard(t, nil)
			b.online()
			b.edit(func() { b.refuse = try.refuse })
			b.give(try.plan)
			b.waitConfirm(3, why)
			if s := b.Status(); s.PlanRevision != 3 || !strings.Contains(s.ApplyError, why) || s.Mode != ModeOnline {
				t.Errorf("status = %+v, want online at revision 3 with the error %q", s, why)
			}
			if p := b.kept(); p.Revision != 3 {
				t.Errorf("on disk is plan %d, want 3", p.Revision)
			}
			b.edit(func() { b.refuse = nil })
			b.give(plan(5, "error"))
			b.waitConfirm(5, "")
			if s := b.Status(); s.ApplyError != "" || b.kept().Revision != 5 {
				t.Errorf("afterwards: %+v", s)
			}
		})
	}
}

func TestRefusedFirstPlanIsNotSaved(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.refuse = errors.New("cannot do that")
	b.start()
	b.waitConfirm(0, "cannot do that")
	eventually(t, "nothing on disk", func() string { // the heartbeat's answer is a second attempt
		if p, err := cache.Load[workload.Plan](b.disk, planName); !errors.Is(err, cache.ErrNotFound) {
			return fmt.Sprintf("%+v, %v", p, err)
		}
		return ""
	})
}

// plans puts plans on the board's disk, one after the other.
func (b *board) plans(t *testing.T, plans ...*workload.Plan) {
	t.Helper()
	for _, p := range plans {
		if _, err := cache.Save(b.disk, planName, *p); err != nil {
			t.Fatal(err)
		}
	}
}

func (b *board) waitApplied(revision int64) {
	b.t.Helper()
	eventually(b.t, "applied plan", func() string {
		b.mu.Lock()
		defer b.mu.Unlock()
		if n := len(b.applied); n == 0 || b.applied[n-1].Revision != revision {
			return fmt.Sprintf("%+v", b.applied)
		}
		return ""
	})
}

func TestNodeStartsWithDamagedPlan(t *testing.T) {
	t.Parallel()
	t.Run("the newest", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		b.plans(t, plan(2, "info"), plan(3, "info"))
		b.damage(planName)
		b.master.down = errRefusedDial
		said := map[string]string{}
		b.node.onEvent = func(kind, message string) { b.edit(func() { said[kind] = message }) }
		b.start()
		b.waitApplied(2)
		const trouble = "the latest saved plan is damaged: using revision 2, which may be outdated, until a master sends the latest; containers not in it are left unchanged"
		if s := b.Status(); s.PlanTrouble != trouble || s.PlanRevision != 2 {
			t.Errorf("status = %+v, want revision 2 and PlanTrouble %q", s, trouble)
		}
		eventually(t, "the event", func() string {
			b.mu.Lock()
			defer b.mu.Unlock()
			if said["PlanDamaged"] != trouble {
				return fmt.Sprint(said)
			}
			return ""
		})
		b.master.edit(func(m *fakeMaster) { m.down = nil })
		b.Retry()
		b.waitApplied(3)
		b.waitConfirm(3, "")
		if s := b.Status(); s.PlanTrouble != "" || b.kept().Revision != 3 {
			t.Errorf("with a master: %+v, kept %d", s, b.kept().Revision)
		}
	})
	t.Run("the newest, and the masters know no newer one than the one before", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		b.plans(t, plan(2, "info"), plan(3, "info"))
		b.damage(planName)
		b.master.plan = plan(2, "info")
		b.online()
		eventually(t, "it is kept again", func() string {
			if s := b.Status(); s.PlanTrouble != "" {
				return s.PlanTrouble
			}
			return ""
		})
		if r, err := cache.Load[workload.Plan](b.disk, planName); err != nil || r.Fallback || r.Value.Revision != 2 {
			t.Errorf("saved plan = %+v, %v, want revision 2 without a fallback", r, err)
		}
	})
	t.Run("both, and no master", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		b.plans(t, plan(2, "info"), plan(3, "info"))
		b.damage(planName, planName+".prev")
		b.podman.Run(t, podmantest.Spec{Name: "shop-db-1", Labels: map[string]string{workload.LabelCluster: "c-1", workload.LabelInstance: "shop-db-1", workload.LabelApp: "shop", workload.LabelService: "db"}})
		b.master.down = errRefusedDial
		b.start()
		eventually(t, "its container", func() string {
			if list := b.Containers(); len(list) != 1 || list[0].State != "running" {
				return fmt.Sprintf("%+v", list)
			}
			return ""
		})
		<-b.work.Listed()
		if s := b.Status(); !strings.HasPrefix(s.PlanTrouble, "no usable saved plan: containers are left unchanged") || s.PlanRevision != 0 {
			t.Errorf("status = %+v, want revision 0 and no usable saved plan", s)
		}
		b.waitLeft()
		if list := b.Instances(); len(list) != 1 {
			t.Errorf("instances = %+v, want one", list)
		}
		if n := b.podman.Calls("stop") + b.podman.Calls("remove"); n != 0 {
			t.Errorf("%d containers stopped or removed without a plan", n)
		}
	})
	t.Run("both, and the view", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		b.plans(t, plan(2, "info"), plan(3, "info"))
		b.damage(planName, planName+".prev", viewName)
		b.online()
		b.waitApplied(3) // from the master
	})
	t.Run("of another node", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		other := plan(9, "info")
		other.Node = "n-2"
		b.plans(t, other)
		b.online()
		b.waitApplied(3)
		b.edit(func() {
			if len(b.applied) != 1 {
				t.Errorf("applied plans = %+v, want exactly one", b.applied)
			}
		})
	})
	t.Run("it cannot be applied any more", func(t *testing.T) {
		t.Parallel()
		b := newBoard(t, nil)
		b.plans(t, plan(3, "info"))
		b.edit(func() { b.refuse = errors.New("not on this kernel") })
		b.start()
		b.waitConfirm(0, "not on this kernel") // it does not claim to have applied it
		b.edit(func() { b.refuse = nil })
		b.give(plan(4, "info"))
		b.waitConfirm(4, "")
	})
}

// TestViewIsKept: without a master the board still knows its cluster, and
// the time of the last contact.
func TestViewIsKept(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	before := time.Now()
	stop := b.online()
	stop()
	b.master.down = errRefusedDial
	b.start()
	v := b.View()
	if v.ClusterName != "home" || len(v.Nodes) != 2 || v.Nodes[1].IP != "10.0.0.1" {
		t.Errorf("view = %+v, want cluster home with two nodes, the second at 10.0.0.1", v)
	}
	if v.AsOf.Before(before.Add(-time.Second)) || v.AsOf.After(time.Now()) {
		t.Errorf("as of %s", v.AsOf)
	}
}

// TestStateChangesCauseNoWrites: only who is in the cluster and where goes to disk.
func TestStateChangesCauseNoWrites(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	file := filepath.Join(b.dir, "cache", viewName)
	written := func() os.FileInfo {
		info, err := os.Stat(file)
		runtest.OK(t, err)
		return info
	}
	seen := func() (n int) {
		b.edit(func() { n = b.views })
		return n
	}
	first, views := written(), seen()
	for i := range 5 {
		v := view("10.0.0.1")
		v.Revision = int64(10 + i)
		v.Nodes[1].Status, v.Nodes[1].Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
		b.master.notify(workload.Notice{View: &v})
	}
	runtest.Until(t, "all views", func() bool { return seen() >= views+5 })
	if got := b.View(); got.Nodes[1].Status != topology.StatusNotReady || got.Revision != 14 {
		t.Errorf("the newest view is not known: %+v", got)
	}
	if !os.SameFile(first, written()) {
		t.Error("a change of state was written to the disk")
	}
	v := view("10.0.0.1", "10.0.0.9")
	b.master.notify(workload.Notice{View: &v})
	runtest.Until(t, "a node that came is kept", func() bool { return !os.SameFile(first, written()) })
}

// TestPlanSetsInterval: the plan's interval takes effect as soon as the plan is applied.
func TestPlanSetsInterval(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.plan = nil
	b.online()
	if got := b.interval(); got != topology.DefaultHeartbeatInterval {
		t.Errorf("without a plan %s", got)
	}
	beats := 0
	b.master.edit(func(m *fakeMaster) { beats = len(m.beats) })
	p := plan(3, "info")
	p.HeartbeatInterval = topology.Duration(7 * time.Second)
	b.give(p)
	b.waitConfirm(3, "")
	if got := b.interval(); got != 7*time.Second {
		t.Errorf("interval = %s, want 7s", got)
	}
	b.waitMaster("a heartbeat at once", func(m *fakeMaster) bool {
		return len(m.beats) > beats && m.beats[len(m.beats)-1].AppliedRevision == 3
	})
}
