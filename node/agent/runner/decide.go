package runner

import (
	"cmp"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// decide does the next thing for a unit, if there is one, and notes by deadline
// when to look at it again.
func (w *Runner) decide(u *unit) {
	switch {
	case u.busy != "":
		w.interrupt(u)
	case w.now < u.notBefore:
		w.deadline(u.notBefore)
	case u.doubt:
		w.inspect(u)
	case w.keptUnderStalePlan(u):
		w.keepUnderStalePlan(u)
	case u.leaving():
		w.stopAndRemove(u)
	case u.settled():
		w.keepCompleted(u)
	case w.mayNotRun(u) != "":
		w.keepStopped(u, w.mayNotRun(u))
	case u.box == nil:
		w.containerGone(u, w.missingReason(u))
		w.make(u)
	case u.box.State == podman.StateRemoving:
		w.remove(u)
	case u.runs():
		w.reconcileRunning(u)
	default:
		w.reconcileStopped(u)
	}
}

// interrupt ends an operation whose outcome is no longer wanted.
func (w *Runner) interrupt(u *unit) {
	early := u.busy == opFetch || u.busy == opMake
	late := u.busy == opStart && u.was != nil && u.was.Exclusive // Podman may hang, and do it at any time
	if (early || late) && (u.leaving() || w.mayNotRun(u) != "") && u.cancel != nil {
		u.cancel()
		u.cancel = nil
	}
}

// stopAndRemove stops and removes the container of a unit that is to go.
func (w *Runner) stopAndRemove(u *unit) {
	u.stop()
	reason := "the node's plan does not have it any more"
	if u.want != nil && u.broken() {
		reason = "its container cannot be started, and is recreated"
	}
	if u.want != nil && u.outdated != "" {
		reason = u.outdated
	}
	if u.box == nil {
		w.forget(u)
		return
	}
	if next, lacks := w.successor(u); u.want == nil && next != nil && (u.runs() || u.interrupted(next, lacks)) {
		w.handOver(u, next, lacks)
		return
	}
	if before := w.dependent(u); before != nil && u.want == nil {
		w.setStopping(u, fmt.Sprintf("ends after %s, which depends on it", before.id))
		return
	}
	w.setStopping(u, reason)
	if u.runs() && u.box.State != podman.StatePaused {
		w.stop(u, endingGone, grace(u))
		return
	}
	if guest := w.networkBorrower(u); guest != nil { // Podman removes none whose network is in use
		if guest.want != nil {
			guest.outdated = guest.hostMadeAnew()
		}
		return
	}
	w.remove(u)
}

func (w *Runner) setStopping(u *unit, reason string) {
	w.signalOrExplain(u, workload.StateStopping, workload.LifeStop, reason)
}

// forget ends a unit that is gone, with the networks that only it needed.
func (w *Runner) forget(u *unit) {
	w.signal(u, workload.LifeGone, "")
	delete(w.units, u.id)
	w.reorder()
	if w.up && w.leavesNetwork(u) {
		w.survey()
	}
}

// keepStopped keeps a container from running that is wanted and barred.
func (w *Runner) keepStopped(u *unit, reason string) {
	u.stop()
	u.restart = false
	if u.box == nil && !u.want.Stopped {
		w.containerGone(u, "its container is gone")
		w.wait(u, reason)
		return
	}
	if !u.runs() && u.finished() {
		if u.judged.Equal(u.box.StartedAt) {
			w.restoreFinalState(u)
		} else {
			w.collectExitReason(u)
		}
		return
	}
	if !u.runs() || u.box.State == podman.StatePaused {
		w.signalOrExplain(u, workload.StateStopped, workload.LifeDone, reason)
		if u.box != nil { // whatever ended it, it starts at once when it may
			u.judged, u.ending, u.verdict, u.retryAt = u.box.StartedAt, endingNone, verdictRetry, 0
		}
		return
	}
	if w.stoppedLocally(u) {
		if before := w.dependent(u); before != nil {
			w.setStopping(u, fmt.Sprintf("ends after %s, which depends on it", before.id))
			return
		}
	}
	w.setStopping(u, reason)
	w.stop(u, endingRest, grace(u))
}

// finished reports whether its container ended by itself and is not to run again, whatever
// has kept it from running since. One that failed gets another try from whoever has
// stopped it and lets it go on.
func (u *unit) finished() bool {
	switch {
	case u.box == nil, u.ending != endingNone, u.box.StartedAt.IsZero():
		return false
	case u.judged.Equal(u.box.StartedAt):
		return u.verdict == verdictDone || u.verdict == verdictFailed && !u.want.Stopped
	case u.want.Exclusive && !u.tended && (u.box.CutOff || u.box.ExitCode > signalled): // most likely for want of a lease
		return false
	}
	return u.want.Spec.Restart.Policy == workload.RestartNo
}

// signalled and the signal's number are the exit code of what a signal has ended.
const signalled = 128

// reconcileRunning looks after a container that runs.
func (w *Runner) reconcileRunning(u *unit) {
	switch u.state {
	case workload.StateRunning, workload.StateHealthy, workload.StateUnhealthy:
		if u.run != u.box.StartedAt { // somebody has started it again meanwhile
			u.runsSince = w.now
			if u.state != workload.StateRunning {
				u.reset()
				w.signal(u, workload.LifeRetry, "its container was restarted by hand")
				w.signal(u, workload.LifeStarted, "")
			}
		}
	default:
		u.runsSince = w.now
		w.signal(u, workload.LifeStarted, "")
	}
	if u.state != workload.StateUnhealthy {
		w.setState(u, u.state, "")
	}
	u.judged, u.verdict, u.ending = time.Time{}, verdictNone, endingNone
	if w.followLender(u) || w.restarted(u) || w.restoreRoutes(u) || w.checkDNSAddresses(u) || w.fetchHealthCheck(u) {
		return
	}
	ill := w.examine(u)
	if ill && u.want.Spec.Restart.Policy != workload.RestartNo {
		w.setState(u, u.state, u.illness+"; it is restarted")
		w.stop(u, endingIll, grace(u))
		return
	}
	checked := effective(u.want.Spec.Health, u.image) != nil
	if u.failures > 0 && !ill && (u.passed || !checked) {
		well := u.runsSince + forgetFailuresAfter(u.want.Spec.Restart)
		if w.now >= well {
			u.exitHistory.forget()
		} else {
			w.deadline(well)
		}
	}
}

// restoreFinalState puts back a unit that was to go, is wanted again, and is not started any
// more.
func (w *Runner) restoreFinalState(u *unit) {
	switch {
	case u.state != workload.StateStopping && u.state != workload.StatePending:
	case u.verdict == verdictDone:
		w.signal(u, workload.LifeDone, ended(u.box))
	default:
		w.signal(u, workload.LifeGivenUp, ended(u.box))
	}
}

// containerGone moves on a unit whose container has gone without an end of its run.
func (w *Runner) containerGone(u *unit, why string) {
	if u.state.Runs() {
		w.signal(u, workload.LifeRetry, why)
	}
}

func needsImage(spec *workload.HealthCheck) bool { return spec == nil || len(spec.Test) == 0 }

// reconcileStopped does what is due for a container that does not run.
func (w *Runner) reconcileStopped(u *unit) {
	u.stop()
	switch {
	case u.box.StartedAt.IsZero(): // made, and not started yet
		w.containerGone(u, "its container was recreated by hand")
	case !u.judged.Equal(u.box.StartedAt) && !u.excused(u.want.Spec.Restart) && !u.succeeded():
		w.collectExitReason(u)
		return
	case !u.judged.Equal(u.box.StartedAt):
		w.judge(u, nil)
		w.reconcileStopped(u)
		return
	case u.restart:
		u.resetBackoff()
	case u.verdict != verdictRetry:
		w.restoreFinalState(u)
		return
	}
	w.containerGone(u, "it is wanted again")
	if w.now < u.retryAt {
		w.deadline(u.retryAt)
		return
	}
	if w.awaitData(u) {
		return
	}
	if why := cmp.Or(w.blockedBy(u), w.lacksGuard(u)); why != "" {
		w.wait(u, why)
		return
	}
	if w.unplugged(u) || w.followLender(u) || w.checkDNSAddresses(u) {
		return
	}
	if u.devicesChanged() {
		u.outdated = "its devices are not those that the board has now, and it is recreated"
		w.stopAndRemove(u)
		return
	}
	w.start(u)
}

// grace is how long the container may take from its stop signal to SIGKILL.
func grace(u *unit) time.Duration {
	switch {
	case u.was != nil:
		return time.Duration(u.was.Spec.StopGrace)
	case u.box != nil && u.box.StopTimeout > 0: // it was made with its spec's
		return u.box.StopTimeout
	}
	return unknownGrace
}

// unknownGrace is for a container whose spec the node does not have any more, and of which
// Podman does not tell it; Compose's own.
const unknownGrace = 10 * time.Second

// left is the reason of what an older plan leaves alone.
const left = "the newest plan cannot be read: it is left as it is until a master gives that"

// keptUnderStalePlan reports whether a container is left alone that the plan does not have,
// because the plan is not the newest. One whose place another one of its slot takes is
// not.
func (w *Runner) keptUnderStalePlan(u *unit) bool {
	if !w.older || u.want != nil || u.box == nil {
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

// exclusive reports whether the unit's container may only run within the lease: by
// the plan, or, where there was none, by its label.
func (u *unit) exclusive() bool {
	if u.was != nil {
		return u.was.Exclusive
	}
	return u.box != nil && u.box.Labels[workload.LabelExclusive] == "true"
}

// keepUnderStalePlan says so. An exclusive container is stopped when the lease is over all the
// same: another node may run it.
func (w *Runner) keepUnderStalePlan(u *unit) {
	u.stop()
	leased := w.lease.heard && w.now < w.lease.until()
	switch {
	case u.runs() && u.exclusive() && !leased:
		w.setStopping(u, "exclusive: no master acknowledges this node, and its plan cannot be read")
		w.stop(u, endingRest, grace(u))
		return
	case u.exclusive() && leased:
		w.deadline(w.lease.until())
	}
	switch {
	case u.runs() && !u.state.Runs():
		w.signal(u, workload.LifeStarted, left)
	case !u.runs() && u.state == workload.StateStopping: // it was exclusive, and starts when it may
		u.judged, u.ending, u.verdict, u.retryAt = u.box.StartedAt, endingNone, verdictRetry, 0
		w.signal(u, workload.LifeDone, left)
	default:
		w.setState(u, u.state, left)
	}
}
