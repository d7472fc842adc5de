package runner

import (
	"cmp"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// decide takes the next action for a unit, if any, and sets a deadline for revisiting it.
func (w *Runner) decide(u *unit) {
	w.compareHomes(u)
	w.compareAnonymous(u)
	switch {
	case w.awaitOneOffs(u):
	case u.busy != "":
		w.interrupt(u)
	case w.now < u.notBefore:
		w.deadline(u.notBefore)
	case u.uncertain:
		w.inspect(u)
	case w.stopUnwantedStep(u):
	case w.keptUnderStalePlan(u):
		w.keepUnderStalePlan(u)
	case u.leaving():
		w.stopAndRemove(u)
	case u.settled():
		w.keepCompleted(u)
	case w.mayNotRun(u) != noReason:
		w.keepStopped(u, w.mayNotRun(u))
	case u.ctr == nil:
		w.containerGone(u, w.missingReason(u))
		w.make(u)
	case u.ctr.State == podman.StateRemoving:
		w.remove(u)
	case w.gated(u):
	case u.runs() && w.postStart(u):
	case u.runs():
		w.reconcileRunning(u)
	default:
		w.reconcileStopped(u)
	}
}

// interrupt cancels the unit's operation if its result is no longer needed.
func (w *Runner) interrupt(u *unit) {
	preparing := u.busy == opFetch || u.busy == opMake
	// A hung Podman could start an exclusive instance at any later time.
	startingExclusive := u.busy == opStart && u.was != nil && u.was.Exclusive
	var unneeded bool
	switch {
	case u.busy == opHook:
		unneeded = w.abandonsHooks(u)
	case preparing, startingExclusive:
		unneeded = u.leaving() || w.mayNotRun(u) != noReason
	}
	if unneeded && u.cancel != nil {
		u.cancel()
		u.cancel = nil
	}
}

// stopAndRemove stops and removes the container of a leaving unit.
func (w *Runner) stopAndRemove(u *unit) {
	u.stop()
	reason := "no longer in the node's plan"
	if u.want != nil && u.broken() {
		reason = "container cannot start; recreating it"
	}
	if u.want != nil && u.outdated != "" {
		reason = u.outdated
	}
	if u.ctr == nil {
		w.forget(u)
		return
	}
	if w.mayFinishRun(u) || w.awaitsAdoption(u) {
		w.setStopping(u, workload.Say("kept until its run ends"))
		return
	}
	if next, lacks := w.successor(u); u.want == nil && next != nil && (u.runs() || u.interrupted(next, lacks)) {
		w.keepForHandover(u, next, lacks)
		return
	}
	if before := w.dependent(u); before != nil && u.want == nil {
		why := workload.Say("waiting for dependent ", before.id, " to stop first")
		// As Stopping, it would share its traffic with a successor that does not run yet.
		if u.runs() && u.state.Runs() {
			w.setState(u, u.state, why)
		} else {
			w.setStopping(u, why)
		}
		return
	}
	w.setStopping(u, workload.Say(reason))
	if u.runs() && u.ctr.State != podman.StatePaused {
		w.stop(u, endingGone, grace(u))
		return
	}
	if guest := w.networkBorrower(u); guest != nil { // Podman cannot remove a container whose network is in use
		if guest.want != nil {
			guest.outdated = guest.hostRecreated()
		}
		return
	}
	w.retireAnonymous(u)
	w.remove(u)
}

func (w *Runner) setStopping(u *unit, reason workload.Text) {
	w.signalOrExplain(u, workload.StateStopping, workload.LifeStop, reason)
}

// forget deletes a unit that has no container, and cleans up the networks and volumes that only it used.
func (w *Runner) forget(u *unit) {
	w.signal(u, workload.LifeGone, noReason)
	delete(w.units, u.id)
	w.reorder()
	if w.up && (w.leavesNetwork(u) || hasScratch(u.instance().Spec) ||
		len(u.instance().Homes)+len(w.Anonymous().of(slotOf(u.instance()))) > 0) {
		w.survey()
	}
}

// keepStopped stops a planned unit that may not run, and keeps it stopped.
func (w *Runner) keepStopped(u *unit, reason workload.Text) {
	u.stop()
	u.rested = u.rested || w.stoppedLocally(u)
	u.restart = false
	if w.stoppedLocally(u) {
		u.cold = true
		u.coldUntil = 0
	}
	if u.ctr == nil && !u.want.Stopped {
		w.containerGone(u, workload.Say("container was removed"))
		w.wait(u, reason)
		return
	}
	if !u.runs() && u.finished() {
		if u.judged.Equal(u.ctr.StartedAt) {
			w.restoreFinalState(u)
		} else {
			w.collectExitReason(u)
		}
		return
	}
	if !u.runs() || u.ctr.State == podman.StatePaused {
		w.signalOrExplain(u, workload.StateStopped, workload.LifeDone, reason)
		if u.ctr != nil { // start without delay once allowed, however it exited
			u.allowImmediateStart()
		}
		return
	}
	if w.stoppedLocally(u) {
		if before := w.dependent(u); before != nil {
			w.setStopping(u, workload.Say("waiting for dependent ", before.id, " to stop first"))
			return
		}
	}
	w.setStopping(u, reason)
	w.stop(u, endingRest, grace(u))
}

// finished reports whether the container exited on its own and must not run again, even if the unit was barred from
// running in the meantime. A failed container gets another attempt if the user stops and starts it.
func (u *unit) finished() bool {
	switch {
	case u.ctr == nil, u.ending != endingNone, u.ctr.StartedAt.IsZero(), u.want.Gate != "":
		return false
	case u.judged.Equal(u.ctr.StartedAt):
		return u.verdict == verdictDone || u.verdict == verdictFailed && !u.want.Stopped
	case u.want.Exclusive && !u.seenRunning && (u.ctr.CutOff || u.ctr.ExitCode > signalled):
		// Most likely fenced when the lease expired.
		return false
	}
	return u.want.Spec.Restart.Policy == workload.RestartNo
}

// signalled plus the signal number is the exit code of a process killed by a signal.
const signalled = 128

// reconcileRunning reconciles a unit whose container is running.
func (w *Runner) reconcileRunning(u *unit) {
	u.cold = false
	u.coldUntil = 0
	switch u.state {
	case workload.StateRunning, workload.StateHealthy, workload.StateUnhealthy:
		if u.run != u.ctr.StartedAt { // restarted outside Piccolo
			u.runsSince = w.now
			if u.state != workload.StateRunning {
				u.reset()
				w.signal(u, workload.LifeRetry, workload.Say("container was restarted manually"))
				w.signal(u, workload.LifeStarted, noReason)
			}
		}
	default:
		u.runsSince = w.now
		w.signal(u, workload.LifeStarted, noReason)
	}
	if u.state != workload.StateUnhealthy {
		w.setState(u, u.state, noReason)
	}
	u.judged = time.Time{}
	u.verdict = verdictNone
	u.ending = endingNone
	// Each of these steps reports whether it has handled the unit, in which case the rest must wait.
	if w.followLender(u) || w.restarted(u) {
		return
	}
	if w.restoreRoutes(u) || w.correctNames(u) || w.checkDNSAddresses(u) || w.fetchHealthCheck(u) {
		return
	}
	if w.examine(u) {
		w.setState(u, u.state, workload.Say(u.unhealthyReason, "; restarting"))
		w.stop(u, endingUnhealthy, grace(u))
		return
	}
	checked := effective(u.want.Spec.Liveness(), u.image) != nil
	if u.failures > 0 && u.unhealthyReason == noReason && (u.passed || !checked) {
		steady := u.runsSince + forgetFailuresAfter(u.want.Spec.Restart)
		if w.now >= steady {
			u.exitHistory.forget()
		} else {
			w.deadline(steady)
		}
	}
}

// restoreFinalState returns a finished unit to Stopped or Failed after it left the plan and came back.
func (w *Runner) restoreFinalState(u *unit) {
	switch {
	case u.state != workload.StateStopping && u.state != workload.StatePending:
	case u.verdict == verdictDone:
		w.signal(u, workload.LifeDone, workload.Say(ended(u.ctr)))
	default:
		w.signal(u, workload.LifeGivenUp, workload.Say(ended(u.ctr)))
	}
}

// containerGone updates the state of a running unit whose container disappeared without a recorded exit.
func (w *Runner) containerGone(u *unit, why workload.Text) {
	if u.state.Runs() {
		w.signal(u, workload.LifeRetry, why)
	}
}

func needsImage(spec *workload.HealthCheck) bool { return spec == nil || len(spec.Test) == 0 }

// reconcileStopped reconciles a unit whose container is not running.
func (w *Runner) reconcileStopped(u *unit) {
	u.stop()
	switch {
	case u.ctr.StartedAt.IsZero(): // created but never started
		w.containerGone(u, workload.Say("container was recreated manually"))
	case !u.judged.Equal(u.ctr.StartedAt) && !u.excused(u.want.Spec.Restart) && !u.succeeded():
		w.collectExitReason(u)
		return
	case !u.judged.Equal(u.ctr.StartedAt):
		w.judge(u, nil)
		w.reconcileStopped(u)
		return
	case u.restart:
		u.resetBackoff()
	case u.verdict != verdictRetry:
		w.restoreFinalState(u)
		return
	}
	w.containerGone(u, workload.Say("starting again"))
	if w.now < u.retryAt {
		w.deadline(u.retryAt)
		return
	}
	if w.awaitData(u) {
		return
	}
	if why := cmp.Or(w.blockedBy(u), workload.Say(w.lacksFencer(u))); why.Plain != "" {
		w.wait(u, why)
		return
	}
	if w.unplugged(u) || w.followLender(u) || w.checkDNSAddresses(u) {
		return
	}
	if u.devicesChanged() {
		u.outdated = "devices changed; recreating the container"
		w.stopAndRemove(u)
		return
	}
	if !w.preStart(u) {
		w.start(u)
	}
}

// grace returns the time between the container's stop signal and SIGKILL.
func grace(u *unit) time.Duration {
	switch {
	case u.was != nil:
		return time.Duration(u.was.Spec.StopGrace)
	case u.ctr != nil && u.ctr.StopTimeout > 0: // set from the spec at creation
		return u.ctr.StopTimeout
	}
	return unknownGrace
}

// unknownGrace is Compose's default grace period. It applies if neither the spec nor Podman provides one.
const unknownGrace = 10 * time.Second

// left is the status reason of a container kept under a stale plan.
const left = "cannot read the latest plan; left unchanged until a master resends it"

// keptUnderStalePlan reports whether an unplanned container is kept because the plan is stale. It is not kept if the
// plan has another instance for its slot.
func (w *Runner) keptUnderStalePlan(u *unit) bool {
	if !w.older || u.want != nil || u.ctr == nil {
		return false
	}
	i := u.instance()
	for _, o := range w.order {
		if o.want != nil && o.want.App == i.App && o.want.Service == i.Service && o.want.Slot == i.Slot {
			return false
		}
	}
	return true
}

// exclusive reports whether the unit may run only while the node holds a lease. If the unit was never in a plan, its
// container's label decides.
func (u *unit) exclusive() bool {
	if u.was != nil {
		return u.was.Exclusive
	}
	return u.ctr != nil && u.ctr.Labels[workload.LabelExclusive] == "true"
}

// keepUnderStalePlan updates the status of a kept container. An exclusive container is still stopped when the lease
// expires, because another node may take over.
func (w *Runner) keepUnderStalePlan(u *unit) {
	u.stop()
	leased := w.lease.heard && w.now < w.lease.until()
	switch {
	case u.runs() && u.exclusive() && !leased:
		w.setStopping(u, workload.Say("exclusive: this node has no lease and cannot read its plan"))
		w.stop(u, endingRest, grace(u))
		return
	case u.exclusive() && leased:
		w.deadline(w.lease.until())
	}
	switch {
	case u.runs() && !u.state.Runs():
		w.signal(u, workload.LifeStarted, workload.Say(left))
	case !u.runs() && u.state == workload.StateStopping: // stopped as exclusive; start it once allowed
		u.allowImmediateStart()
		w.signal(u, workload.LifeDone, workload.Say(left))
	default:
		w.setState(u, u.state, workload.Say(left))
	}
}
