package runner

import (
	"maps"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
)

// Recreate replaces the container with the given ID, if it still exists. reason becomes the instance's status reason.
func (w *Runner) Recreate(container, reason string) {
	w.changed(func(in *inbox) { in.outdated = labelled(in.outdated, map[string]string{container: reason}) })
}

// Impair replaces the containers that cannot work because of one of the node's dependencies. reasons is keyed by
// container ID. Their instances are reported as Unhealthy but not restarted, because the fault is the node's.
func (w *Runner) Impair(dependency string, reasons map[string]string) {
	w.changed(func(in *inbox) {
		if in.impaired == nil {
			in.impaired = map[string]map[string]string{}
		}
		in.impaired[dependency] = reasons
	})
}

// showImpaired applies Impair and a pause to a status. The unit keeps its state, so that its checks continue.
func (w *Runner) showImpaired(u *unit, s *workload.InstanceStatus) {
	reason := ""
	if s.State == workload.StateRunning || s.State == workload.StateHealthy {
		for _, reasons := range w.impaired {
			reason = max(reason, reasons[s.Container])
		}
		if s.Paused {
			reason = "paused outside Piccolo; run " + sshhint.Command(w.host(), "podman", "unpause", u.ctr.Name)
		}
	}
	if impaired := reason != ""; impaired != u.impaired {
		u.impaired = impaired
		u.since = w.opts.Now()
		s.Since = u.since
	}
	if u.impaired {
		s.State = workload.StateUnhealthy
		s.SetWhy(workload.ReasonImpaired.Say(reason))
	}
}

// host returns the node's address for hints, or "" if it is unknown.
func (w *Runner) host() string {
	if w.opts.Host == nil {
		return ""
	}
	return w.opts.Host()
}

// readRepairs processes the calls of Recreate and Impair.
func (w *Runner) readRepairs(in inbox) {
	maps.Copy(w.impaired, in.impaired)
	for _, u := range w.order {
		if u.want != nil && u.ctr != nil && in.outdated[u.ctr.ID] != "" {
			u.outdated = in.outdated[u.ctr.ID]
		}
	}
}

// exitAgain is the interval between checks of a container's process while Podman is down.
const exitAgain = 2 * time.Second

// observeDirectly keeps the state of a running unit current while Podman is down. Its process and its health checks can
// be observed without Podman.
func (w *Runner) observeDirectly(u *unit) {
	if u.want == nil || !u.state.Runs() || !u.runs() || u.run != u.ctr.StartedAt {
		return
	}
	if w.opts.Exited != nil && u.ctr.PID > 0 {
		if w.opts.Exited(u.ctr.PID) {
			u.stop()
			why := workload.ReasonImpaired.Say("exited, and cannot be restarted until Podman responds")
			w.signalOrExplain(u, workload.StateUnhealthy, workload.LifeIll, why)
			return
		}
		w.deadline(w.now + exitAgain)
	}
	w.examine(u)
}

// unchecked records a check that could not run. After several of them, the last result is too old. The container is
// not restarted, because it may be working.
func (w *Runner) unchecked(u *unit, p *probe, c workload.HealthCheck) {
	decides := p == &u.ready || u.instance().Spec.Ready == nil
	p.skipped++
	if decides && p.skipped >= max(c.Retries, checkRetries) && u.state == workload.StateHealthy {
		why := workload.ReasonImpaired.Say("its health is unknown, because its check cannot run")
		w.signal(u, workload.LifeIll, why)
	}
}
