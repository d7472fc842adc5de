package upgrade

import (
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// sample is the state of the node at one moment.
type sample struct {
	service unit.Run
	// memory is the daemon's memory usage in bytes.
	memory int64
	// unanswered is the error from querying the daemon for the fields below.
	unanswered error
	version    string
	attached   bool
	plan       int64
	node       topology.Node
	instances  []workload.InstanceStatus
}

const (
	// spareMemory is how much memory the new binary may use beyond twice the old binary's usage.
	spareMemory = 64 << 20
	// maxMemory is the MemoryMax of piccolo.service. A kernel without the memory cgroup does not enforce it.
	maxMemory = 256 << 20
)

// gate decides whether to keep the new binary.
type gate struct {
	Trial
	// invocation is the systemd invocation ID of the new binary's first run.
	invocation string
	// healthySince is when the node last became healthy, and is valid only if healthy is set. wrong is the
	// latest problem.
	healthySince time.Duration
	healthy      bool
	wrong        string
}

// judge evaluates a sample taken at the given time after the restart. If it returns neither passed nor a failure, more
// samples are needed.
func (g *gate) judge(s sample, at time.Duration) (passed bool, failure string) {
	if failure := g.fatal(s); failure != "" {
		return false, failure
	}
	if wrong := g.defect(s); wrong != "" {
		g.healthy = false
		g.wrong = wrong
	} else if !g.healthy {
		g.healthy = true
		g.healthySince = at
	}
	if !g.healthy && at >= time.Duration(g.Gate.Timeout) { // too late to stay healthy for long enough
		return false, g.wrong
	}
	return g.healthy && at-g.healthySince >= time.Duration(g.Gate.Watch), ""
}

// fatal returns a failure that waiting cannot fix, or "" if there is none.
func (g *gate) fatal(s sample) string {
	run := s.service
	if run.Invocation == "" || run.Invocation == g.Before.Invocation {
		return ""
	}
	if g.invocation == "" {
		g.invocation = run.Invocation
	}
	switch {
	case run.Ended == "oom-kill", s.memory > maxMemory:
		return "the new binary exceeded the service's memory limit"
	case run.Ended == "signal": // with cgroup v1, systemd cannot detect an OOM kill
		return "the new binary was killed, possibly for exceeding the service's memory limit"
	case run.Ended == "watchdog", run.Ended == "timeout":
		return "the new binary hung"
	case run.Ended != "", run.Invocation != g.invocation:
		return "the new binary exited"
	}
	return ""
}

// defect describes how the node is less healthy than before the upgrade, or returns "" if it is not.
func (g *gate) defect(s sample) string {
	switch {
	case s.service.Invocation == g.Before.Invocation:
		return "the old binary did not stop"
	case s.unanswered != nil:
		return "the new binary is not responding"
	case s.version != g.Version:
		return fmt.Sprintf("the new binary reports version %s instead of %s", s.version, g.Version)
	case s.memory > 2*g.Before.Memory+spareMemory:
		return fmt.Sprintf("the new binary uses %d MiB of memory, but the old one used %d MiB",
			s.memory>>20, g.Before.Memory>>20)
	case !s.attached:
		return "the new binary cannot reach a master"
	case s.node.Status != topology.StatusReady && s.node.Status != g.Before.Status:
		return fmt.Sprintf("with the new binary, the node is %s %s", s.node.Status.Word(), s.node.Reasons)
	}
	for _, id := range g.Before.Running {
		switch at := slices.IndexFunc(s.instances, func(i workload.InstanceStatus) bool { return i.ID == id }); {
		case at < 0 && s.plan == g.Before.Plan: // a newer plan may have removed the instance
			return "with the new binary, a container in the node's plan is missing"
		case at >= 0 && !healthy(s.instances[at]) && !stoppedOnPurpose(s.instances[at]):
			return fmt.Sprintf("with the new binary, %s is %s", s.instances[at].SlotName(), s.instances[at].State)
		}
	}
	return ""
}

// stoppedOnPurpose reports whether an instance completed or was stopped by the user. The state alone is not enough: an
// exclusive instance without its lease is also Stopped.
func stoppedOnPurpose(i workload.InstanceStatus) bool {
	return i.Halted || i.Completed ||
		i.Why().Code == workload.ReasonStoppedLocally || i.Why().Code == workload.ReasonMaintenance
}

func healthy(i workload.InstanceStatus) bool {
	return i.State == workload.StateRunning || i.State == workload.StateHealthy || i.State == workload.StateIdle
}
