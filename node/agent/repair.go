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
		out = append(out, StaleMount{s, statuses[s.Instance].Container})
	}
	return out, err
}

// Repaired records that Piccolo has undone a change by other software. Each dependency has its own rate limit.
func (a *Agent) Repaired(dependency, message string) {
	a.opts.Logger.Warn("repaired a change to the node", "change", message)
	a.record("repaired "+dependency, outbox.Entry{Kind: outbox.KindEvent, Topic: "Repaired", Severity: string(workload.SeverityWarning), Message: message})
}
