package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

// eligible lets a sub become a master.
func eligible(t testing.TB, c *nodetest.Cluster, n *nodetest.Node) {
	t.Helper()
	n.Options.APIPort, n.Options.EtcdPeerPort = nodetest.FreePort(t), nodetest.FreePort(t)
	n.Restart()
	c.WaitStatus(n, topology.StatusReady)
	label(t, c.Master(), n.Name, topology.MasterEligible, ptr("true"))
}

func label(t testing.TB, by *nodetest.Node, node, key string, value *string) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, "a label of "+node, func() error {
		_, err := by.API().PatchNode(bounded(t), node, api.NodePatch{Labels: map[string]*string{key: value}})
		return err
	})
}

func configure(t testing.TB, by *nodetest.Node, change func(*topology.Config)) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, "the topology is changed", func() error {
		topo, err := by.API().Topology(bounded(t))
		if err == nil {
			change(&topo.Value.Config)
			_, err = by.API().PutTopology(bounded(t), topo.Value)
		}
		return err
	})
}

// seats waits until a node tells that exactly these vote, and that no other is a
// master.
func seats(t testing.TB, asked *nodetest.Node, voters ...*nodetest.Node) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, fmt.Sprintf("%d vote, as %s knows it", len(voters), asked.Name), func() error {
		list, err := asked.API().Nodes(bounded(t))
		if err != nil {
			return err
		}
		want := map[string]bool{}
		for _, v := range voters {
			want[v.ID] = true
		}
		for _, n := range list.Value {
			if want[n.ID] != (n.Role == topology.RoleMaster && n.Seat == topology.SeatVoter) || !want[n.ID] && (n.Role != topology.RoleSub || n.Seat != topology.SeatNone) {
				return fmt.Errorf("%s is a %s, %q, %s", n.Name, n.Role, n.Seat, n.Status)
			}
		}
		return nil
	})
}

func advises(t testing.TB, asked *nodetest.Node, words string) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, "advice of "+asked.Name, func() error {
		st, err := asked.API().Status(bounded(t))
		if err == nil && !strings.Contains(strings.Join(st.Value.Advice, "\n"), words) {
			err = fmt.Errorf("%q is not in %q", words, st.Value.Advice)
		}
		return err
	})
}

// TestSelfRepair: a cluster grows to three masters by itself; the leader is lost
// for good, and a sub takes its seat; it comes back as a sub.
func TestSelfRepair(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 4, nodetest.Options{Log: true, ReplaceAfter: 5 * time.Second})
	first, second, third, spare := c.Node(0), c.Node(1), c.Node(2), c.Node(3)
	configure(t, first, func(c *topology.Config) { c.Masters = 3 })
	advises(t, first, "3 masters are configured but there is 1, and no other node is eligible to be promoted")
	advises(t, second, "3 masters are configured but there is 1, and no other node is eligible to be promoted")
	eligible(t, c, second)
	eligible(t, c, third)
	for _, n := range []*nodetest.Node{first, second, third, spare} {
		seats(t, n, first, second, third)
	}
	advises(t, third, "one more master")
	var e *api.Error
	sub := topology.RoleSub
	if _, err := third.API().PatchNode(bounded(t), second.Name, api.NodePatch{Role: &sub}); !errors.As(err, &e) || e.Kind != api.KindConflict || !strings.Contains(e.Message, "would promote the node again") {
		t.Errorf("a master that self-repair wants is demoted: %v", err)
	}

	first.Kill()
	advises(t, second, "no other node is eligible to replace it")
	label(t, second, spare.Name, topology.MasterEligible, ptr("true"))
	spare.Options.APIPort, spare.Options.EtcdPeerPort = nodetest.FreePort(t), nodetest.FreePort(t)
	spare.Restart()
	for _, n := range []*nodetest.Node{second, third, spare} {
		seats(t, n, second, third, spare)
	}
	n, err := spare.API().Node(bounded(t), first.ID)
	if err != nil || !strings.Contains(n.Value.RoleReason, spare.Name+" replaces it") {
		t.Errorf("why it is a sub: %q, %v", n.Value.RoleReason, err)
	}

	first.Restart()
	nodetest.Eventually(t, nodetest.Patience, "it is a sub", func() error {
		st, err := first.API().Status(bounded(t))
		if err != nil {
			return errors.Join(err, first.Err())
		}
		if st.Value.Self.Role != topology.RoleSub || st.Value.Self.Mode != "Online" {
			return fmt.Errorf("it is a %s, %s: %s", st.Value.Self.Role, st.Value.Self.Mode, st.Value.Self.ModeReason)
		}
		return nil
	})
	ask(t, second, first, topology.StatusReady)
	seats(t, first, second, third, spare)
	for _, name := range []string{"ca.key", "store.key", "etcd"} {
		if _, err := os.Stat(filepath.Join(first.Options.DataDir, name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOneThreeFive: the masters become three, five, three and one, the last by
// leaving, while somebody writes all the time, and nothing that was acknowledged is lost.
func TestOneThreeFive(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 5, nodetest.Options{PairPatience: time.Hour}) // which of the last two goes is the test's to say
	all := []*nodetest.Node{c.Node(0), c.Node(1), c.Node(2), c.Node(3), c.Node(4)}
	for _, n := range all[1:] {
		eligible(t, c, n)
	}
	acknowledged := writeOn(t, c)
	configure(t, all[0], func(c *topology.Config) { c.Masters = 3 })
	seatsOf(t, all[0], 3)
	configure(t, all[0], func(c *topology.Config) { c.Masters = 5 })
	seats(t, all[0], all...)
	configure(t, all[0], func(c *topology.Config) { c.Masters = 1 })
	sub := topology.RoleSub
	for i, n := range all[1:] {
		nodetest.Eventually(t, nodetest.Patience, n.Name+" is demoted", func() error {
			if i == 3 { // one of two that vote: the other needs its vote to let it go
				return n.API().Leave(bounded(t))
			}
			_, err := all[0].API().PatchNode(bounded(t), n.Name, api.NodePatch{Role: &sub})
			return err
		})
		if i == 1 {
			seats(t, all[0], append([]*nodetest.Node{all[0]}, all[i+2:]...)...)
		}
	}
	seats(t, all[0], all[0])
	last, writes := acknowledged()
	n, err := all[0].API().Node(bounded(t), all[0].Name)
	ok(t, err)
	if got := n.Value.Labels["count"]; got != last {
		t.Errorf("written last: %s, read: %s", last, got)
	}
	t.Logf("%d writes were acknowledged", writes)
}

// seatsOf waits until so many vote, whoever that is.
func seatsOf(t testing.TB, asked *nodetest.Node, want int) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, fmt.Sprintf("%d vote", want), func() error {
		list, err := asked.API().Nodes(bounded(t))
		got := 0
		for _, n := range list.Value {
			if n.Seat == topology.SeatVoter {
				got++
			}
		}
		if err == nil && got != want {
			err = fmt.Errorf("%d vote", got)
		}
		return err
	})
}

// writeOn counts in a label of the first node, until the returned function is
// called. That tells what was acknowledged last, and how many writes were. A write
// that fails is made again: nobody else writes this label.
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

// TestSeatNeverTaken: a node that is to be a master and cannot is a sub again
// after a while, with the reason.
func TestSeatNeverTaken(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true, SeatLimit: time.Second})
	m, sub := c.Master(), c.Node(1)
	ok(t, os.Mkdir(filepath.Join(sub.Options.DataDir, "store.key"), 0o700)) // what cannot be written
	ok(t, os.WriteFile(filepath.Join(sub.Options.DataDir, "store.key", "x"), nil, 0o600))
	role := topology.RoleMaster
	_, err := m.API().PatchNode(bounded(t), sub.ID, api.NodePatch{Role: &role})
	ok(t, err)
	nodetest.Eventually(t, nodetest.Patience, "it is a sub again", func() error {
		n, err := m.API().Node(bounded(t), sub.ID)
		if err == nil && (n.Value.Role != topology.RoleSub || n.Value.Seat != topology.SeatNone || !strings.Contains(n.Value.RoleReason, "did not join the masters")) {
			err = fmt.Errorf("it is a %s, %q: %s", n.Value.Role, n.Value.Seat, n.Value.RoleReason)
		}
		return err
	})
	event(t, m, "NodeRole", "did not join the masters")
	c.WaitStatus(sub, topology.StatusReady)
	waitMode(t, sub, "Online", "")
}
