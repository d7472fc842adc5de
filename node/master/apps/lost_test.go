package apps

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestInstanceIsLostWithItsNode: an instance is Lost since its node is, whatever the age of its last state.
func TestInstanceIsLostWithItsNode(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	n := topology.Node{Reasons: topology.Reasons{topology.ReasonUnreachable}, LostSince: &at}
	report := workload.Report{Instances: []workload.InstanceStatus{{ID: "reported", State: workload.StateHealthy, Since: at.Add(-time.Hour)}}}
	got := instancesOf(n, workload.Plan{Instances: []workload.Instance{{ID: "planned"}}}, report, true)
	if len(got) != 2 {
		t.Fatalf("instances = %+v, want 2", got)
	}
	for _, i := range got {
		if i.State != workload.StateLost || !i.Since.Equal(at) {
			t.Errorf("%s is %s since %v", i.ID, i.State, i.Since)
		}
	}
}

func TestDrainStopsACrashingInstanceAtOnce(t *testing.T) {
	report := workload.Report{Instances: []workload.InstanceStatus{{ID: "db", State: workload.StateBackOff, Failures: 4}}}
	for _, stopped := range []bool{false, true} {
		plan := workload.Plan{Instances: []workload.Instance{{ID: "db", Stopped: stopped}}}
		got := instancesOf(topology.Node{Status: topology.StatusMaintenance}, plan, report, true)[0]
		if (got.Why().Code == workload.ReasonMaintenance) != stopped {
			t.Errorf("stopped in the plan: %t; reason %q", stopped, got.Reason)
		}
	}
}

func TestInstanceToStopIsNotReady(t *testing.T) {
	report := workload.Report{Instances: []workload.InstanceStatus{{ID: "db", State: workload.StateHealthy}}}
	plan := workload.Plan{Instances: []workload.Instance{{ID: "db", Stopped: true}}}
	if got := instancesOf(topology.Node{}, plan, report, true)[0]; got.State != workload.StateStopping {
		t.Errorf("it is %s, want StateStopping", got.State)
	}
}
