package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// labelStepOf marks the container of a pre_start hook with the ID of the service's container.
const labelStepOf = "io.piccolo.step-of"

func stepName(instance string) string { return instance + "-pre-start" }

// stepOf returns the ID of the container of the unit's current pre_start hook, or "".
func (w *Runner) stepOf(u *unit) string {
	if u.ctr == nil {
		return ""
	}
	return w.hooks[u.ctr.ID].Step
}

// fetchAll is like fetch, and also gets the images of the instance's steps.
func (w *Runner) fetchAll(
	ctx context.Context, u *unit, i workload.Instance, suspect bool,
) (image podman.Image, pulled bool, err error) {
	image, pulled, err = w.fetch(ctx, u, i, suspect)
	for _, i.Spec.Image = range i.Spec.Images()[1:] {
		if err == nil {
			var too bool
			_, too, err = w.fetch(ctx, u, i, false)
			pulled = pulled || too
		}
	}
	return image, pulled, err
}

// observeSteps wakes the operations that wait for a step. It also hides the steps of an earlier daemon, which their
// units take over.
func (w *Runner) observeSteps() {
	for _, u := range w.order {
		wake.Up(u.stepChanged)
	}
	var owned []string
	for _, c := range w.picture {
		if step := w.hooks[c.ID].Step; step != "" {
			owned = append(owned, step)
		}
	}
	w.picture = slices.DeleteFunc(w.picture, func(c podman.Container) bool { return slices.Contains(owned, c.ID) })
}

// preStart takes the next action for the pre_start hooks of a container that is due to start, and reports whether the
// start must wait. They run before every start, except when the restart policy restarts a service.
func (w *Runner) preStart(u *unit) bool {
	if len(u.want.Spec.PreStart) == 0 {
		return false
	}
	r := w.hooks[u.ctr.ID]
	ranSinceSteps := !r.After.Equal(u.ctr.StartedAt)
	incomplete := r.Steps < len(u.want.Spec.PreStart)
	freshStart := r.Rested || u.ctr.CutOff || u.want.Gate == workload.GateJob
	if ranSinceSteps && (incomplete || freshStart) {
		r = hookRecord{After: u.ctr.StartedAt, Step: r.Step}
	}
	r.Container = u.ctr.ID
	if r.Steps >= len(u.want.Spec.PreStart) {
		return false
	}
	if u.restart {
		u.resetBackoff()
	}
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, workload.Say("running ", r.stepTitle()))
	if r.Step == "" {
		w.createStep(u, r)
	} else {
		w.runStep(u, r)
	}
	return true
}

func (r hookRecord) stepTitle() string { return fmt.Sprint("pre_start hook ", r.Steps+1) }

// stepInstance describes a temporary container that has the addresses and anonymous volumes of the unit's container. It
// has no service, so that nothing takes it for a replica.
func (u *unit) stepInstance(s workload.ContainerSpec, inherits bool) workload.Instance {
	i := *u.want
	for _, target := range slices.Sorted(maps.Keys(anonymousOf(u.ctr, i))) { // includes those that the image declares
		if inherits && !slices.ContainsFunc(s.Mounts, func(m workload.Mount) bool { return m.Target == target }) {
			s.Mounts = append(s.Mounts, workload.Mount{Type: workload.MountVolume, Target: target})
		}
	}
	s.Labels = map[string]string{labelStepOf: u.ctr.ID}
	i.ID = stepName(u.id)
	i.Service = ""
	i.Slot = ""
	i.Spec = s
	return i
}

func (u *unit) step(r hookRecord) workload.Instance {
	return u.stepInstance(u.want.Spec.Step(r.Steps+1), !u.want.Spec.PreStart[r.Steps].Isolated)
}

// createStep creates the container of the next step. It is started only once the fencer knows its ID. The operation is
// not interrupted, because the container could then appear after its removal.
func (w *Runner) createStep(u *unit, r hookRecord) {
	i := u.step(r)
	network := u.ctr.Labels[workload.LabelNetwork]
	asOf := w.pathChanges
	s := u.want.Spec.Only(0)
	seed := u.stepInstance(workload.ContainerSpec{
		Image:       s.Image,
		Command:     s.Command,
		Entrypoint:  s.Entrypoint,
		User:        s.User,
		Mounts:      s.Mounts,
		NetworkMode: "none",
	}, true)
	r.StepUntil = 0
	persistent := func(name string) bool { return !isScratch(name) }
	seeds := r.Steps == 0 && u.ctr.StartedAt.IsZero() && slices.ContainsFunc(u.ctr.Volumes, persistent)
	w.operation(u, opStep, w.starts, 2*operationTimeout, func(ctx context.Context) func() {
		err := w.opts.Podman.Remove(ctx, i.ID, true, true)
		if err == nil && seeds {
			err = w.seedVolumes(ctx, seed)
		}
		if err == nil {
			r.Step, err = w.create(ctx, i, network)
		}
		if err == nil {
			w.saveHooks(r)
		}
		return func() {
			w.hooks[r.Container] = r
			if errors.Is(err, podman.ErrImageNotFound) { // a new container pulls it again
				u.failedStarts = maxFailedStarts
			}
			if err != nil && !w.mustWaitForData(u, err, asOf) {
				w.failed(u, fmt.Errorf("%s: %w", r.stepTitle(), err))
			}
		}
	})
}

// seedVolumes gives new volumes the files and owners of the service's image. Podman takes them from the first container
// that it initializes, which would otherwise be a step.
func (w *Runner) seedVolumes(ctx context.Context, i workload.Instance) error {
	id, err := w.create(ctx, i, "")
	if err != nil {
		return err
	}
	_ = w.opts.Podman.Init(ctx, id) // the service's own start reports the error
	return w.opts.Podman.Remove(ctx, id, true, true)
}

// runStep starts the container of a step, unless an earlier daemon has, waits until it exits, and removes it.
func (w *Runner) runStep(u *unit, r hookRecord) {
	i := u.step(r)
	name := r.stepTitle()
	asOf := w.pathChanges
	u.stepChanged = make(chan struct{}, 1)
	changed := u.stepChanged
	timeout := cmp.Or(time.Duration(u.want.Spec.PreStart[r.Steps].Timeout), preStartTimeout)
	r.StepUntil = cmp.Or(r.StepUntil, w.now+timeout)
	w.hooks[r.Container] = r
	left := max(r.StepUntil-w.now, 0)
	w.operation(u, opHook, nil, left+2*operationTimeout, func(ctx context.Context) func() {
		w.saveHooks(r)
		c, err := w.awaitStep(ctx, r.Step, i, changed, time.After(left))
		var why workload.Text
		var log []string
		switch {
		case errors.Is(ctx.Err(), context.Canceled):
			return func() {}
		case ctx.Err() != nil, errors.Is(err, podman.ErrDown): // it may still be running
			return func() { w.postpone(u, err) }
		case errors.Is(err, podman.ErrNotFound), err == nil && c.CutOff: // it runs again
		case errors.Is(err, errStepTimeout):
			_ = w.opts.Podman.Stop(ctx, r.Step, min(time.Duration(i.Spec.StopGrace), unknownGrace)) // Remove kills it
			log = w.stepLog(ctx, c)
			why = hookFailure(name, "timed out after "+span(timeout), strings.Join(log, "\n"))
		case err != nil:
			why = workload.Say(name, " cannot start: ", failure(err))
		case c.ExitCode != 0:
			log = w.stepLog(ctx, c)
			c.StartedAt = c.FinishedAt // omits the duration
			why = hookFailure(name, ended(&c), strings.Join(log, "\n"))
		default:
			r.Steps++
		}
		step := r.Step
		r.Step = ""
		w.saveHooks(r)
		if err := w.opts.Podman.Remove(ctx, step, true, true); err != nil { // the next step or daemon tries again
			w.opts.Logger.Warn("cannot remove a temporary container", "container", i.ID, "error", err)
		}
		return func() {
			w.hooks[r.Container] = r
			if why != noReason && u.want != nil && !w.mustWaitForData(u, err, asOf) {
				w.stepFailed(u, why, log)
			}
		}
	})
}

// stepLog returns the last lines of a step's output.
func (w *Runner) stepLog(ctx context.Context, c podman.Container) []string {
	ctx, cancel := context.WithTimeout(ctx, exitReasonTime)
	defer cancel()
	return w.lastLines(ctx, c.ID, c.CreatedAt)
}

var errStepTimeout = errors.New("timed out")

// awaitStep returns the container of a step once it has exited, or with errStepTimeout if it still runs at the timeout.
func (w *Runner) awaitStep(
	ctx context.Context, id string, i workload.Instance, changed <-chan struct{}, timeout <-chan time.Time,
) (podman.Container, error) {
	for launched := false; ; launched = true {
		c, err := w.opts.Podman.Inspect(ctx, id)
		switch {
		case err != nil:
		case !launched && c.StartedAt.IsZero() && !c.CutOff:
			err = w.launch(ctx, c, i)
		case !runs(&c):
			return c, nil
		default:
			select {
			case <-changed:
			case <-timeout:
				err = errStepTimeout
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		if err != nil {
			return c, err
		}
	}
}

// stepFailed applies the service's restart policy to a failed step.
func (w *Runner) stepFailed(u *unit, why workload.Text, log []string) {
	policy := u.want.Spec.Restart
	u.failures++
	u.log = log
	switch {
	case judgement(policy, true, u.failures) == verdictRetry:
		w.retry(u, why, u.nextDelay(policy))
	case u.job != nil:
		u.job.problem = why
	default:
		u.stepGivenUp = true
		w.signal(u, workload.LifeGivenUp, givenUp(why, policy, u.failures))
	}
}

// stopUnwantedStep stops a step whose start is no longer wanted, and keeps a unit Failed after its step has failed for
// good. It reports whether it has handled the unit.
func (w *Runner) stopUnwantedStep(u *unit) bool {
	if u.stepGivenUp {
		awaitsStart := u.ctr != nil && !u.runs() && !u.leaving()
		if u.restart || !awaitsStart || w.stoppedLocally(u) {
			u.stepGivenUp = false
		}
	}
	if w.stepOf(u) == "" || !u.runs() && !w.abandonsHooks(u) {
		return u.stepGivenUp
	}
	r := w.hooks[u.ctr.ID]
	limit := min(grace(u), unknownGrace)
	w.operation(u, opStep, nil, limit+operationTimeout, func(ctx context.Context) func() {
		_ = w.opts.Podman.Stop(ctx, r.Step, limit) // Remove kills it
		if err := w.opts.Podman.Remove(ctx, r.Step, true, true); err != nil {
			return func() { w.postpone(u, err) }
		}
		r.Step = ""
		r.Steps = 0
		w.saveHooks(r)
		return func() { w.hooks[r.Container] = r }
	})
	return true
}
