package apps

import (
	"errors"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// exclusivePair is two nodes, of which one has the exclusive instance of an app.
type exclusivePair struct {
	*cluster
	has, other topology.Node
}

func newExclusivePair(t *testing.T) exclusivePair {
	t.Helper()
	c := newCluster(t)
	p := exclusivePair{c, c.ready("one"), c.ready("two")}
	app := shop("motor:1")
	app.Services[0].Exclusive = true
	c.mustPutApp(app)
	runtest.Eventually(t, "the instance is in a plan", func() string {
		if p.holds(p.other) {
			p.has, p.other = p.other, p.has
		}
		if !p.holds(p.has) {
			return "in none"
		}
		return ""
	})
	return p
}

// holds reports whether a node's plan has an exclusive instance.
func (p exclusivePair) holds(n topology.Node) bool {
	plan, ok := p.opts.Plans.Get(n.ID)
	return ok && HasExclusive(plan.Value.Instances)
}

// silence ends the holder's session and its lease.
func (p exclusivePair) silence() {
	p.t.Helper()
	p.mu.Lock()
	p.attached[p.has.ID] = false
	p.mu.Unlock()
	runtest.OK(p.t, p.leases.Collection.Delete(p.t.Context(), p.has.ID, store.AnyRevision))
	p.change(p.has.ID, func(n *topology.Node) {
		if n.Status != topology.StatusTerminating {
			n.Status, n.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
		}
	})
	runtest.Until(p.t, "the lease is gone", func() bool { return !p.leases.Has(p.has.ID) })
}

// aged is a scheduler that has known for an hour what is so now.
func (p exclusivePair) aged() *scheduler {
	s := newScheduler(p.Manager)
	s.observe(p.Manager)
	for _, since := range []map[string]time.Time{s.lost, s.unleased} {
		for id := range since {
			since[id] = time.Now().Add(-time.Hour)
		}
	}
	return s
}

// leasedBefore makes this master have known of the holder's lease last that long
// ago.
func (p exclusivePair) leasedBefore(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leased[p.has.ID] = time.Now().Add(-d)
}

// decide is what the leader would write now.
func (p exclusivePair) decide(s *scheduler) []planChange {
	p.t.Helper()
	situation, err := p.situation(s)
	runtest.OK(p.t, err)
	decided := situation.Schedule()
	config, _ := p.opts.Config()
	var changes []planChange
	for _, b := range situation.Boards {
		want := workload.PlanFor(config, b.Node)
		want.Instances = decided.Plans[b.Node.ID]
		if change, differs := s.planChange(p.t.Context(), p.Manager, b, want, digest{}); differs {
			changes = append(changes, change)
		}
	}
	return changes
}

// A node that returns while its instance is being reassigned keeps it.
// A node that returns later is notified first.
func TestReturningNodeKeepsItsExclusiveInstance(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	o := p.leading()
	p.silence()
	p.leasedBefore(time.Hour)
	changes := p.decide(p.aged())
	if len(changes) == 0 {
		t.Fatal("nothing moves")
	}
	p.attach(p.has)
	if err := o.commitPlans(t.Context(), changes); !writeConflict(err) {
		t.Fatalf("its instance was given away: %v", err)
	}
	if !p.holds(p.has) || p.holds(p.other) {
		t.Error("it moved")
	}
	p.silence()
	p.leasedBefore(time.Hour)
	runtest.OK(t, o.commitPlans(t.Context(), p.decide(p.aged())))
	if p.holds(p.has) || !p.holds(p.other) {
		t.Fatal("it did not move")
	}
}

// The time counts from the end of the newest lease that this master
// knows of, and is longer where it knows of none.
func TestReleaseCountsFromTheNewestLease(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	n := p.has
	plan, _ := p.opts.Plans.Get(n.ID)
	grace := time.Duration(plan.Value.Instances[0].Spec.StopGrace)
	s := p.aged()
	if is, _ := s.released(p.Manager, n, plan.Value.Instances); is {
		t.Fatal("it holds a lease")
	}
	p.silence()
	s = p.aged()
	for _, c := range []struct {
		leased, unleased time.Duration // ago
		want             bool
	}{
		{time.Hour, time.Hour, true},
		{time.Second, time.Hour, false}, // between two looks it had another one
		{time.Hour, exclusiveMargin + grace - time.Second, false},
		{time.Hour, exclusiveMargin + grace + time.Second, true},
		{0, exclusiveMargin + grace + time.Second, false},
		{0, exclusiveMargin + grace + p.LeaseTTL() + time.Second, true},
	} {
		p.leasedBefore(c.leased)
		if c.leased == 0 {
			p.mu.Lock()
			delete(p.leased, n.ID)
			p.mu.Unlock()
		}
		s.unleased[n.ID] = time.Now().Add(-c.unleased)
		is, left := s.released(p.Manager, n, plan.Value.Instances)
		if is != c.want || is != (left == 0) {
			t.Errorf("last leased %s ago, without one for %s: released %v, in %s", c.leased, c.unleased, is, left)
		}
	}
}

// The instance may run until its lease expires, so no other node
// gets it earlier.
func TestExclusiveWaitsForARemovedNodesLease(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	p.change(p.has.ID, func(n *topology.Node) { n.Status = topology.StatusTerminating })
	p.silence()
	if changes := p.decide(p.aged()); len(changes) != 0 {
		t.Fatalf("%d plans change", len(changes))
	}
	p.leasedBefore(time.Hour)
	runtest.OK(t, p.leading().commitPlans(t.Context(), p.decide(p.aged())))
	if !p.holds(p.other) {
		t.Error("it did not move")
	}
}

// TestNoPlanWithoutConfiguration: the scheduler does not substitute defaults for the cluster's configuration.
func TestNoPlanWithoutConfiguration(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.damaged.Store(true)
	if _, err := c.leading().schedule(t.Context()); !errors.Is(err, ErrNoCluster) {
		t.Errorf("the planner saw no difficulty: %v, want ErrNoCluster", err)
	}
}

func TestReleaseDuringAScheduleCausesAnother(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	p.silence()
	p.leasedBefore(time.Hour)
	s := p.aged()
	if delay := s.untilRelease(p.Manager, placement.Board{Node: p.has}); delay <= 0 {
		t.Errorf("delay after a schedule that missed the release = %s, want another schedule", delay)
	}
	if delay := s.untilRelease(p.Manager, placement.Board{Node: p.has, Released: true}); delay != 0 {
		t.Errorf("delay after a schedule that saw the release = %s, want none", delay)
	}
}
