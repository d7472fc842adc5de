package master

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func TestNewNodeIsReadyOnceItAppliesItsPlan(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("kitchen")
	b.attach()
	b.sendReport()
	b.beat()
	if n := c.node(b.id); n.Status != topology.StatusInitializing {
		t.Fatalf("node is %s before it has applied its plan", n.Status)
	}
	b.applyPlans()
	c.waitStatus(b.id, topology.StatusReady)
	n := c.node(b.id)
	if n.AppliedRevision != n.PlanRevision || n.PlanRevision == 0 || n.LastHeartbeat == nil || n.Usage == nil || n.Usage.Load1 != 0.5 {
		t.Errorf("node = %+v, want the applied revision, last heartbeat and usage", n)
	}
	c.waitForEvent("NodeStatus kitchen Ready")
	list := c.Containers(b.id)
	if len(list) != 1 || list[0].NodeName != "kitchen" || len(c.Containers("")) != 1 || len(c.Containers("n-other")) != 0 {
		t.Errorf("containers: %+v", list)
	}
	eventually(t, "the watchers' container", func() string {
		if v, ok := c.watchers.value("container/" + b.id + "/c1"); !ok || v == nil {
			return "not notified"
		}
		return ""
	})
}

func TestNewNodeIsNotReadyUntilPodmanIsUp(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("kitchen")
	b.attach()
	b.beat()
	b.applyPlans()
	b.sendReport(topology.ReasonPodmanDown)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonPodmanDown)
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
}

// A node that was not configured in its 30 s is forgiven when it is,
// and not before, whatever comes in which order.
func TestLateNodeRecoversOnlyOnceConfigured(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("kitchen")
	b.attach()
	b.beat()
	b.sendReport()
	c.monitor.Expire(t.Context(), b.id) // as its timer does
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonReadinessFailed)
	b.beat()
	b.sendReport()
	if n := c.node(b.id); n.Status != topology.StatusNotReady {
		t.Errorf("node is %s and has no plan", n.Status)
	}
	b.applyPlans()
	c.waitStatus(b.id, topology.StatusReady)
	b.sendReport(topology.ReasonReadinessFailed)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonReadinessFailed)
	b.beat()
	if n := c.node(b.id); n.Status != topology.StatusNotReady {
		t.Errorf("node is %s, want not ready, as it reported", n.Status)
	}
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
}

func TestPlanReachesTheNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	before := c.node(b.id).PlanRevision
	must[topology.Node](t)(c.EditNode(t.Context(), b.id, func(n *topology.Node) error {
		n.Labels["zone"], n.LogLevel = "home", "debug"
		n.Role, n.Status = topology.RoleMaster, topology.StatusTerminating // not to be edited
		return nil
	}))
	if n := c.node(b.id); n.Role != topology.RoleSub || n.Status != topology.StatusReady {
		t.Errorf("more was edited than may be: %+v", n)
	}
	n := b.await("the new plan", func(n workload.Notice) bool { return n.PlanRevision > before })
	p := must[*workload.Plan](t)(c.NextPlan(t.Context(), b.connection, b.id, before, ""))
	if p == nil || p.Revision != n.PlanRevision || p.Labels["zone"] != "home" || p.LogLevel != "debug" {
		t.Fatalf("plan %+v", p)
	}
	if got := c.node(b.id); got.AppliedRevision == p.Revision {
		t.Error("it counts as applied before it was confirmed")
	}
	if again := must[*workload.Plan](t)(c.NextPlan(t.Context(), b.connection, b.id, before, "disk full")); again == nil {
		t.Error("a plan that could not be applied is not offered again")
	}
	if got := c.node(b.id); got.ApplyError != "disk full" {
		t.Errorf("why it could not be applied is lost: %+v", got)
	}
	b.applyPlans()
	if got := c.node(b.id); got.AppliedRevision != p.Revision || got.ApplyError != "" {
		t.Errorf("the confirmation is lost: %+v", got)
	}

	topo := c.Topology()
	topo.Config.HeartbeatInterval = topology.Duration(20 * time.Second)
	must[topology.ClusterTopology](t)(c.PutTopology(t.Context(), topo))
	b.await("the newest plan", func(n workload.Notice) bool { return n.PlanRevision > p.Revision })
	if p := must[*workload.Plan](t)(c.NextPlan(t.Context(), b.connection, b.id, p.Revision, "")); p == nil || time.Duration(p.HeartbeatInterval) != 20*time.Second {
		t.Errorf("plan %+v", p)
	}
	if reply := b.beat(); reply.PlanRevision != c.node(b.id).PlanRevision {
		t.Errorf("the heartbeat's answer names revision %d", reply.PlanRevision)
	}
}

func TestViewReachesTheNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.join("garage")
	n := b.await("a view with both", func(n workload.Notice) bool { return n.View != nil && len(n.View.Nodes) == 3 })
	for _, other := range n.View.Nodes {
		if other.MachineID != "" || other.Usage != nil {
			t.Errorf("the view reveals too much about another node: %+v", other)
		}
	}
	if masters := n.View.Masters(); len(masters) != 1 || masters[0] != "10.0.0.1:7443" {
		t.Errorf("masters: %v", masters)
	}
}

func TestAttachBringsTheRecordUpToDate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.detach()
	b.hello.IP, b.hello.Version, b.hello.GossipPort = "10.0.0.77", "v2", 7950
	b.attach()
	if n := c.node(b.id); n.IP != "10.0.0.77" || n.Version != "v2" || n.GossipPort != 7950 {
		t.Errorf("the record is old: %+v", n)
	}
}

// The newer session takes the place of the older one: the node has
// changed its network.
func TestNewerSessionOfTheSameRunReplacesTheOlder(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	older := b.ended
	unplug := b.unplug
	b.attach()
	select {
	case err := <-older:
		if !errors.Is(err, sessions.ErrReplaced) {
			t.Errorf("the older session ended with %v, want ErrReplaced", err)
		}
	case <-time.After(testTimeout):
		t.Fatal("the older session stays")
	}
	unplug()
	if counts := c.Counts(); counts.Sessions != 1 {
		t.Errorf("%d sessions", counts.Sessions)
	}
	if n := c.node(b.id); n.Status != topology.StatusReady {
		t.Errorf("node is %s for changing its network", n.Status)
	}
}

func TestStolenIdentityIsRefusedAndReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	thief := newBoard(t, c, "thief")
	thief.hello = b.hello
	thief.hello.Instance, thief.hello.IP = "run-2", "10.0.0.66"
	if err := thief.refused(); !errors.Is(err, topology.ErrIdentityInUse) {
		t.Errorf("refused with %v, want ErrIdentityInUse", err)
	}
	alert := workload.Alert{}
	eventually(t, "the alert", func() string {
		for _, a := range c.Alerts() {
			if a.Kind == "IdentityInUse" {
				alert = a
				return ""
			}
		}
		return "none"
	})
	if alert.NodeName != "kitchen" || !strings.Contains(alert.Message, "10.0.0.66") || alert.Hint == "" || alert.RaisedAt.IsZero() {
		t.Errorf("alert: %+v", alert)
	}
	if n := c.node(b.id); n.Status != topology.StatusReady || n.IP != "10.0.0.2" {
		t.Errorf("the thief had an effect: %+v", n)
	}
	before := c.revision()
	_ = thief.refused()
	if c.revision() != before {
		t.Error("every further attempt of the thief is written to the disk")
	}

	// The hardware itself differs: refused even when no node is attached.
	b.detach()
	thief.hello.MachineID = "m-thief"
	if err := thief.refused(); !errors.Is(err, topology.ErrIdentityInUse) {
		t.Errorf("another machine was refused with %v, want ErrIdentityInUse", err)
	}
}

// The session that it left behind answers no
// more, so the new one takes its place.
func TestBoardReplacesItsSessionAfterAPowerCut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.sleep(true)
	again := newBoard(t, c, "kitchen")
	again.id, again.key, again.hello = b.id, b.key, b.hello
	again.hello.Instance = "run-2"
	again.attach()
	if len(c.Alerts()) != 0 {
		t.Errorf("alerts: %+v", c.Alerts())
	}
	c.waitStatus(b.id, topology.StatusReady)
}

// TestUnknownNodesAreRefused, and what they say is written nowhere. In a history that
// has lost something they may be nodes: see TestUnknownCertifiedNodeIsReported.
func TestUnknownNodesAreRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := newBoard(t, c, "stranger")
	before := c.revision()
	for name, err := range map[string]error{
		"attach":    b.refused(),
		"heartbeat": second(c.Heartbeat(t.Context(), b.connection, workload.Heartbeat{Node: b.id})),
		"report":    c.Report(t.Context(), b.connection, b.report()),
		"plan":      second(c.NextPlan(t.Context(), b.connection, b.id, 0, "")),
		"leave":     c.Leave(t.Context(), b.connection, b.id),
	} {
		if !errors.Is(err, store.ErrNotFound) || !errors.Is(err, topology.ErrUnknownNode) || errors.Is(err, topology.ErrRemoved) {
			t.Errorf("%s: got %v, want ErrNotFound and ErrUnknownNode, but not ErrRemoved", name, err)
		}
	}
	if c.revision() != before {
		t.Error("data from an unknown node was stored")
	}
}

func second[T any](_ T, err error) error { return err }

func TestContainerStatsComeFromTheNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.mu.Lock()
	b.stats = func(q uint64) *workload.StatsAnswer {
		return &workload.StatsAnswer{Query: q, Stats: map[string]workload.ContainerStats{"c1": {CPUPercent: 12.5, MemoryBytes: 7}}}
	}
	b.mu.Unlock()
	stats := must[map[string]workload.ContainerStats](t)(c.ContainerStats(t.Context(), b.id))
	if stats["c1"].CPUPercent != 12.5 || stats["c1"].MemoryBytes != 7 {
		t.Errorf("stats = %+v, want 12.5 percent CPU and 7 bytes for c1", stats)
	}
	b.mu.Lock()
	b.stats = func(q uint64) *workload.StatsAnswer {
		return &workload.StatsAnswer{Query: q, Error: "Podman does not answer"}
	}
	b.mu.Unlock()
	if _, err := c.ContainerStats(t.Context(), b.id); err == nil || !strings.Contains(err.Error(), "Podman does not answer") {
		t.Errorf("the node's own error is lost: %v", err)
	}
	b.sleep(true)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := c.ContainerStats(ctx, b.id); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("of a node that sleeps: %v, want DeadlineExceeded", err)
	}
	if _, err := c.ContainerStats(t.Context(), "n-other"); err == nil || !strings.Contains(err.Error(), "not attached") {
		t.Errorf("of a node that is not there: %v", err)
	}
}

func TestStreamWaitsForNextSession(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.detach()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := c.OpenStream(ctx, b.id, streamproto.StreamRequest{}); err == nil || ctx.Err() == nil {
		t.Fatalf("OpenStream did not wait for the node: %v", err)
	} else if !errors.Is(err, op.ErrInterrupted) {
		t.Errorf("the caller would not repeat its request: %v", err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := c.RelayStream(ctx, c.self, b.id, streamproto.StreamRequest{}); err == nil || ctx.Err() == nil {
		t.Fatalf("RelayStream did not wait for the node: %v", err)
	}
	if _, err := c.RelayStream(t.Context(), b.id, c.self, streamproto.StreamRequest{}); !errors.Is(err, topology.ErrNotConnected) {
		t.Errorf("a demoted master must be refused in a way that lets its client try another: %v", err)
	}
}
