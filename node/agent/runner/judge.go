package runner

import (
	"fmt"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// firstDelay and longestDelay bound the pause before a container is started
	// again; it doubles each time. jitter keeps boards from knocking together.
	firstDelay   = time.Second
	longestDelay = 5 * time.Minute
	jitter       = 0.2
	// steadyTime is how long a container must run, and be healthy if it has a
	// check, for its failures to be forgotten, unless its Restart.Window says.
	steadyTime = 10 * time.Second
)

// verdict is what follows the end of a run.
type verdict string

const (
	verdictNone verdict = ""
	// verdictRetry: it is started again.
	verdictRetry verdict = "retry"
	// verdictDone: it has ended as it should.
	verdictDone verdict = "done"
	// verdictFailed: it is not started again.
	verdictFailed verdict = "failed"
)

// judgement is what a restart policy makes of a run that ended by itself, or was
// ended for its bad health. failures are those in a row, with this one.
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

// forgetFailuresAfter is how long a container must be well for its failures to be forgotten.
func forgetFailuresAfter(r workload.Restart) time.Duration {
	if r.Window > 0 {
		return time.Duration(r.Window)
	}
	return steadyTime
}

// nextDelay is the pause before the next attempt.
func (e *exitHistory) nextDelay(r workload.Restart) time.Duration {
	if e.delays == nil {
		first := firstDelay
		if r.Delay > 0 {
			first = time.Duration(r.Delay)
		}
		e.delays = &backoff.ExponentialBackOff{InitialInterval: first, Multiplier: 2, RandomizationFactor: jitter, MaxInterval: max(longestDelay, first)}
	}
	return e.delays.NextBackOff()
}

// forget lets the failures go.
func (e *exitHistory) forget() { e.failures, e.delays = 0, nil }

// ended says in words how a run ended.
func ended(c *podman.Container) string {
	what := fmt.Sprintf("it ended with exit code %d", c.ExitCode)
	switch {
	case c.CutOff:
		return "it was cut off with its board"
	case c.OOMKilled:
		what = "it was killed for want of memory"
	case c.ExitCode == 137:
		what = "it was killed (exit code 137)"
	}
	if ran := c.FinishedAt.Sub(c.StartedAt); ran > 0 && !c.StartedAt.IsZero() {
		what += " after " + span(ran)
	}
	return what
}

// span is a time in words, in whole units.
func span(d time.Duration) string {
	switch {
	case d < time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d < 10*time.Minute:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Minute).String()
}

// excused reports whether its container's newest run, which is over, is no failure of
// its own: the board or the daemon went down meanwhile.
func (u *unit) excused(r workload.Restart) bool {
	return u.ending == endingNone && !u.tended && !u.touched && (u.box.CutOff || judgement(r, u.box.ExitCode != 0, 0) == verdictRetry)
}

// succeeded reports whether its container's newest run, which is over, has done what it
// should: nobody asks what it said.
func (u *unit) succeeded() bool {
	return u.ending == endingNone && u.box.ExitCode == 0 && judgement(u.want.Spec.Restart, false, 0) == verdictDone
}

// judge takes note of the end of the container's newest run.
func (w *Runner) judge(u *unit, log []string) {
	excused, cause := u.excused(u.want.Spec.Restart), u.ending
	u.judged, u.ending = u.box.StartedAt, endingNone
	u.exit = u.box.ExitCode
	restart := u.want.Spec.Restart
	switch {
	case cause == endingRest, cause == endingGone:
		u.verdict, u.retryAt = verdictRetry, 0
		w.signalOrExplain(u, workload.StateStopped, workload.LifeDone, "")
		return
	case excused:
		u.verdict, u.retryAt = verdictRetry, 0
		if restart.Policy == workload.RestartNo {
			u.verdict = verdictFailed
			w.signalOrExplain(u, workload.StateFailed, workload.LifeGivenUp, givenUp(ended(u.box), restart, 0))
		}
		return
	}
	why, failed := ended(u.box), u.exit != 0
	if cause == endingIll {
		why, failed = u.illness, true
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
		ranWell := u.failures == 1 && cause == endingNone && w.now >= u.runsSince+forgetFailuresAfter(restart)
		if !ranWell || restart.Delay > 0 {
			delay = u.nextDelay(restart)
		}
		w.retry(u, why, delay)
		w.suspectImage(u, log...)
	}
}

// later is a reason with what comes next.
func (u *unit) later(why string, delay time.Duration) string {
	if delay == 0 {
		return why + "; it is started again at once"
	}
	return fmt.Sprintf("%s; attempt %d in %s", why, u.failures+1, span(delay))
}

// missingReason says why there is no container: one that did not start was removed.
func (w *Runner) missingReason(u *unit) string {
	switch {
	case u.refusal == "":
		return "its container is gone"
	case u.retryAt <= w.now:
		return u.refusal
	}
	return u.later(u.refusal, u.retryAt-w.now)
}

func givenUp(why string, r workload.Restart, failures int) string {
	if r.Policy == workload.RestartNo {
		return why + ", and its restart policy is no"
	}
	return fmt.Sprintf("%s; given up after %d attempts, as its restart policy says", why, failures-1)
}

// retry lets the unit try again after a delay.
func (w *Runner) retry(u *unit, why string, delay time.Duration) {
	u.retryAt = w.now + delay
	w.signalOrExplain(u, workload.StateBackOff, workload.LifeRetry, u.later(why, delay))
}

// Completed are the ids of the plan's instances that ended well and are not started
// again, sorted. They are Options.Completed of the next Runner: their containers may be
// removed by then, which is no reason to do the same work twice.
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

// markCompleted has the plan's units that are among Options.Completed be so. One that has a
// container is judged by that.
func (w *Runner) markCompleted() {
	w.unclaimed = slices.DeleteFunc(w.unclaimed, func(id string) bool {
		u := w.units[id]
		if u == nil || u.want == nil {
			return !w.older
		}
		if u.box == nil {
			u.verdict = verdictDone
		}
		return true
	})
}

// completed reports whether a wanted unit ended well and is not started again.
func (u *unit) completed() bool { return u.want != nil && u.verdict == verdictDone }

// settled reports whether it is completed and somebody has removed its container: no
// other one is made until a person wants that.
func (u *unit) settled() bool { return u.box == nil && u.completed() && !u.restart }

// keepCompleted keeps a settled unit as it is.
func (w *Runner) keepCompleted(u *unit) {
	u.fetched = true // nobody is to wait for an image that it does not need
	if u.state != workload.StateStopped {
		w.signal(u, workload.LifeDone, "it ended with exit code 0, and its container has been removed since")
	}
}

// Unfinished are Podman's ids of the containers that go on when they may although their
// restart policy is "no": piccolo has stopped them itself, or does. They are
// Options.Unfinished of the next Runner, which would take them for done.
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
		if u.want == nil || u.box == nil || u.want.Spec.Restart.Policy != workload.RestartNo {
			continue
		}
		if u.ending == endingRest || !u.runs() && !u.box.StartedAt.IsZero() && !u.finished() {
			ids = append(ids, u.box.ID)
		}
	}
	slices.Sort(ids)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unfinished = ids
}

// resumeUnfinished has the unit go on whose container is one of Options.Unfinished.
func (w *Runner) resumeUnfinished(u *unit) {
	if i := slices.Index(w.unseen, u.box.ID); i >= 0 {
		w.unseen = slices.Delete(w.unseen, i, i+1)
		if !u.box.StartedAt.IsZero() {
			u.ending = endingRest
		}
	}
}
