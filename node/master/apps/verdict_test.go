package apps

import (
	"testing"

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
