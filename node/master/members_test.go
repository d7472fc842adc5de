package master

import (
	"testing"

	"piccolo.io/piccolo/topology"
)

// TestLostSeat: a new master that lost its data before it had caught up starts over. In
// its old seat raft's leader would count on what it has acknowledged.
func TestLostSeat(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("other")
	c.change(b.id, func(n *topology.Node) { n.Role, n.IP = topology.RoleMaster, "10.0.0.2" })
	if err := c.store.AddLearner(t.Context(), b.id, "10.0.0.2:2380"); err != nil {
		t.Fatal(err)
	}
	// The store would give the same seat only at the same address.
	if _, err := c.TakeSeat(t.Context(), b.id, "10.0.0.3:2380", true); err != nil {
		t.Error(err)
	}
}
