package runner

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestSlowStartBecomesHealthyWithoutRestart(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["db"] = life{unhealthy: true}
		r.applyPlan(instance("db", health(5*time.Second)))
		r.after(10 * time.Minute)
		r.want("db", workload.StateUnhealthy, "failed 3 times")
		r.engine.edit(func() { r.engine.lives["db"] = life{} })
		r.after(6 * time.Second)
		r.want("db", workload.StateHealthy, "")
		r.wantCalls("start", 1)
	})
}

func TestStartAllowanceGrowsWithEachFailure(t *testing.T) {
	live := &workload.HealthCheck{Interval: topology.Duration(10 * time.Second), Retries: 3}
	for _, test := range []struct {
		live     *workload.HealthCheck
		failures int
		want     time.Duration
	}{
		{want: 15 * time.Minute},
		{failures: 2, want: time.Hour},
		{failures: 1000, want: 32 * time.Hour},
		{live: live, want: 0},
		{live: live, failures: 1, want: time.Minute},
	} {
		if got := startAllowance(test.live, test.failures); got != test.want {
			t.Errorf("startAllowance(%v, %d) = %s, want %s", test.live, test.failures, got, test.want)
		}
	}
}

func TestColdStartWaitsForAnotherNodeForALimitedTime(t *testing.T) {
	run(t, func(r *rig) {
		var met atomic.Bool
		r.opts.MetElsewhere = func(string, workload.Dependency) bool { return met.Load() }
		web := instance("web", needs("db", workload.ConditionHealthy))
		web.Awaits = []string{"db"}
		r.restartDaemon(web)
		r.after(time.Second)
		r.want("web", workload.StateRunning, "") // the masters have ordered the first start

		r.powerCut(podman.StateExited)
		r.applyPlan(web)
		r.after(workload.DependencyTimeout - time.Second)
		r.want("web", workload.StatePending, "for db on another node")
		r.after(2 * time.Second)
		r.want("web", workload.StateRunning, "")

		r.Suspend([]string{web.ID})
		r.after(time.Minute)
		r.Suspend(nil)
		r.after(time.Minute)
		r.want("web", workload.StatePending, "for db on another node")
		met.Store(true)
		r.DependenciesChanged()
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
	})
}

func TestReplacedDependencyServesUntilItsDependentHasStopped(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{slow: 5 * time.Second}
		r.applyPlan(instance("db", health(time.Second)), instance("web", needs("db", workload.ConditionHealthy)))
		r.after(time.Minute)
		r.applyPlan()
		r.after(2 * time.Second)
		r.want("db", workload.StateHealthy, "waiting for dependent")
	})
}

func TestPausedContainerIsUnhealthy(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", health(5*time.Second))
		enter := func(state podman.State) {
			r.engine.edit(func() {
				r.engine.find(web.ID).State = state
				r.engine.changed()
			})
			r.after(time.Minute)
		}
		r.applyPlan(web)
		r.after(time.Minute)
		enter(podman.StatePaused)
		r.want("web", workload.StateUnhealthy, "podman unpause "+web.ID)
		enter(podman.StateRunning)
		r.want("web", workload.StateHealthy, "")
		r.wantCalls("start", 1)
	})
}

func TestNewAddressEndsTheBackoff(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", func(i *workload.Instance) {
			i.Spec.Ports = []workload.PublishedPort{{HostIP: "10.8.0.2", HostPort: 80, ContainerPort: 80, Protocol: "tcp"}}
			i.Spec.Restart.Delay = topology.Duration(time.Hour)
		})
		r.engine.edit(func() { r.engine.fails["start "+web.ID] = podman.ErrNoAddress })
		r.applyPlan(web)
		r.after(time.Minute)
		r.engine.edit(func() { r.engine.fails["start "+web.ID] = nil })
		r.SetAddresses(map[netip.Addr]bool{netip.MustParseAddr("10.88.0.1"): true})
		r.after(time.Second)
		r.want("web", workload.StateBackOff, "attempt 2")
		r.SetAddresses(map[netip.Addr]bool{netip.MustParseAddr("10.8.0.2"): true})
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
	})
}

func TestPreStartTimesOutAcrossDaemonRestart(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", steps("migrate"), policy(workload.RestartNo, 0))
		web.Spec.PreStart[0].Timeout = topology.Duration(time.Minute)
		r.stepsLive(life{runs: time.Hour, says: []string{"waiting for a lock"}})
		r.restartDaemon(web)
		r.after(50 * time.Second)
		r.want("web", workload.StateStarting, "running pre_start hook 1")
		r.restartDaemon(web)
		r.after(15 * time.Second)
		r.want("web", workload.StateFailed, "pre_start hook 1 timed out after 1m0s: waiting for a lock")
		if got := r.sight(); len(got) != 1 {
			t.Errorf("containers = %q, want only the service's", got)
		}
	})
}

func TestPostStartTimesOut(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", policy(workload.RestartNo, 0))
		web.Spec.PostStart = []workload.Hook{{Command: []string{"warm"}, Timeout: topology.Duration(time.Minute)}}
		r.engine.lives["warm"] = life{runs: time.Hour}
		r.applyPlan(web)
		r.after(65 * time.Second)
		r.want("web", workload.StateFailed, "post_start hook 1 timed out")
	})
}
