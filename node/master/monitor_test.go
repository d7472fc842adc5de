package master

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// waitForEvent waits for an event: watchers are notified of a change after it can be read.
func (c *cluster) waitForEvent(event string) {
	c.t.Helper()
	runtest.Until(c.t, "the event "+event, func() bool { return c.watchers.heard(event) })
}

// degraded reports whether the alert of a bad link is active.
func (c *cluster) degraded() bool {
	for _, a := range c.Alerts() {
		if a.Kind == "DegradedLink" {
			return true
		}
	}
	return false
}

// The session breaks and the mesh's port is refused.
func TestNodeIsLostWhenItsProcessDies(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.mesh.lose(b.id, fmt.Errorf("reach: %w", gossip.ErrRefused))
	before := c.revision()
	b.detach()
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonUnreachable)
	if writes := c.revision() - before; writes != 1 {
		t.Errorf("the loss of a node was %d writes", writes)
	}
	c.waitForEvent("NodeStatus kitchen NotReady: Unreachable")
	c.mesh.lose(b.id, nil)
	b.hello.Instance = "run-2"
	b.attach()
	c.waitStatus(b.id, topology.StatusReady)
	if c.degraded() {
		t.Error("a node that came back has a bad link")
	}
}

// A node is marked lost only after a second check.
func TestBrokenSessionAloneIsNoLoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	asked := c.mesh.questions(b.id)
	b.detach()
	runtest.Until(t, "the question", func() bool { return c.mesh.questions(b.id) != asked })
	b.attach()
	if n := c.node(b.id); n.Status != topology.StatusReady || c.degraded() {
		t.Errorf("node is %s, and the link bad: %v", n.Status, c.degraded())
	}
}

// The mesh's port is blocked. The node stays Ready, and users are warned until the mesh reaches it again.
func TestNodeWithABlockedMeshPortStaysReady(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.mesh.lose(b.id, gossip.ErrUnreachable)
	c.Lost(b.id)
	c.alerted(true)
	want := []topology.Link{{From: "main", To: "kitchen"}}
	if n := c.node(b.id); n.Status != topology.StatusReady || !slices.Equal(n.Degraded, want) {
		t.Errorf("node is %s, degraded: %v", n.Status, n.Degraded)
	}
	b.beat()
	if !c.degraded() {
		t.Error("a heartbeat has cleared the alert, and the mesh does not reach the node")
	}
	c.mesh.lose(b.id, nil)
	c.alerted(false)
	if n := c.node(b.id); len(n.Degraded) > 0 {
		t.Errorf("degraded: %v", n.Degraded)
	}
}

// alerted waits until the alert of a bad link is active, or is gone.
func (c *cluster) alerted(want bool) {
	c.t.Helper()
	eventually(c.t, "the alert of a bad link", func() string {
		if got := c.degraded(); got != want {
			return fmt.Sprintf("it stands: %v", got)
		}
		return ""
	})
}

// Broken links are shown at both ends, and are one alert of the one that has
// most of them.
func TestBrokenLinksRaiseOneAlert(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	a, b := c.ready("attic"), c.ready("barn")
	before := c.revision()
	c.mesh.cut(gossip.Link{From: c.self, To: b.id}, gossip.Link{From: b.id, To: c.self}, gossip.Link{From: a.id, To: b.id}, gossip.Link{From: "n-gone", To: a.id})
	c.Rewired()
	c.alerted(true)
	for _, alert := range c.Alerts() {
		if want := "attic gets no response from barn; barn and main cannot reach each other"; alert.NodeName != "barn" || !strings.HasPrefix(alert.Message, want) {
			t.Errorf("alert of %s: %s", alert.NodeName, alert.Message)
		}
	}
	for id, want := range map[string]int{a.id: 1, b.id: 3, c.self: 2} {
		n := c.node(id)
		if len(n.Degraded) != want || n.Status == topology.StatusNotReady {
			t.Errorf("%s is %s, degraded: %v", n.Name, n.Status, n.Degraded)
		}
		if published, _ := c.watchers.value("node/" + id); len(published.(topology.Node).Degraded) != want {
			t.Errorf("node %s was published as %+v, want %d degraded links", n.Name, published, want)
		}
	}
	c.mesh.cut()
	c.Rewired()
	c.alerted(false)
	if writes := c.revision() - before; writes != 2 {
		t.Errorf("%d writes: nothing but the one alert may touch the flash", writes)
	}
}

// A master that cannot send has no evidence about other nodes.
func TestOwnLinkDownBlamesNoOtherNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.mesh.lose(b.id, fmt.Errorf("reach: %w", gossip.ErrNoPath))
	c.Lost(b.id)
	runtest.Until(t, "the question", func() bool { return c.mesh.questions(b.id) != 0 })
	b.detach() // its own connections break too
	runtest.Until(t, "the second question", func() bool { return c.mesh.questions(b.id) >= 2 })
	if n := c.node(b.id); n.Status != topology.StatusReady || c.degraded() {
		t.Errorf("node is %s (%s)", n.Status, n.Reasons)
	}
}

// The board neither answers the mesh nor pings through its
// session, which stays open; when it wakes it is back by itself.
func TestFrozenNodeIsLostAndReturns(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.sleep(true)
	c.mesh.lose(b.id, gossip.ErrUnreachable)
	c.Lost(b.id)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonUnreachable)
	c.mesh.lose(b.id, nil)
	b.sleep(false)
	c.waitStatus(b.id, topology.StatusReady)
}

// A node that the mesh reaches again is no longer
// unreachable, before its agent has found a master.
func TestReachableAgainBeforeTheAgentAttaches(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.mesh.lose(b.id, gossip.ErrUnreachable)
	b.detach()
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonUnreachable)
	c.mesh.lose(b.id, nil)
	c.waitStatus(b.id, topology.StatusReady)
}

// What was known of it does not keep it from coming
// back.
func TestNodeReturnsAfterFreezingAndDying(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.sleep(true)
	c.mesh.lose(b.id, gossip.ErrUnreachable)
	c.Lost(b.id)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonUnreachable)
	b.detach()
	b.sleep(false)
	b.attach()
	c.waitStatus(b.id, topology.StatusReady)
}

// TestMaintenanceNotesReasons: a node in maintenance that dies is not Ready
// afterwards.
func TestMaintenanceNotesReasons(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalMaintain, "admin"))
	c.mesh.lose(b.id, gossip.ErrRefused)
	b.detach()
	c.waitStatus(b.id, topology.StatusMaintenance, topology.ReasonUnreachable)
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalResume, "admin"))
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonUnreachable)
	c.mesh.lose(b.id, nil)
	b.attach()
	c.waitStatus(b.id, topology.StatusReady)
}

// What was known is still known, and a node that died
// with the master away is asked after once the others had time to attach.
func TestMasterRestartsAndKeepsNodeStates(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	alive, dead := c.ready("alive"), c.ready("dead")
	alive.detach()
	dead.detach()
	c.mesh.lose(dead.id, gossip.ErrRefused)
	c.restart()
	if len(c.Nodes()) != 3 || len(c.Containers("")) != 2 || c.Topology().Name != "home" {
		t.Fatalf("after the restart: %+v", c.Nodes())
	}
	alive.attach()
	began := time.Now()
	c.waitStatus(dead.id, topology.StatusNotReady, topology.ReasonUnreachable)
	if n := c.node(alive.id); n.Status != topology.StatusReady {
		t.Errorf("the living one is %s after %s", n.Status, time.Since(began))
	}
}

// TestMeshAloneIsNoSignOfLife: the process answers gossip, and its agent
// neither attaches nor sends heartbeats.
func TestMeshAloneIsNoSignOfLife(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick)
	b := c.ready("kitchen")
	b.detach()
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonHeartbeatMissed)
	b.attach()
	c.waitStatus(b.id, topology.StatusReady)
}
