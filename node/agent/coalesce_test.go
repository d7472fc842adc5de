package agent

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestMayLinger(t *testing.T) {
	report := func(states string) (r workload.Report) {
		for n, state := range strings.Fields(states) {
			r.Instances = append(r.Instances, workload.InstanceStatus{ID: string(rune('a' + n)), State: workload.InstanceState(state)})
		}
		return r
	}
	for _, c := range []struct {
		name, sent, next string
		edit             func(*workload.Report)
		want             bool
	}{
		{"new instances", "", "Pending Pending", nil, true},
		{"a pull", "", "Pulling", nil, false},
		{"one of two runs", "Starting Starting", "Starting Running", nil, false},
		{"one of two is healthy", "Starting Starting", "Starting Healthy", nil, false},
		{"a start begins", "Pending Pending", "Starting Pending", nil, true},
		{"a new container", "Starting Running", "Starting Running", func(r *workload.Report) { r.Containers = []workload.Container{{ID: "c"}} }, true},
		{"the last one runs", "Starting Running", "Running Running", nil, false},
		{"the other one waits", "Starting Pending", "Running Pending", func(r *workload.Report) { r.Instances[1].Reason = "db" }, false},
		{"a failed start", "Starting Starting", "Starting BackOff", nil, false},
		{"a crash", "Starting Running", "Starting Starting", nil, false},
		{"a restart", "Starting Running", "Starting Running", func(r *workload.Report) { r.Instances[1].Restarts++ }, false},
		{"a failed check", "Starting Healthy", "Starting Unhealthy", nil, false},
		{"a confirmed stop", "Starting Pending", "Starting Pending", func(r *workload.Report) { r.Instances[1].Halted = true }, false},
		{"a removal", "Starting Pending", "Starting", nil, false},
		{"new data", "Starting", "Starting", func(r *workload.Report) { r.Volumes = []string{"data"} }, false},
		{"a condition", "Starting", "Starting", func(r *workload.Report) { r.Conditions = r.Conditions.With(topology.ReasonPodmanDown) }, false},
	} {
		next := report(c.next)
		if c.edit != nil {
			c.edit(&next)
		}
		if got := mayLinger(report(c.sent), next); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
