package runner

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// What an operation is about.
const (
	opInspect           = "look"
	opFetch             = "fetch"
	opMake              = "make"
	opStart             = "start"
	opStop              = "stop"
	opRemove            = "remove"
	opCollectExitReason = "exit reason"
	opLearn             = "learn"
	opRoute             = "route"
)

const (
	// patience is what an operation may take beside what it waits for by its nature.
	patience = 30 * time.Second
	// exitReasonTime bounds the reading of a failed container's last lines: its
	// restart waits for them.
	exitReasonTime = 3 * time.Second
)

// How many operations of a kind go on at a time on one board.
const (
	maxPulls  = 1
	maxStarts = 4
	maxStops  = 8
	maxChecks = 4
	maxLooks  = 4
)

// operation does something for a unit beside the loop, within limit once it has got
// one of slots, and brings what do returns to the loop.
func (w *Runner) operation(u *unit, name string, slots *semaphore.Weighted, limit time.Duration, do func(ctx context.Context) func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	u.busy, u.cancel = name, cancel
	w.operations.Go(func() {
		defer cancel()
		outcome := func() {}
		if slots == nil || slots.Acquire(ctx, 1) == nil {
			bounded, stop := context.WithTimeout(ctx, limit)
			outcome = do(bounded)
			stop()
			if slots != nil {
				slots.Release(1)
			}
		}
		w.post(w.ctx, func() {
			u.busy, u.cancel = "", nil
			outcome()
		})
	})
}

// post has f called by the loop, unless ctx ends first.
func (w *Runner) post(ctx context.Context, f func()) {
	select {
	case w.news <- f:
	case <-ctx.Done():
	}
}

// inspect asks Podman how the unit's container is: the one that the picture has, or
// else, where that picture is older than the container, the one that is known.
func (w *Runner) inspect(u *unit) {
	var ids []string
	for _, c := range []*podman.Container{u.hint, u.box} {
		if c != nil && !slices.Contains(ids, c.ID) {
			ids = append(ids, c.ID)
		}
	}
	if len(ids) == 0 { // it may have been made anyway
		ids = []string{u.id}
	}
	u.doubt = false
	w.operation(u, opInspect, w.looks, patience, func(ctx context.Context) func() {
		var c podman.Container
		var err error
		for _, id := range ids {
			if c, err = w.opts.Podman.Inspect(ctx, id); !errors.Is(err, podman.ErrNotFound) {
				break
			}
		}
		return func() { w.inspected(u, c, err) }
	})
}

// inspected takes in what Podman says of the unit's container.
func (w *Runner) inspected(u *unit, c podman.Container, err error) {
	u.asked = true
	switch {
	case err == nil && w.belongsToCluster(c):
		w.put(u, &c)
	case err == nil, errors.Is(err, podman.ErrNotFound):
		w.put(u, nil)
	default:
		if errors.Is(err, podman.ErrRejected) {
			u.refused++
		}
		if u.box == nil {
			u.box = u.hint
		}
		u.doubt = !u.broken()
		w.postpone(u, err)
		return
	}
	u.refused = 0
	u.pause.Reset()
	if same(u.box, u.hint) { // a picture that came meanwhile has nothing more to tell
		u.doubt = false
	}
}

// put sets what the unit's container is.
func (w *Runner) put(u *unit, c *podman.Container) {
	u.box = c
	if c != nil {
		if u.judged.IsZero() { // the verdict was on one that is gone
			u.verdict = verdictNone
		}
		w.resumeUnfinished(u)
		return
	}
	u.fetched = u.fetched || u.outdated != "" // nobody may tell a registry's address while the DNS is recreated
	u.judged, u.stillborn, u.refused, u.outdated, u.placeless = time.Time{}, 0, 0, "", 0
	if u.verdict != verdictDone { // what is done stays so
		u.verdict = verdictNone
	}
	u.reset()
}

// postpone pauses a unit whose operation failed for no fault of its own.
func (w *Runner) postpone(u *unit, err error) {
	u.notBefore = w.now + u.pause.NextBackOff()
	w.opts.Logger.Debug("operation failed", "instance", u.id, "error", err)
}

// after is the end of an operation that changed the container: Podman tells how it
// is now.
func (w *Runner) after(ctx context.Context, u *unit, id string, then func()) func() {
	c, err := w.opts.Podman.Inspect(ctx, id)
	return func() {
		u.touched = true
		w.inspected(u, c, err)
		then()
	}
}

// start starts a container that is there.
func (w *Runner) start(u *unit) {
	u.restart = false
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, "")
	id, again := u.box.ID, !u.box.StartedAt.IsZero()
	i, asOf := *u.want, w.pathChanges
	w.operation(u, opStart, w.starts, patience, func(ctx context.Context) func() {
		err := w.launch(ctx, id, i)
		return w.after(ctx, u, id, func() {
			if w.lacks(u, err, asOf) {
				return
			}
			if err != nil {
				w.unstarted(u, err)
				return
			}
			u.stillborn, u.refusal, u.placeless = 0, "", 0
			if u.box != nil {
				u.routed = u.box.StartedAt
			}
			if again {
				u.restarts++
			}
		})
	})
}

// launch starts a container with the files and networks of an instance.
func (w *Runner) launch(ctx context.Context, id string, i workload.Instance) error {
	err := w.opts.Paths.Check(i, nil)
	if err == nil {
		err = w.opts.Files.Provide(ctx, i)
	}
	if err == nil {
		err = w.startRouted(ctx, id, i)
	}
	if errors.Is(err, podman.ErrNetworkNotFound) { // a power cut has emptied its file
		if err = w.networks(ctx, i); err == nil {
			err = w.startRouted(ctx, id, i)
		}
	}
	return err
}

// unstarted takes note that a container could not be started.
func (w *Runner) unstarted(u *unit, err error) {
	damaged := errors.Is(err, podman.ErrContainerDamaged) && u.refusal == "" && u.box != nil
	if errors.Is(err, podman.ErrRejected) && !errors.Is(err, podman.ErrConflict) {
		u.stillborn++
		if !errors.Is(err, podman.ErrLeftovers) {
			u.refusal = plain(err)
		}
	}
	if u.want != nil && missingAddress(err, u.want.Spec) != "" {
		u.refusal = startFailure(err, u.want.Spec)
	}
	if damaged { // no failure of the instance; if the next one is damaged too, it is the image
		u.stillborn = maxStillborn
		u.doubt, u.notBefore = false, 0 // Podman may refuse to tell of it as well
		u.pause.Reset()
		w.opts.Logger.Warn("a container is damaged on the disk, and is recreated", "instance", u.id, "error", err)
		return
	}
	w.suspectImage(u, err.Error())
	w.failed(u, err)
}

// stop ends a container, for a reason.
func (w *Runner) stop(u *unit, why ending, grace time.Duration) {
	id, slots := u.box.ID, w.stops
	u.ending = why
	if why == endingRest {
		slots = nil // another node counts the seconds
	}
	i := u.instance()
	w.operation(u, opStop, slots, grace+patience, func(ctx context.Context) func() {
		if why == endingGone {
			w.opts.Drain(ctx, i)
		}
		err := w.opts.Podman.Stop(ctx, id, grace)
		return w.after(ctx, u, id, func() {
			if err != nil && !errors.Is(err, podman.ErrNotFound) {
				w.postpone(u, err)
			}
		})
	})
}

// remove takes a container away, with its nameless volumes.
func (w *Runner) remove(u *unit) {
	id := u.box.ID
	w.operation(u, opRemove, w.stops, patience, func(ctx context.Context) func() {
		err := w.opts.Podman.Remove(ctx, id, true, true)
		return w.after(ctx, u, id, func() {
			if err != nil && !errors.Is(err, podman.ErrNotFound) {
				w.postpone(u, err)
			}
		})
	})
}

// collectExitReason reads the last lines of a container that has ended, and judges it.
func (w *Runner) collectExitReason(u *unit) {
	id, run := u.box.ID, u.box.StartedAt
	w.operation(u, opCollectExitReason, w.looks, exitReasonTime, func(ctx context.Context) func() {
		lines := w.lastLines(ctx, id)
		return func() {
			if u.want != nil && u.box != nil && u.box.ID == id && u.box.StartedAt.Equal(run) && !u.runs() {
				w.judge(u, lines)
			}
		}
	})
}

// lastLines of a container; none where they cannot be read.
func (w *Runner) lastLines(ctx context.Context, id string) []string {
	var lines []string
	err := w.opts.Podman.Logs(ctx, id, podman.LogOptions{Tail: workload.MaxFailureLog}, func(l podman.LogLine) error {
		lines = append(lines, clip(l.Text, workload.MaxFailureLine))
		if len(lines) > workload.MaxFailureLog {
			lines = lines[1:]
		}
		return nil
	})
	if err != nil {
		w.opts.Logger.Debug("the last lines of a container cannot be read", "container", id, "error", err)
	}
	return lines
}

// learnAgain is the pause before an image is asked about once more that Podman could
// not tell of.
const learnAgain = 10 * time.Second

// fetchHealthCheck asks for the health check that the container's image has, once for all that
// have the image, and reports whether that is under way.
func (w *Runner) fetchHealthCheck(u *unit) bool {
	if u.imageKnown || !needsImage(u.want.Spec.Health) {
		return false
	}
	ref := u.box.ImageID
	for _, o := range w.order {
		switch {
		case o.box == nil || o.box.ImageID != ref:
		case o.imageKnown:
			u.imageKnown, u.image = true, o.image
			w.turns++
			return true
		case o.busy == opLearn:
			return true
		}
	}
	if w.now < u.learnAt {
		w.deadline(u.learnAt)
		return false
	}
	u.learnAt = w.now + learnAgain
	w.operation(u, opLearn, w.looks, patience, func(ctx context.Context) func() {
		image, err := w.opts.Podman.Image(ctx, ref)
		return func() {
			switch {
			case err == nil:
				u.knows(image)
			case errors.Is(err, podman.ErrImageNotFound):
				u.imageKnown = true
			default:
				w.opts.Logger.Debug("the health check of an image is not known", "instance", u.id, "error", err)
			}
		}
	})
	return true
}

// failed takes note that a unit could not be brought to run.
func (w *Runner) failed(u *unit, err error) {
	switch {
	case errors.Is(err, podman.ErrDown), errors.Is(err, context.Canceled):
		u.doubt, u.touched = true, true
		w.postpone(u, err)
		return
	case errors.Is(err, podman.ErrNotFound):
		u.doubt = true
	}
	if u.want == nil {
		return
	}
	u.failures++
	delay := u.delayAfter(err, u.want.Spec)
	why := startFailure(err, u.want.Spec)
	switch {
	case u.refusal == "":
	case errors.Is(err, podman.ErrPortInUse): // Podman 4.3 keeps the ports of a start that it has refused, for minutes
		why = u.refusal + "; since then its port is taken, perhaps by Podman itself"
	case errors.Is(err, podman.ErrLeftovers):
		why = u.refusal
	}
	if lasting(u.want.Spec, err) {
		delay, why = longestDelay, why+"; trying again mends nothing by itself"
	}
	if u.box != nil {
		u.judged, u.verdict = u.box.StartedAt, verdictRetry
	}
	w.retry(u, why, delay)
}

// syncStorage has what Podman has made written to the disk as soon as nothing is being made
// any more. Podman leaves that to the kernel, which takes half a minute; a power cut
// in that time leaves containers, networks and images half written.
func (w *Runner) syncStorage() {
	making := func(u *unit) bool { return u.busy == opMake || u.busy == opStart }
	if !w.unsettled || w.settling || slices.ContainsFunc(w.order, making) {
		return
	}
	w.unsettled, w.settling = false, true
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, patience)
		defer cancel()
		err := w.opts.Settle(ctx)
		w.post(w.ctx, func() {
			w.settling = false
			if err != nil {
				w.opts.Logger.Warn("what Podman has made may not be whole after a power cut in the next seconds", "error", err)
			}
		})
	})
}
