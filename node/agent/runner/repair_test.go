package runner

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestRecreateReplacesAContainerOnce(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web"))
		r.after(time.Second)
		old := r.want("web", workload.StateRunning, "").Container
		r.Recreate(old, "its disk has returned")
		r.after(time.Minute)
		second := r.want("web", workload.StateRunning, "")
		r.Recreate(old, "its disk has returned")
		r.after(time.Minute)
		if now := r.status("web").Container; second.Container == old || now != second.Container || second.Failures != 0 {
			t.Errorf("container %s became %+v, and then %s", old, second, now)
		}
	})
}

func TestExitWhilePodmanIsDown(t *testing.T) {
	run(t, func(r *rig) {
		var exited atomic.Bool
		r.stop()
		r.opts.Exited = func(int) bool { return exited.Load() }
		r.start()
		web := instance("web")
		r.applyPlan(web)
		r.after(time.Minute)
		r.engine.edit(func() { r.engine.down = podman.ErrRefused; r.engine.changed() })
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
		exited.Store(true)
		r.after(2 * exitAgain)
		r.want("web", workload.StateUnhealthy, "exited")
		r.engine.edit(func() { r.engine.finish(r.engine.find(web.ID), 1); r.engine.down = nil; r.engine.changed() })
		r.after(5 * time.Second)
		r.want("web", workload.StateRunning, "")
	})
}

func TestOldCheckIsNotHealthy(t *testing.T) {
	for name, fail := range map[string]func(*engine){
		"Podman is down":       func(e *engine) { e.down = podman.ErrRefused },
		"the check cannot run": func(e *engine) { e.fails["check"] = errors.New("no helper") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.applyPlan(instance("web", health(5*time.Second)))
				r.after(time.Minute)
				r.engine.edit(func() { fail(r.engine); r.engine.changed() })
				r.after(6 * time.Second)
				r.want("web", workload.StateHealthy, "")
				r.after(time.Minute)
				r.want("web", workload.StateUnhealthy, "its health is unknown")
				r.engine.edit(func() { r.engine.down = nil; clear(r.engine.fails); r.engine.changed() })
				r.after(6 * time.Second)
				if s := r.want("web", workload.StateHealthy, ""); s.Restarts != 0 {
					t.Errorf("status = %+v, want no restart", s)
				}
			})
		})
	}
}

func TestImpairedInstanceIsUnhealthyWithoutRestart(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", health(5*time.Second)))
		r.after(time.Minute)
		before := r.want("web", workload.StateHealthy, "")
		r.Impair("mounts", map[string]string{before.Container: "its disk was unmounted"})
		r.Impair("bridges", nil)
		r.after(time.Minute)
		if s := r.want("web", workload.StateUnhealthy, "its disk was unmounted"); !s.Since.After(before.Since) {
			t.Errorf("it is unhealthy since %s", s.Since)
		}
		r.Impair("mounts", nil)
		r.after(time.Second)
		if s := r.want("web", workload.StateHealthy, ""); s.Restarts != 0 || s.Container != before.Container {
			t.Errorf("status = %+v, want no restart", s)
		}
	})
}
