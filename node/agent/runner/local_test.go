package runner

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// TestLocalStopLastsUntilUndone: a user's stop on the node follows the dependency order, and is not reported as a halt
// by the masters.
func TestLocalStopLastsUntilUndone(t *testing.T) {
	run(t, func(r *rig) {
		db, web := instance("db"), instance("web", needs("db", workload.ConditionStarted))
		r.applyPlan(db, web)
		r.after(5 * time.Second)
		r.Suspend([]string{db.ID, web.ID})
		r.after(5 * time.Second)
		if s := r.want("db", workload.StateStopped, workload.StoppedLocally); s.Halted {
			t.Error("the masters may believe that their plan stopped it")
		}
		r.want("web", workload.StateStopped, workload.StoppedLocally)
		if got := r.order("stop"); !slices.Equal(got, []string{"stop web", "stop db"}) {
			t.Error(got)
		}
		r.applyPlan(db, web) // another plan changes nothing
		r.after(time.Minute)
		r.want("web", workload.StateStopped, workload.StoppedLocally)
		r.Restart([]string{web.ID})
		r.after(5 * time.Second)
		r.want("web", workload.StateStopped, workload.StoppedLocally)
		r.Suspend(nil)
		r.after(5 * time.Second)
		for _, service := range []string{"db", "web"} {
			if s := r.want(service, workload.StateRunning, ""); s.Failures != 0 {
				t.Errorf("status = %+v, want no failures", s)
			}
		}
		if r.count("create") != 2 {
			t.Error("recreated")
		}
	})
}

// What runs is restarted, what failed or waits is tried at once and without blame, and what the plan has stopped stays
// so.
func TestLocalRestartSkipsOnlyStoppedInstances(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["broken"] = life{runs: time.Second, code: 1}
		r.engine.lives["once"] = life{runs: time.Second, code: 1}
		web, broken, halted := instance("web"), instance("broken"), instance("halted", func(i *workload.Instance) { i.Stopped = true })
		once := instance("once", func(i *workload.Instance) { i.Spec.Restart.Policy = workload.RestartNo })
		r.applyPlan(web, broken, halted, once)
		r.after(3 * time.Minute)
		r.want("once", workload.StateFailed, "(restart policy: no)")
		before := r.status("web")
		r.Restart([]string{web.ID, broken.ID, halted.ID, once.ID, "unknown"})
		r.after(1500 * time.Millisecond)
		if s := r.want("web", workload.StateRunning, ""); s.StartedAt == nil || !s.StartedAt.After(*before.StartedAt) || s.Failures != 0 || s.Container != before.Container {
			t.Errorf("before %+v, now %+v", before, s)
		}
		if s := r.status("broken"); s.Failures != 1 {
			t.Errorf("status = %+v, want 1 failure", s)
		}
		r.want("halted", workload.StateStopped, "stopped by the node's plan")
		if n := slices.Index(r.order("start"), "start once"); n < 0 || !slices.Contains(r.order("start")[n+1:], "start once") {
			t.Errorf("not tried again: %v", r.order("start"))
		}
		r.after(time.Minute)
		if n := len(r.order("stop")); n != 1 {
			t.Errorf("%d stops: it is restarted once", n)
		}
	})
}
