package agent

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// running is a plan that runs one instance.
func running(revision int64, instance string) *workload.Plan {
	p := plan(revision, "info")
	p.Instances = []workload.Instance{{ID: instance, App: "shop", Service: "web", Slot: "1", Spec: workload.ContainerSpec{Image: "localhost/app:1"}}}
	return p
}

// restored is the epoch of masters that have lost revisions 61 to 1059.
func restored() workload.Epoch {
	return workload.FirstEpoch().Next("n-9", "restored", time.Now(), 60, 1060)
}

// TestContestedPlanIsKept: what the masters have lost is kept, over a restart too, until they say that it is given up,
// or say the same again.
func TestContestedPlanIsKept(t *testing.T) {
	t.Parallel()
	for name, settle := range map[string]func(*workload.Plan){
		"given up":         func(p *workload.Plan) { p.Supersedes = 71 },
		"deployed again":   func(p *workload.Plan) { p.Instances = running(1, "shop-web-1-new").Instances },
		"given up further": func(p *workload.Plan) { p.Supersedes = 99 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBoard(t, nil)
			b.master.plan = running(71, "shop-web-1-new")
			stop := b.online()
			stop()
			b.master.edit(func(m *fakeMaster) { m.view.Epoch, m.plan = restored(), running(1060, "shop-web-1-old") })
			for range 2 {
				stop()
				b.opts.Epoch = b.Epoch()
				stop = b.start()
				b.waitMode(ModeOnline)
				b.waitConfirm(71, "")
				eventually(t, "the contest", func() string {
					if s := b.Status(); s.Contested != 1060 || s.PlanRevision != 71 || s.ApplyError != "" {
						return fmt.Sprintf("%+v", s)
					}
					return ""
				})
			}
			b.give(running(1070, "shop-web-1-old"))
			eventually(t, "the next one", func() string {
				if s := b.Status(); s.Contested != 1070 {
					return fmt.Sprintf("%+v", s)
				}
				return ""
			})
			if kept := b.kept(); kept.Revision != 71 {
				t.Errorf("on the disk is plan %d, want 71", kept.Revision)
			}
			chosen := running(1080, "shop-web-1-old")
			settle(chosen)
			b.give(chosen)
			b.waitConfirm(1080, "")
			if s := b.Status(); s.Contested != 0 || s.PlanRevision != 1080 {
				t.Errorf("unexpected status %+v", s)
			}
		})
	}
}

// TestHistoryIsKnownBeforeThePlan: a master whose first words are others is not
// asked for a plan before it has said what it has lost.
func TestHistoryIsKnownBeforeThePlan(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.plan = running(71, "shop-web-1-new")
	b.online()()
	b.master.edit(func(m *fakeMaster) {
		m.view.Epoch, m.plan = restored(), running(1060, "shop-web-1-old")
		m.keyringFirst = func() {
			if mode := b.Status().Mode; mode.Attached() {
				t.Errorf("the keys alone make it %s", mode)
			}
		}
	})
	b.start()
	eventually(t, "the contest", func() string {
		if s := b.Status(); s.Contested != 1060 || s.PlanRevision != 71 {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})
}

// TestNewerPlanFromNeighborIsApplied: this applies while no master is reachable. A master's plan counts again once it
// is back.
func TestNewerPlanFromNeighborIsApplied(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	first := workload.FirstEpoch()
	if err := b.AcceptFromNeighbour(first, *plan(9, "warn"), time.Now()); !errors.Is(err, ErrNotNewer) {
		t.Errorf("with a master: %v, want ErrNotNewer", err)
	}
	b.master.edit(func(m *fakeMaster) { m.down = errors.New("cut"); m.cut(errors.New("cut")) })
	b.waitMode(ModeOffline)
	if !b.Isolated() {
		t.Error("without a master it is not alone")
	}
	foreign := *plan(12, "warn")
	foreign.Node = "n-2"
	for what, err := range map[string]error{
		"an older one":   b.AcceptFromNeighbour(first, *plan(2, "warn"), time.Now()),
		"the same":       b.AcceptFromNeighbour(first, *plan(3, "warn"), time.Now()),
		"another node's": b.AcceptFromNeighbour(first, foreign, time.Now()),
	} {
		if err == nil || b.Status().PlanRevision != 3 {
			t.Errorf("%s: error = %v, want a rejection that keeps plan 3", what, err)
		}
	}
	signed := time.Now().Add(-time.Minute)
	if err := b.AcceptFromNeighbour(first, *plan(9, "warn"), signed); err != nil || b.kept().Revision != 9 {
		t.Errorf("a newer one: %v; on the disk is %d", err, b.kept().Revision)
	}
	b.mu.Lock()
	if !b.takenAt.Equal(signed) {
		t.Errorf("takenAt = %s, want the signing time %s", b.takenAt, signed)
	}
	b.mu.Unlock()
	b.master.edit(func(m *fakeMaster) { m.down, m.plan = nil, plan(8, "info") })
	b.Retry()
	b.waitMode(ModeOnline)
	b.waitConfirm(8, "")
}

// TestNeighbourOfAnotherHistory: a neighbour is no way around what a master may not
// undo itself.
func TestNeighbourOfAnotherHistory(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.plan = running(71, "shop-web-1-new")
	b.online()
	b.master.edit(func(m *fakeMaster) { m.down = errors.New("cut"); m.cut(errors.New("cut")) })
	b.waitMode(ModeOffline)
	if err := b.AcceptFromNeighbour(restored(), *running(1060, "shop-web-1-old"), time.Now()); !errors.Is(err, topology.ErrSuperseded) || b.Status().PlanRevision != 71 {
		t.Errorf("what it knows is undone: %v", err)
	}
	if b.Epoch().Known().Number != 1 {
		t.Error("an epoch is believed whose plan is not")
	}
	if err := b.AcceptFromNeighbour(restored(), *running(1070, "shop-web-1-new"), time.Now()); err != nil || b.Status().PlanRevision != 1070 || b.Epoch().Number != 2 {
		t.Errorf("the same work in a newer epoch: %v, plan %d, epoch %d", err, b.Status().PlanRevision, b.Epoch().Number)
	}
	if err := b.AcceptFromNeighbour(workload.FirstEpoch(), *running(1080, "shop-web-1-new"), time.Now()); !errors.Is(err, topology.ErrSuperseded) {
		t.Errorf("an epoch that is over: %v, want ErrSuperseded", err)
	}
}
