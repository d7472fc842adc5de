package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestStaleSnapshotDoesNotUndoExit: once a failed check has detected an exit, an older snapshot does not mark the
// container as running.
func TestStaleSnapshotDoesNotUndoExit(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", health(5*time.Second))
		r.applyPlan(web)
		r.after(10 * time.Second)
		r.stop()
		r.start()
		r.applyPlan(web)
		r.after(time.Second)
		r.want("web", workload.StateHealthy, "")
		var old podman.Snapshot
		r.engine.edit(func() {
			r.engine.notify = func(podman.Snapshot) {} // Podman's events are late
			for _, b := range r.engine.boxes {
				old = podman.Snapshot{Up: true, Containers: []podman.Container{b.Container}}
				r.engine.finish(b, 3)
			}
		})
		for r.status("web").State != workload.StateBackOff {
			if r.after(10 * time.Millisecond); time.Since(r.from) > 2*time.Hour {
				t.Fatal("the health check did not detect the exit")
			}
		}
		old.Containers[0].Health = podman.HealthHealthy
		old.Containers[0].PID++ // a picture unlike the one before
		r.Observe(old)
		r.after(50 * time.Millisecond)
		r.want("web", workload.StateBackOff, "exited with code 3")
		r.after(20 * time.Second)
		r.want("web", workload.StateHealthy, "")
	})
}

// TestReplannedInstanceIgnoresStaleSnapshot: Podman's snapshot still lists the container that was just removed when the
// instance is planned again, as after a rollback.
func TestReplannedInstanceIgnoresStaleSnapshot(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web"))
		r.after(time.Second)
		r.applyPlan()
		for len(r.Statuses()) > 0 {
			if r.after(time.Millisecond); time.Since(r.from) > 2*time.Hour {
				t.Fatal("the instance does not go")
			}
		}
		r.applyPlan(instance("web"))
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateRunning, "")
		if s := r.status("web"); s.Failures != 0 {
			t.Errorf("%d failures of an instance that never failed", s.Failures)
		}
	})
}

// TestSnapshotDuringAnOperation: what it shows is no reason to ask for a container that the operation itself looks at
// in the end.
func TestSnapshotDuringAnOperation(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.edit(func() { r.engine.late = time.Millisecond })
		r.applyPlan(instance("web"))
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
		if n := r.count("inspect"); n != 2 {
			t.Errorf("the new container was inspected %d times, want 2", n)
		}
	})
}
