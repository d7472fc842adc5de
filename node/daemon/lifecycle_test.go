package daemon_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

// log is the cluster's log, one line each.
func log(t testing.TB, c *nodetest.Cluster) string {
	t.Helper()
	list, err := c.Master().API().Events(bounded(t), api.EventQuery{})
	ok(t, err)
	var b strings.Builder
	for _, e := range list.Value {
		fmt.Fprintln(&b, e.Kind, e.Node, e.Message)
	}
	return b.String()
}

// The master detects a killed sub and a stopped one, and their return. The subtests reuse the cluster.
func TestLossAndReturnOfASubAreDetected(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	sub := c.Node(1)
	sub.Kill()
	c.WaitStatus(sub, topology.StatusNotReady, topology.ReasonUnreachable)
	waitState(t, c.Node(2), sub, topology.StatusNotReady)
	sub.Restart()
	c.WaitStatus(sub, topology.StatusReady)
	ok(t, sub.Stop())
	c.WaitStatus(sub, topology.StatusNotReady, topology.ReasonUnreachable)
	sub.Restart()
	c.WaitStatus(sub, topology.StatusReady)
	if l := log(t, c); strings.Count(l, "sub-1 NotReady: Unreachable") < 2 || strings.Count(l, "sub-1 Ready") < 3 {
		t.Errorf("the log says:\n%s", l)
	}
	c.WaitStatus(c.Node(2), topology.StatusReady)

	t.Run("Podman down", func(t *testing.T) {
		for _, n := range []*nodetest.Node{sub, c.Master()} {
			n.Podman.Service(t, podmantest.ServiceKill)
			c.WaitStatus(n, topology.StatusNotReady, topology.ReasonPodmanDown)
			waitAlerts(t, c.Master(), "PodmanDown", 1)
			n.Podman.Service(t, podmantest.ServiceStart)
			c.WaitStatus(n, topology.StatusReady)
		}
	})
	t.Run("maintenance survives restarts", func(t *testing.T) {
		patch(t, c.Master(), sub.Name, api.NodePatch{Status: new(topology.StatusMaintenance)})
		c.WaitStatus(sub, topology.StatusMaintenance)
		sub.Kill()
		c.WaitStatus(sub, topology.StatusMaintenance, topology.ReasonUnreachable)
		c.Master().Restart()
		c.WaitStatus(sub, topology.StatusMaintenance, topology.ReasonUnreachable)
		sub.Restart()
		c.WaitStatus(sub, topology.StatusMaintenance)
		patch(t, c.Master(), sub.Name, api.NodePatch{Status: new(topology.StatusReady)})
		c.WaitStatus(sub, topology.StatusReady)
	})
}

// A node whose gossip is cut stays Ready while its session is open, and an alert reports the link.
func TestNodeWithoutGossipStaysReady(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	sub := c.Node(1)
	c.UnplugMesh(sub)
	waitStatus(t, c.Master(), "the alert", func(s api.Status) bool { return len(alerts(s, "DegradedLink")) > 0 })
	n, err := c.Record(sub)
	if err != nil || n.Status != topology.StatusReady {
		t.Errorf("node is %s (%s), %v", n.Status, n.Reasons, err)
	}
	c.HealMesh()
	waitAlerts(t, c.Master(), "DegradedLink", 0)
	c.WaitStatus(sub, topology.StatusReady)

	// A sub learns of a broken link through gossip, and reports it as the master does.
	c.CutMesh(c.Master(), c.Node(2))
	for _, asked := range []*nodetest.Node{c.Master(), sub} {
		waitNode(t, asked, c.Node(2).ID, "degraded", func(n topology.Node) bool { return len(n.Degraded) > 0 && n.Link != "" })
		waitStatus(t, asked, "two degraded nodes", func(s api.Status) bool { return s.Degraded == 2 })
	}
}

// Without a master, a sub keeps running, restarts and answers from its cached view. It reattaches when the master
// returns.
func TestSubKeepsRunningWithoutAMaster(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	master, sub := c.Master(), c.Node(1)
	_, err := master.API().PatchNode(bounded(t), "sub-1", api.NodePatch{LogLevel: new("warn")})
	ok(t, err)
	eventually(t, "the plan", func() error {
		if l := sub.Level.Level().String(); l != "WARN" {
			return errors.New(l)
		}
		return nil
	})
	master.Kill()
	stale := func() {
		t.Helper()
		waitMode(t, sub, "Offline", "")
		list, err := sub.API().Nodes(bounded(t))
		names := []string{}
		for _, n := range list.Value {
			names = append(names, n.Name)
		}
		if err != nil || !slices.Equal(names, []string{"main", "sub-1"}) || list.AsOf == nil || list.AsOf.IsZero() || time.Since(*list.AsOf) < 0 || time.Since(*list.AsOf) > 5*time.Minute {
			t.Errorf("%v as of %v, %v", names, list.AsOf, err)
		}
		id := sub.Podman.Run(t, podmantest.Spec{Name: fmt.Sprintf("offline-%d", time.Now().UnixNano())})
		waitContainer(t, sub, "its own container", func(c workload.Container) bool { return c.ID == id && c.State == "running" })
		var e *api.Error
		_, err = sub.API().CreateToken(bounded(t), api.TokenRequest{})
		refused(t, err, api.KindUnavailable, "")
		if err := sub.API().Leave(bounded(t)); !errors.As(err, &e) || e.Kind != api.KindUnavailable || !strings.Contains(e.Hint, "piccolo node rm") {
			t.Errorf("leave without a master: %v", err)
		}
	}
	stale()
	sub.Level.Set(0)
	sub.Restart() // still without a master
	stale()
	if l := sub.Level.Level().String(); l != "WARN" {
		t.Errorf("it does not apply the plan that it kept: it logs %s", l)
	}
	master.Restart()
	c.WaitStatus(sub, topology.StatusReady)
	waitMode(t, sub, "Online", "")
	eventually(t, "what happened meanwhile is known", func() error {
		list, err := master.API().Containers(bounded(t), "sub-1", false)
		if err == nil && len(list.Value) != 2 {
			err = fmt.Errorf("%d containers", len(list.Value))
		}
		return err
	})
}
