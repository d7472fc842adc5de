package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// The timeouts of hooks that set none. They are long, because Compose has no limit, and interrupting a migration can do
// more harm than waiting for it.
const (
	preStartTimeout  = 24 * time.Hour
	postStartTimeout = 2 * time.Hour
)

// hookRecord is the progress of one container's hooks. The main loop owns the records. An operation gets a copy, and
// saves it after each hook, so that the next daemon continues where this one stopped.
type hookRecord struct {
	Container string `json:"container"`
	// Boot is Options.BootID. After a reboot, all hooks run again.
	Boot string `json:"boot"`
	// Steps counts the pre_start hooks that have succeeded after the run that began at After. Step is the container of
	// the next one, if it exists. Rested means that the service was stopped on purpose since.
	After  time.Time `json:"after,omitzero"`
	Steps  int       `json:"steps,omitempty"`
	Step   string    `json:"step,omitempty"`
	Rested bool      `json:"rested,omitempty"`
	// StepUntil is the Clock time at which Step times out.
	StepUntil time.Duration `json:"step_until,omitempty"`
	// PostStart and PreStop are the remaining hooks of the run that began at Run. The plan no longer has them once the
	// instance is removed.
	Run       time.Time       `json:"run,omitzero"`
	PostStart []workload.Hook `json:"post_start,omitempty"`
	PreStop   []workload.Hook `json:"pre_stop,omitempty"`
}

// loadHooks returns the records of this boot, by container ID, and deletes the others.
func loadHooks(o Options) map[string]hookRecord {
	all := map[string]hookRecord{}
	entries, _ := os.ReadDir(o.HookDir) // it exists only if a hook has run
	for _, entry := range entries {
		var r hookRecord
		path := filepath.Join(o.HookDir, entry.Name())
		text, err := os.ReadFile(path)
		if err == nil && json.Unmarshal(text, &r) == nil && r.Boot == o.BootID && r.Container == entry.Name() {
			all[r.Container] = r
		} else {
			_ = os.Remove(path) // the next daemon tries again
		}
	}
	return all
}

// saveHooks writes a record without a sync, because it is valid only until the next boot.
func (w *Runner) saveHooks(r hookRecord) {
	if w.opts.HookDir == "" {
		return
	}
	r.Boot = w.opts.BootID
	path := filepath.Join(w.opts.HookDir, r.Container)
	text, err := json.Marshal(r)
	err = errors.Join(err, os.MkdirAll(w.opts.HookDir, 0o700), os.WriteFile(path+".new", text, 0o600))
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		w.opts.Logger.Warn("cannot save the progress of hooks; a restart of the daemon may repeat them",
			"container", r.Container, "error", err)
	}
}

// sweepHooks deletes the records of removed containers.
func (w *Runner) sweepHooks() {
	for id := range w.hooks {
		has := func(u *unit) bool { return u.ctr != nil && u.ctr.ID == id || u.hint != nil && u.hint.ID == id }
		if !w.planned || !w.seen || slices.ContainsFunc(w.order, has) {
			continue
		}
		delete(w.hooks, id)
		if w.opts.HookDir != "" {
			// If this fails, the next daemon removes the file.
			w.operations.Go(func() { _ = os.Remove(filepath.Join(w.opts.HookDir, id)) })
		}
	}
}

// hooksOfRun returns the record of the unit's running container, and whether it already described this run.
func (w *Runner) hooksOfRun(u *unit) (r hookRecord, known bool) {
	r = w.hooks[u.ctr.ID]
	// StartedAt is zero if Podman cannot inspect the container.
	known = r.Run.Equal(u.ctr.StartedAt) || u.ctr.StartedAt.IsZero()
	if !known {
		s := u.instance().Spec
		r.Container = u.ctr.ID
		r.Run = u.ctr.StartedAt
		r.PostStart = s.PostStart
		r.PreStop = s.PreStop
	}
	return r, known
}

// abandonsHooks reports whether the start to which the unit's hooks belong is no longer wanted.
func (w *Runner) abandonsHooks(u *unit) bool {
	if u.leaving() || u.restart || w.mayNotRun(u) != noReason {
		return true
	}
	if u.want.Gate == workload.GateJob {
		return u.job == nil || w.now >= u.job.began+u.job.Timeout
	}
	on, known := w.enabled[u.want.App+"/"+u.want.Service]
	return u.want.Gate == workload.GateRule && known && !on
}

// postStart runs the next post_start hook of a running container, and reports whether the unit must wait.
// Until all have succeeded, the instance is Starting and gets no traffic. If one fails, the container is
// stopped as if it had failed.
func (w *Runner) postStart(u *unit) bool {
	s := u.want.Spec
	if len(s.PostStart)+len(s.PreStop) == 0 || u.ctr.State != podman.StateRunning || w.abandonsHooks(u) {
		return false
	}
	r, known := w.hooksOfRun(u)
	if known && len(r.PostStart) == 0 {
		return false
	}
	name := fmt.Sprint("post_start hook ", len(s.PostStart)-len(r.PostStart)+1)
	if len(r.PostStart) > 0 && !u.state.Runs() {
		w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, workload.Say("running ", name))
	}
	timeout := postStartTimeout
	if len(r.PostStart) > 0 {
		timeout = cmp.Or(time.Duration(r.PostStart[0].Timeout), timeout)
	}
	w.operation(u, opHook, nil, timeout, func(ctx context.Context) func() {
		var why workload.Text
		var err error
		if !known {
			w.saveHooks(r)
		}
		if len(r.PostStart) > 0 {
			if why, err = w.execHook(ctx, r.Container, name, r.PostStart[0]); why == noReason {
				r.PostStart = r.PostStart[1:]
				w.saveHooks(r)
			}
		}
		if why == noReason || errors.Is(err, context.Canceled) {
			return func() { w.hooks[r.Container] = r }
		}
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		return w.after(ctx, u, r.Container, func() {
			switch w.hooks[r.Container] = r; {
			case !u.runs() || !u.ctr.StartedAt.Equal(r.Run): // the container's own exit ended the hook
			case errors.Is(err, podman.ErrDown), errors.Is(err, podman.ErrNotRunning):
				w.postpone(u, err)
			default:
				u.unhealthyReason = why
				w.setStopping(u, why)
				w.stop(u, endingUnhealthy, grace(u))
			}
		})
	})
	return true
}

// preStop returns a function that runs the unit's pre_stop hooks, and returns what remains of the grace
// period. The hooks count toward it, because another node may take over when it ends. A failure is
// reported, and the stop continues.
func (w *Runner) preStop(u *unit) func(ctx context.Context, grace time.Duration) time.Duration {
	i := u.instance()
	if !u.runs() || !i.Spec.HasHooks() && w.hooks[u.ctr.ID].Container == "" {
		return func(_ context.Context, grace time.Duration) time.Duration { return grace }
	}
	r, _ := w.hooksOfRun(u)
	r.Container = u.ctr.ID
	r.Rested = r.Rested || u.ending != endingUnhealthy
	begun := r
	begun.PreStop = nil // a repeated stop does not repeat them
	w.hooks[r.Container] = begun
	return func(ctx context.Context, grace time.Duration) time.Duration {
		began := w.opts.Clock.Now()
		ctx, cancel := context.WithTimeout(ctx, grace)
		defer cancel()
		for n := 1; len(r.PreStop) > 0; n++ {
			why, err := w.execHook(ctx, r.Container, fmt.Sprint("pre_stop hook ", n), r.PreStop[0])
			if errors.Is(err, context.Canceled) { // the next daemon repeats it
				return grace
			}
			r.PreStop = r.PreStop[1:]
			if why != noReason {
				r.PreStop = nil
				w.opts.HookFailed(i, workload.Say(i.App, "/", i.Service, ": ", why, "; stopping the container anyway"))
			}
			if len(r.PreStop) > 0 {
				w.saveHooks(r)
			}
		}
		w.operations.Go(func() { w.saveHooks(r) }) // a slow disk must not delay the stop
		// The service still gets a second for its signal. Podman would round a fraction up.
		return max((grace - (w.opts.Clock.Now() - began)).Round(time.Second), min(grace, time.Second))
	}
}

// execHook runs a hook in a container. It returns why the hook failed, or noReason, and any error of Podman or ctx.
func (w *Runner) execHook(ctx context.Context, container, name string, h workload.Hook) (workload.Text, error) {
	w.AwaitResume(ctx, container)
	var out lastOutput
	code, err := w.opts.Podman.Exec(ctx, container, podman.ExecOptions{
		Command:    h.Command,
		Env:        h.Env,
		User:       h.User,
		WorkDir:    h.WorkingDir,
		Privileged: h.Privileged,
		Stdout:     &out,
		Stderr:     &out,
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return hookFailure(name, "timed out", string(out)), err
	case err != nil:
		return workload.Say(name, " cannot run: ", failure(err)), err
	case code != 0:
		output := string(out)
		if at := strings.LastIndex(output, h.Command[0]); at >= 0 && (code == 126 || code == 127) {
			// Podman follows the reason why it cannot run the command with an error about its own socket.
			rest, _, _ := strings.Cut(output[at:], "\n")
			output = output[:at] + rest
		}
		return hookFailure(name, fmt.Sprint("exited with code ", code), output), nil
	}
	return noReason, nil
}

// hookFailure describes a failed hook, with the last line of its output.
func hookFailure(name, what, output string) workload.Text {
	if line := lastLine(output); line != "" {
		return workload.Say(name, " ", what, workload.Output(": "+strings.TrimSpace(line)))
	}
	return workload.Say(name, " ", what)
}

// lastOutput is a writer that keeps the end of a hook's output.
type lastOutput []byte

func (o *lastOutput) Write(p []byte) (int, error) {
	*o = append(*o, p...)
	*o = slices.Delete(*o, 0, max(0, len(*o)-maxReason))
	return len(p), nil
}
