package runner

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestVerdictFollowsRestartPolicy(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		policy   workload.RestartPolicy
		attempts int
		failed   bool
		failures int
		want     verdict
	}{
		{workload.RestartNo, 0, false, 1, verdictDone},
		{workload.RestartNo, 0, true, 1, verdictFailed},
		{workload.RestartOnFailure, 0, false, 1, verdictDone},
		{workload.RestartOnFailure, 0, true, 99, verdictRetry},
		{workload.RestartOnFailure, 3, true, 3, verdictRetry},
		{workload.RestartOnFailure, 3, true, 4, verdictFailed},
		{workload.RestartAlways, 0, false, 1, verdictRetry},
		{workload.RestartAlways, 2, false, 3, verdictFailed},
		{workload.RestartUnlessStopped, 0, true, 50, verdictRetry},
	} {
		if got := judgement(workload.Restart{Policy: c.policy, MaxAttempts: c.attempts}, c.failed, c.failures); got != c.want {
			t.Errorf("judgement for %+v = %s, want %s", c, got, c.want)
		}
	}
}

// TestCrashLoopBacksOff: the pause grows, and it says why, with the last lines.
func TestCrashLoopBacksOff(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{runs: 2 * time.Second, code: 3, says: append(make([]string, 20), strings.Repeat("é", 300), "no database")}
		r.applyPlan(instance("web"))
		r.after(2500 * time.Millisecond)
		s := r.want("web", workload.StateBackOff, "exited with code 3 after 2s; attempt 2 in ")
		if s.ExitCode != 3 || s.Failures != 1 || s.Restarts != 0 || len(s.Log) != workload.MaxFailureLog || s.Log[9] != "no database" || len(s.Log[8]) > workload.MaxFailureLine {
			t.Errorf("web = %+v, want exit code 3, 1 failure, no restarts and the clipped end of its log", s)
		}
		r.after(time.Hour)
		if n := r.count("start"); n < 15 || n > 25 {
			t.Errorf("%d starts in an hour", n)
		}
		if n := r.count("create"); n != 1 {
			t.Errorf("%d containers", n)
		}
		if s := r.status("web"); s.Failures < 15 || s.Restarts != s.Failures && s.Restarts != s.Failures-1 {
			t.Errorf("web = %+v, want at least 15 failures, and as many restarts or one fewer", s)
		}
	})
}

// shortPause is the first one, of a second give or take a fifth.
var shortPause = regexp.MustCompile(`attempt 2 in (\d{1,3}ms|1s|1\.\d+s)$`)

func TestSteadyRunResetsBackoff(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{runs: time.Second, code: 1}
		r.applyPlan(instance("web"))
		r.after(time.Minute)
		r.engine.edit(func() { r.engine.lives["web"] = life{runs: steadyTime + 5*time.Second, code: 1} })
		r.after(2 * time.Minute)
		if s := r.status("web"); s.Failures > 1 || !shortPause.MatchString(s.Reason) && s.Reason != "" {
			t.Errorf("web = %+v, want at most 1 failure and a short delay", s)
		}
	})
}

// TestRestartsAtOnce: a stable instance restarts without a delay, unless its app asks for one.
func TestRestartsAtOnce(t *testing.T) {
	run(t, func(r *rig) {
		for _, id := range []string{"web", "slow"} {
			r.engine.lives[id] = life{runs: steadyTime + 5*time.Second, code: 1}
		}
		r.applyPlan(instance("web"), instance("slow", func(i *workload.Instance) { i.Spec.Restart.Delay = topology.Duration(5 * time.Second) }))
		r.after(steadyTime + 6*time.Second)
		if s := r.want("web", workload.StateRunning, ""); s.Restarts != 1 {
			t.Errorf("web = %+v, want 1 restart", s)
		}
		r.want("slow", workload.StateBackOff, "attempt 2 in ")
	})
}

func TestExitFollowsRestartPolicy(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*workload.Instance)
		code   int
		state  workload.InstanceState
		reason string
		starts int
	}{
		"job done":      {policy(workload.RestartNo, 0), 0, workload.StateStopped, "exited with code 0 after 1s", 1},
		"job failed":    {policy(workload.RestartNo, 0), 2, workload.StateFailed, "exited with code 2 after 1s; not restarting (restart policy: no)", 1},
		"on-failure ok": {policy(workload.RestartOnFailure, 0), 0, workload.StateStopped, "exited with code 0", 1},
		"given up":      {policy(workload.RestartOnFailure, 2), 1, workload.StateFailed, "gave up after 2 attempts", 3},
		"killed":        {policy(workload.RestartNo, 0), 137, workload.StateFailed, "killed (exit code 137)", 1},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.lives["job"] = life{runs: time.Second, code: c.code}
				i := instance("job", c.change)
				r.applyPlan(i)
				r.after(time.Hour)
				r.want("job", c.state, c.reason)
				if n := r.count("start"); n != c.starts {
					t.Errorf("%d starts", n)
				}
				if n := r.count("logs"); (n == 0) != (c.code == 0) {
					t.Errorf("its last lines were read %d times, which only a failure needs", n)
				}
				r.applyPlan(i) // the same file once more
				r.after(time.Minute)
				if n := r.count("start"); n != c.starts || r.count("create") != 1 {
					t.Errorf("after the same plan: %d starts", n)
				}
			})
		})
	}
}

// TestRebootRestartsServicesButNotJobs: what ran runs again at once, also where the clock has gone back since its last
// end. A job that was done is not done again, nor one that was cut off.
func TestRebootRestartsServicesButNotJobs(t *testing.T) {
	for _, state := range []podman.State{podman.StateExited, podman.StateCreated} {
		t.Run(string(state), func(t *testing.T) { testReboot(t, state) })
	}
}

func testReboot(t *testing.T, state podman.State) {
	run(t, func(r *rig) {
		r.engine.lives["init"] = life{runs: time.Second}
		init := instance("init", policy(workload.RestartNo, 0))
		web := instance("web", needs("init", workload.ConditionCompleted))
		db := instance("db", policy(workload.RestartOnFailure, 0))
		job := instance("job", policy(workload.RestartNo, 0))
		r.applyPlan(init, web, db, job)
		r.after(5 * time.Second)
		r.engine.edit(func() { r.engine.find(db.ID).FinishedAt = time.Now().Add(time.Hour) })
		r.powerCut(state)
		r.applyPlan(init, web, db, job)
		r.after(time.Second)
		r.want("job", workload.StateFailed, "interrupted when the node went down")
		r.want("web", workload.StateRunning, "")
		r.want("db", workload.StateRunning, "")
		r.want("init", workload.StateStopped, "exited with code 0")
		if s := r.status("web"); s.Failures != 0 || r.count("create") != 4 {
			t.Errorf("web = %+v after %d creations, want no failures and 4 creations", s, r.count("create"))
		}
		for _, line := range r.sight() {
			if strings.Contains(line, "init") && !strings.Contains(line, "run 1") {
				t.Error(line)
			}
		}
	})
}

func TestInstancesWaitForTheirDependencies(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["seed"] = life{runs: 3 * time.Second}
		plan := []workload.Instance{
			instance("db", health(5*time.Second)), instance("seed", policy(workload.RestartNo, 0), needs("db", workload.ConditionHealthy)),
			instance("web", needs("seed", workload.ConditionCompleted), needs("elsewhere", workload.ConditionStarted)),
			instance("proxy", needs("web", workload.ConditionStarted)),
		}
		r.applyPlan(plan...)
		r.after(200 * time.Millisecond)
		r.want("seed", workload.StatePending, "waiting for db to be healthy")
		r.want("web", workload.StatePending, "waiting for seed to complete")
		r.want("proxy", workload.StatePending, "waiting for web to start")
		r.after(3500 * time.Millisecond) // three of which seed runs
		r.want("proxy", workload.StateRunning, "")
		r.after(20 * time.Second)
		if got := strings.Join(r.order("start"), ", "); got != "start db, start seed, start web, start proxy" {
			t.Error(got)
		}
		r.applyPlan()
		r.after(time.Minute)
		if got := strings.Join(r.order("stop"), ", "); got != "stop proxy, stop web, stop db" {
			t.Error(got)
		}
	})
}

// TestRestartDoesNotWaitForDependency: neither a replacement nor a restart waits for a local dependency.
func TestRestartDoesNotWaitForDependency(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{runs: time.Minute, code: 1}
		db, web := instance("db"), instance("web", needs("db", workload.ConditionStarted))
		db.Hold = "waits for disk on kitchen to start"
		r.applyPlan(db, web)
		r.after(time.Second)
		r.want("web", workload.StatePending, "waiting for db to start")
		web.NoWait = true
		r.applyPlan(db, web)
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
		web.NoWait = false
		r.applyPlan(db, web)
		r.after(90 * time.Second)
		r.want("web", workload.StateRunning, "")
		if got := strings.Join(r.order("start"), ", "); got != "start web, start web" {
			t.Error(got)
		}
	})
}

func TestBackOffEndsWhenDependencyReturns(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{runs: time.Second, code: 1}
		web := instance("web", func(i *workload.Instance) { i.Spec.Restart.Delay = topology.Duration(time.Hour) })
		for _, c := range []struct {
			missing []string
			starts  int
		}{{nil, 1}, {[]string{"db"}, 1}, {[]string{"cache", "db"}, 1}, {[]string{"cache"}, 2}, {[]string{"cache"}, 2}, {nil, 3}} {
			web.Missing = c.missing
			r.applyPlan(web)
			r.after(5 * time.Second)
			if got := len(r.order("start")); got != c.starts {
				t.Fatalf("%d starts while %v are missing, want %d", got, c.missing, c.starts)
			}
		}
	})
}

// TestDependencyCycleDoesNotBlockStop: if a revision reverses a dependency, both instances still stop.
func TestDependencyCycleDoesNotBlockStop(t *testing.T) {
	run(t, func(r *rig) {
		a, b := instance("a", needs("b", workload.ConditionStarted)), instance("b")
		r.applyPlan(a, b)
		r.after(time.Second)
		b.DependsOn = []workload.Dependency{{Service: "a"}}
		r.applyPlan(a, b)
		r.after(time.Second)
		r.applyPlan()
		r.after(time.Minute)
		if got := r.sight(); len(got) != 0 {
			t.Errorf("containers = %v, want none", got)
		}
	})
}

func TestFailedOptionalDependencyIsSkipped(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["seed"] = life{runs: time.Second, code: 1}
		r.applyPlan(instance("seed", policy(workload.RestartNo, 0)), instance("web", func(i *workload.Instance) {
			i.DependsOn = []workload.Dependency{{Service: "seed", Condition: workload.ConditionCompleted, Optional: true}}
		}))
		r.after(5 * time.Second)
		r.want("web", workload.StateRunning, "")
	})
}

func TestOptionalDependencyBlocksOnlyWhileStarting(t *testing.T) {
	for name, c := range map[string]struct {
		life  life
		cache workload.Instance
		want  workload.InstanceState
	}{
		"no check":  {life{}, instance("cache"), workload.StateRunning},
		"unhealthy": {life{unhealthy: true}, instance("cache", health(time.Second)), workload.StateRunning},
		"crashes":   {life{unhealthy: true, runs: time.Second, code: 1}, instance("cache", health(time.Minute)), workload.StateRunning},
		"exits":     {life{unhealthy: true, runs: time.Second}, instance("cache", health(time.Minute), policy(workload.RestartNo, 0)), workload.StateRunning},
		"starting":  {life{unhealthy: true}, instance("cache", health(time.Minute)), workload.StatePending},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.lives["cache"] = c.life
				r.applyPlan(c.cache, instance("web", func(i *workload.Instance) {
					i.DependsOn = []workload.Dependency{{Service: "cache", Condition: workload.ConditionHealthy, Optional: true}}
				}))
				r.after(30 * time.Second)
				if got := r.status("web").State; got != c.want {
					t.Errorf("web is %s, want %s", got, c.want)
				}
			})
		})
	}
}

// TestHoldBlocksOnlyCreation: existing containers are left alone.
func TestHoldBlocksOnlyCreation(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		held := i
		held.Hold = "waiting for db on kitchen to be healthy"
		r.applyPlan(held)
		r.after(time.Minute)
		r.want("web", workload.StatePending, held.Hold)
		r.applyPlan(i)
		r.after(time.Second)
		r.applyPlan(held)
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
	})
}

// TestStoppedContainersAreKept: the containers stay, and run again when they may.
func TestStoppedContainersAreKept(t *testing.T) {
	run(t, func(r *rig) {
		plan := []workload.Instance{instance("db"), instance("web", needs("db", workload.ConditionStarted))}
		r.applyPlan(plan...)
		r.after(time.Second)
		stopped := []workload.Instance{plan[0], plan[1]}
		for i := range stopped {
			stopped[i].Stopped = true
		}
		r.applyPlan(stopped...)
		r.after(time.Minute)
		r.want("web", workload.StateStopped, "stopped by the node's plan")
		if got := strings.Join(r.order("stop"), ", "); got != "stop web, stop db" {
			t.Error(got)
		}
		r.applyPlan(plan...)
		r.after(5 * time.Second)
		if s := r.want("web", workload.StateRunning, ""); s.Failures+s.Restarts != 0 || r.count("create") != 2 {
			t.Errorf("web = %+v after %d creations, want no failures or restarts, and 2 creations", s, r.count("create"))
		}
		r.engine.edit(func() { // frozen by hand, it keeps nothing else from stopping
			r.engine.find(plan[1].ID).State = podman.StatePaused
			r.engine.changed()
		})
		r.after(time.Second)
		r.applyPlan(stopped...)
		r.after(time.Minute)
		r.want("db", workload.StateStopped, "stopped by the node's plan")
		if got := r.count("stop " + plan[1].ID); got != 1 {
			t.Errorf("what is paused was stopped as well: %d stops", got)
		}
	})
}

// TestImageHealthCheckIsDefault: the image's check applies if the spec has none, even to an existing container.
func TestImageHealthCheckIsDefault(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web", func(i *workload.Instance) { i.Spec.Image = "checked" })
		r.applyPlan(i)
		r.after(11 * time.Second)
		r.want("web", workload.StateHealthy, "")
		checks := r.count("check")
		r.stop()
		r.start()
		r.applyPlan(i)
		r.after(time.Second) // what was known counts, and is made sure of at once
		r.want("web", workload.StateHealthy, "")
		if n := r.count("check"); n != checks+1 {
			t.Errorf("%d checks, were %d", n, checks)
		}
	})
}

// TestHealthIsDetectedEarly: a long interval does not delay the Healthy state, and a slow start does not count as a
// failure.
func TestHealthIsDetectedEarly(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", health(time.Minute)))
		r.after(1500 * time.Millisecond)
		r.want("web", workload.StateHealthy, "")
		r.engine.edit(func() { r.engine.lives["slow"] = life{unhealthy: true} })
		r.applyPlan(instance("slow", health(time.Minute)))
		r.after(50 * time.Second)
		r.want("slow", workload.StateRunning, "")
		if n := r.count("check shop-slow"); n != 6 {
			t.Errorf("%d early checks", n)
		}
		r.engine.edit(func() { r.engine.lives["slow"] = life{} })
		r.after(20 * time.Second)
		r.want("slow", workload.StateHealthy, "")
	})
}

// TestPolicyNoIsNotRestarted for its health.
func TestPolicyNoIsNotRestarted(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{unhealthy: true}
		r.applyPlan(instance("web", health(5*time.Second), policy(workload.RestartNo, 0)))
		r.after(5 * time.Minute)
		r.want("web", workload.StateUnhealthy, "its health check failed")
		if r.count("start") != 1 {
			t.Error("restarted")
		}
	})
}

func TestStartPeriodIgnoresFailures(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{unhealthy: true}
		r.applyPlan(instance("web", health(5*time.Second), func(i *workload.Instance) { i.Spec.Health.StartPeriod = topology.Duration(time.Minute) }))
		r.after(55 * time.Second)
		r.want("web", workload.StateRunning, "")
		r.engine.edit(func() { r.engine.lives["web"] = life{} })
		r.after(6 * time.Second)
		r.want("web", workload.StateHealthy, "")
	})
}

// TestHungCheckFailsAndDoesNotBlockStop: each hung check counts as one failure.
func TestHungCheckFailsAndDoesNotBlockStop(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", health(5*time.Second), func(i *workload.Instance) { i.Spec.Health.Timeout = topology.Duration(3 * time.Second) }))
		r.after(6 * time.Second)
		r.want("web", workload.StateHealthy, "")
		r.engine.edit(func() { r.engine.lives["web"] = life{hangs: true} })
		r.after(20 * time.Second)
		r.want("web", workload.StateHealthy, "")
		r.after(15 * time.Second)
		if s := r.status("web"); s.Failures != 1 {
			t.Errorf("web = %+v, want 1 failure", s)
		}
		r.after(8 * time.Second)
		r.applyPlan()
		r.after(time.Second)
		if len(r.sight()) != 0 {
			t.Error(r.sight())
		}
	})
}

// TestUnreadableContainerIsReplacedOrRemoved: one that Podman can neither start nor inspect, as after a power cut, is
// removed where it is not wanted any more and recreated where it is.
func TestUnreadableContainerIsReplacedOrRemoved(t *testing.T) {
	t.Parallel()
	for _, wanted := range []bool{true, false} {
		t.Run(fmt.Sprint("wanted ", wanted), func(t *testing.T) {
			run(t, func(r *rig) {
				i := instance("web")
				r.engine.fails["start "+i.ID] = fmt.Errorf("%w: no such file", podman.ErrRejected)
				r.engine.edit(func() {
					b := r.engine.put(podman.Spec{Name: i.ID, Labels: map[string]string{
						workload.LabelCluster: "home", workload.LabelInstance: i.ID, workload.LabelHash: i.Spec.Hash(),
					}}, podman.StateCreated)
					r.engine.fails["inspect "+b.ID] = fmt.Errorf("%w: getting graph driver info", podman.ErrRejected)
					r.engine.changed()
				})
				r.applyPlan(i)
				r.after(500 * time.Millisecond)
				if !wanted {
					r.applyPlan()
				}
				r.engine.edit(func() { delete(r.engine.fails, "start "+i.ID) })
				r.after(20 * time.Second)
				if r.count("remove") == 0 {
					t.Errorf("it is not removed: %v", r.engine.calls)
				}
				if wanted {
					r.want("web", workload.StateRunning, "")
				} else if got := r.Statuses(); len(got) > 0 {
					t.Errorf("it is still reported: %v", got)
				}
			})
		})
	}
}
