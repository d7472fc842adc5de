package daemon_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// restartWithPorts restarts a sub with the free ports that it needs to become a master.
func restartWithPorts(t testing.TB, n *nodetest.Node) {
	t.Helper()
	n.Options.APIPort, n.Options.EtcdPeerPort = storetest.FreePort(t), storetest.FreePort(t)
	n.Restart()
}

// eligible allows self-repair to promote a sub.
func eligible(t testing.TB, c *nodetest.Cluster, n *nodetest.Node) {
	t.Helper()
	restartWithPorts(t, n)
	c.WaitStatus(n, topology.StatusReady)
	label(t, c.Master(), n.Name, topology.MasterEligible, "true")
}

// The cluster grows to three masters by itself and replaces a lost leader with a sub. The old leader returns as a
// sub.
func TestClusterReplacesALostMaster(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 4, nodetest.Options{Log: true, ReplaceAfter: 10 * time.Second}) // longer than a slow promotion
	first, second, third, spare := c.Node(0), c.Node(1), c.Node(2), c.Node(3)
	configure(t, first, func(c *topology.Config) { c.Masters = 3 })
	waitAdvice(t, first, "3 masters are configured but there is 1, and no other node is eligible to be promoted")
	waitAdvice(t, second, "3 masters are configured but there is 1, and no other node is eligible to be promoted")
	eligible(t, c, second)
	eligible(t, c, third)
	for _, n := range []*nodetest.Node{first, second, third, spare} {
		waitVoters(t, n, first, second, third)
	}
	waitAdvice(t, third, "one more master")
	_, err := third.API().PatchNode(bounded(t), second.Name, api.NodePatch{Role: new(topology.RoleSub)})
	refused(t, err, api.KindConflict, "would promote the node again")

	first.Kill()
	waitAdvice(t, second, "no other node is eligible to replace it")
	label(t, second, spare.Name, topology.MasterEligible, "true")
	restartWithPorts(t, spare)
	for _, n := range []*nodetest.Node{second, third, spare} {
		waitVoters(t, n, second, third, spare)
	}
	n, err := spare.API().Node(bounded(t), first.ID)
	if err != nil || !strings.Contains(n.Value.RoleReason, spare.Name+" replaces it") {
		t.Errorf("why it is a sub: %q, %v", n.Value.RoleReason, err)
	}

	first.Restart()
	waitDemoted(t, first)
	waitState(t, second, first, topology.StatusReady)
	waitVoters(t, first, second, third, spare)
}

// The number of masters goes to three, five, three and one during continuous writes. No acknowledged write is lost.
func TestResizingTheMastersLosesNoWrite(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 5, nodetest.Options{PairPatience: time.Hour}) // the test chooses which of the last two leaves
	all := []*nodetest.Node{c.Node(0), c.Node(1), c.Node(2), c.Node(3), c.Node(4)}
	for _, n := range all[1:] {
		eligible(t, c, n)
	}
	acknowledged := writeOn(t, c)
	configure(t, all[0], func(c *topology.Config) { c.Masters = 3 })
	await(t, all[0], "three voters", all[0].API().Nodes, func(list []topology.Node) bool {
		return len(slices.DeleteFunc(slices.Clone(list), func(n topology.Node) bool { return n.Seat != topology.SeatVoter })) == 3
	})
	configure(t, all[0], func(c *topology.Config) { c.Masters = 5 })
	waitVoters(t, all[0], all...)
	configure(t, all[0], func(c *topology.Config) { c.Masters = 1 })
	sub := topology.RoleSub
	for i, n := range all[1:] {
		eventually(t, n.Name+" is demoted", func() error {
			if i == 3 { // one of the last two voters: its removal needs its own vote
				return n.API().Leave(bounded(t))
			}
			_, err := all[0].API().PatchNode(bounded(t), n.Name, api.NodePatch{Role: &sub})
			return err
		})
		if i == 1 {
			waitVoters(t, all[0], append([]*nodetest.Node{all[0]}, all[i+2:]...)...)
		}
	}
	waitVoters(t, all[0], all[0])
	last, writes := acknowledged()
	n, err := all[0].API().Node(bounded(t), all[0].Name)
	ok(t, err)
	if got := n.Value.Labels["count"]; got != last {
		t.Errorf("written last: %s, read: %s", last, got)
	}
	t.Logf("%d writes were acknowledged", writes)
}

// writeOn counts up in a label of the first node, retrying failed writes. stop returns the last acknowledged value
// and the number of writes.
func writeOn(t testing.TB, c *nodetest.Cluster) (stop func() (last string, writes int)) {
	stopping, done := make(chan struct{}), make(chan struct{})
	last, writes := "", 0
	go func() {
		defer close(done)
		pause := time.NewTicker(100 * time.Millisecond)
		defer pause.Stop()
		for i := 0; ; i++ {
			select {
			case <-stopping:
				return
			case <-pause.C:
			}
			value := fmt.Sprint(i)
			for {
				_, err := c.Master().API().PatchNode(t.Context(), c.Master().Name, api.NodePatch{Labels: map[string]*string{"count": &value}})
				if err == nil {
					break
				}
				select {
				case <-pause.C:
				case <-t.Context().Done():
					return
				}
			}
			last, writes = value, writes+1
		}
	}()
	return func() (string, int) {
		close(stopping)
		<-done
		return last, writes
	}
}

// A promoted node that cannot join the store is demoted after a timeout, with the reason.
func TestMasterThatCannotJoinIsDemoted(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true, SeatLimit: time.Second})
	m, sub := c.Master(), c.Node(1)
	ok(t, os.Mkdir(sub.Path("store.key"), 0o700)) // makes the file unwritable
	ok(t, os.WriteFile(sub.Path("store.key", "x"), nil, 0o600))
	patch(t, m, sub.ID, api.NodePatch{Role: new(topology.RoleMaster)})
	waitNode(t, m, sub.ID, "demoted", func(n topology.Node) bool {
		return n.Role == topology.RoleSub && n.Seat == topology.SeatNone && strings.Contains(n.RoleReason, "did not join the masters")
	})
	waitEvent(t, m, "NodeRole", "did not join the masters")
	c.WaitStatus(sub, topology.StatusReady)
	waitMode(t, sub, "Online", "")
}
