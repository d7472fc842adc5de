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
