package runner

import (
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// The restart delay doubles from firstDelay up to longestDelay. jitter keeps nodes from retrying in lockstep.
	firstDelay   = time.Second
	longestDelay = 5 * time.Minute
	jitter       = 0.2
	// steadyTime is how long a container must run, and be healthy if it has a check, before its failure count is reset.
	// Restart.Window overrides it.
	steadyTime = 10 * time.Second
)

// verdict is the decision made after a container exits.
type verdict string

const (
	verdictNone verdict = ""
	// verdictRetry restarts the container.
	verdictRetry verdict = "retry"
	// verdictDone means that the container completed successfully.
	verdictDone verdict = "done"
	// verdictFailed means that the container failed and is not restarted.
	verdictFailed verdict = "failed"
)

// judgement applies a restart policy to a container that exited or was stopped as unhealthy. failures is the number of
// consecutive failures, including this one.
func judgement(r workload.Restart, failed bool, failures int) verdict {
	switch {
	case r.Policy == workload.RestartNo && failed:
		return verdictFailed
	case r.Policy == workload.RestartNo, r.Policy == workload.RestartOnFailure && !failed:
		return verdictDone
	case r.MaxAttempts > 0 && failures > r.MaxAttempts:
		return verdictFailed
	}
	return verdictRetry
}

// forgetFailuresAfter returns how long a container must stay healthy before its failure count is reset.
func forgetFailuresAfter(r workload.Restart) time.Duration {
	if r.Window > 0 {
		return time.Duration(r.Window)
	}
	return steadyTime
}

// nextDelay advances the backoff and returns the delay before the next attempt.
func (e *exitHistory) nextDelay(r workload.Restart) time.Duration {
	if e.delays == nil {
		first := firstDelay
		if r.Delay > 0 {
			first = time.Duration(r.Delay)
		}
		e.delays = &backoff.ExponentialBackOff{
			InitialInterval:     first,
			Multiplier:          2,
			RandomizationFactor: jitter,
			MaxInterval:         max(longestDelay, first),
		}
	}
	return e.delays.NextBackOff()
}

// forget resets the failure count and the backoff.
func (e *exitHistory) forget() {
	e.failures = 0
	e.delays = nil
}

// ended describes how a container exited.
func ended(c *podman.Container) string {
	what := fmt.Sprintf("exited with code %d", c.ExitCode)
	switch {
	case c.CutOff:
		return "interrupted when the node went down"
	case c.OOMKilled:
		what = "killed (out of memory)"
	case c.ExitCode == 137:
		what = "killed (exit code 137)"
	}
	if ran := c.FinishedAt.Sub(c.StartedAt); ran > 0 && !c.StartedAt.IsZero() {
		what += " after " + span(ran)
	}
	return what
}

// exitReason is like ended for a unit's container, and recognizes a lack of memory.
//
// Podman 4.3 does not report that, and the container's cgroup is gone when it has exited. What remains is the kernel's
// count of the processes that it has killed for lack of memory. If that rose during a run that ended with SIGKILL, the
// container was very likely among them.
func (w *Runner) exitReason(u *unit) workload.Text {
	what := ended(u.ctr)
	killed := u.ctr.ExitCode == signalled+int(syscall.SIGKILL) && u.ending == endingNone
	switch {
	case u.ctr.CutOff:
	case u.ctr.OOMKilled:
		return workload.ReasonOutOfMemory.Say(what)
	case killed && w.oomKills() > u.oomKills:
		return workload.ReasonOutOfMemory.Say(what, ", probably for lack of memory")
	}
	return workload.Say(what)
}

func (w *Runner) oomKills() uint64 {
	if w.opts.OOMKills == nil {
		return 0
	}
	return w.opts.OOMKills()
}

// showMemoryKill explains in the status of a restarted container that its previous run lacked memory. The restart may
// be immediate, so the state BackOff is too short for anyone to see.
func (u *unit) showMemoryKill(s *workload.InstanceStatus) {
	restarted := s.State == workload.StateStarting || s.State.Runs()
	if restarted && s.Reason == "" && u.lastExit.Code == workload.ReasonOutOfMemory {
		s.SetWhy(workload.Say("the previous run was ", u.lastExit))
	}
}

// span formats d, rounded for display.
func span(d time.Duration) string {
	switch {
	case d < time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d < 10*time.Minute:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Minute).String()
}

// allowImmediateStart marks the container's last run as judged without counting a failure, so that the next start has
// no delay.
func (u *unit) allowImmediateStart() {
	u.judged = u.ctr.StartedAt
	u.ending = endingNone
	u.verdict = verdictRetry
	u.retryAt = 0
	u.lastExit = noReason
}

// excused reports whether the container's last exit does not count as a failure, because it happened while the node or
// the daemon was down.
func (u *unit) excused(r workload.Restart) bool {
	if u.ending != endingNone || u.seenRunning || u.touched {
		return false
	}
	return u.ctr.CutOff || judgement(r, u.ctr.ExitCode != 0, 0) == verdictRetry
}

// succeeded reports whether the container completed successfully, in which case its logs need not be read.
func (u *unit) succeeded() bool {
	return u.ending == endingNone && u.ctr.ExitCode == 0 && judgement(u.want.Spec.Restart, false, 0) == verdictDone
}

// judge records the container's last exit and applies the restart policy.
func (w *Runner) judge(u *unit, log []string) {
	excused := u.excused(u.want.Spec.Restart)
	cause := u.ending
	u.lastExit = w.exitReason(u)
	u.judged = u.ctr.StartedAt
	u.ending = endingNone
	u.exit = u.ctr.ExitCode
	restart := u.want.Spec.Restart
	switch {
	case cause == endingRest, cause == endingGone:
		u.verdict = verdictRetry
		u.retryAt = 0
		w.signalOrExplain(u, workload.StateStopped, workload.LifeDone, noReason)
		return
	case excused:
		u.verdict = verdictRetry
		u.retryAt = 0
		if restart.Policy == workload.RestartNo {
			u.verdict = verdictFailed
			explanation := givenUp(u.lastExit, restart, 0)
			w.signalOrExplain(u, workload.StateFailed, workload.LifeGivenUp, explanation)
		}
		return
	}
	why := u.lastExit
	failed := u.exit != 0
	if cause == endingUnhealthy {
		why = u.unhealthyReason
		failed = true
	}
	u.failures++
	u.verdict = judgement(restart, failed, u.failures)
	if failed || u.verdict == verdictRetry {
		u.log = log
	}
	switch u.verdict {
	case verdictDone:
		u.forget()
		w.signalOrExplain(u, workload.StateStopped, workload.LifeDone, why)
	case verdictFailed:
		w.signalOrExplain(u, workload.StateFailed, workload.LifeGivenUp, givenUp(why, restart, u.failures))
	default:
		delay := time.Duration(0)
		ranStably := u.failures == 1 && cause == endingNone && w.now >= u.runsSince+forgetFailuresAfter(restart)
		if !ranStably || restart.Delay > 0 {
			delay = u.nextDelay(restart)
		}
		if !failed && !ranStably {
			why = workload.Say(why, ` (set restart: "no" if it should run only once)`)
		}
		w.retry(u, why, delay)
		w.suspectImage(u, log...)
	}
}

// later appends the time of the next attempt to a reason.
func (u *unit) later(why workload.Text, delay time.Duration) workload.Text {
	if delay == 0 {
		return workload.Say(why, "; restarting")
	}
	return workload.Say(why, "; attempt ", u.failures+1, " in ", span(delay))
}

// missingReason explains why the unit has no container. It may have been removed because it failed to start.
func (w *Runner) missingReason(u *unit) workload.Text {
	switch {
	case u.refusal == noReason:
		return workload.Say("container was removed")
	case u.retryAt <= w.now:
		return u.refusal
	}
	return u.later(u.refusal, u.retryAt-w.now)
}

func givenUp(why workload.Text, r workload.Restart, failures int) workload.Text {
	if r.Policy == workload.RestartNo {
		return workload.Say(why, "; not restarting (restart policy: no)")
	}
	return workload.Say(why, "; gave up after ", failures-1, " attempts (restart policy limit)")
}

// retry schedules the unit's next attempt after delay.
func (w *Runner) retry(u *unit, why workload.Text, delay time.Duration) {
	u.retryAt = w.now + delay
	w.signalOrExplain(u, workload.StateBackOff, workload.LifeRetry, u.later(why, delay))
	u.cause = why
}

// Completed returns the sorted IDs of the plan's instances that completed successfully. Pass them to the next Runner as
// Options.Completed, so that they do not run again if their containers have been removed.
func (w *Runner) Completed() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.completed
}

func (w *Runner) updateCompleted() {
	ids := slices.Clone(w.unclaimed)
	for _, u := range w.order {
		if u.completed() {
			ids = append(ids, u.id)
		}
	}
	slices.Sort(ids)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.completed = ids
}

// markCompleted marks the planned units in Options.Completed as completed. A unit that still has a container is judged
// by the container instead.
func (w *Runner) markCompleted() {
	w.unclaimed = slices.DeleteFunc(w.unclaimed, func(id string) bool {
		u := w.units[id]
		if u == nil || u.want == nil {
			return !w.older
		}
		if u.ctr == nil {
			u.verdict = verdictDone
		}
		return true
	})
}

// completed reports whether a planned unit completed successfully and will not be restarted.
func (u *unit) completed() bool {
	return u.want != nil && u.want.Gate == "" && u.verdict == verdictDone
}

// settled reports whether the unit is completed and its container has been removed. A new container is created only if
// the user restarts the unit.
func (u *unit) settled() bool { return u.ctr == nil && u.completed() && !u.restart }

// keepCompleted keeps a settled unit in the Stopped state.
func (w *Runner) keepCompleted(u *unit) {
	u.fetched = true // so that no other unit waits for its image
	if u.state != workload.StateStopped {
		w.signal(u, workload.LifeDone, workload.Say("exited with code 0; container was removed"))
	}
}

// Unfinished returns the IDs of containers that Piccolo has stopped or is stopping, and that must resume later although
// their restart policy would not restart them. Pass them to the next Runner as Options.Unfinished, or it will treat
// them as finished.
func (w *Runner) Unfinished() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unfinished
}

func (w *Runner) updateUnfinished() {
	if w.seen {
		w.unseen = slices.DeleteFunc(w.unseen, func(id string) bool {
			return !slices.ContainsFunc(w.picture, func(c podman.Container) bool { return c.ID == id })
		})
	}
	ids := slices.Clone(w.unseen)
	for _, u := range w.order {
		if u.onlySeemsFinished() {
			ids = append(ids, u.ctr.ID)
		}
	}
	slices.Sort(ids)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unfinished = ids
}

// onlySeemsFinished reports whether the unit's container must run again, although another daemon would conclude from
// its exit and its restart policy that it has finished.
func (u *unit) onlySeemsFinished() bool {
	if u.want == nil || u.ctr == nil || u.want.Gate != "" {
		return false
	}
	isBeingStopped := u.ending == endingRest
	hasExited := !u.runs() && !u.ctr.StartedAt.IsZero()
	switch u.want.Spec.Restart.Policy {
	case workload.RestartNo:
		return isBeingStopped || hasExited && !u.finished()
	case workload.RestartOnFailure:
		// A server exits with 0 when it is stopped. Other codes need no record, so a crash loop writes nothing.
		isDueAgain := u.judged.Equal(u.ctr.StartedAt) && u.verdict == verdictRetry
		return isBeingStopped || hasExited && isDueAgain && u.ctr.ExitCode == 0
	}
	return false
}

// resumeUnfinished lets the unit start again if its container is in Options.Unfinished.
func (w *Runner) resumeUnfinished(u *unit) {
	if i := slices.Index(w.unseen, u.ctr.ID); i >= 0 {
		w.unseen = slices.Delete(w.unseen, i, i+1)
		if !u.ctr.StartedAt.IsZero() {
			u.ending = endingRest
		}
	}
}
