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

// The figures of a health check that says nothing else, as Docker has them.
const (
	checkInterval      = 30 * time.Second
	checkTimeout       = 30 * time.Second
	checkRetries       = 3
	checkStartInterval = 5 * time.Second
)

// minInterval between two checks of one container, whatever its image says: each
// starts a process on the board.
const minInterval = time.Second

// awaitedInterval is minInterval until a check has passed of a container that others
// wait for: they are not to lose a second at each step of a chain.
const awaitedInterval = 250 * time.Millisecond

// healthState is what is known of a unit's health.
type healthState struct {
	// image is the check that the container's image has, once it is known.
	image      *workload.HealthCheck
	imageKnown bool
	// run is the run that the figures below are about.
	run time.Time
	// checking: a check is under way; uncheck ends it.
	checking bool
	uncheck  context.CancelFunc
	// next is when the next one is due.
	next time.Duration
	checkHistory
	// illness is why it is Unhealthy, "" while it is not.
	illness string
}

// checkHistory is how the health checks of one run went.
type checkHistory struct {
	// passed: one has passed. failed counts those in a row that failed and count.
	passed bool
	failed int
}

// count takes in the result of a check that ended when the run, or its good health, had lasted for so long. It returns
// whether the container is unhealthy. Until a check has passed, those do not count that fail while it may still be starting.
func (t *checkHistory) count(c *workload.HealthCheck, passed bool, lasted time.Duration) (ill bool) {
	switch {
	case passed:
		t.passed, t.failed = true, 0
	case t.passed || lasted >= checksCountAfter(c):
		t.failed++
	}
	return t.failed >= max(c.Retries, 1)
}

// effective is the health check of a container: the spec's, with the image's for
// what it leaves out; nil for none.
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

// healthyWithin is the deadline of the container's health check, 0 for none; nil while it
// is the image that has to say, and is not known yet.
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

// due is when the next check is, after one at now of a run that began at began.
// Until one has passed, the first interval has early ones too, each after as long
// as the run has lasted, and least: what is well shall count as well soon.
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

// checksCountAfter is how long a run must have lasted for a failed check to count.
func checksCountAfter(c *workload.HealthCheck) time.Duration {
	return max(time.Duration(c.StartPeriod), time.Duration(c.Interval))
}

// examine has a running container's health checked when it is time, and returns
// whether it is too bad to go on.
func (w *Runner) examine(u *unit) (ill bool) {
	found := !u.tended && !u.touched
	if u.run != u.box.StartedAt {
		u.reset()
		u.run = u.box.StartedAt
	}
	u.tended = true
	c := effective(u.want.Spec.Health, u.image)
	if c == nil || u.box.State != podman.StateRunning {
		return false
	}
	if u.illness != "" {
		return true
	}
	if found { // it ran before this daemon did: what was known then counts, and is made sure of
		u.next = w.now
		if w.opts.Podman.WasHealthy(*u.box) {
			u.passed = true
			w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, "")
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
	case !u.passed && w.now < first && w.starting() && !w.awaited(u): // an early one costs the board as much as half a start
		w.deadline(first)
	default:
		w.check(u, *c)
	}
	return false
}

// least is the shortest pause between two checks of a unit that none has passed yet.
func (w *Runner) least(u *unit) time.Duration {
	if w.awaited(u) {
		return awaitedInterval
	}
	return minInterval
}

// reset forgets what was known of the run before.
func (d *healthState) reset() {
	d.stop()
	d.next, d.checkHistory, d.illness = 0, checkHistory{}, ""
}

func (d *healthState) stop() {
	if d.uncheck != nil {
		d.uncheck()
	}
	d.checking, d.uncheck = false, nil
}

// check runs one check beside whatever else goes on.
func (w *Runner) check(u *unit, c workload.HealthCheck) {
	container, run := *u.box, u.box.StartedAt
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

// finding is the outcome of a check. log has the container's last lines where it failed.
type finding struct {
	podman.HealthResult
	log []string
	err error
}

// checkSlack is what the start of a check may take on a busy board.
const checkSlack = time.Second

// healthcheck makes one check. last: if it fails, the container is unhealthy.
func (w *Runner) healthcheck(ctx context.Context, container podman.Container, c workload.HealthCheck, last bool) (f finding) {
	if f.err = w.checks.Acquire(ctx, 1); f.err != nil {
		return f
	}
	defer w.checks.Release(1)
	f.HealthResult, f.err = w.opts.Podman.Healthcheck(ctx, container, c.Test, time.Duration(c.Timeout)+checkSlack)
	if f.err == nil && !f.Passed && last {
		reading, cancel := context.WithTimeout(ctx, exitReasonTime)
		defer cancel()
		f.log = w.lastLines(reading, container.ID)
	}
	return f
}

// checked takes in what a check found. A check that could not be made says nothing of
// the container.
func (w *Runner) checked(u *unit, c workload.HealthCheck, f finding) {
	switch {
	case errors.Is(f.err, podman.ErrNotFound), errors.Is(f.err, podman.ErrNotRunning):
		u.doubt = true
		return
	case f.err != nil:
		w.opts.Logger.Debug("health check not made", "instance", u.id, "error", f.err)
		return
	}
	first := !u.passed
	ill := u.count(&c, f.Passed, w.now-u.runsSince)
	if f.Passed {
		if first {
			u.runsSince = w.now // its good time begins
		}
		w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, "")
		return
	}
	if !ill {
		return
	}
	output := f.Output
	if f.TimedOut {
		output = "it took longer than " + time.Duration(c.Timeout).String()
	}
	u.illness, u.log = workload.CheckFailed(u.failed, lastLine(output)), f.log
	if u.state != workload.StateUnhealthy {
		w.signal(u, workload.LifeIll, u.illness)
	}
}

func lastLine(s string) string {
	s = strings.TrimSpace(s)
	if i := strings.LastIndexByte(s, '\n'); i >= 0 {
		s = s[i+1:]
	}
	return clip(s, workload.MaxFailureLine)
}

// clip bounds a text in bytes and keeps it valid UTF-8.
func clip(s string, most int) string {
	if len(s) > most {
		s = s[:most]
	}
	return strings.ToValidUTF8(s, "")
}
