package apps

import (
	"context"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// A rollout on a drained node ends without a new good revision, like a rollback.
func TestVerdictOfARevisionThatHasNotRun(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	c.ready("a")
	c.mustPutApp(shop("a:1"))
	c.mustPutApp(shop("a:2"))
	record, _ := c.apps.Get("shop")
	parked := workload.InstanceStatus{App: "shop", Service: shop("a:1").Services[0].Name, Node: "a", State: workload.StateStopped, ReasonCode: workload.ReasonMaintenance}
	for state, want := range map[workload.RolloutState]workload.Verdict{
		workload.RolloutDone: workload.VerdictDegraded, workload.RolloutRolledBack: workload.VerdictRolledBack,
	} {
		putRow(t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: 2, Turns: record.Value.Turns, Good: 1, State: state})
		if got := c.describe(record.Value, []workload.InstanceStatus{parked}); got.Verdict != want {
			t.Errorf("rollout %s: got verdict %s in state %s, want %s", state, got.Verdict, got.State, want)
		}
	}
}

// A client has become unhealthy while its database was stopped, and the user starts the database.
func TestVerdictAwaitsAStart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	c.mustPutApp(named("shop", nil, nil))
	putRow(t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: 1, Good: 1, State: workload.RolloutDone})
	instances := []workload.InstanceStatus{
		{ID: "db", App: "shop", Service: "a", Node: "n", State: workload.StateStopped, Halted: true, StopMark: 7},
		{ID: "web", App: "shop", Service: "b", Node: "n", State: workload.StateUnhealthy},
	}
	for _, x := range []struct {
		stopped []string
		wait    string
		want    workload.Verdict
	}{{nil, "", workload.VerdictPending}, {[]string{"a"}, "", workload.VerdictDegraded}, {nil, "its data is missing", workload.VerdictDegraded}} {
		putRow(t, c.opts.Plans, "n", workload.Plan{Instances: []workload.Instance{{ID: "db", Stopped: true, Wait: x.wait}}})
		record, _ := c.apps.Get("shop")
		record.Value.StoppedServices = x.stopped
		if got := c.describe(record.Value, instances); got.Verdict != x.want {
			t.Errorf("%+v: got verdict %s in state %s", x, got.Verdict, got.State)
		}
	}
}

// A revision was deployed while its node was lost. The node returns with the old container, and cannot pull the new image.
func TestVerdictAwaitsAReturnedNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	c.ready("a")
	c.mustPutApp(shop("a:1"))
	c.mustPutApp(shop("a:2"))
	record, _ := c.apps.Get("shop")
	putRow(t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: 2, Turns: record.Value.Turns, Good: 1, State: workload.RolloutDone})
	old := workload.InstanceStatus{App: "shop", Service: shop("a:1").Services[0].Name, Node: "a", Revision: 1, State: workload.StateHealthy}
	next := old
	next.Revision, next.State = 2, workload.StateBackOff
	if got := c.describe(record.Value, []workload.InstanceStatus{old, next}); got.Verdict != workload.VerdictPending {
		t.Errorf("got verdict %s in state %s", got.Verdict, got.State)
	}
}

// A node returns after a long absence. Its report ends the rollout before the node is Ready again.
func TestVerdictAwaitsAReconnectedNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	node := c.ready("a")
	for _, x := range []struct {
		name, node string
		ended      time.Duration
		want       workload.Verdict
	}{
		{"it has reconnected", node.ID, 0, workload.VerdictPending},
		{"its session with another master is not known yet", "n-away", 0, workload.VerdictPending},
		{"it stays lost with a session", node.ID, returnTime, workload.VerdictDegraded},
		{"it stays lost without one", "n-away", returnTime, workload.VerdictDegraded},
	} {
		s := workload.AppStatus{Name: "shop", State: workload.AppDegraded, Since: c.now().Add(-x.ended)}
		lost := []workload.InstanceStatus{
			{App: "shop", Node: x.node, State: workload.StateLost, Since: c.now().Add(-time.Hour)},
		}
		if got := c.verdict(workload.AppRecord{}, workload.Rollout{}, s, lost); got != x.want {
			t.Errorf("%s: got verdict %s, want %s", x.name, got, x.want)
		}
	}
}

// After `app stop` and `app start`, a master has the plan that resumes an instance, but not yet the report of its stop.
func TestVerdictIsConfirmedWithCurrentMirrors(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	node := c.ready("a")
	c.mustPutApp(named("shop", nil))
	putRow(t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: 1, Good: 1, State: workload.RolloutDone})
	report := func(state workload.InstanceState) {
		i := workload.InstanceStatus{ID: "db", App: "shop", Service: "a", Slot: "1", State: state, Halted: !state.Runs()}
		putRow(t, c.opts.Reports, node.ID, workload.Report{Node: node.ID, Instances: []workload.InstanceStatus{i}})
	}
	lagging := New(c.opts)
	lagging.apps = c.apps
	lagging.revisions = c.revisions
	lagging.rollouts = c.rollouts
	lagging.opts.Fresh = func(context.Context) error {
		report(workload.StateStopped)
		return nil
	}
	report(workload.StateHealthy)

	before := lagging.Apps()
	if apps, _ := lagging.confirmedOverview(t.Context(), before); apps[0].Verdict != workload.VerdictSucceeded {
		t.Fatalf("a verdict that has not changed: got %s, want succeeded without a wait", apps[0].Verdict)
	}
	before[0].Verdict = workload.VerdictPending
	if apps, _ := lagging.confirmedOverview(t.Context(), before); apps[0].Verdict != workload.VerdictPending {
		t.Errorf("a verdict from an outdated report: got %s, want pending", apps[0].Verdict)
	}
}
