package upgrade

import (
	"errors"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// The node must become healthy within 120 s and stay so for 60 s. Each case disturbs it between two times.
func TestGateRequiresSustainedHealth(t *testing.T) {
	const ever = 1000
	for name, c := range map[string]struct {
		from, to int
		harm     func(*sample)
		at       int
		failure  string
	}{
		"well":                 {0, 0, nil, 60, ""},
		"slow to start":        {0, 119, func(s *sample) { s.unanswered = errors.New("no") }, 179, ""},
		"a break starts again": {30, 32, func(s *sample) { s.attached = false }, 92, ""},
		"the old one stops":    {0, 10, func(s *sample) { s.service = unit.Run{Invocation: "old", Ended: "timeout"} }, 70, ""},
		"an app is removed":    {5, ever, func(s *sample) { s.instances, s.plan = nil, 2 }, 60, ""},
		"an app is stopped":    {5, ever, func(s *sample) { s.instances[0].State, s.instances[0].Halted = workload.StateStopped, true }, 60, ""},
		"loses a container":    {0, ever, func(s *sample) { s.instances = nil }, 120, "with the new binary, a container in the node's plan is missing"},
		"gets no lease":        {0, ever, func(s *sample) { s.instances[0].State = workload.StateStopped }, 120, "with the new binary, shop/web-1 is Stopped"},
		"another one is unhealthy": {0, ever, func(s *sample) {
			s.instances = append(s.instances, workload.InstanceStatus{State: workload.StateBackOff})
		}, 60, ""},
		"exits":             {3, ever, func(s *sample) { s.service.Ended = "exit-code" }, 3, "the new binary exited"},
		"exits unseen":      {50, ever, func(s *sample) { s.service.Invocation = "third" }, 50, "the new binary exited"},
		"hangs later":       {40, ever, func(s *sample) { s.service.Ended = "watchdog" }, 40, "the new binary hung"},
		"hangs":             {0, ever, func(s *sample) { s.unanswered = errors.New("no") }, 120, "the new binary is not responding"},
		"never attaches":    {0, ever, func(s *sample) { s.attached = false }, 120, "the new binary cannot reach a master"},
		"eats memory":       {9, ever, func(s *sample) { s.memory = 300 << 20 }, 9, "the new binary exceeded the service's memory limit"},
		"is fat":            {0, ever, func(s *sample) { s.memory = 105 << 20 }, 120, "the new binary uses 105 MiB of memory, but the old one used 20 MiB"},
		"is another":        {0, ever, func(s *sample) { s.version = "v3" }, 120, "the new binary reports version v3 instead of v2"},
		"harms a container": {20, ever, func(s *sample) { s.instances[0].State = workload.StateBackOff }, 120, "with the new binary, shop/web-1 is BackOff"},
		"is not ready": {0, ever, func(s *sample) {
			s.node.Status, s.node.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonPodmanDown}
		}, 120, "with the new binary, the node is NotReady PodmanDown"},
	} {
		t.Run(name, func(t *testing.T) {
			g := gate{Trial: Trial{
				Version: "v2", Gate: upgradeplan.UpgradeGate{Watch: topology.Duration(time.Minute), Timeout: topology.Duration(2 * time.Minute)},
				Before: Baseline{Status: topology.StatusReady, Running: []string{"i"}, Memory: 20 << 20, Invocation: "old"},
			}}
			for at := range ever {
				s := sample{
					service: unit.Run{Invocation: "new", Active: true}, memory: 30 << 20, version: "v2", attached: true, node: topology.Node{Status: topology.StatusReady},
					instances: []workload.InstanceStatus{{ID: "i", App: "shop", Service: "web", Slot: "1", State: workload.StateHealthy}},
				}
				if at >= c.from && at < c.to {
					c.harm(&s)
				}
				if passed, failure := g.judge(s, time.Duration(at)*time.Second); passed || failure != "" {
					if at != c.at || failure != c.failure || passed != (c.failure == "") {
						t.Errorf("after %d s: %v, %q; want %q after %d s", at, passed, failure, c.failure, c.at)
					}
					return
				}
			}
			t.Error("it never decides")
		})
	}
}
