package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// TestStalePlanKeepsNewerContainers: what only the newest plan had is neither stopped nor removed, whether it runs or
// not; what the older one has runs, in the place of a newer one of its slot too. The newest plan counts in full.
func TestStalePlanKeepsNewerContainers(t *testing.T) {
	run(t, func(r *rig) {
		db, web, added, done := instance("db"), instance("web", env("V", "2")), instance("added"), instance("done")
		r.engine.lives["done"] = life{runs: time.Second}
		done.Spec.Restart.Policy = workload.RestartNo
		done.ID = workload.InstanceID(done.App, done.Service, done.Slot, done.Spec.Hash())
		r.applyPlan(db, web, added, done)
		r.after(10 * time.Second)
		r.stop()
		r.start()
		older := instance("web", env("V", "1"))
		r.Apply([]workload.Instance{db, older}, true)
		r.after(10 * time.Second)
		r.want("db", workload.StateRunning, "")
		if s := r.want("web", workload.StateRunning, ""); s.ID != older.ID {
			t.Errorf("web = %+v, want the instance %s", s, older.ID)
		}
		r.want("added", workload.StateRunning, "left unchanged until a master resends it")
		r.want("done", workload.StatePending, "left unchanged until a master resends it")
		r.applyPlan(db, web)
		r.after(30 * time.Second)
		for _, s := range r.Statuses() {
			if s.Service != "db" && s.ID != web.ID {
				t.Errorf("the newest plan does not have it: %+v", s)
			}
		}
		r.want("web", workload.StateRunning, "")
	})
}

// TestExclusiveWithoutAPlan: what the label says holds, so that there are never two.
func TestExclusiveWithoutAPlan(t *testing.T) {
	run(t, func(r *rig) {
		motor, web := instance("motor", exclusive), instance("web")
		r.applyPlan(motor, web)
		r.ack(30 * time.Second)
		r.after(5 * time.Second)
		r.stop()
		r.engine.edit(func() { r.engine.begin(r.engine.find(motor.ID)) }) // a daemon that was killed
		r.start()
		r.Apply(nil, true)
		r.after(15 * time.Second)
		r.want("motor", workload.StateStopped, "left unchanged until a master resends it")
		r.want("web", workload.StateRunning, "left unchanged until a master resends it")
		if r.count("remove") != 0 {
			t.Error("removed without a plan")
		}
		r.applyPlan(motor, web)
		r.ack(30 * time.Second)
		r.after(5 * time.Second)
		r.want("motor", workload.StateRunning, "")
		r.want("web", workload.StateRunning, "")
		if r.count("create") != 2 {
			t.Error("recreated")
		}
	})
}
