package runner

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// Health check defaults, the same as Docker's.
const (
	checkInterval      = 30 * time.Second
	checkTimeout       = 30 * time.Second
	checkRetries       = 3
	checkStartInterval = 5 * time.Second
)

// minInterval is the minimum time between checks of a container, regardless of its image, because each check starts a
// process.
const minInterval = time.Second

// awaitedInterval replaces minInterval until the first passed check if other containers are waiting, so that a
// dependency chain does not lose a second per step.
const awaitedInterval = 250 * time.Millisecond

// healthState holds the health check state of a unit.
type healthState struct {
	// image is the image's health check. It is valid if imageKnown is true.
	image      *workload.HealthCheck
	imageKnown bool
	// run is the start time of the run that the fields below describe.
	run time.Time
	// checking is true while a check is running; uncheck cancels it.
	checking bool
	uncheck  context.CancelFunc
	// next is when the next check is due.
	next time.Duration
	checkHistory
	// unhealthyReason is the reason why the unit is Unhealthy, or empty.
	unhealthyReason workload.Text
}

// checkHistory summarizes the health checks of one run.
type checkHistory struct {
	// passed is true once a check has passed. failed counts consecutive failures, except those during startup.
	passed bool
	failed int
}

// count records a check result and reports whether the container is unhealthy. lasted is the time since the run started
// or became healthy. Failures during startup do not count until a check has passed.
func (t *checkHistory) count(c *workload.HealthCheck, passed bool, lasted time.Duration) (unhealthy bool) {
	switch {
	case passed:
		t.passed, t.failed = true, 0
	case t.passed || lasted >= checksCountAfter(c):
		t.failed++
	}
	return t.failed >= max(c.Retries, 1)
}

// effective merges the health checks of the spec and the image, and applies the defaults. It returns nil if there is no
// check.
func effective(spec, image *workload.HealthCheck) *workload.HealthCheck {
	var c workload.HealthCheck
	if spec != nil {
		c = *spec
	}
	if len(c.Test) == 0 {
		if image == nil {
			return nil
		}
		c.Test = image.Test
		c.Interval, c.Timeout = cmp.Or(c.Interval, image.Interval), cmp.Or(c.Timeout, image.Timeout)
		c.StartPeriod, c.StartInterval = cmp.Or(c.StartPeriod, image.StartPeriod), cmp.Or(c.StartInterval, image.StartInterval)
		c.Retries = cmp.Or(c.Retries, image.Retries)
	}
	if len(c.Test) == 0 || c.Test[0] == "NONE" {
		return nil
	}
	c.Interval, c.Timeout = cmp.Or(c.Interval, topology.Duration(checkInterval)), cmp.Or(c.Timeout, topology.Duration(checkTimeout))
	c.StartInterval, c.Retries = cmp.Or(c.StartInterval, topology.Duration(checkStartInterval)), cmp.Or(c.Retries, checkRetries)
	return &c
}

// healthyWithin returns how long the container may take to become healthy, or 0 if it has no check. It returns nil if
// that depends on an image that has not been inspected yet.
func (d *healthState) healthyWithin(spec *workload.HealthCheck) *topology.Duration {
	if needsImage(spec) && !d.imageKnown {
		return nil
	}
	var within topology.Duration
	if c := effective(spec, d.image); c != nil {
		within = c.Deadline()
	}
	return &within
}

// due returns the time of the next check for a run that started at began. Until a check passes, startup has extra
// checks, so that a healthy container is detected early. Their delay is the run's age, but no less than least.
func due(c *workload.HealthCheck, passed bool, began, now, least time.Duration) time.Duration {
	next := now + max(time.Duration(c.Interval), minInterval)
	lasted := now - began
	if passed || lasted >= checksCountAfter(c) {
		return next
	}
	soon := max(lasted, least)
	if lasted < time.Duration(c.StartPeriod) {
		soon = min(soon, max(time.Duration(c.StartInterval), minInterval))
	}
	if first := began + time.Duration(c.Interval); now < first {
		next = min(next, first)
	}
	return min(next, now+soon)
}

// checksCountAfter returns the age of a run from which failed checks count.
func checksCountAfter(c *workload.HealthCheck) time.Duration {
	return max(time.Duration(c.StartPeriod), time.Duration(c.Interval))
}

// examine starts a health check of a running container if one is due, and reports whether the container is unhealthy.
func (w *Runner) examine(u *unit) (unhealthy bool) {
	found := !u.seenRunning && !u.touched
	if u.run != u.ctr.StartedAt {
		u.reset()
		u.run = u.ctr.StartedAt
	}
	u.seenRunning = true
	c := effective(u.want.Spec.Health, u.image)
	if c == nil || u.ctr.State != podman.StateRunning || u.want.Gate == workload.GateJob { // a job is judged by its exit code
		return false
	}
	if u.unhealthyReason != noReason {
		return true
	}
	if found { // it started before this daemon: trust the recorded result, but verify it now
		u.next = w.now
		if w.opts.Podman.WasHealthy(*u.ctr) {
			u.passed = true
			w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, noReason)
		}
	}
	first := u.runsSince + time.Duration(c.Interval)
	switch {
	case u.checking:
	case u.next == 0:
		u.next = due(c, false, u.runsSince, w.now, w.least(u))
		w.deadline(u.next)
	case w.now < u.next:
		w.deadline(u.next)
	case !u.passed && w.now < first && w.starting() && !w.awaited(u): // skip extra checks while containers start: each costs half as much as a start
		w.deadline(first)
	default:
		w.check(u, *c)
	}
	return false
}

// least returns the minimum interval between checks of a unit that has not passed one yet.
func (w *Runner) least(u *unit) time.Duration {
	if w.awaited(u) {
		return awaitedInterval
	}
	return minInterval
}

// reset clears the state of the previous run.
func (d *healthState) reset() {
	d.stop()
	d.next, d.checkHistory, d.unhealthyReason = 0, checkHistory{}, noReason
}

func (d *healthState) stop() {
	if d.uncheck != nil {
		d.uncheck()
	}
	d.checking, d.uncheck = false, nil
}

// check runs one health check in the background, independently of the unit's operations.
func (w *Runner) check(u *unit, c workload.HealthCheck) {
	container, run := *u.ctr, u.ctr.StartedAt
	next := u.checkHistory
	last := next.count(&c, false, w.now+time.Duration(c.Timeout)-u.runsSince)
	ctx, cancel := context.WithCancel(w.ctx)
	u.checking, u.uncheck = true, cancel
	w.operations.Go(func() {
		defer cancel()
		f := w.healthcheck(ctx, container, c, last)
		w.post(ctx, func() {
			if u.run == run && u.checking {
				u.stop()
				w.checked(u, c, f)
				u.next = due(&c, u.passed, u.runsSince, w.now, w.least(u))
			}
		})
	})
}

// finding is the result of a check. log holds the container's last lines if the check made it unhealthy.
type finding struct {
	podman.HealthResult
	log []string
	err error
}

// checkSlack is added to the timeout to allow for starting a check on a busy board.
const checkSlack = time.Second

// healthcheck runs one check. last is true if a failure would make the container unhealthy.
func (w *Runner) healthcheck(ctx context.Context, container podman.Container, c workload.HealthCheck, last bool) (f finding) {
	if f.err = w.checks.Acquire(ctx, 1); f.err != nil {
		return f
	}
	defer w.checks.Release(1)
	f.HealthResult, f.err = w.opts.Podman.Healthcheck(ctx, container, c.Test, time.Duration(c.Timeout)+checkSlack)
	if f.err == nil && !f.Passed && last {
		reading, cancel := context.WithTimeout(ctx, exitReasonTime)
		defer cancel()
		f.log = w.lastLines(reading, container.ID, time.Time{})
	}
	return f
}

// checked records the result of a check. A check that could not run does not affect the container's health.
func (w *Runner) checked(u *unit, c workload.HealthCheck, f finding) {
	switch {
	case errors.Is(f.err, podman.ErrNotFound), errors.Is(f.err, podman.ErrNotRunning):
		u.uncertain = true
		return
	case f.err != nil:
		w.opts.Logger.Debug("cannot run health check", "instance", u.id, "error", f.err)
		return
	}
	first := !u.passed
	unhealthy := u.count(&c, f.Passed, w.now-u.runsSince)
	if f.Passed {
		if first {
			u.runsSince = w.now // measure from when it became healthy
		}
		w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, noReason)
		return
	}
	if !unhealthy {
		return
	}
	output := f.Output
	if f.TimedOut {
		output = "timed out after " + time.Duration(c.Timeout).String()
	}
	u.unhealthyReason, u.log = workload.Unhealthy(u.failed, lastLine(output)), f.log
	if u.state != workload.StateUnhealthy {
		w.signal(u, workload.LifeIll, u.unhealthyReason)
	}
}

func lastLine(s string) string {
	s = strings.TrimSpace(s)
	return clip(s[strings.LastIndexByte(s, '\n')+1:], workload.MaxFailureLine)
}

// clip truncates s to the given number of bytes and keeps it valid UTF-8.
func clip(s string, most int) string {
	return strings.ToValidUTF8(s[:min(len(s), most)], "")
}
