package upgrade

import (
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// sample is how the board is at one moment.
type sample struct {
	service unit.Run
	// memory of the daemon's process, in bytes.
	memory int64
	// unanswered says why the daemon has not told the rest.
	unanswered error
	version    string
	attached   bool
	plan       int64
	node       topology.Node
	instances  []workload.InstanceStatus
}

const (
	// spareMemory is what a new program may hold beyond twice as much as the old one.
	spareMemory = 64 << 20
	// maxMemory is piccolo.service's MemoryMax, which nothing enforces on a kernel without the memory cgroup.
	maxMemory = 256 << 20
)

// gate decides whether a new program stays.
type gate struct {
	Trial
	// invocation is that of the new program's first run.
	invocation string
	// well is since when nothing has been wrong, if isWell; wrong is what was wrong last.
	well   time.Duration
	isWell bool
	wrong  string
}

// judge takes a sample from a time after the restart. With neither answer, it needs more.
func (g *gate) judge(s sample, at time.Duration) (passed bool, failure string) {
	if failure := g.fatal(s); failure != "" {
		return false, failure
	}
	if wrong := g.defect(s); wrong != "" {
		g.isWell, g.wrong = false, wrong
	} else if !g.isWell {
		g.isWell, g.well = true, at
	}
	if !g.isWell && at >= time.Duration(g.Gate.Timeout) { // no time is left to be well for long enough
		return false, g.wrong
	}
	return g.isWell && at-g.well >= time.Duration(g.Gate.Watch), ""
}

// fatal is what waiting does not mend.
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
		return "the new program took more memory than the service may have"
	case run.Ended == "signal": // with cgroup v1 systemd does not learn more
		return "the new program was killed, as when it takes more memory than the service may have"
	case run.Ended == "watchdog", run.Ended == "timeout":
		return "the new program hung"
	case run.Ended != "", run.Invocation != g.invocation:
		return "the new program ended"
	}
	return ""
}

// defect is what keeps the board from being as well as before; empty for nothing.
func (g *gate) defect(s sample) string {
	switch {
	case s.service.Invocation == g.Before.Invocation:
		return "the old program does not stop"
	case s.unanswered != nil:
		return "the new program does not answer"
	case s.version != g.Version:
		return fmt.Sprintf("the new program says that it is %s, not %s", s.version, g.Version)
	case s.memory > 2*g.Before.Memory+spareMemory:
		return fmt.Sprintf("the new program holds %d MB, and the old one held %d MB", s.memory>>20, g.Before.Memory>>20)
	case !s.attached:
		return "the new program reaches no master"
	case s.node.Status != topology.StatusReady && s.node.Status != g.Before.Status:
		return fmt.Sprintf("with the new program the board is %s %s", s.node.Status.Word(), s.node.Reasons)
	}
	for _, id := range g.Before.Running {
		switch at := slices.IndexFunc(s.instances, func(i workload.InstanceStatus) bool { return i.ID == id }); {
		case at < 0 && s.plan == g.Before.Plan: // another plan need not have it
			return "the new program has lost a container of its plan"
		case at >= 0 && !isWell(s.instances[at]) && !isMeantToRest(s.instances[at]):
			return fmt.Sprintf("with the new program %s is %s", s.instances[at].SlotName(), s.instances[at].State)
		}
	}
	return ""
}

// isMeantToRest: it has ended well, or a person has stopped it. An exclusive one without its lease is Stopped, too.
func isMeantToRest(i workload.InstanceStatus) bool {
	return i.Halted || i.Completed || i.Reason == workload.StoppedLocally || i.Reason == workload.StoppedInMaintenance
}

func isWell(i workload.InstanceStatus) bool {
	return i.State == workload.StateRunning || i.State == workload.StateHealthy
}
