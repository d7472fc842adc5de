package runner

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Operation names.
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
	opNames             = "names"
	opHook              = "hook" // runs a hook
	opStep              = "step" // creates or removes the container of a pre_start hook
)

const (
	// operationTimeout is the timeout for an operation, in addition to any grace period.
	operationTimeout = 30 * time.Second
	// exitReasonTime is the timeout for reading a failed container's last lines. It is short because the restart waits.
	exitReasonTime = 3 * time.Second
)

// Concurrency limits per kind of operation.
const (
	maxPulls    = 1
	maxStarts   = 4
	maxStops    = 8
	maxChecks   = 4
	maxInspects = 4
)

// operation runs do in the background, then calls the function that do returns on the main loop. The timeout, limit,
// starts once one of slots is acquired. slots may be nil.
func (w *Runner) operation(
	u *unit, name string, slots *semaphore.Weighted, limit time.Duration, do func(ctx context.Context) func(),
) {
	ctx, cancel := context.WithCancel(w.ctx)
	u.busy = name
	u.cancel = cancel
	w.operations.Go(func() {
		defer cancel()
		outcome := func() {}
		if release, err := acquireSlot(ctx, slots); err == nil {
			bounded, stop := context.WithTimeout(ctx, limit)
			outcome = do(bounded)
			stop()
			release()
		}
		w.post(w.ctx, func() {
			u.busy = ""
			u.cancel = nil
			outcome()
		})
	})
}

// post runs f on the main loop, unless ctx is done first.
func (w *Runner) post(ctx context.Context, f func()) {
	select {
	case w.news <- f:
	case <-ctx.Done():
	}
}

// inspect refreshes the unit's container from Podman. It tries the ID from the snapshot first, then the last known ID,
// in case the snapshot is stale.
func (w *Runner) inspect(u *unit) {
	var ids []string
	for _, c := range []*podman.Container{u.hint, u.ctr} {
		if c != nil && !slices.Contains(ids, c.ID) {
			ids = append(ids, c.ID)
		}
	}
	if len(ids) == 0 { // a failed create may still have left a container
		ids = []string{u.id}
	}
	u.uncertain = false
	w.operation(u, opInspect, w.inspects, operationTimeout, func(ctx context.Context) func() {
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

// inspected records the result of an inspection.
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
		if u.ctr == nil {
			u.ctr = u.hint
		}
		u.uncertain = !u.broken()
		w.postpone(u, err)
		return
	}
	u.refused = 0
	u.pause.Reset()
	if same(u.ctr, u.hint) { // any snapshot that arrived in the meantime agrees
		u.uncertain = false
	}
}

// put sets the unit's container. c is nil if there is none.
func (w *Runner) put(u *unit, c *podman.Container) {
	u.ctr = c
	if c != nil {
		if u.judged.IsZero() { // the verdict was for a previous container
			u.verdict = verdictNone
		}
		w.resumeUnfinished(u)
		return
	}
	// Skip the pull: the registry may not resolve while a DNS container is recreated.
	u.fetched = u.fetched || u.outdated != ""
	u.judged = time.Time{}
	u.failedStarts = 0
	u.refused = 0
	u.outdated = ""
	u.addressFailures = 0
	if u.verdict != verdictDone { // a completed unit stays completed
		u.verdict = verdictNone
	}
	u.reset()
}

// postpone backs off after an operation error that does not count as an instance failure.
func (w *Runner) postpone(u *unit, err error) {
	u.notBefore = w.now + u.pause.NextBackOff()
	w.opts.Logger.Debug("operation failed", "instance", u.id, "error", err)
}

// after inspects a container that an operation has changed. It returns a function for the main loop that records the
// result and calls then.
func (w *Runner) after(ctx context.Context, u *unit, id string, then func()) func() {
	c, err := w.opts.Podman.Inspect(ctx, id)
	return func() {
		u.touched = true
		w.inspected(u, c, err)
		then()
	}
}

// start starts the unit's existing container.
func (w *Runner) start(u *unit) {
	u.restart = false
	u.oomKills = w.oomKills()
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, noReason)
	c := *u.ctr
	again := !u.ctr.StartedAt.IsZero() && (u.want.Gate == "" || u.failures > 0)
	i := *u.want
	asOf := w.pathChanges
	w.operation(u, opStart, w.starts, operationTimeout, func(ctx context.Context) func() {
		err := w.launch(ctx, c, i)
		return w.after(ctx, u, c.ID, func() {
			if w.mustWaitForData(u, err, asOf) {
				return
			}
			if err != nil {
				w.startFailed(u, err)
				return
			}
			u.failedStarts = 0
			u.refusal = noReason
			u.addressFailures = 0
			u.jobStarted()
			if u.ctr != nil {
				u.routed = u.ctr.StartedAt
			}
			if u.ctr != nil && !namesChanged(u.ctr, i) {
				u.named = u.ctr.StartedAt
				u.names = i.Spec.ExtraHosts
			}
			if again && !u.rested {
				u.restarts++
			}
			u.rested = false
		})
	})
}

// launch prepares the instance's files and networks and starts the container.
func (w *Runner) launch(ctx context.Context, c podman.Container, i workload.Instance) error {
	err := w.opts.Paths.Check(i, nil)
	if err == nil {
		err = w.checkHomeVolumes(ctx, c.Volumes)
	}
	if err == nil {
		err = w.opts.Files.Provide(ctx, i)
	}
	if err == nil {
		if w.opts.Starting != nil {
			w.opts.Starting(c)
		}
		err = w.startRouted(ctx, &c, i)
	}
	if errors.Is(err, podman.ErrNetworkNotFound) { // a power cut can truncate the network's config file
		if _, err = w.networks(ctx, i); err == nil {
			err = w.startRouted(ctx, &c, i)
		}
	}
	return err
}

// startFailed handles a failure to start a container.
func (w *Runner) startFailed(u *unit, err error) {
	damaged := errors.Is(err, podman.ErrContainerDamaged) && u.refusal == noReason && u.ctr != nil
	if errors.Is(err, podman.ErrRejected) && !errors.Is(err, podman.ErrConflict) {
		u.failedStarts++
		if !errors.Is(err, podman.ErrLeftovers) {
			u.refusal = failure(err)
		}
	}
	if u.want != nil && missingAddress(err, u.want.Spec) != "" {
		u.refusal = startFailure(err, u.want.Spec)
	}
	if damaged { // not an instance failure; if the replacement is damaged too, suspect the image
		u.failedStarts = maxFailedStarts
		// Skip the inspection, which may fail too.
		u.uncertain = false
		u.notBefore = 0
		u.pause.Reset()
		w.opts.Logger.Warn("container is damaged on disk; recreating it", "instance", u.id, "error", err)
		return
	}
	w.suspectImage(u, err.Error())
	w.failed(u, err)
}

// stop stops the unit's container and records why.
func (w *Runner) stop(u *unit, why ending, grace time.Duration) {
	id := u.ctr.ID
	slots := w.stops
	u.ending = why
	if u.job != nil {
		u.job.problem = u.reason
	}
	if why == endingRest {
		slots = nil // do not queue: another node may take over after a fixed time
	}
	i := u.instance()
	preStop := w.preStop(u)
	w.operation(u, opStop, slots, grace+operationTimeout, func(ctx context.Context) func() {
		if why == endingGone {
			w.opts.Drain(ctx, i)
		}
		err := w.opts.Podman.Stop(ctx, id, preStop(ctx, grace))
		w.checkLastWrites(ctx, i)
		return w.after(ctx, u, id, func() {
			if err != nil && !errors.Is(err, podman.ErrNotFound) {
				w.postpone(u, err)
			}
		})
	})
}

// remove removes the unit's container, and its anonymous volumes only if it has never run.
func (w *Runner) remove(u *unit) {
	id := u.ctr.ID
	keep := w.keepsVolumes(u)
	if keep {
		w.recordUnusedOf(u)
	}
	w.operation(u, opRemove, w.stops, operationTimeout, func(ctx context.Context) func() {
		_ = w.saveAnonymous() // a failure must not keep a full disk from being cleared
		err := w.opts.Podman.Remove(ctx, id, true, !keep)
		return w.after(ctx, u, id, func() {
			if err != nil && !errors.Is(err, podman.ErrNotFound) {
				w.postpone(u, err)
			}
		})
	})
}

// collectExitReason reads the last lines of an exited container, then calls judge.
func (w *Runner) collectExitReason(u *unit) {
	id := u.ctr.ID
	run := u.ctr.StartedAt
	w.operation(u, opCollectExitReason, w.inspects, exitReasonTime, func(ctx context.Context) func() {
		lines := w.lastLines(ctx, id, time.Time{})
		return func() {
			sameRun := u.ctr != nil && u.ctr.ID == id && u.ctr.StartedAt.Equal(run)
			if u.want != nil && sameRun && !u.runs() {
				w.judge(u, lines)
			}
		}
	})
}

// lastLines returns the last log lines of a container that are not older than since, or nil if they cannot be read.
func (w *Runner) lastLines(ctx context.Context, id string, since time.Time) []string {
	var lines []string
	tail := podman.LogOptions{Tail: workload.MaxFailureLog, Since: since}
	err := w.opts.Podman.Logs(ctx, id, tail, func(l podman.LogLine) error {
		lines = append(lines, clip(l.Text, workload.MaxFailureLine))
		if len(lines) > workload.MaxFailureLog {
			lines = lines[1:]
		}
		return nil
	})
	if err != nil {
		w.opts.Logger.Debug("cannot read container logs", "container", id, "error", err)
	}
	return lines
}

// learnAgain is the retry delay after a failed image inspection.
const learnAgain = 10 * time.Second

// fetchHealthCheck looks up the image's health check, once for all units with that image. It reports whether the caller
// must wait for the result.
func (w *Runner) fetchHealthCheck(u *unit) bool {
	if u.imageKnown || !needsImage(u.want.Spec.Liveness()) {
		return false
	}
	ref := u.ctr.ImageID
	for _, o := range w.order {
		switch {
		case o.ctr == nil || o.ctr.ImageID != ref:
		case o.imageKnown:
			u.imageKnown = true
			u.image = o.image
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
	w.operation(u, opLearn, w.inspects, operationTimeout, func(ctx context.Context) func() {
		image, err := w.opts.Podman.Image(ctx, ref)
		return func() {
			switch {
			case err == nil:
				u.recordImageCheck(image)
			case errors.Is(err, podman.ErrImageNotFound):
				u.imageKnown = true
			default:
				w.opts.Logger.Debug("cannot read the image's health check", "instance", u.id, "error", err)
			}
		}
	})
	return true
}

// failed handles a failure to pull, create or start, and schedules a retry.
func (w *Runner) failed(u *unit, err error) {
	switch {
	case errors.Is(err, podman.ErrDown), errors.Is(err, context.Canceled):
		u.uncertain = true
		u.touched = true
		w.postpone(u, err)
		return
	case errors.Is(err, podman.ErrNotFound):
		u.uncertain = true
	}
	if u.want == nil {
		return
	}
	if !errors.Is(err, ErrNoMaster) {
		u.failures++
	}
	delay := u.delayAfter(err, u.want.Spec)
	why := startFailure(err, u.want.Spec)
	if u.state == workload.StatePulling {
		why.Code = cmp.Or(why.Code, workload.ReasonPullFailed)
	}
	switch {
	case u.refusal == noReason:
	case errors.Is(err, podman.ErrPortInUse): // after a failed start, Podman 4.3 holds the ports for minutes
		why = workload.Say(u.refusal, "; its port is now in use, possibly by Podman itself")
	case errors.Is(err, podman.ErrLeftovers):
		why = u.refusal
	}
	if permanent(u.want.Spec, err) {
		delay = longestDelay
		why = workload.Say(why, "; retrying alone will not fix this")
	}
	if u.ctr != nil {
		u.judged = u.ctr.StartedAt
		u.verdict = verdictRetry
	}
	w.retry(u, why, delay)
}

// syncStorage flushes Podman's storage to disk once no create or start is in progress. Podman relies on kernel
// writeback, which takes 30 seconds. A power cut in that window leaves containers, networks and images half written.
func (w *Runner) syncStorage() {
	making := func(u *unit) bool { return u.busy == opMake || u.busy == opStart }
	if !w.unsettled || w.settling || slices.ContainsFunc(w.order, making) {
		return
	}
	w.unsettled = false
	w.settling = true
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		err := w.opts.Settle(ctx)
		w.post(w.ctx, func() {
			w.settling = false
			if err != nil {
				w.opts.Logger.Warn("cannot sync Podman's storage; a power cut in the next seconds may corrupt it",
					"error", err)
			}
		})
	})
}
