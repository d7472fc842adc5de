package master

import (
	"context"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// restart ends the control plane and starts another over the same store.
func (c *cluster) restart() {
	c.t.Helper()
	c.stop()
	next := must[*Master](c.t)(New(c.options(nil)))
	c.Master, c.stop = next, c.run(next)
}

// damage makes a record one that cannot be read.
func (c *cluster) damage(prefix, key string) {
	c.t.Helper()
	if _, _, err := store.NewCollection[string](c.store, prefix, "rot").Put(c.t.Context(), key, "rot"); err != nil {
		c.t.Fatal(err)
	}
}

// A removal notice would stop the node's agent permanently.
func TestDamagedNodeRecordIsNotARemoval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.detach()
	c.damage("nodes", b.id)
	c.restart()
	if err := b.refused(); errors.Is(err, topology.ErrRemoved) || !errors.Is(err, store.ErrUnreadable) {
		t.Errorf("refused with %v", err)
	}
}

// A damaged plan is rewritten, and its node applies it.
func TestDamagedPlanIsRewritten(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.detach()
	before := must[store.Record[workload.Plan]](t)(c.plans.Collection.Get(t.Context(), b.id))
	c.damage("plans", b.id)
	c.restart()
	runtest.Until(t, "a new plan", func() bool {
		p, ok := c.plans.Get(b.id)
		return ok && p.Revision > before.Revision && p.Value.Node == b.id
	})
	b.attach()
	b.applyPlans()
}

// A node that runs a plan newer than any here, because
// the store went back in time, is given what there is.
func TestNodeAheadOfTheStoreGetsTheStoredPlan(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.detach()
	newest := b.hello.AppliedRevision
	b.hello.AppliedRevision = newest + 1000
	b.attach()
	b.beat()
	p := must[*workload.Plan](t)(c.NextPlan(t.Context(), b.connection, b.id, b.hello.AppliedRevision, ""))
	if p == nil || p.Revision != newest {
		t.Errorf("plan = %+v, want revision %d", p, newest)
	}
}

// An unreadable configuration is used neither to write plans nor to admit nodes.
func TestDamagedClusterRecordBlocksPlansAndJoins(t *testing.T) {
	t.Parallel()
	c := newCluster(t, manual)
	b := c.join("kitchen")
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalApproved, "admin"))
	runtest.Until(t, "its plan", func() bool {
		_, ok := c.plans.Get(b.id)
		return ok
	})
	c.damage("cluster", clusterKey)
	before := c.revision()
	c.restart()
	if _, err := c.Register(t.Context(), "", newBoard(t, c, "stranger").registration(c.token(auth.JoinOptions{}))); !errors.Is(err, apps.ErrNoCluster) {
		t.Errorf("register: %v, want ErrNoCluster", err)
	}
	if ttl := c.leaseTTL(); ttl < topology.MissedHeartbeats*topology.DefaultHeartbeatInterval {
		t.Errorf("nodes may be silent for %s only", ttl)
	}
	if now := c.revision(); now > before+3 { // the token, who leads, and what the first control plane had to say
		t.Errorf("%d writes", now-before)
	}
}

// A master without its data does not start. Its nodes would
// find themselves unknown, and its people an empty cluster.
func TestEmptyStorePreventsTheStart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.store = storetest.New(t)
	m := must[*Master](t)(New(c.options(nil)))
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := m.Run(ctx); err == nil || !strings.Contains(err.Error(), "store is empty") || !strings.Contains(err.Error(), "c-1") {
		t.Errorf("it ends with %v", err)
	}
	c.damage("nodes", "n-x") // something, but no cluster
	other := topology.ClusterTopology{ID: "c-2", Name: "other", Config: topology.DefaultConfig()}
	if _, err := m.cluster.Collection.Create(t.Context(), clusterKey, other); err != nil {
		t.Fatal(err)
	}
	if err := must[*Master](t)(New(c.options(nil))).Run(ctx); err == nil || !strings.Contains(err.Error(), "cluster other (c-2)") {
		t.Errorf("it ends with %v", err)
	}
}
