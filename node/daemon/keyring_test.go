package daemon_test

import (
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

func keyring(t testing.TB, n *nodetest.Node) gossip.Keyring {
	t.Helper()
	k, err := gossip.LoadKeyring(n.Path("gossip.keys"))
	ok(t, err)
	return k
}

// A removed node's gossip key soon stops working, the other nodes are unaffected,
// and a node that was offline during the rotation reconnects.
func TestRemovedNodesGossipKeyStopsWorking(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 4, nodetest.Options{KeyringStep: 200 * time.Millisecond})
	goes, away := c.Node(1), c.Node(2)
	ok(t, away.Stop())
	c.WaitStatus(away, topology.StatusNotReady, topology.ReasonUnreachable)
	old := keyring(t, goes)
	_, err := c.Master().API().RemoveNode(bounded(t), goes.Name)
	ok(t, err)
	renewed := func(n *nodetest.Node) func() error {
		return func() error {
			if k := keyring(t, n); len(k.Others) > 0 || k.Equal(old) || k.Primary == old.Primary {
				return fmt.Errorf("%s has %d keys, the old one is the first: %v", n.Name, 1+len(k.Others), k.Primary == old.Primary)
			}
			return nil
		}
	}
	for _, n := range []*nodetest.Node{c.Master(), c.Node(3)} {
		eventually(t, "the new key", renewed(n))
	}
	if !keyring(t, c.Master()).Equal(keyring(t, c.Node(3))) {
		t.Error("the nodes have different keys")
	}
	if !keyring(t, goes).Equal(old) {
		t.Error("the removed node has received a new key")
	}
	away.Start()
	c.WaitStatus(away, topology.StatusReady)
	eventually(t, "the new key", renewed(away))
	c.WaitStatus(c.Node(3), topology.StatusReady)
}
