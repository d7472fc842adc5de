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

func TestReplacedInstanceIsStoppingBeforeItsNodeReportsIt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		oldPlanned, contested bool
		successor, want       workload.InstanceState
	}{
		"replaced":            {successor: workload.StateHealthy, want: workload.StateStopping},
		"both planned":        {oldPlanned: true, successor: workload.StateHealthy, want: workload.StateHealthy},
		"kept for a handover": {successor: workload.StatePulling, want: workload.StateHealthy},
		"after a restore":     {contested: true, successor: workload.StateHealthy, want: workload.StateHealthy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, false, func(o *Options) { o.Contested = func(string) bool { return test.contested } })
			n := c.ready("a")
			plan := workload.Plan{Node: n.ID, Instances: []workload.Instance{{ID: "new", App: "shop"}}}
			if test.oldPlanned {
				plan.Instances = append(plan.Instances, workload.Instance{ID: "old", App: "shop"})
			}
			putRow(t, c.opts.Plans, n.ID, plan)
			putRow(t, c.opts.Reports, n.ID, workload.Report{Node: n.ID, Instances: []workload.InstanceStatus{
				{ID: "old", App: "shop", Service: "web", Slot: "1", State: workload.StateHealthy},
				{ID: "new", App: "shop", Service: "web", Slot: "1", State: test.successor},
			}})
			got := map[string]workload.InstanceState{}
			for _, i := range c.Instances("shop") {
				got[i.ID] = i.State
			}
			if got["old"] != test.want || got["new"] != test.successor {
				t.Errorf("states = %v, want old %s and new %s", got, test.want, test.successor)
			}
		})
	}
}
