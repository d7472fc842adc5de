package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

// ask waits until a node answers for the state of another one as wanted.
func ask(t testing.TB, asked, about *nodetest.Node, status topology.NodeStatus) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, about.Name+" as "+asked.Name+" knows it", func() error {
		a, err := asked.API().Node(bounded(t), about.ID)
		if err != nil {
			return err
		}
		if a.Value.Status != status {
			return fmt.Errorf("it is %s (%s)", a.Value.Status, a.Value.Reasons)
		}
		return nil
	})
}

// TestThreeMasters: one is lost, whichever leads, and the others go on.
func TestThreeMasters(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	first, sub := c.Master(), c.Node(1)
	second := c.AddMaster("second")
	c.WaitStatus(second, topology.StatusReady)
	third := c.AddMaster("third")
	c.WaitStatus(third, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "three votes", func() error {
		if n := votes(t, first); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	for _, m := range []*nodetest.Node{first, second, third} {
		for _, n := range []*nodetest.Node{first, second, third, sub} {
			ask(t, m, n, topology.StatusReady)
		}
	}
	first.Kill()
	ask(t, second, first, topology.StatusNotReady)
	ask(t, third, sub, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "a write", func() error {
		_, err := third.API().PatchNode(bounded(t), sub.Name, api.NodePatch{Labels: map[string]*string{"room": new(string)}})
		return err
	})
	waitMode(t, sub, "Online", "")
	first.Restart()
	ask(t, second, first, topology.StatusReady)
}

// votes counts the masters that vote, as a node tells.
func votes(t testing.TB, n *nodetest.Node) int {
	t.Helper()
	list, err := n.API().Nodes(bounded(t))
	ok(t, err)
	votes := 0
	for _, m := range list.Value {
		if m.Seat == topology.SeatVoter {
			votes++
		}
	}
	return votes
}

// TestPromoteAndDemote: a sub becomes a master and a sub again, and what only
// masters hold goes with its leadership.
func TestPromoteAndDemote(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	sub := c.Node(1)
	master, back := topology.RoleMaster, topology.RoleSub
	sub.Options.APIPort, sub.Options.EtcdPeerPort = nodetest.FreePort(t), nodetest.FreePort(t)
	sub.Restart()
	c.WaitStatus(sub, topology.StatusReady)
	_, err := c.Master().API().PatchNode(bounded(t), sub.Name, api.NodePatch{Role: &master})
	ok(t, err)
	nodetest.Eventually(t, nodetest.Patience, "it serves the whole cluster", func() error {
		st, err := sub.API().Status(bounded(t))
		if err != nil {
			return err
		}
		if st.Value.Self.Role != topology.RoleMaster || st.AsOf != nil {
			return fmt.Errorf("it is a %s, as of %v", st.Value.Self.Role, st.AsOf)
		}
		return nil
	})
	ask(t, sub, c.Node(2), topology.StatusReady)
	c.WaitStatus(sub, topology.StatusReady)
	if _, err := os.Stat(filepath.Join(sub.Options.DataDir, "ca.key")); err != nil {
		t.Error(err)
	}
	_, err = c.Master().API().PatchNode(bounded(t), sub.Name, api.NodePatch{Role: &back})
	ok(t, err)
	nodetest.Eventually(t, nodetest.Patience, "it is a sub again", func() error {
		st, err := sub.API().Status(bounded(t))
		if err != nil {
			return errors.Join(err, sub.Err())
		}
		if st.Value.Self.Role != topology.RoleSub || st.Value.Self.Mode != "Online" {
			return fmt.Errorf("it is a %s, %s: %s", st.Value.Self.Role, st.Value.Self.Mode, st.Value.Self.ModeReason)
		}
		return nil
	})
	c.WaitStatus(sub, topology.StatusReady)
	for _, name := range []string{"ca.key", "store.key", "etcd"} {
		if _, err := os.Stat(filepath.Join(sub.Options.DataDir, name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOneMasterStays: masters that are demoted at once, each through another one,
// are not all let go.
func TestOneMasterStays(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	masters := []*nodetest.Node{c.Master(), c.AddMaster("second"), c.AddMaster("third")}
	nodetest.Eventually(t, nodetest.Patience, "three votes", func() error {
		if n := votes(t, c.Master()); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	sub := topology.RoleSub
	var all sync.WaitGroup
	refusals := make([]error, len(masters))
	for i, n := range masters {
		all.Go(func() {
			_, refusals[i] = masters[(i+1)%len(masters)].API().PatchNode(bounded(t), n.Name, api.NodePatch{Role: &sub})
		})
	}
	all.Wait()
	var kept *nodetest.Node
	for i, err := range refusals {
		if err != nil {
			kept = masters[i]
		}
	}
	if kept == nil {
		t.Fatal("all of them are let go")
	}
	annotate(t, kept, kept.Name, "goes-on")
}

// TestSurvivalAfterAPowerCut: of two masters only the active one comes back. It
// does not count on the other one because of what was stored of it.
func TestSurvivalAfterAPowerCut(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	advises(t, m, "can tolerate the loss of its standby")
	m.Kill()
	standby.Kill()
	m.Restart()
	nodetest.Eventually(t, nodetest.Patience, "the standby is lost", func() error {
		st, err := m.API().Status(bounded(t))
		if err != nil {
			return err
		}
		said := strings.Join(st.Value.Advice, "\n")
		if strings.Contains(said, "can tolerate the loss of its standby") {
			t.Fatalf("nobody has heard it, and it counts: %s", said)
		}
		if !strings.Contains(said, "The standby is lost") {
			return fmt.Errorf("%q", said)
		}
		return nil
	})
}

// TestStoreKeyReplacedByHand: with a new last line in store.key everything that
// was there is read, and what is new is sealed with that line.
func TestStoreKeyReplacedByHand(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	m := c.Master()
	annotate(t, m, m.Name, "old")
	ok(t, m.Stop())
	f, err := os.OpenFile(filepath.Join(m.Options.DataDir, "store.key"), os.O_APPEND|os.O_WRONLY, 0)
	ok(t, err)
	_, err = fmt.Fprintf(f, "key1 %s\n", strings.Repeat("5a", 32))
	ok(t, errors.Join(err, f.Close()))
	m.Start()
	ok(t, m.Err())
	c.WaitStatus(m, topology.StatusReady)
	hasLabel(t, m, m.Name, "old")
	annotate(t, m, m.Name, "new")
	m.Restart()
	hasLabel(t, m, m.Name, "new")
}

// TestTwoOfThree: where three masters become two, one of them becomes a standby
// that can be lost, and that knows everything when the other one is.
func TestTwoOfThree(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true, PairPatience: time.Second})
	masters := []*nodetest.Node{c.Master(), c.AddMaster("second"), c.AddMaster("third")}
	seats(t, masters[0], masters...)
	c.WaitStatus(masters[2], topology.StatusReady)
	sub := topology.RoleSub
	_, err := masters[0].API().PatchNode(bounded(t), masters[2].Name, api.NodePatch{Role: &sub})
	ok(t, err)
	left := masters[:2]
	var active, standby *nodetest.Node
	nodetest.Eventually(t, nodetest.Patience, "one of the two is the standby", func() error {
		list, err := left[0].API().Nodes(bounded(t))
		if err != nil {
			return errors.Join(err, left[0].Err(), left[1].Err())
		}
		active, standby = nil, nil
		for _, n := range list.Value {
			for _, m := range left {
				switch {
				case m.ID == n.ID && n.Seat == topology.SeatVoter:
					active = m
				case m.ID == n.ID && n.Seat == topology.SeatStandby && n.Status == topology.StatusReady:
					standby = m
				}
			}
		}
		if active == nil || standby == nil {
			return fmt.Errorf("they are %v", list.Value)
		}
		return nil
	})
	advises(t, active, "can tolerate the loss of its standby")
	aside, err := filepath.Glob(filepath.Join(standby.Options.DataDir, "etcd.aside-*"))
	snapshots, snapErr := filepath.Glob(filepath.Join(standby.Options.DataDir, "snapshots", "*.db"))
	if errors.Join(err, snapErr) != nil || len(aside) != 1 || len(snapshots) == 0 {
		t.Errorf("it keeps %q and %q of what it had: %v", aside, snapshots, errors.Join(err, snapErr))
	}
	annotate(t, standby, standby.Name, "through-the-standby")
	standby.Kill()
	ask(t, active, standby, topology.StatusNotReady)
	annotate(t, active, standby.Name, "without-the-standby")
	standby.Restart()
	ask(t, active, standby, topology.StatusReady)
	hasLabel(t, standby, standby.Name, "without-the-standby")
	active.Kill()
	stands(t, standby, api.StoreNoMajority, 1)
	recovers(t, standby, 2)
	hasLabel(t, standby, standby.Name, "without-the-standby")
}

// TestMovedBeforeItsFirstStart: a new master that has another address by then than it
// took its seat with takes it again.
func TestMovedBeforeItsFirstStart(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	second := c.AddMaster("second", func(n *nodetest.Node) {
		dir, err := datadir.Open(n.Options.DataDir)
		ok(t, err)
		_, err = dir.Change(func(m *datadir.Membership) { m.Address = "127.0.1.99" })
		ok(t, errors.Join(err, dir.Close()))
	})
	nodetest.Eventually(t, nodetest.Patience, "it is the standby", func() error {
		n, err := c.Record(second)
		if err == nil && (n.Seat != topology.SeatStandby || n.Status != topology.StatusReady || n.IP != "127.0.1.99") {
			err = fmt.Errorf("it is %s, %s, at %s", n.Seat, n.Status, n.IP)
		}
		return err
	})
}
