package runner

import "piccolo.io/piccolo/node/workload"

// examineReadiness runs the ready probe of a running container when it is due. found is true if the container started
// before this daemon.
func (w *Runner) examineReadiness(u *unit, found bool) {
	c := effective(u.want.Spec.Ready, nil)
	if c == nil {
		return
	}
	if found {
		u.ready.next = w.now
		if w.opts.Podman.WasReady(*u.ctr) {
			u.ready.passed = true
			w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, noReason)
		}
	}
	if w.checkDue(u, &u.ready, c) {
		w.check(u, &u.ready, *c, w.opts.Podman.CheckReady, w.checkedReadiness)
	}
}

// checkedReadiness records the result of a ready probe. A container that fails it is Unhealthy but keeps running.
func (w *Runner) checkedReadiness(u *unit, c workload.HealthCheck, f finding) {
	failing := u.ready.count(&c, f.Passed, w.now-u.runsSince)
	switch {
	case u.unhealthyReason != noReason: // a failed liveness check takes precedence
	case f.Passed:
		w.signalOrExplain(u, workload.StateHealthy, workload.LifeWell, noReason)
	case failing && u.state != workload.StateUnhealthy: // only once, because the masters store every change
		u.log = f.log
		w.signal(u, workload.LifeIll, workload.Say("not ready: ", f.reason(c, u.ready.failed)))
	}
}
