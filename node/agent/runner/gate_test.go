package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// dump returns an instance of the job "dump".
func dump(change ...func(*workload.Instance)) workload.Instance {
	i := instance("dump", append([]func(*workload.Instance){policy(workload.RestartNo, 0)}, change...)...)
	i.Gate = workload.GateJob
	return i
}

// request starts a run of "dump". The returned function checks its error and the number of starts so far.
func (r *rig) request(timeout time.Duration, resume time.Time) func(problem string, starts int) workload.RuleRun {
	return r.requestUntil(nil, timeout, resume)
}

// requestUntil is like request, for a run that is canceled when the channel is closed.
func (r *rig) requestUntil(canceled <-chan struct{}, timeout time.Duration, resume time.Time) func(string, int) workload.RuleRun {
	ctx, cancel := context.WithCancel(context.Background())
	r.t.Cleanup(cancel)
	w, done := r.Runner, make(chan workload.RuleRun, 1)
	job := Job{App: "shop", Service: "dump", Slot: "1", Timeout: timeout, Resume: resume, SameBoot: resume.After(r.lastPowerCut)}
	job.Canceled = canceled
	go func() {
		run, _ := w.RunJob(ctx, job)
		done <- run
	}()
	return func(problem string, starts int) (run workload.RuleRun) {
		r.t.Helper()
		select {
		case run = <-done:
		default:
			r.t.Fatalf("the run has not ended: %+v", r.Statuses())
		}
		if n := r.count("start shop-dump"); n != starts || !strings.Contains(run.Error, problem) || problem == "" && run.Error != "" {
			r.t.Errorf("got %+v after %d starts, want %q after %d", run, n, problem, starts)
		}
		return run
	}
}

func (r *rig) behave(service string, l life) { r.engine.edit(func() { r.engine.lives[service] = l }) }

func TestJobReportsExitCodeAndOutput(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(dump(health(time.Second)))
		r.after(time.Minute)
		idle := r.want("dump", workload.StateIdle, "")
		for n, c := range []struct {
			life
			problem string
		}{
			{life{runs: 3 * time.Second, says: []string{"done"}}, ""},
			{life{runs: 3 * time.Second, code: 3, says: []string{"no space"}}, "exited with code 3"},
			{life{runs: 20 * time.Second, unhealthy: true}, ""},
			{life{}, "timed out after 1m0s"},
		} {
			r.behave("dump", c.life)
			ended := r.request(time.Minute, time.Time{})
			for range 7 {
				r.after(2 * time.Second)
				s := r.status("dump")
				if s.PID = 0; n < 2 && !reflect.DeepEqual(s, idle) {
					t.Errorf("a short run changed the status to %+v", s)
				}
			}
			if n >= 2 && !r.want("dump", workload.StateRunning, "").Good(workload.Service{}) {
				t.Error("a running job is not ready")
			}
			r.after(time.Minute)
			if run := ended(c.problem, n+1); run.ExitCode != c.code || !slices.Equal(run.Output, c.says) {
				t.Errorf("run = %+v, want exit code %v and output %q", run, c.code, c.says)
			}
			r.want("dump", workload.StateIdle, "")
		}
		if len(r.Completed())+len(r.Unfinished()) > 0 || r.count("create") != 1 {
			t.Errorf("completed %v, unfinished %v, %d containers", r.Completed(), r.Unfinished(), r.count("create"))
		}
	})
}

func TestCanceledJobEndsAndIsNotStartedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		image  string
		starts int
	}{
		"it runs":                {starts: 1},
		"it waits for its image": {image: "missing"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.edit(func() { r.engine.fails["pull missing"] = errors.New("registry is down") })
				withImage := func(i *workload.Instance) { i.Spec.Image = cmp.Or(c.image, i.Spec.Image) }
				r.applyPlan(dump(policy(workload.RestartOnFailure, 0), withImage))
				canceled := make(chan struct{})
				ended := r.requestUntil(canceled, time.Hour, time.Time{})
				r.after(5 * time.Minute)
				close(canceled)
				r.after(30 * time.Second)
				ended(Canceled, c.starts)
				r.after(2 * time.Hour)
				if s := r.status("dump"); s.PID != 0 || r.count("start shop-dump") != c.starts {
					t.Errorf("got %+v after %d starts, want no process after %d", s, r.count("start shop-dump"), c.starts)
				}
			})
		})
	}
}

func TestJobThatCannotStart(t *testing.T) {
	run(t, func(r *rig) {
		job := dump()
		r.engine.edit(func() { r.engine.fails["start "+job.ID] = fmt.Errorf("%w: no such command", podman.ErrRejected) })
		r.applyPlan(job)
		for n := range 3 { // the container is recreated in between
			ended := r.request(time.Hour, time.Time{})
			r.after(time.Minute)
			ended("no such command", n+1)
			r.want("dump", workload.StateIdle, "")
		}
		r.engine.edit(func() { r.engine.fails["pull new"] = errors.New("registry is down") })
		r.applyPlan(dump(func(i *workload.Instance) { i.Spec.Image = "new" }))
		ended := r.request(time.Minute, time.Time{})
		r.after(2 * time.Minute)
		ended("did not start within", 3)
	})
}

func TestEachJobRunGetsItsOwnRetries(t *testing.T) {
	run(t, func(r *rig) {
		r.behave("dump", life{runs: time.Second, code: 1})
		r.applyPlan(dump(policy(workload.RestartOnFailure, 2)))
		for n := range 2 {
			ended := r.request(time.Hour, time.Time{})
			r.after(time.Minute)
			ended("exited with code 1", 3*(n+1))
			r.want("dump", workload.StateIdle, "")
		}
	})
}

func TestJobWaitsForDependency(t *testing.T) {
	run(t, func(r *rig) {
		db, job := instance("db"), dump(needs("db", workload.ConditionStarted))
		r.behave("dump", life{runs: time.Second})
		r.applyPlan(db, job)
		r.after(time.Second)
		r.Suspend([]string{db.ID})
		r.after(time.Second)
		late := r.request(time.Minute, time.Time{})
		r.after(2 * time.Minute)
		late("waiting for db to start", 0)
		r.want("dump", workload.StateIdle, "")
		ended := r.request(time.Minute, time.Time{})
		r.after(30 * time.Second)
		r.Suspend(nil)
		r.after(5 * time.Second)
		ended("", 1)
	})
}

func TestJobWaitsForADependencyOnAnotherNode(t *testing.T) {
	run(t, func(r *rig) {
		dbUp := dump(needs("db", workload.ConditionHealthy))
		dbUp.Awaits = []string{"db"}
		dbDown := dbUp
		dbDown.Missing = []string{"db"}
		r.behave("dump", life{runs: time.Second})
		r.applyPlan(dbDown)
		r.after(time.Second)
		r.want("dump", workload.StateIdle, "")

		ended := r.request(time.Hour, time.Time{})
		r.after(time.Minute)
		r.want("dump", workload.StatePending, "for db on another node")
		r.applyPlan(dbUp)
		r.after(5 * time.Second)
		ended("", 1)

		// If no newer plan arrives, the run starts anyway.
		r.applyPlan(dbDown)
		ended = r.request(time.Hour, time.Time{})
		r.after(workload.DependencyTimeout - time.Second)
		r.want("dump", workload.StatePending, "for db on another node")
		r.after(5 * time.Second)
		ended("", 2)

		// The wait does not use up a short timeout.
		ended = r.request(time.Minute, time.Time{})
		r.after(35 * time.Second)
		ended("", 3)
	})
}

func TestPlanStopsARunningJob(t *testing.T) {
	run(t, func(r *rig) {
		job, stopped := dump(), dump()
		stopped.Stopped = true
		r.applyPlan(job)
		ended := r.request(time.Hour, time.Time{})
		r.after(time.Second)
		r.applyPlan(stopped)
		r.after(time.Second)
		ended("stopped by the node's plan", 1) // although it exits with code 0
		if s := r.status("dump"); !s.Halted {
			t.Errorf("not halted: %+v", s)
		}
		ended = r.request(time.Hour, time.Time{})
		r.after(time.Minute)
		ended("stopped before it started", 1)

		stopped.Wait = "its volume is being moved"
		r.behave("dump", life{runs: time.Second})
		ended = r.request(time.Hour, time.Time{})
		r.after(time.Second) // the plan may arrive after the request
		r.applyPlan(stopped)
		r.after(time.Minute)
		r.applyPlan(job)
		r.after(time.Minute)
		ended("", 2)
	})
}

func TestJobFinishesForADrain(t *testing.T) {
	run(t, func(r *rig) {
		job := dump()
		r.behave("dump", life{runs: time.Minute})
		r.applyPlan(job)
		ended := r.request(time.Hour, time.Time{})
		r.after(time.Second)
		r.want("dump", workload.StateIdle, "")
		job.Finish, job.StopMark = true, 7
		r.applyPlan(job)
		r.after(time.Second)
		if s := r.want("dump", workload.StateRunning, ""); s.StopMark != 7 {
			t.Errorf("not confirmed: %+v", s)
		}
		job.Stopped = true
		r.applyPlan(job)
		r.after(30 * time.Second)
		if s := r.want("dump", workload.StateRunning, ""); s.Halted {
			t.Errorf("halted during the run: %+v", s)
		}
		r.after(time.Minute)
		if ended("", 1); !r.status("dump").Halted {
			t.Errorf("not halted: %+v", r.status("dump"))
		}
		ended = r.request(time.Hour, time.Time{})
		r.after(time.Minute)
		ended("stopped before it started", 1)
	})
}

func TestJobOutlivesUpdate(t *testing.T) {
	run(t, func(r *rig) {
		r.behave("dump", life{runs: time.Hour, says: []string{"done"}})
		r.applyPlan(instance("db"), dump(needs("db", workload.ConditionStarted)))
		ended := r.request(2*time.Hour, time.Time{})
		r.after(time.Second)
		db, job := instance("db", env("V", "2")), dump(env("V", "2"), needs("db", workload.ConditionStarted))
		r.applyPlan(db, job)
		r.after(time.Minute)
		states := map[string]workload.InstanceState{}
		for _, s := range r.Statuses() {
			states[s.ID] = s.State
		}
		if len(states) != 3 || states[db.ID] != workload.StateRunning || states[job.ID] != workload.StateIdle {
			t.Errorf("the update waits for the run: %v", states)
		}
		r.after(time.Hour)
		if run := ended("", 1); len(run.Output) != 1 || len(r.Statuses()) != 2 {
			t.Errorf("got %+v and %+v", run, r.Statuses())
		}
		ended = r.request(2*time.Hour, time.Time{})
		r.after(time.Second)
		r.applyPlan()
		r.after(time.Minute)
		ended("no longer in the node's plan", 2)
	})
}

func TestInterruptedJobFollowsItsRestartPolicy(t *testing.T) {
	for name, c := range map[string]struct {
		policy    workload.RestartPolicy
		interrupt func(*rig)
		problem   string
		starts    int
	}{
		"daemon restart":      {workload.RestartNo, func(r *rig) { r.stop(); r.start() }, "", 1},
		"ended in between":    {workload.RestartOnFailure, func(r *rig) { r.stop(); r.after(time.Hour); r.start() }, "", 1},
		"power cut":           {workload.RestartNo, func(r *rig) { r.powerCut(podman.StateCreated) }, "interrupted", 1},
		"power cut, retry":    {workload.RestartOnFailure, func(r *rig) { r.powerCut(podman.StateExited) }, "", 2},
		"container lost":      {workload.RestartNo, func(r *rig) { r.powerCut(podman.StateExited); r.prune() }, "interrupted", 1},
		"container lost, too": {workload.RestartOnFailure, func(r *rig) { r.powerCut(podman.StateExited); r.prune() }, "", 2},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				job, requested := dump(policy(c.policy, 0)), time.Now()
				r.behave("dump", life{runs: 5 * time.Minute})
				r.applyPlan(job)
				r.request(time.Hour, time.Time{})
				r.after(time.Second)
				c.interrupt(r)
				r.applyPlan(job)
				r.after(time.Second)
				ended := r.request(time.Hour, requested)
				r.after(10 * time.Minute)
				ended(c.problem, c.starts)
				r.want("dump", workload.StateIdle, "")
			})
		})
	}
}

func TestUpdatedJobFinishesItsRunAfterADaemonRestart(t *testing.T) {
	for name, downtime := range map[string]time.Duration{"still running": 0, "ended in between": time.Hour} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				updated, requested := dump(env("V", "2")), time.Now()
				r.behave("dump", life{runs: 5 * time.Minute, code: 3})
				r.applyPlan(dump())
				r.request(time.Hour, time.Time{})
				r.after(time.Second)
				r.applyPlan(updated)
				r.after(time.Second)
				r.stop()
				r.after(downtime)
				r.start()
				r.applyPlan(updated)
				r.after(time.Second)
				ended := r.request(time.Hour, requested)
				r.after(10 * time.Minute)
				ended("exited with code 3", 1)
				r.want("dump", workload.StateIdle, "")
			})
		})
	}
}

func TestReplacedJobContainerIsRemovedIfNoRunIsResumed(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(dump())
		r.request(time.Hour, time.Time{})
		r.after(time.Second)
		r.stop()
		r.start()
		r.applyPlan(dump(env("V", "2")))
		r.after(time.Minute)
		if all := r.Statuses(); len(all) != 1 || all[0].State != workload.StateIdle {
			t.Errorf("got %+v, want only the new, idle instance", all)
		}
	})
}

// The masters pass a run that has not started to the job's new node, so a wrong NotStarted would repeat it.
func TestResumedJobWithoutItsInstanceIsNotRepeated(t *testing.T) {
	restart := func(r *rig) { r.stop(); r.start() }
	powerCut := func(r *rig) { r.powerCut(podman.StateCreated) }
	job, stopped, waiting := dump(), dump(), dump()
	stopped.Stopped = true
	waiting.Stopped = true
	waiting.Wait = "its volume is being moved"
	for name, c := range map[string]struct {
		before    workload.Instance
		interrupt func(*rig)
		after     []workload.Instance
		problem   string
		starts    int
	}{
		"power cut, stopped":      {job, powerCut, []workload.Instance{stopped}, "interrupted", 1},
		"power cut, removed":      {job, powerCut, nil, "interrupted", 1},
		"daemon restart, stopped": {job, restart, []workload.Instance{stopped}, "interrupted", 1},
		"daemon restart, removed": {job, restart, nil, "interrupted", 1},
		"daemon restart, waiting": {waiting, restart, []workload.Instance{waiting}, NotStarted, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				requested := time.Now()
				r.applyPlan(c.before)
				r.request(time.Hour, time.Time{})
				r.after(time.Second)
				c.interrupt(r)
				r.applyPlan(c.after...)
				r.after(time.Second)
				ended := r.request(time.Hour, requested)
				r.after(time.Second)
				r.applyPlan()
				r.after(time.Minute)
				ended(c.problem, c.starts)
			})
		})
	}
}

// A run that still waits for its dependency is not lost when the daemon restarts, as it does for a promotion.
func TestWaitingJobSurvivesDaemonRestart(t *testing.T) {
	run(t, func(r *rig) {
		seed := instance("seed", policy(workload.RestartNo, 0))
		job := dump(needs("seed", workload.ConditionCompleted))
		r.behave("seed", life{runs: 5 * time.Minute})
		r.behave("dump", life{runs: time.Second})
		r.applyPlan(seed, job)
		r.after(time.Second)
		requested := time.Now()
		r.request(time.Hour, time.Time{})
		r.after(time.Minute)
		r.want("dump", workload.StatePending, "waiting for seed")
		r.stop()
		r.start()
		r.applyPlan(seed, job)
		ended := r.request(time.Hour, requested)
		r.after(10 * time.Minute)
		ended("", 1)
	})
}

func TestGatedInstanceRunsOnlyWhileEnabled(t *testing.T) {
	run(t, func(r *rig) {
		display, web := instance("display"), instance("web", needs("display", workload.ConditionStarted))
		display.Gate = workload.GateRule
		set := func(on bool, state workload.InstanceState, reason string) {
			t.Helper()
			r.Enable(map[string]bool{"shop/display": on})
			r.after(time.Second)
			if s := r.want("display", state, reason); s.Restarts+s.Failures > 0 {
				t.Errorf("counted as a restart: %+v", s)
			}
		}
		r.applyPlan(display, web)
		r.after(time.Second)
		r.want("display", workload.StateIdle, "")
		r.want("web", workload.StatePending, "waiting for display")
		for range 2 {
			set(false, workload.StateIdle, disabled.Plain)
			set(true, workload.StateRunning, "")
		}
		r.want("web", workload.StateRunning, "")
		r.stop()
		r.start()
		r.applyPlan(display, web)
		r.after(time.Minute)
		if r.want("display", workload.StateRunning, ""); r.count("start "+display.ID) != 2 {
			t.Errorf("calls: %v", r.order("start", "stop"))
		}
	})
}
