package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// A master that starts while the others are away knows its
// cluster anyway, instead of ending.
func TestMasterStartsWithoutQuorum(t *testing.T) {
	g := storetest.Cluster(t, 3)
	c := &cluster{t: t, wall: &wall{}, mesh: &mesh{}, watchers: &watchers{last: map[string]any{}}, store: g.Member(0), self: "n-main"}
	o := c.options(nil)
	o.CA = must[*pki.CA](t)(pki.NewCA("home", must[*pki.Clock](t)(pki.NewClock(pki.ClockOptions{}))))
	m := must[*Master](t)(New(o))
	if err := m.checkCluster(t.Context()); err == nil {
		t.Error("an empty store is taken for this cluster's")
	}
	must[int64](t)(m.cluster.Collection.Create(t.Context(), clusterKey, topology.ClusterTopology{ID: "c-1", Name: "home"}))
	g.Cut(1)
	g.Cut(2)
	if err := m.checkCluster(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestNodeIsNotUnknownWithoutQuorum: a node is called unknown only where its record was looked
// for and is not there, also when the masters answer again before the search ends.
func TestNodeIsNotUnknownWithoutQuorum(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 3)
	c := &cluster{t: t, wall: &wall{}, mesh: &mesh{}, watchers: &watchers{last: map[string]any{}}, store: g.Member(0), self: "n-main"}
	o := c.options(nil)
	o.CA = must[*pki.CA](t)(pki.NewCA("home", must[*pki.Clock](t)(pki.NewClock(pki.ClockOptions{}))))
	m := must[*Master](t)(New(o)) // it does not run: its mirrors are empty
	must[int64](t)(m.nodes.Collection.Create(t.Context(), "n-x", topology.Node{ID: "n-x", Name: "kitchen", Status: topology.StatusReady}))
	g.Cut(1)
	g.Cut(2)
	healed := make(chan error)
	go func() {
		_, err := m.nodes.Collection.Get(t.Context(), "n-x")
		g.Heal(1)
		g.Heal(2)
		healed <- err
	}()
	_, err := m.member(t.Context(), "n-x")
	if lost := <-healed; !errors.Is(lost, store.ErrNoQuorum) {
		t.Fatalf("the masters are cut off, and a read gives %v, want ErrNoQuorum", lost)
	}
	if errors.Is(err, topology.ErrUnknownNode) {
		t.Errorf("a node of the cluster is refused: %v", err)
	}
}
