package daemon_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// TestThreeMastersTolerateOneFaultyMaster runs its subtests in order on one cluster.
func TestThreeMastersTolerateOneFaultyMaster(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	sub := c.Node(1)
	first, second, third := threeMasters(t, c)
	masters := []*nodetest.Node{first, second, third}
	for _, m := range masters {
		for _, n := range append(masters, sub) {
			waitState(t, m, n, topology.StatusReady)
		}
	}
	t.Run("failover", func(t *testing.T) {
		first.Kill()
		waitState(t, second, first, topology.StatusNotReady)
		waitState(t, third, sub, topology.StatusReady)
		annotate(t, third, sub.Name, "without-the-first")
		waitMode(t, sub, "Online", "")
		first.Restart()
		waitState(t, second, first, topology.StatusReady)
		annotate(t, first, sub.Name, "through-the-first")
	})
	t.Run("a master with a wrong clock follows the others", func(t *testing.T) {
		ok(t, third.Stop())
		third.Options.Wall = func() time.Time { return time.Now().AddDate(0, 0, 200) } // after the certificates expire
		third.Start()
		ok(t, third.Err())
		c.WaitStatus(third, topology.StatusReady)
		eventually(t, "a token with the time of the others", func() error { return tokenIsCurrent(t, third) })
	})
}

// If all masters are demoted concurrently, each through another master, at least one remains.
func TestOneMasterStays(t *testing.T) {
	runtest.Slow(t)
	first, second, third := threeMasters(t, nodetest.With(t, 1, nodetest.Options{Log: true}))
	masters := []*nodetest.Node{first, second, third}
	var all sync.WaitGroup
	refusals := make([]error, len(masters))
	for i, n := range masters {
		all.Go(func() {
			_, refusals[i] = masters[(i+1)%len(masters)].API().PatchNode(bounded(t), n.Name, api.NodePatch{Role: new(topology.RoleSub)})
		})
	}
	all.Wait()
	if errors.Join(refusals...) == nil {
		t.Fatal("all masters were demoted")
	}
	// An error does not show which one stays: a request can take effect and then fail, because its server was demoted.
	eventually(t, "a write through a node that is still a master", func() error {
		var failures error
		for _, m := range masters {
			n, err := m.API().PatchNode(bounded(t), m.Name, api.NodePatch{Labels: map[string]*string{"note": new("goes-on")}})
			if err == nil && n.Role == topology.RoleMaster {
				return nil
			}
			failures = errors.Join(failures, fmt.Errorf("%s has the role %q: %v", m.Name, n.Role, err))
		}
		return failures
	})
}

func TestPromoteAndDemote(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	sub := c.Node(1)
	sub.Kill()
	c.WaitStatus(sub, topology.StatusNotReady, topology.ReasonUnreachable) // or the next Ready could be the old one
	restartWithPorts(t, sub)
	c.WaitStatus(sub, topology.StatusReady)
	patch(t, c.Master(), sub.Name, api.NodePatch{Role: new(topology.RoleMaster)})
	eventually(t, "it serves the whole cluster", func() error {
		st, err := sub.API().Status(bounded(t))
		if err == nil && (st.Value.Self.Role != topology.RoleMaster || st.AsOf != nil) {
			err = fmt.Errorf("it is a %s, as of %v", st.Value.Self.Role, st.AsOf)
		}
		return err
	})
	waitState(t, sub, c.Node(2), topology.StatusReady)
	c.WaitStatus(sub, topology.StatusReady)
	waitFiles(t, sub, "ca.key")
	patch(t, c.Master(), sub.Name, api.NodePatch{Role: new(topology.RoleSub)})
	waitDemoted(t, sub)
	c.WaitStatus(sub, topology.StatusReady)
}

// After a power cut only the active master returns. It must not rely on the standby's stored status.
func TestStoredStandbyStatusIsNotTrusted(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := addStandby(c)
	waitAdvice(t, m, "can tolerate the loss of its standby")
	m.Kill()
	standby.Kill()
	m.Restart()
	waitStatus(t, m, "the standby is lost", func(s api.Status) bool {
		advice := strings.Join(s.Advice, "\n")
		if strings.Contains(advice, "can tolerate the loss of its standby") {
			t.Fatalf("the master relies on a standby that has not responded: %s", advice)
		}
		return strings.Contains(advice, "The standby is lost")
	})
}

// When three masters become two, one becomes a standby. The cluster tolerates its loss and can be recovered from it.
func TestOneOfTwoMastersBecomesAStandby(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true, PairPatience: time.Second})
	active, standby, third := threeMasters(t, c)
	patch(t, active, third.Name, api.NodePatch{Role: new(topology.RoleSub)})
	await(t, active, "one of the two is the standby", active.API().Nodes, func(all []topology.Node) bool {
		has := func(voter, other *nodetest.Node) bool {
			return slices.ContainsFunc(all, func(n topology.Node) bool { return n.ID == voter.ID && n.Seat == topology.SeatVoter }) &&
				slices.ContainsFunc(all, func(n topology.Node) bool { return n.ID == other.ID && isReadyStandby(n) })
		}
		if has(standby, active) {
			active, standby = standby, active
		}
		return has(active, standby)
	})
	waitAdvice(t, active, "can tolerate the loss of its standby")
	waitFiles(t, standby, "snapshots/*.db")
	if aside := waitFiles(t, standby, "etcd.aside-*"); len(aside) != 1 {
		t.Errorf("set aside: %v", aside)
	}
	annotate(t, standby, standby.Name, "through-the-standby")
	standby.Kill()
	waitState(t, active, standby, topology.StatusNotReady)
	annotate(t, active, standby.Name, "without-the-standby")
	standby.Restart()
	waitState(t, active, standby, topology.StatusReady)
	waitNote(t, standby, standby.Name, "without-the-standby")
	active.Kill()
	waitStore(t, standby, api.StoreNoMajority, 1)
	recovers(t, standby, 2)
	waitNote(t, standby, standby.Name, "without-the-standby")
}

// A new master whose address changes between join and its first start joins the store again.
func TestMovedBeforeItsFirstStart(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	second := c.AddMaster("second", func(n *nodetest.Node) {
		editMembership(t, n, func(m *datadir.Membership) { m.Address = "127.0.1.99" })
	})
	waitNode(t, c.Master(), second.ID, "standby at its new address", func(n topology.Node) bool {
		return isReadyStandby(n) && n.IP == "127.0.1.99"
	})
}

func isReadyStandby(n topology.Node) bool {
	return n.Seat == topology.SeatStandby && n.Status == topology.StatusReady
}
