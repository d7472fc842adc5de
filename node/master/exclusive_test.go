package master

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// exclusivePair is two nodes, of which one has the exclusive instance of an app.
type exclusivePair struct {
	*cluster
	has, other *board
}

func newExclusivePair(t *testing.T) exclusivePair {
	t.Helper()
	c := newCluster(t, nil)
	p := exclusivePair{c, c.ready("one"), c.ready("two")}
	p.deployExclusive()
	eventually(t, "the instance is in a plan", func() string {
		if p.holds(p.other) {
			p.has, p.other = p.other, p.has
		}
		if !p.holds(p.has) {
			return "in none"
		}
		return ""
	})
	p.has.applyPlans()
	return p
}

// deployExclusive deploys an app of one exclusive instance.
func (c *cluster) deployExclusive() {
	c.t.Helper()
	app := workload.App{Name: "shop", Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Exclusive: true,
		Spec: workload.ContainerSpec{Image: "motor:1", Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
	if _, _, err := c.apps.PutApp(c.t.Context(), app, apps.Change{By: "admin", Reason: "deploy"}); err != nil {
		c.t.Fatal(err)
	}
}

// holds reports whether a board's plan has an exclusive instance.
func (c *cluster) holds(b *board) bool {
	plan, ok := c.plans.Get(b.id)
	return ok && apps.HasExclusive(plan.Value.Instances)
}

// silence ends the holder's session and its lease.
func (p exclusivePair) silence() {
	p.t.Helper()
	p.mesh.lose(p.has.id, gossip.ErrRefused)
	p.has.detach()
	runtest.OK(p.t, p.leases.Collection.Delete(p.t.Context(), p.has.id, store.AnyRevision))
	runtest.Until(p.t, "the lease is gone", func() bool {
		_, ok := p.leases.Get(p.has.id)
		return !ok && !p.sessions.Attached(p.has.id)
	})
	eventually(p.t, "it is lost", func() string {
		if n := p.node(p.has.id); n.Status != topology.StatusTerminating && p.lastHeard(n) == nil {
			return "it is " + string(n.Status)
		}
		return ""
	})
}

// A node that returns after its instance was reassigned is notified before it may use a new lease.
func TestNodeLearnsOfReassignmentBeforeItsLease(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	p.silence()
	runtest.OK(t, p.apps.RemoveApp(t.Context(), "shop", apps.Change{}))
	runtest.Until(t, "the instance is taken from it", func() bool { return !p.holds(p.has) })
	p.mesh.lose(p.has.id, nil)
	p.has.attach()
	if r := p.has.beat(); r.Lease == 0 || r.PlanRevision <= p.has.hello.AppliedRevision {
		t.Errorf("it is acknowledged for the plan that it has: %+v", r)
	}
}

// A board that is cut off from the masters runs its
// exclusive instances until its lease is over. So long no other has its place.
func TestReplacementBoardWaitsForTheExclusiveLease(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	p.silence()
	moved := p.has.cardIn("spare", "10.0.0.9")
	if err := moved.refused(); !errors.Is(err, topology.ErrTransition) || !strings.Contains(err.Error(), "retries automatically") {
		t.Errorf("with a lease that was there just now: %v", err)
	}
	if n := p.node(moved.id); n.MachineID != "m-"+p.has.name || p.leases.Has(moved.id) || len(p.Alerts()) > 0 {
		t.Errorf("the refusal had an effect: %+v, alerts %+v", n, p.Alerts())
	}
	p.stats.edit(moved.id, func(f *nodeStats) { f.leased = time.Now().Add(-time.Hour) })
	moved.attach()
}

// It runs on until its lease is over, so the node stays in
// the list until the scheduler has taken the instance from it.
func TestRemovedNodeIsListedUntilItsExclusiveMoves(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	must[topology.Node](t)(p.SignalNode(t.Context(), p.has.id, topology.SignalRemove, "admin"))
	p.silence()
	p.monitor.Expire(t.Context(), p.has.id)
	if n := p.node(p.has.id); n.Status != topology.StatusTerminating {
		t.Fatalf("node is %q, want StatusTerminating", n.Status)
	}
	runtest.OK(t, p.apps.RemoveApp(t.Context(), "shop", apps.Change{}))
	eventually(t, "the record goes", func() string { return p.node(p.has.id).ID })
}

// A node that may not know that its lease is shorter now
// may go by the longer one, which lasts until it has surely ended.
func TestShorterLeaseWaitsForTheLongerOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(topo *topology.ClusterTopology) {
		topo.Config.HeartbeatInterval = topology.Duration(time.Minute)
	})
	b := c.ready("one")
	interval := func(d time.Duration) {
		t.Helper()
		topo := c.Topology()
		topo.Config.HeartbeatInterval = topology.Duration(d)
		must[topology.ClusterTopology](t)(c.PutTopology(t.Context(), topo))
	}
	holds := func(reply, stored time.Duration) {
		t.Helper()
		if r := b.beat(); r.Lease != reply {
			t.Errorf("lease = %s, want %s", r.Lease, reply)
		}
		if r, _ := c.leases.Get(b.id); r.Value.TTL != int(stored.Seconds()) {
			t.Errorf("its lease is %d s, not %s", r.Value.TTL, stored)
		}
	}
	holds(3*time.Minute, 3*time.Minute+leaseSlack)
	interval(5 * time.Second)
	holds(15*time.Second, 3*time.Minute+leaseSlack)
	holds(15*time.Second, 3*time.Minute+leaseSlack)
	c.stats.edit(b.id, func(f *nodeStats) { f.shorter = time.Now().Add(-4 * time.Minute) })
	holds(15*time.Second, 15*time.Second+leaseSlack)
	interval(10 * time.Second)
	holds(30*time.Second, 30*time.Second+leaseSlack)
}

// A node whose agent restarted while Podman is unresponsive may still run the instances that it reported earlier.
func TestIncompleteReportKeepsKnownInstances(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("one")
	report := func(complete bool, instances ...workload.InstanceStatus) []workload.InstanceStatus {
		t.Helper()
		r := b.report()
		r.Complete, r.Instances = complete, instances
		b.send(r)
		kept, _ := c.reports.Get(b.id)
		return kept.Value.Instances
	}
	report(true, workload.InstanceStatus{ID: "motor", State: workload.StateRunning})
	if got := report(false, workload.InstanceStatus{ID: "web", State: workload.StatePending}); len(got) != 2 || got[1].State != workload.StateRunning {
		t.Errorf("without Podman: %+v", got)
	}
	if got := report(true); len(got) != 0 {
		t.Errorf("with Podman: %+v", got)
	}
}

func TestIncompleteReportKeepsKnownVolumes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("one")
	report := func(complete bool, volumes ...string) []string {
		t.Helper()
		r := b.report()
		r.Complete, r.Volumes = complete, volumes
		b.send(r)
		kept, _ := c.reports.Get(b.id)
		return kept.Value.Volumes
	}
	report(true, "piccolo-shop-data")
	if got := report(false); len(got) != 1 {
		t.Errorf("without Podman: got %q, want the known volume", got)
	}
	if got := report(true); len(got) != 0 {
		t.Errorf("with Podman: got %q, want none", got)
	}
}

// At the shortest heartbeat, the connection of an unplugged node can outlast its lease. In a quiet cluster, only the
// end of that session then wakes the scheduler.
func TestExclusiveMovesIfTheSessionOutlastsTheLease(t *testing.T) {
	runtest.Slow(t)
	p := newExclusivePair(t)
	p.has.sleep(true)
	p.mesh.lose(p.has.id, gossip.ErrRefused)
	runtest.OK(t, p.leases.Collection.Delete(t.Context(), p.has.id, store.AnyRevision))
	runtest.Until(t, "the holder is lost", func() bool { return p.node(p.has.id).Lost() })
	// The loss itself must have been scheduled before the session ends.
	runtest.Poll(time.Second, 100*time.Millisecond, func() bool { return p.holds(p.other) })
	if p.holds(p.other) {
		t.Fatal("the instance moved while its node had a session")
	}
	p.has.detach()
	moved := runtest.Poll(runtest.Patience, time.Second, func() bool {
		p.other.beat()
		return p.holds(p.other)
	})
	if !moved {
		t.Error("the instance stayed on the lost node, want it on the other")
	}
}
