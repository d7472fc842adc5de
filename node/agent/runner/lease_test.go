package runner

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func (r *rig) ack(lasts time.Duration) { r.Acknowledged(r.opts.Clock.Now(), lasts) }

func TestExclusiveRunsOnlyWithLease(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("motor", exclusive, func(i *workload.Instance) { i.Spec.StopGrace = topology.Duration(5 * time.Second) })
		other := instance("web")
		r.engine.lives["motor"] = life{slow: time.Minute} // it ignores the stop signal
		r.applyPlan(i, other)
		r.after(time.Minute)
		r.want("motor", workload.StatePending, "waiting for a master to acknowledge this node")
		for range 5 {
			r.ack(30 * time.Second)
			r.after(10 * time.Second)
			r.want("motor", workload.StateRunning, "")
		}
		r.after(19 * time.Second)
		r.want("motor", workload.StateRunning, "")
		r.after(2 * time.Second)
		r.want("motor", workload.StateStopping, "no master has acknowledged this node for 30s")
		r.after(5 * time.Second)
		r.want("motor", workload.StateStopped, "no master has acknowledged this node for 30s")
		r.want("web", workload.StateRunning, "")
		r.ack(30 * time.Second)
		r.after(time.Second)
		if s := r.want("motor", workload.StateRunning, ""); s.Failures != 0 {
			t.Errorf("motor = %+v, want no failures", s)
		}
		if r.count("create") != 2 {
			t.Error("it was recreated")
		}
	})
}

// TestExclusiveAcrossTheDaemonsEnd: it stops with the daemon, and waits for a
// master afterwards; one that was left running is stopped.
func TestExclusiveAcrossTheDaemonsEnd(t *testing.T) {
	run(t, func(r *rig) {
		i, other := instance("motor", exclusive), instance("web")
		r.applyPlan(i, other)
		r.ack(30 * time.Second)
		r.after(time.Second)
		r.want("motor", workload.StateRunning, "")
		r.stop()
		runs := func() bool { return r.engine.named(i.ID).State == podman.StateRunning }
		if runs() {
			t.Error("it runs without its daemon")
		}
		r.engine.edit(func() { r.engine.begin(r.engine.find(i.ID)) }) // a daemon that was killed
		r.start()
		r.applyPlan(i, other)
		r.after(5 * time.Second)
		if runs() {
			t.Error("the instance runs before any contact with a master")
		}
		r.ack(30 * time.Second)
		r.after(5 * time.Second)
		r.want("motor", workload.StateRunning, "")
		r.want("web", workload.StateRunning, "")
	})
}

// TestKillsWithoutPodman: an exclusive one ends although Podman is down, or
// hangs.
func TestKillsWithoutPodman(t *testing.T) {
	for name, break_ := range map[string]func(*rig){
		"down":  func(r *rig) { r.engine.edit(func() { r.engine.down = podman.ErrRefused; r.engine.changed() }) },
		"hangs": func(r *rig) { r.engine.edit(func() { r.engine.slow = time.Hour }) },
		"to go": func(r *rig) { r.engine.edit(func() { r.engine.slow = time.Hour }); r.applyPlan() },
		"to stop": func(r *rig) {
			r.engine.edit(func() { r.engine.slow = time.Hour })
			r.applyPlan(instance("motor", exclusive, func(i *workload.Instance) { i.Stopped = true }))
			r.after(time.Second)
			if s := r.Statuses(); s[0].Halted {
				r.t.Errorf("statuses = %+v, want the instance not halted", s)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				var killed []time.Duration
				from := r.opts.Clock.Now()
				r.stop()
				r.opts.Kill = func(podman.Container) error {
					killed = append(killed, r.opts.Clock.Now()-from)
					return nil
				}
				r.start()
				r.applyPlan(instance("motor", exclusive))
				r.ack(30 * time.Second)
				r.after(time.Second)
				r.want("motor", workload.StateRunning, "")
				break_(r)
				r.after(40*time.Second + killAfter)
				if len(killed) == 0 || killed[0] > 40*time.Second+killAfter+time.Second {
					t.Errorf("killed at %v", killed)
				}
				r.engine.edit(func() { r.engine.slow = 0 })
			})
		})
	}
}

// TestContactAloneGrantsNoLease: a master's response ends the disconnection, but does not let an exclusive instance
// run.
func TestContactAloneGrantsNoLease(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("motor", exclusive), instance("web", func(i *workload.Instance) { i.Spec.StopAfter = topology.Duration(10 * time.Minute) }))
		r.ack(30 * time.Second)
		for range 20 {
			r.after(time.Minute)
			r.MasterSeen(r.opts.Clock.Now())
		}
		r.want("web", workload.StateRunning, "")
		r.want("motor", workload.StateStopped, "no master has acknowledged this node for 30s")
		r.after(11 * time.Minute)
		r.want("web", workload.StateStopped, "no master has acknowledged")
	})
}

func TestStopAfterStopsDisconnectedInstance(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", func(i *workload.Instance) { i.Spec.StopAfter = topology.Duration(10 * time.Minute) }))
		r.after(9 * time.Minute)
		r.want("web", workload.StateRunning, "")
		r.after(61 * time.Second)
		r.want("web", workload.StateStopped, "no master has acknowledged this node for 10m0s")
		r.ack(30 * time.Second)
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
		r.after(9 * time.Minute)
		r.want("web", workload.StateRunning, "")
		r.after(time.Minute)
		r.want("web", workload.StateStopped, "no master has acknowledged")
	})
}

// TestStopAfterOverAReboot: what the node was silent before counts.
func TestStopAfterOverAReboot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.opts.Silent = 4 * time.Minute
		r.start()
		defer func() { r.stop() }()
		limited := func(after time.Duration) func(*workload.Instance) {
			return func(i *workload.Instance) { i.Spec.StopAfter = topology.Duration(after) }
		}
		r.applyPlan(instance("web", limited(10*time.Minute)), instance("over", limited(4*time.Minute)), instance("long", limited(1000*time.Hour)))
		r.after(time.Minute)
		r.want("over", workload.StatePending, "no master has acknowledged this node for 4m")
		r.want("web", workload.StateRunning, "")
		r.after(6 * time.Minute)
		r.want("web", workload.StateStopped, "no master has acknowledged this node for 10m0s")
		r.want("long", workload.StateRunning, "")
		r.ack(30 * time.Second)
		r.after(time.Minute)
		r.want("over", workload.StateRunning, "")
		r.want("web", workload.StateRunning, "")
	})
}

// TestRealClockFiresAlarms: an alarm in the past fires immediately.
func TestRealClockFiresAlarms(t *testing.T) {
	t.Parallel()
	alarm, err := bootClock{}.Alarm()
	if err != nil {
		t.Fatal(err)
	}
	defer alarm.Close()
	for _, in := range []time.Duration{20 * time.Millisecond, -time.Second} {
		at := bootClock{}.Now() + in
		alarm.Set(at)
		select {
		case <-alarm.C():
		case <-time.After(30 * time.Second):
			t.Fatal("it has not rung")
		}
		if (bootClock{}).Now() < at {
			t.Error("it rang too early")
		}
	}
	alarm.Set(0)
}

// fakeGuard keeps the words, unless it is to fail.
type fakeGuard struct {
	mu     sync.Mutex
	words  []fencer.Lease
	fail   error
	closed bool
}

func (g *fakeGuard) Hold(w fencer.Lease) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.fail == nil {
		g.words = append(g.words, w)
	}
	return g.fail
}

func (g *fakeGuard) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// heard returns all leases received so far.
func (g *fakeGuard) heard() []fencer.Lease {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.words)
}

func (g *fakeGuard) last() fencer.Lease { words := g.heard(); return words[len(words)-1] }

// TestFencerIsUpdatedBeforeStart: the fencer receives each lease, and each exclusive container before it starts.
// Without a fencer, none starts.
func TestFencerIsUpdatedBeforeStart(t *testing.T) {
	run(t, func(r *rig) {
		r.stop()
		g := &fakeGuard{fail: errors.New("no such program")}
		r.opts.Guard = g
		r.start()
		i := instance("motor", exclusive, func(i *workload.Instance) { i.Spec.StopSignal = "INT" })
		r.applyPlan(i, instance("web"))
		r.ack(time.Hour)
		r.after(time.Second)
		r.want("motor", workload.StatePending, "exclusive: no such program")
		r.want("web", workload.StateRunning, "")
		g.mu.Lock()
		g.fail = nil
		g.mu.Unlock()
		r.after(fencerRetry)
		r.want("motor", workload.StateRunning, "")
		ctr := r.engine.find(i.ID)
		if w := g.heard()[0]; len(w.Targets) != 1 || w.Targets[0] != (fencer.Target{Container: ctr.ID, Grace: time.Duration(i.Spec.StopGrace), Signal: "INT"}) || !ctr.StartedAt.After(r.from) {
			t.Errorf("first lease = %+v, want only the new container, with its grace period and signal", w)
		}
		before := g.heard()
		r.ack(2 * time.Hour)
		r.after(time.Second)
		if words := g.heard(); len(words) != len(before)+1 || g.last().Until <= before[len(before)-1].Until {
			t.Errorf("the words are %+v", words)
		}
		r.stop()
		if last := g.last(); len(last.Targets) != 0 || !g.closed {
			t.Errorf("last lease = %+v, want no targets and a closed guard", last)
		}
		r.start()
		r.after(time.Second)
		if last := g.last(); len(last.Targets) != 0 {
			t.Errorf("without a plan: %+v", last)
		}
		r.applyPlan(i)
		r.after(time.Second)
		if last := g.last(); len(last.Targets) != 1 {
			t.Errorf("the container that is there is not guarded: %+v", last)
		}
	})
}

// TestShutdownStopsAStartingExclusive: an exclusive container that is just being started does not outlive the daemon.
func TestShutdownStopsAStartingExclusive(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("motor", exclusive))
		r.engine.stubborn = true
		r.ack(30 * time.Second)
		for r.status("motor").State != workload.StateStarting || r.count("create") == 0 {
			r.after(time.Millisecond)
		}
		r.after(12 * time.Millisecond) // Podman takes 5 ms for each call
		r.stop()
		if got := r.sight(); len(got) != 1 || strings.Contains(got[0], "running") || r.count("start") != 1 {
			t.Errorf("%v after %d starts", got, r.count("start"))
		}
	})
}

// TestCompletedJobDoesNotRunAgain: a job that has ended does not run again because it was kept from running for a
// while; one that failed does when it was stopped and may go on.
func TestCompletedJobDoesNotRunAgain(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["seed"] = life{runs: time.Second}
		r.engine.lives["check"] = life{runs: time.Second, code: 3}
		job := policy(workload.RestartNo, 0)
		seed, check, web := instance("seed", job, exclusive), instance("check", job, exclusive), instance("web", needs("seed", workload.ConditionCompleted))
		motor := instance("motor", job, exclusive) // it runs for ever
		plan := []workload.Instance{seed, check, web, motor}
		r.applyPlan(plan...)
		r.ack(30 * time.Second)
		r.after(time.Hour) // the lease is over
		r.ack(30 * time.Second)
		r.after(time.Minute)
		r.stop()
		r.start()
		r.applyPlan(plan...)
		r.after(time.Minute)
		r.ack(30 * time.Second)
		r.after(10 * time.Second)
		r.want("seed", workload.StateStopped, "exited with code 0")
		r.want("check", workload.StateFailed, "exited with code 3")
		r.want("web", workload.StateRunning, "")
		r.want("motor", workload.StateRunning, "")
		if n := r.count("start") - r.count("start "+motor.ID); n != 3 {
			t.Errorf("%d starts", n)
		}
		seed.Stopped, check.Stopped, motor.Stopped = true, true, true
		r.applyPlan(seed, check, web, motor)
		r.after(time.Minute)
		r.stop()
		r.start()
		r.applyPlan(seed, check, web, motor)
		r.after(time.Second)
		r.ack(30 * time.Second)
		r.applyPlan(plan...)
		r.after(10 * time.Second)
		if a, b := r.count("start "+seed.ID), r.count("start "+check.ID); a != 1 || b != 2 {
			t.Errorf("after it was stopped: %d and %d starts", a, b)
		}
		r.want("motor", workload.StateRunning, "")
	})
}

// TestUnfinishedInstanceResumes: what piccolo has stopped at the daemon's end goes on although it is not restarted by
// itself, also where Podman comes later than the daemon.
func TestUnfinishedInstanceResumes(t *testing.T) {
	run(t, func(r *rig) {
		motor := instance("motor", policy(workload.RestartNo, 0), exclusive)
		r.applyPlan(motor)
		r.ack(30 * time.Second)
		r.after(time.Second)
		for range 2 {
			r.stop()
			r.engine.edit(func() { r.engine.down = podman.ErrDown })
			r.start()
			r.applyPlan(motor)
			r.after(time.Second)
			r.engine.edit(func() {
				r.engine.down = nil
				r.engine.changed()
			})
			r.after(time.Second)
			r.ack(30 * time.Second)
			r.after(time.Second)
			r.want("motor", workload.StateRunning, "")
		}
	})
}
