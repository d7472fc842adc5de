package cli

import (
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/workload"
)

func TestAppShowOmitsOnlyWhatTheInstancesExplain(t *testing.T) {
	const (
		whole = "the master's reason"
		brief = "shop/web is down. 0 of 1 instances are ready"
	)
	pending := workload.InstanceStatus{State: workload.StatePending, Reason: "full", ReasonCode: workload.ReasonNoRoom}
	impaired := workload.InstanceStatus{State: workload.StateUnhealthy, ReasonCode: workload.ReasonImpaired}
	lost := workload.InstanceStatus{State: workload.StateLost, Reason: "node lost"}
	for name, test := range map[string]struct {
		state    workload.AppState
		running  int
		instance workload.InstanceStatus
		want     string
	}{
		"pending":       {state: workload.AppDegraded, running: 2, instance: pending, want: brief},
		"impaired":      {state: workload.AppDegraded, running: 2, instance: impaired, want: brief},
		"lost":          {state: workload.AppDegraded, running: 2, instance: lost, want: whole},
		"rolled back":   {state: workload.AppDegraded, running: 1, instance: pending, want: whole},
		"first deploy":  {state: workload.AppPaused, instance: pending, want: "the deploy failed at service web"},
		"another cause": {state: workload.AppPaused, instance: impaired, want: whole},
	} {
		test.instance.Service = "web"
		status := workload.AppStatus{
			Name:       "shop",
			State:      test.state,
			Revision:   2,
			Running:    test.running,
			Reason:     whole,
			ReasonCode: workload.ReasonNoRoom,
			Services:   []workload.ServiceStatus{{Name: "web", Wanted: 1, Down: "an outage"}},
		}
		got := appcmd.BriefReason(api.AppDetail{AppStatus: status, Instances: []workload.InstanceStatus{test.instance}})
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
