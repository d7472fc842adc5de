package runner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Exec runs a command that behaves like the entry of lives with its name.
func (e *engine) Exec(ctx context.Context, _ string, o podman.ExecOptions) (int, error) {
	err := e.call(ctx, "exec", o.Command[0])
	life := e.lives[o.Command[0]]
	e.mu.Unlock()
	if err != nil {
		return 0, err
	}
	fmt.Fprintln(o.Stderr, strings.Join(life.says, "\n"))
	select {
	case <-time.After(life.runs):
		return life.code, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (e *engine) InitVolumes(ctx context.Context, id string, _ []podman.Mount, _ bool) error {
	return e.Init(ctx, id)
}

func hooks(commands ...string) (out []workload.Hook) {
	for _, c := range commands {
		out = append(out, workload.Hook{Command: []string{c}})
	}
	return out
}

func steps(commands ...string) func(*workload.Instance) {
	return func(i *workload.Instance) { i.Spec.PreStart = hooks(commands...) }
}

// stepsLive sets the behavior of all pre_start hooks, whose containers have no service.
func (r *rig) stepsLive(l life) { r.engine.edit(func() { r.engine.lives[""] = l }) }

// restartDaemon starts another daemon that saves the progress of hooks, and gives it a plan.
func (r *rig) restartDaemon(instances ...workload.Instance) {
	r.stop()
	if r.opts.HookDir == "" {
		r.opts.HookDir = r.t.TempDir()
	}
	r.start()
	r.applyPlan(instances...)
	r.after(time.Millisecond)
	r.post(context.Background(), r.survey) // a changed volume directory can cause one before the first snapshot
}

func (r *rig) wantCalls(prefix string, want int) {
	r.t.Helper()
	if got := r.count(prefix); got != want {
		r.t.Errorf("%s: %d calls, want %d", prefix, got, want)
	}
}

func TestPreStartRunsBeforeEachStart(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", steps("fill", "migrate"))
		started := "start " + stepName(web.ID)
		r.stepsLive(life{runs: time.Minute})
		r.restartDaemon(web)
		r.after(90 * time.Second)
		r.want("web", workload.StateStarting, "running pre_start hook 2")

		r.restartDaemon(web)
		r.after(10 * time.Second)
		r.want("web", workload.StateStarting, "running pre_start hook 2")
		r.after(25 * time.Second)
		r.want("web", workload.StateRunning, "")
		r.wantCalls(started, 2)

		r.engine.edit(func() { r.engine.finish(r.engine.find(web.ID), 1) })
		r.restartDaemon(web)
		r.after(10 * time.Second)
		r.want("web", workload.StateRunning, "")
		r.wantCalls(started, 2)

		r.Restart([]string{web.ID})
		r.after(3 * time.Minute)
		r.wantCalls(started, 4)

		r.powerCut(podman.StateExited)
		r.applyPlan(web)
		r.after(3 * time.Minute)
		r.want("web", workload.StateRunning, "")
		if r.wantCalls(started, 6); len(r.sight()) != 1 || len(r.Statuses()) != 1 {
			t.Errorf("containers = %v, want one, with one status", r.sight())
		}
	})
}

func TestFailedPreStartHookFollowsRestartPolicy(t *testing.T) {
	run(t, func(r *rig) {
		web, once := instance("web", steps("fill")), instance("once", steps("fill"), policy(workload.RestartNo, 0))
		r.stepsLive(life{runs: time.Second, code: 3, says: []string{"trying", "no such table"}})
		r.applyPlan(web, once)
		r.after(1500 * time.Millisecond)
		if s := r.want("web", workload.StateBackOff, "pre_start hook 1 exited with code 3: no such table"); len(s.Log) != 2 || s.ReasonMarks == "" {
			t.Errorf("status = %+v, want two log lines and reason marks", s)
		}
		r.stepsLive(life{runs: time.Second})
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
		r.want("once", workload.StateFailed, "no such table; not restarting")
		r.Restart([]string{once.ID})
		r.after(time.Minute)
		r.want("once", workload.StateRunning, "")
	})
}

func TestPreStartIsStoppedAndFenced(t *testing.T) {
	run(t, func(r *rig) {
		g, db := &fakeGuard{}, instance("db", exclusive, steps("hang"))
		r.opts.Guard = g
		r.stepsLive(life{slow: time.Hour})
		r.restartDaemon(db)
		r.ack(time.Minute)
		r.after(time.Second)
		step := r.engine.named(stepName(db.ID))
		if !slices.ContainsFunc(g.last().Targets, func(t fencer.Target) bool { return t.Container == step.ID }) {
			t.Errorf("the fencer has %+v", g.last())
		}
		r.after(time.Minute + 10*time.Second)
		if r.want("db", workload.StateStopped, "exclusive"); len(r.sight()) != 1 {
			t.Errorf("after the lease: %v", r.sight())
		}

		r.ack(time.Hour)
		r.after(time.Second)
		db.Stopped = true
		r.applyPlan(db)
		if r.after(5 * time.Second); r.status("db").Halted {
			t.Error("the data counts as unused while a hook runs")
		}
		if r.after(6 * time.Second); !r.status("db").Halted || len(r.sight()) != 1 {
			t.Errorf("after a stop: %v", r.sight())
		}
	})
}

func TestInstanceWaitsForPostStartHooks(t *testing.T) {
	run(t, func(r *rig) {
		web := instance("web", func(i *workload.Instance) { i.Spec.PostStart = hooks("register", "warm") })
		r.engine.edit(func() { r.engine.lives["warm"] = life{runs: time.Minute} })
		r.restartDaemon(web)
		r.after(time.Second)
		r.want("web", workload.StateStarting, "running post_start hook 2")
		for range 2 { // during the hook, and after it
			r.restartDaemon(web)
			r.after(2 * time.Minute)
			r.want("web", workload.StateRunning, "")
			r.wantCalls("exec register", 1)
			r.wantCalls("exec warm", 2)
		}

		r.engine.edit(func() { r.engine.lives["register"] = life{code: 2, says: []string{"refused"}} })
		r.Restart([]string{web.ID})
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "post_start hook 1 exited with code 2: refused")

		r.engine.edit(func() {
			r.engine.lives["register"] = life{code: 127, says: []string{"`register` not found", "connection reset"}}
		})
		r.Restart([]string{web.ID})
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "exited with code 127: `register` not found")

		r.engine.edit(func() { r.engine.lives["register"] = life{runs: time.Hour} })
		r.after(time.Minute)
		r.applyPlan()
		if r.after(time.Second); len(r.sight()) > 0 {
			t.Errorf("a hook delays the removal: %v", r.sight())
		}
	})
}

func TestPreStopIsBoundByGracePeriod(t *testing.T) {
	run(t, func(r *rig) {
		reported := make(chan string, 2)
		r.opts.HookFailed = func(_ workload.Instance, why workload.Text) { reported <- why.Plain }
		r.engine.edit(func() {
			r.engine.lives["hang"], r.engine.lives["web"] = life{runs: time.Hour, says: []string{"flushing"}}, life{slow: time.Hour}
		})
		r.restartDaemon(instance("web", func(i *workload.Instance) { i.Spec.PreStop = hooks("leave", "hang") }))
		r.after(time.Minute)
		r.restartDaemon() // it never sees the instance in a plan
		r.after(12 * time.Second)
		if r.wantCalls("exec leave", 1); len(r.sight()) > 0 || len(reported) != 1 || !strings.Contains(<-reported, "pre_stop hook 2 timed out: flushing") {
			t.Errorf("after the grace period: %v", r.sight())
		}
	})
}

func TestStepsShareVolumes(t *testing.T) {
	run(t, func(r *rig) {
		scratch := workload.Mount{Type: workload.MountVolume, Target: "/in", Scratch: "w"}
		web := instance("web", steps("fill"), func(i *workload.Instance) {
			own := scratch
			own.Target, own.Step = "/out", 1
			i.Spec.Mounts = []workload.Mount{scratch, own, {Type: workload.MountVolume, Target: "/data"}}
		})
		sidecar := instance("sidecar", func(i *workload.Instance) {
			i.Spec.NetworkMode, i.Spec.Mounts = "service:web", []workload.Mount{scratch}
		})
		r.stepsLive(life{runs: time.Minute})
		r.applyPlan(web, sidecar)
		r.after(time.Second)
		step, own := r.engine.named(stepName(web.ID)).VolumeAt, r.engine.named(web.ID).VolumeAt
		r.after(2 * time.Minute)
		if other := r.engine.named(sidecar.ID).VolumeAt; len(own) != 2 || step["/out"] != own["/in"] || other["/in"] != own["/in"] || step["/data"] != own["/data"] {
			t.Errorf("the service has %v, its step %v and its sidecar %v", own, step, other)
		}
		r.applyPlan()
		r.after(time.Minute)
		r.engine.edit(func() {
			if _, kept := r.engine.volumes[own["/in"]]; kept {
				t.Error("the scratch volume outlives its instance")
			}
		})
	})
}
