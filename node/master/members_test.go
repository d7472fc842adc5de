package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// addLearner adds a member once the master has finished its own change. etcd dials the address, so it must be on
// loopback.
func (c *cluster) addLearner(name, address string) {
	c.t.Helper()
	var err error
	runtest.Until(c.t, "the previous membership change", func() bool {
		err = c.store.AddLearner(c.t.Context(), name, address)
		return !errors.Is(err, store.ErrChangePending)
	})
	runtest.OK(c.t, err)
}

// A new master that lost its data before it had caught up starts over. In
// its old membership raft's leader would count on what it has acknowledged.
func TestJoiningMasterThatLostItsDataStartsOver(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("other")
	c.change(b.id, func(n *topology.Node) { n.Role, n.IP = topology.RoleMaster, "127.10.0.2" })
	c.addLearner(b.id, "127.10.0.2:2380")
	// The store would give the same membership only at the same address.
	if _, err := c.TakeSeat(t.Context(), b.id, "127.10.0.3:2380", true); err != nil {
		t.Error(err)
	}
}
