package runner

import (
	"context"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

func TestPauseFailsNoHealthCheck(t *testing.T) {
	for name, begin := range map[string]func(*rig) func(){
		"its own":      func(r *rig) func() { return r.Pausing(r.status("web").Container, func() { r.t.Error("interrupted") }) },
		"a dependency": func(r *rig) func() { return r.SuspendChecks("shop") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				i := instance("web", health(5*time.Second))
				i.Spec.Health.Retries = 1
				r.applyPlan(i)
				r.after(10 * time.Second)
				r.want("web", workload.StateHealthy, "")
				r.engine.edit(func() { r.engine.lives["web"] = life{hangs: true} })
				r.after(6 * time.Second) // a check is in progress when the pause begins

				end := begin(r)
				r.after(10 * time.Minute)
				r.want("web", workload.StateHealthy, "")
				end()
				r.after(time.Minute)
				if s := r.status("web"); s.Failures == 0 && s.State == workload.StateHealthy {
					t.Errorf("the checks did not continue after the pause: %+v", s)
				}
			})
		})
	}
}

func TestStopInterruptsAPauseAndCommandsWaitForIt(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("db"))
		r.after(time.Second)
		container := r.status("db").Container
		interrupted, resumed := make(chan struct{}, 1), make(chan struct{}, 1)
		end := r.Pausing(container, func() { wake.Up(interrupted) })
		go func() {
			r.AwaitResume(context.Background(), container)
			resumed <- struct{}{}
		}()
		r.applyPlan()
		r.after(time.Minute)
		if len(interrupted) != 1 || len(resumed) != 0 {
			t.Errorf("%d interruptions and %d commands during the pause, want 1 and 0", len(interrupted), len(resumed))
		}
		end()
		<-resumed
	})
}
