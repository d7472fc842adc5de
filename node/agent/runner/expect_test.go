package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestExpectWakesPodmanOnlyForNewInstance(t *testing.T) {
	for _, c := range []struct {
		name     string
		service  string
		down     error
		requests int
	}{
		{name: "new instance", service: "db", requests: 1},
		{name: "known instance", service: "web", requests: 0},
		{name: "storage not mounted", service: "db", down: podman.ErrNoStorage, requests: 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.applyPlan(instance("web"))
				r.after(time.Minute)
				if c.down != nil {
					r.Observe(podman.Snapshot{Err: c.down})
				}
				before := r.count("")
				r.Expect([]workload.Instance{instance(c.service)})
				r.after(time.Minute)
				if got := r.count("") - before; got != c.requests {
					r.t.Errorf("requests to Podman = %d, want %d", got, c.requests)
				}
			})
		})
	}
}
