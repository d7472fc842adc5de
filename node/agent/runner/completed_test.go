package runner

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// prune removes all containers that do not run, as `podman system prune` does.
func (r *rig) prune() {
	r.engine.edit(func() {
		for id, b := range r.engine.boxes {
			if b.State != podman.StateRunning {
				delete(r.engine.boxes, id)
			}
		}
		r.engine.changed()
	})
}

// TestCompletedStaysSo: a completed instance does not run again if the user removes its container, and its dependents
// still start.
func TestCompletedStaysSo(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["seed"] = life{runs: time.Second}
		seed := instance("seed", policy(workload.RestartNo, 0))
		web := func(version string) workload.Instance {
			return instance("web", env("V", version), needs("seed", workload.ConditionCompleted))
		}
		r.applyPlan(seed, web("1"))
		r.after(5 * time.Second)
		settled := func(when, version string) {
			t.Helper()
			r.after(5 * time.Second)
			if s := r.want("seed", workload.StateStopped, "exited with code 0"); !s.Completed || s.Container != "" || r.count("create "+seed.ID) != 1 {
				t.Errorf("%s: seed = %+v, want it completed, without a container, and created only once", when, s)
			}
			if s := r.want("web", workload.StateRunning, ""); s.ID != web(version).ID {
				t.Errorf("%s: %s runs", when, s.ID)
			}
		}
		r.prune()
		settled("pruned", "1")
		r.applyPlan(seed, web("2"))
		settled("after an update of what depends on it", "2")
		r.stop()
		r.start()
		r.applyPlan(seed, web("3"))
		settled("after a restart of the daemon", "3")
		r.powerCut(podman.StateExited)
		r.applyPlan(seed, web("3"))
		settled("after a power cut", "3")
		stopped := seed
		stopped.Stopped = true
		r.applyPlan(stopped, web("3"))
		r.after(time.Second)
		r.applyPlan(seed, web("3"))
		settled("stopped and started", "3")
	})
}

// TestStoppedServerResumesAfterBoot: a server that exits with 0 because Piccolo stops it has not completed. After a
// shutdown of the cluster, the next daemon sees only its exit, and a plan in which it runs.
func TestStoppedServerResumesAfterBoot(t *testing.T) {
	for _, restart := range []workload.RestartPolicy{workload.RestartNo, workload.RestartOnFailure} {
		t.Run(string(restart), func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.lives["seed"] = life{runs: time.Second}
				seed := instance("seed", policy(restart, 0))
				web := instance("web", policy(restart, 0))
				r.applyPlan(seed, web)
				r.after(5 * time.Second)

				stoppedSeed, stoppedWeb := seed, web
				stoppedSeed.Stopped = true
				stoppedWeb.Stopped = true
				r.applyPlan(stoppedSeed, stoppedWeb)
				r.after(5 * time.Second)
				r.powerCut(podman.StateExited)
				r.applyPlan(seed, web)
				r.after(5 * time.Second)

				r.want("web", workload.StateRunning, "")
				if n := r.count("start " + seed.ID); n != 1 {
					r.t.Errorf("the completed job has started %d times, want 1", n)
				}
				if ids := r.Unfinished(); len(ids) > 0 {
					r.t.Errorf("unfinished containers = %v, want none", ids)
				}
			})
		})
	}
}

// TestCompletedInstanceCanRunAgain: a completed instance runs again at the user's request, or if it left the plan and
// returned.
func TestCompletedInstanceCanRunAgain(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["seed"] = life{runs: time.Second}
		seed := instance("seed", policy(workload.RestartOnFailure, 0))
		runs := func(when string, want int) {
			t.Helper()
			r.after(5 * time.Second)
			r.want("seed", workload.StateStopped, "exited with code 0")
			if n := r.count("start " + seed.ID); n != want || !slices.Equal(r.Completed(), []string{seed.ID}) {
				t.Errorf("%s: %d starts, completed: %v", when, n, r.Completed())
			}
		}
		r.applyPlan(seed)
		runs("at first", 1)
		r.prune()
		runs("pruned", 1)
		r.Restart([]string{seed.ID})
		runs("restarted", 2)
		r.prune()
		r.stop()
		r.start()
		r.applyPlan()
		r.after(time.Second)
		if ids := r.Completed(); len(ids) != 0 {
			t.Errorf("not in the plan: %v", ids)
		}
		r.applyPlan(seed)
		runs("planned again", 3)
	})
}
