package runner

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// lastFiles has every file, and notes which config was put in place last.
type lastFiles struct {
	fileStore
	version string
}

func (f *lastFiles) Provide(_ context.Context, i workload.Instance) error {
	for _, c := range i.Spec.Configs {
		f.version = c.Version
	}
	return nil
}

// TestOldInstanceResumesDuringPull: after a power cut, the old instance serves again, also for its dependents, until
// its replacement's image is pulled. A job is not repeated, and nothing old starts if the image is already present.
func TestOldInstanceResumesDuringPull(t *testing.T) {
	for _, state := range []podman.State{podman.StateExited, podman.StateCreated} {
		t.Run(string(state), func(t *testing.T) { testBridge(t, state) })
	}
}

func testBridge(t *testing.T, state podman.State) {
	run(t, func(r *rig) {
		newer := func(i *workload.Instance) { i.Spec.Image = "app:2" }
		job := policy(workload.RestartNo, 0)
		proxy := instance("proxy", needs("web", workload.ConditionStarted))
		config := func(version string) func(*workload.Instance) {
			return func(i *workload.Instance) { i.Spec.Configs = []workload.SecretUse{{Name: "web", Version: version}} }
		}
		files := &lastFiles{}
		r.stop()
		r.opts.Files = files
		r.start()
		old, next := instance("web", config("v1")), instance("web", newer, config("v2"))
		plan := []workload.Instance{proxy, next, instance("seed", job, newer)}
		r.applyPlan(proxy, old, instance("seed", job))
		r.after(time.Second)
		r.applyPlan(plan...)
		r.after(time.Second)
		r.engine.edit(func() { r.engine.fails["start "+old.ID] = podman.ErrPortInUse })
		r.powerCut(state)
		r.applyPlan(plan...)
		r.after(time.Hour)
		if n := r.count("start " + old.ID); n > 25 {
			t.Errorf("%d failed starts in an hour", n)
		}
		r.engine.edit(func() { clear(r.engine.fails) })
		r.after(2 * longestDelay)
		if got := r.sight(); !slices.Equal(got, []string{proxy.ID + " running run 2", old.ID + " running run 2"}) {
			t.Errorf("without the new image: %v", got)
		}
		if files.version != "v1" {
			t.Errorf("the old one has config %s", files.version)
		}
		for _, s := range r.Statuses() {
			if s.ID == old.ID && (s.State != workload.StateRunning || !strings.Contains(s.Reason, "until the image for its replacement is pulled")) {
				t.Errorf("old instance = %+v, want it running until its replacement's image is pulled", s)
			}
		}
		starts := r.count("start " + old.ID)
		r.engine.edit(func() { r.engine.images["app:2"] = podman.Image{ID: "i-2"} })
		r.powerCut(state)
		r.applyPlan(plan...)
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
		if got := r.sight(); len(got) != len(plan) || r.count("start "+old.ID) != starts {
			t.Errorf("with the new image, after %d starts of the old one: %v", r.count("start "+old.ID)-starts, got)
		}
	})
}

// TestOldInstanceServesDuringDependencyPull: the old instance serves while the image of its successor's dependency is
// missing.
func TestOldInstanceServesDuringDependencyPull(t *testing.T) {
	run(t, func(r *rig) {
		newer := func(i *workload.Instance) { i.Spec.Image = "app:2" }
		slot := func(i *workload.Instance) { i.Spec.Env = map[string]string{"V": "2"} }
		web, db := instance("web", needs("db", workload.ConditionStarted)), instance("db")
		r.applyPlan(web, db)
		r.after(time.Second)
		next := instance("web", needs("db", workload.ConditionStarted), slot)
		r.applyPlan(next, instance("db", newer))
		r.after(time.Hour)
		if got := r.sight(); !slices.Equal(got, []string{db.ID + " running run 1", web.ID + " running run 1"}) {
			t.Errorf("without the image: %v", got)
		}
		r.engine.edit(func() { r.engine.images["app:2"] = podman.Image{ID: "i-2"} })
		r.after(2 * longestDelay)
		if got := r.sight(); len(got) != 2 || !strings.Contains(got[1], next.ID+" running") || strings.Contains(got[0], db.ID) {
			t.Errorf("with the image: %v", got)
		}
	})
}

// TestOldInstanceServesWhileSuccessorIsHeld: the successor waits for a service on another node. This also holds after a
// power cut.
func TestOldInstanceServesWhileSuccessorIsHeld(t *testing.T) {
	run(t, func(r *rig) {
		old, next := instance("web"), instance("web", env("V", "2"))
		held := next
		held.Hold = "waits for db on kitchen to start"
		r.applyPlan(old)
		r.after(time.Second)
		r.applyPlan(held)
		r.after(time.Hour)
		r.powerCut(podman.StateExited)
		r.applyPlan(held)
		r.after(time.Minute)
		if got := r.sight(); !slices.Equal(got, []string{old.ID + " running run 2"}) {
			t.Errorf("while the new one is held: %v", got)
		}
		for _, s := range r.Statuses() {
			if s.ID == old.ID && (s.State != workload.StateRunning || !strings.Contains(s.Reason, held.Hold)) {
				t.Errorf("old instance = %+v, want it running with the reason %q", s, held.Hold)
			}
		}
		r.applyPlan(next)
		r.after(time.Minute)
		if got := r.sight(); !slices.Equal(got, []string{next.ID + " running run 1"}) {
			t.Errorf("when it may start: %v", got)
		}
	})
}

// TestOldInstanceRestartsWhileSuccessorIsHeld: if it exits by itself, it is restarted with a backoff.
func TestOldInstanceRestartsWhileSuccessorIsHeld(t *testing.T) {
	run(t, func(r *rig) {
		old, held := instance("web"), instance("web", env("V", "2"), func(i *workload.Instance) { i.Hold = "waits for db on kitchen to start" })
		r.engine.lives["web"] = life{runs: 10 * time.Minute, code: 1}
		r.applyPlan(old)
		r.after(time.Second)
		r.applyPlan(held)
		r.after(35 * time.Minute)
		if got := r.sight(); !slices.Equal(got, []string{old.ID + " running run 4"}) {
			t.Errorf("while the new one is held: %v", got)
		}
		r.engine.edit(func() { r.engine.lives["web"] = life{runs: time.Second, code: 1} })
		before := r.count("start")
		r.after(time.Hour)
		if n := r.count("start") - before; n < 10 || n > 25 {
			t.Errorf("%d starts in an hour", n)
		}
	})
}

// TestBridgeBesideAFinishedJob: a job that is done needs nothing of what it used.
func TestBridgeBesideAFinishedJob(t *testing.T) {
	run(t, func(r *rig) {
		sensor := func(i *workload.Instance) {
			i.Spec.Devices = []workload.Device{{Source: "/dev/null", Target: "/dev/null", Permissions: "rw"}}
		}
		job := instance("calibrate", sensor, func(i *workload.Instance) { i.Spec.Restart.Policy = workload.RestartNo })
		old := instance("reader", sensor)
		r.engine.lives["calibrate"] = life{runs: time.Second}
		r.applyPlan(job)
		r.after(time.Minute)
		r.prune()
		r.applyPlan(job, old)
		r.after(time.Minute)
		r.applyPlan(job, instance("reader", sensor, env("V", "2"), func(i *workload.Instance) { i.Hold = "waits for db on kitchen to start" }))
		r.after(time.Minute)
		if got := r.sight(); !slices.Equal(got, []string{old.ID + " running run 1"}) {
			t.Errorf("while the new one is held: %v", got)
		}
	})
}

// TestOldInstanceBlocksNoOtherInstance: what the other board waits for may be what can only start here once the old one
// lets it.
func TestOldInstanceBlocksNoOtherInstance(t *testing.T) {
	port := func(i *workload.Instance) { i.Spec.Ports = []workload.PublishedPort{{HostPort: 80, ContainerPort: 80}} }
	hold := func(i *workload.Instance) { i.Hold = "waits for api on kitchen to start" }
	second := func(i *workload.Instance) { i.Slot = "2" }
	onDB, newer := needs("db", workload.ConditionStarted), env("V", "2")
	for name, c := range map[string]struct{ before, after, want []workload.Instance }{
		"what it depends on is replaced": {
			[]workload.Instance{instance("db"), instance("web", onDB)},
			[]workload.Instance{instance("db", newer), instance("web", onDB, newer, hold)},
			[]workload.Instance{instance("db", newer), instance("web", onDB)},
		},
		"another one takes its port": {
			[]workload.Instance{instance("web", port)},
			[]workload.Instance{instance("proxy", port), instance("web", hold)},
			[]workload.Instance{instance("proxy", port)},
		},
		"its port is of no use before the image is here": {
			[]workload.Instance{instance("web", port)},
			[]workload.Instance{instance("proxy", port), instance("web", hold, func(i *workload.Instance) { i.Spec.Image = "app:2" })},
			[]workload.Instance{instance("web", port)},
		},
		"one of two that it depends on is held": {
			[]workload.Instance{instance("db"), instance("web", onDB)},
			[]workload.Instance{instance("db"), instance("db", second, hold), instance("web", onDB, newer)},
			[]workload.Instance{instance("db"), instance("web", onDB, newer)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.applyPlan(c.before...)
				r.after(time.Second)
				r.applyPlan(c.after...)
				r.after(time.Minute)
				var want []string
				for _, i := range c.want {
					want = append(want, i.ID+" running run 1")
				}
				if got := r.sight(); !slices.Equal(got, want) {
					t.Errorf("%v, want %v", got, want)
				}
			})
		})
	}
}

// TestGracePeriodSurvivesDaemonRestart: a daemon that never had the spec uses the grace period with which the container
// was created.
func TestGracePeriodSurvivesDaemonRestart(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["db"] = life{slow: 30 * time.Second}
		old := instance("db", func(i *workload.Instance) { i.Spec.StopGrace = topology.Duration(time.Minute) })
		r.applyPlan(old)
		r.after(time.Second)
		r.stop()
		r.start()
		r.applyPlan(instance("db"))
		r.after(20 * time.Second)
		if got := r.sight(); !slices.Equal(got, []string{old.ID + " running run 1"}) {
			t.Errorf("20 s after its stop signal: %v", got)
		}
	})
}

// masterAway fails until the master is back.
type masterAway struct {
	fileStore
	back atomic.Bool
}

func (f *masterAway) Provide(context.Context, workload.Instance) error {
	if f.back.Load() {
		return nil
	}
	return ErrNoMaster
}

func TestUnreachableMasterIsNoFailure(t *testing.T) {
	run(t, func(r *rig) {
		files := &masterAway{}
		r.stop()
		r.opts.Files = files
		r.start()
		r.applyPlan(instance("web"))
		r.after(20 * time.Second)
		if s := r.want("web", workload.StateBackOff, "no master is reachable"); s.Failures != 0 {
			t.Errorf("%d failures, which would fail a rollout", s.Failures)
		}
		files.back.Store(true)
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
	})
}
