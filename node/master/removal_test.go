package master

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestRemovedNodeIsNotifiedAndRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	n := must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalRemove, "admin root"))
	if n.Status != topology.StatusTerminating {
		t.Errorf("node is %s, want StatusTerminating", n.Status)
	}
	notice := b.await("the notice", func(n workload.Notice) bool { return n.Removed != "" })
	if !strings.Contains(notice.Removed, "removed by admin root") {
		t.Errorf("removal notice = %q, want it to name the administrator", notice.Removed)
	}
	if _, err := c.Heartbeat(t.Context(), b.connection, b.heartbeat()); !errors.Is(err, topology.ErrRemoved) || err.Error() != notice.Removed {
		t.Errorf("its heartbeat: %v", err)
	}
	b.detach() // it lets go
	eventually(t, "the record goes", func() string { return c.node(b.id).ID })
	eventually(t, "plan and report go", func() string { // each is mirrored separately
		if _, ok := c.plans.Get(b.id); ok || len(c.Containers(b.id)) != 0 {
			return "they stay"
		}
		return ""
	})
	for name, err := range map[string]error{
		"register": second(c.Register(t.Context(), b.id, b.registration(c.token(auth.JoinOptions{})))), "attach": b.refused(),
	} {
		if !errors.Is(err, topology.ErrRemoved) || !strings.Contains(err.Error(), "kitchen was removed by admin root on 20") {
			t.Errorf("%s afterwards: %v", name, err)
		}
	}
	if _, err := c.SignalNode(t.Context(), b.id, topology.SignalRemove, "admin"); err == nil {
		t.Error("it was removed twice")
	}
	c.waitForEvent("NodeRemoved kitchen")
	// The name is free again, for another key.
	c.join("kitchen")
}

func TestNodeWithoutASessionIsRemoved(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("kitchen")
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalRemove, "admin"))
	if n := c.node(b.id); n.ID != "" {
		t.Errorf("the node has no session, but was not removed: %+v", n)
	}
}

// A node that does not let go is released without it.
func TestRemovalCompletesAfterTheGracePeriod(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	must[topology.Node](t)(c.SignalNode(t.Context(), b.id, topology.SignalRemove, "admin"))
	if n := c.node(b.id); n.Status != topology.StatusTerminating {
		t.Fatalf("node is %s, want StatusTerminating", n.Status)
	}
	c.monitor.Expire(t.Context(), b.id) // as its timer does
	if n := c.node(b.id); n.ID != "" {
		t.Errorf("node = %+v, want it removed", n)
	}
}

func TestSubCanLeaveButTheOnlyMasterCannot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	runtest.OK(t, c.Leave(t.Context(), b.connection, b.id))
	if n := c.node(b.id); n.ID != "" {
		t.Errorf("node = %+v, want it removed", n)
	}
	select {
	case err := <-b.ended:
		if !errors.Is(err, topology.ErrRemoved) {
			t.Errorf("its session ended with %v, want ErrRemoved", err)
		}
	case <-time.After(testTimeout):
		t.Error("its session stays")
	}
	runtest.Until(t, "its containers go", func() bool {
		v, _ := c.watchers.value("container/" + b.id + "/c1")
		return v == nil
	})
	if n, err := c.SignalNode(t.Context(), c.self, topology.SignalRemove, "admin"); !errors.Is(err, topology.ErrNeeded) || !strings.Contains(err.Error(), "piccolo reset") {
		t.Errorf("the only master was removed: %+v, %v", n, err)
	}
	if err := c.Leave(t.Context(), b.connection, b.id); !errors.Is(err, topology.ErrRemoved) || !strings.Contains(err.Error(), "by itself") {
		t.Errorf("a second time: %v", err)
	}
}
