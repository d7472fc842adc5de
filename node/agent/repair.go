package agent

import (
	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
)

// StaleMount is a stale disk with the ID of the container that has it.
type StaleMount struct {
	hostpath.Stale
	Container string
}

// StaleMounts returns the disks that were unmounted under running containers. Calls must not overlap.
func (a *Agent) StaleMounts() (out []StaleMount, _ error) {
	statuses := map[string]workload.InstanceStatus{}
	for _, s := range a.work.Statuses() {
		statuses[s.ID] = s
	}
	var running []hostpath.Running
	for _, i := range a.appliedPlan().Instances {
		if s := statuses[i.ID]; s.State.Runs() && s.PID > 0 {
			running = append(running, hostpath.Running{Instance: i, PID: s.PID})
		}
	}
	stale, err := a.paths.Stale(running)
	for _, s := range stale {
		out = append(out, StaleMount{Stale: s, Container: statuses[s.Instance].Container})
	}
	return out, err
}

// PathGuard returns the guard for calls on users' paths. It is nil if paths are not checked.
func (a *Agent) PathGuard() *hostpath.Guard { return a.paths.Guard() }

// SilentMounts returns the shares and disks that do not respond. It probes the shares that the plan uses.
func (a *Agent) SilentMounts() ([]*hostpath.SilentError, error) {
	var active []workload.Instance
	if len(a.work.Shares()) > 0 {
		for _, i := range a.appliedPlan().Instances {
			if !i.Stopped {
				active = append(active, i)
			}
		}
	}
	return a.paths.Silent(active)
}

// AwaitedMounts returns the configured mount points for which instances wait.
func (a *Agent) AwaitedMounts() ([]string, error) {
	settled := map[string]bool{}
	for _, s := range a.work.Statuses() {
		settled[s.ID] = s.State.Runs() || s.State == workload.StateStopped
	}
	var waiting []workload.Instance
	for _, i := range a.appliedPlan().Instances {
		if !settled[i.ID] {
			waiting = append(waiting, i)
		}
	}
	return a.paths.Awaited(waiting)
}

// InstanceOf returns the planned instance that has the container with the given ID.
func (a *Agent) InstanceOf(container string) (_ workload.Instance, ok bool) {
	for _, s := range a.work.Statuses() {
		if s.Container != container {
			continue
		}
		for _, i := range a.appliedPlan().Instances {
			if i.ID == s.ID {
				return i, true
			}
		}
	}
	return workload.Instance{}, false
}

// Repaired records that Piccolo has undone a change by other software. Each dependency has its own rate limit.
func (a *Agent) Repaired(dependency, message string) {
	a.opts.Logger.Warn("repaired a change to the node", "change", message)
	a.record("repaired "+dependency, outbox.Entry{
		Kind:     outbox.KindEvent,
		Topic:    "Repaired",
		Severity: string(workload.SeverityWarning),
		Message:  message,
	})
}
