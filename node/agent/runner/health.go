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
	// The embedded probe is the check that restarts the container.
	probe
	ready probe
	// unhealthyReason is the reason why that check has failed, or empty.
	unhealthyReason workload.Text
	// mustRestart means that this failure ends the run. Until then, the checks continue and the container may recover.
	mustRestart bool
}

// probe holds the state of one periodic check.
type probe struct {
	// cancelCheck cancels the running check, and is nil if there is none.
	cancelCheck context.CancelFunc
	// next is when the next check is due.
	next time.Duration
	// skipped counts the consecutive checks that could not run.
	skipped int
	checkHistory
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
		t.passed = true
		t.failed = 0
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
		c.Interval = cmp.Or(c.Interval, image.Interval)
		c.Timeout = cmp.Or(c.Timeout, image.Timeout)
		c.StartPeriod = cmp.Or(c.StartPeriod, image.StartPeriod)
		c.StartInterval = cmp.Or(c.StartInterval, image.StartInterval)
		c.Retries = cmp.Or(c.Retries, image.Retries)
	}
	if len(c.Test) == 0 || c.Test[0] == "NONE" {
		return nil
	}
	c.Interval = cmp.Or(c.Interval, topology.Duration(checkInterval))
	c.Timeout = cmp.Or(c.Timeout, topology.Duration(checkTimeout))
	c.StartInterval = cmp.Or(c.StartInterval, topology.Duration(checkStartInterval))
	c.Retries = cmp.Or(c.Retries, checkRetries)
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

// examine starts a health check of a running container if one is due, and reports whether the container must restart.
func (w *Runner) examine(u *unit) (restart bool) {
	found := !u.seenRunning && !u.touched
	if u.run != u.ctr.StartedAt {
		u.reset()
		u.run = u.ctr.StartedAt
	}
	u.seenRunning = true
	if u.ctr.State != podman.StateRunning || u.want.Gate == workload.GateJob { // a job is judged by its exit code
		return false
	}
	if u.mustRestart {
		return true
	}
	w.examineReadiness(u, found)
	c := effective(u.want.Spec.Liveness(), u.image)
	if c == nil {
		return false
	}
	if found { // it started before this daemon: trust the recorded result, but verify it now
		u.next = w.now
		if w.opts.Podman.WasHealthy(*u.ctr) {
			u.passed = true
			w.alive(u)
		}
	}
	if w.checkDue(u, &u.probe, c) {
		w.check(u, &u.probe, *c, w.opts.Podman.Healthcheck, w.checked)
	}
	return false
}

// alive marks a unit that has passed its liveness check as Healthy, unless a ready probe decides that.
func (w *Runner) alive(u *unit) {
	if u.instance().Spec.Ready == nil {
		w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, noReason)
	}
}

// checkDue reports whether to start a check now. Otherwise it sets a deadline for the next one.
func (w *Runner) checkDue(u *unit, p *probe, c *workload.HealthCheck) bool {
	first := u.runsSince + time.Duration(c.Interval)
	earlyCommand := func() bool { return !p.passed && !c.Dials() && w.now < first }
	switch {
	case w.checksSuspended(u):
		p.stop()
	case p.cancelCheck != nil:
	case p.next == 0:
		p.next = due(c, false, u.runsSince, w.now, w.minCheckInterval(u))
		w.deadline(p.next)
	case w.now < p.next:
		w.deadline(p.next)
	case earlyCommand() && w.starting() && !w.awaited(u):
		// Skip extra commands while containers start: each costs half as much as a start.
		w.deadline(first)
	default:
		return true
	}
	return false
}

// minCheckInterval returns the minimum interval between checks of a unit that has not passed one yet.
func (w *Runner) minCheckInterval(u *unit) time.Duration {
	if w.awaited(u) {
		return awaitedInterval
	}
	return minInterval
}

// reset clears the state of the previous run.
func (d *healthState) reset() {
	d.stop()
	d.probe = probe{}
	d.ready = probe{}
	d.unhealthyReason = noReason
	d.mustRestart = false
}

// stop cancels the running checks.
func (d *healthState) stop() {
	d.probe.stop()
	d.ready.stop()
}

func (p *probe) stop() {
	if p.cancelCheck != nil {
		p.cancelCheck()
	}
	p.cancelCheck = nil
}

// checkFunc is Podman.Healthcheck or Podman.CheckReady.
type checkFunc func(context.Context, podman.Container, []string, time.Duration) (podman.HealthResult, error)

// check runs one check in the background, independently of the unit's operations, and passes the result to record. A
// check that could not run does not count as a failure.
func (w *Runner) check(
	u *unit, p *probe, c workload.HealthCheck, do checkFunc, record func(*unit, workload.HealthCheck, finding),
) {
	container := *u.ctr
	run := u.ctr.StartedAt
	next := p.checkHistory
	last := p.failed < c.Retries && next.count(&c, false, w.now+time.Duration(c.Timeout)-u.runsSince)
	ctx, cancel := context.WithCancel(w.ctx)
	p.cancelCheck = cancel
	w.operations.Go(func() {
		defer cancel()
		f := w.healthcheck(ctx, do, container, c, last)
		w.post(ctx, func() {
			if u.run != run || p.cancelCheck == nil {
				return
			}
			p.stop()
			switch {
			case w.checksSuspended(u):
				return // it is repeated after the pause
			case errors.Is(f.err, podman.ErrNotFound), errors.Is(f.err, podman.ErrNotRunning):
				u.uncertain = true
			case f.err != nil:
				w.opts.Logger.Debug("cannot run health check", "instance", u.id, "error", f.err)
				w.unchecked(u, p, c)
			default:
				p.skipped = 0
				record(u, c, f)
			}
			p.next = due(&c, p.passed, u.runsSince, w.now, w.minCheckInterval(u))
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
func (w *Runner) healthcheck(
	ctx context.Context, do checkFunc, container podman.Container, c workload.HealthCheck, last bool,
) (f finding) {
	timeout := time.Duration(c.Timeout)
	if !c.Dials() {
		release, err := acquireSlot(ctx, w.checks)
		if err != nil {
			return finding{err: err}
		}
		defer release()
		timeout += checkSlack
	}
	f.HealthResult, f.err = do(ctx, container, c.Test, timeout)
	if f.err == nil && !f.Passed && last {
		reading, cancel := context.WithTimeout(ctx, exitReasonTime)
		defer cancel()
		f.log = w.lastLines(reading, container.ID, time.Time{})
	}
	return f
}

// checked records the result of a liveness check.
func (w *Runner) checked(u *unit, c workload.HealthCheck, f finding) {
	first := !u.passed
	unhealthy := u.count(&c, f.Passed, w.now-u.runsSince)
	if f.Passed {
		if first {
			u.runsSince = w.now // measure from when it became healthy
		}
		u.unhealthyReason = noReason
		w.alive(u)
	}
	if !unhealthy {
		return
	}
	spec := u.instance().Spec
	starting := first && w.now-u.runsSince < startAllowance(spec.Live, u.failures)
	u.mustRestart = !starting && spec.Restart.Policy != workload.RestartNo
	if u.unhealthyReason != noReason && !u.mustRestart { // report it only once, because the masters store every change
		return
	}
	u.unhealthyReason = f.reason(c, u.failed)
	u.log = f.log
	why := u.unhealthyReason
	if starting {
		why = workload.Say(why, "; if it is still starting, raise start_period")
	}
	w.signalOrExplain(u, workload.StateUnhealthy, workload.LifeIll, why)
}

const (
	// slowStart is how long a container may run without ever passing its health check. Docker sets no limit, and a
	// database's crash recovery on an SD card takes far longer than most published checks allow.
	slowStart = 15 * time.Minute
	// maxDoublings limits the growth of a start allowance.
	maxDoublings = 7
)

// startAllowance returns how long a run that has never passed its check is spared a restart. It doubles with each
// failure, so that a slow start eventually finishes. A live probe, which may be nil, asks for restarts, so its own
// limit applies to the first attempt.
func startAllowance(live *workload.HealthCheck, failures int) time.Duration {
	doublings := min(failures, maxDoublings)
	switch {
	case live == nil:
		return slowStart << doublings
	case failures == 0:
		return 0
	}
	return time.Duration(live.Deadline()) << doublings
}

// reason describes the last of several consecutive failures.
func (f finding) reason(c workload.HealthCheck, failures int) workload.Text {
	if f.TimedOut {
		return workload.Unhealthy(failures, "timed out after "+time.Duration(c.Timeout).String())
	}
	return workload.Unhealthy(failures, lastLine(f.Output))
}

func lastLine(s string) string {
	s = strings.TrimSpace(s)
	return clip(s[strings.LastIndexByte(s, '\n')+1:], workload.MaxFailureLine)
}

// clip truncates s to the given number of bytes and keeps it valid UTF-8.
func clip(s string, most int) string {
	return strings.ToValidUTF8(s[:min(len(s), most)], "")
}
