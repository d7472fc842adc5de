package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

// damage spoils files of the board's disk.
func (b *board) damage(names ...string) {
	b.t.Helper()
	for _, name := range names {
		runtest.OK(b.t, os.WriteFile(filepath.Join(b.dir, "cache", name), []byte("half a pl"), 0o600))
	}
}

// waitLeft waits until the node runs by a plan that has these instances, and leaves the
// container shop-db-1 alone, which only the damaged plan had.
func (b *board) waitLeft(planned ...string) {
	b.t.Helper()
	eventually(b.t, "what only the damaged plan had", func() string {
		list := b.Instances()
		for _, id := range planned {
			if !slices.ContainsFunc(list, func(i workload.InstanceStatus) bool { return i.ID == id }) {
				return id + " is not planned yet"
			}
		}
		if !slices.ContainsFunc(list, func(i workload.InstanceStatus) bool {
			return i.ID == "shop-db-1" && i.State == workload.StateRunning && strings.Contains(i.Reason, "left unchanged until a master resends it")
		}) {
			return fmt.Sprintf("%+v", list)
		}
		return ""
	})
}

// TestNeighbourOfADamagedPlan: what a neighbour has may be older than the plan that is
// damaged. What only that had runs on, over a restart too, until a master has spoken.
func TestNeighbourOfADamagedPlan(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.plans(t, plan(8, "info"), plan(9, "info"))
	b.damage(planName, planName+".prev")
	b.podman.Run(t, podmantest.Spec{Name: "shop-db-1", Labels: map[string]string{workload.LabelCluster: "c-1", workload.LabelInstance: "shop-db-1", workload.LabelApp: "shop", workload.LabelService: "db"}})
	b.master.down = errRefusedDial
	stop := b.start()
	b.waitLeft()
	older := running(5, "shop-web-1")
	older.Role = topology.RoleMaster
	runtest.OK(t, b.AcceptFromNeighbour(workload.FirstEpoch(), *older, time.Now()))
	for range 2 {
		b.waitLeft("shop-web-1")
		if s := b.Status(); s.PlanRevision != 5 || !strings.Contains(s.PlanTrouble, "revision 5, which may be outdated, until a master sends the latest") {
			t.Errorf("status = %+v, want revision 5 with a warning that it may be outdated", s)
		}
		stop()
		stop = b.start()
	}
	b.edit(func() {
		for _, p := range b.applied {
			if p.Role != "" {
				t.Errorf("by plan %d, which may be older, it becomes a %s", p.Revision, p.Role)
			}
		}
	})
	b.master.edit(func(m *fakeMaster) { m.down, m.plan = nil, older })
	b.Retry()
	eventually(t, "the master's plan is applied", func() string {
		if s, list := b.Status(), b.Instances(); s.PlanTrouble != "" || len(list) != 1 {
			return fmt.Sprintf("%s; %+v", s.PlanTrouble, list)
		}
		return ""
	})
	stop()
	b.start()
	if s := b.Status(); s.PlanTrouble != "" {
		t.Errorf("after another start: %s", s.PlanTrouble)
	}
}

// TestRefusedPlanKeepsTheDamageRecord: after a newer plan is refused, the next start still knows that the latest saved
// plan is damaged.
func TestRefusedPlanKeepsTheDamageRecord(t *testing.T) {
	t.Parallel()
	for trouble, damaged := range map[string][]string{
		"using revision 2, which may be outdated": {planName},
		"no usable saved plan":                    {planName, planName + ".prev"},
	} {
		t.Run(trouble, func(t *testing.T) {
			t.Parallel()
			b := newBoard(t, nil)
			b.plans(t, plan(2, "info"), plan(3, "info"))
			b.damage(damaged...)
			b.master.down = errRefusedDial
			stop := b.start()
			<-b.work.Listed()
			b.edit(func() { b.refuse = errors.New("cannot do that") })
			if err := b.AcceptFromNeighbour(workload.FirstEpoch(), *plan(4, "info"), time.Now()); err == nil {
				t.Error("AcceptFromNeighbour = nil, want an error for a plan that cannot be applied")
			}
			b.edit(func() { b.refuse = nil })
			stop()
			b.start()
			if s := b.Status(); !strings.Contains(s.PlanTrouble, trouble) {
				t.Errorf("status = %+v, want PlanTrouble to contain %q", s, trouble)
			}
		})
	}
}
