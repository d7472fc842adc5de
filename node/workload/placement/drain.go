package placement

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// moveTimeout limits how long the instances that are bound to a drained node wait for the others to move.
const moveTimeout = 10 * time.Minute

// stopBoundLast applies the rule for the instances that cannot leave a node in Maintenance: each stays until
// nothing that moves or finishes needs it. A job that is in a run needs its dependencies until the run ends, which
// its timeout limits. All other needs end after moveTimeout.
func (p *planner) stopBoundLast(b *board) {
	if b.Node.Status != topology.StatusMaintenance || b.Lost {
		return
	}
	n := p.needsOf(b)
	key := "drain of " + b.Node.ID
	_, draining := p.Progress.Trying[key]
	needed := func(it *item) bool {
		s := it.slot.service
		if !it.added && !it.Instance.Stopped && it.status.State.Runs() {
			return n.moving || n.byMoves[s] || n.byRuns[s] || n.byUnconfirmed[s]
		}
		// It may be between two containers. Once the drain has ended, nothing starts it again.
		neededByMove := n.byMoves[s] && (n.moving || draining)
		return neededByMove && it.Gate != workload.GateJob && !it.status.Completed
	}
	limited := func(it *item) bool { return needed(it) && !n.byRuns[it.slot.service] }
	if n.moving || slices.ContainsFunc(b.items, limited) {
		if left := p.since(key) + moveTimeout - p.Elapsed; left > 0 {
			p.wake(left)
		} else {
			n = needs{byRuns: n.byRuns}
		}
	}
	for _, it := range b.items {
		it.spared = needed(it)
	}
}

// needs holds the services that the drain of a node must not stop yet.
type needs struct {
	// moving means that an instance is leaving the node. It may need any service, whether or not it declares that.
	moving bool
	// byMoves are the dependencies of the instances that leave the node or start elsewhere. byRuns are the jobs that
	// are in a run and their dependencies, and byUnconfirmed those of the jobs that may be.
	byMoves, byRuns, byUnconfirmed map[*service]bool
}

// needsOf returns the needs for the drain of b, and marks the jobs that it waits for.
func (p *planner) needsOf(b *board) needs {
	n := needs{byMoves: map[*service]bool{}, byRuns: map[*service]bool{}, byUnconfirmed: map[*service]bool{}}
	for _, other := range p.boards {
		for _, it := range other.items {
			s := it.slot.service
			moves := other == b && p.beingMoved(it)
			if it.activeJob() && (other == b || s.reliesOn(b)) {
				it.awaited = true
				if it.midRun() {
					s.addNeeded(n.byRuns)
				} else if it.unconfirmed() {
					s.addNeeded(n.byUnconfirmed)
				}
			}
			if moves {
				n.moving = true
			}
			startsElsewhere := other != b && p.starting(it) && !it.midRun()
			if moves || startsElsewhere {
				for _, d := range it.DependsOn {
					s.app.byName[d.Service].addNeeded(n.byMoves)
				}
			}
		}
	}
	return n
}

// reliesOn reports whether s needs a service that a drain of b has yet to stop.
func (s *service) reliesOn(b *board) bool {
	needed := map[*service]bool{}
	s.addNeeded(needed)
	return slices.ContainsFunc(b.items, func(it *item) bool {
		return needed[it.slot.service] && it.immovable() && !it.Instance.Stopped
	})
}

// AwaitsJob reports whether a drain waits for a job of the app that is in a run, or may be.
func (s Situation) AwaitsJob(app string) bool {
	a := s.plan().byName[app]
	return a != nil && slices.ContainsFunc(a.services, func(s *service) bool {
		return s.has(func(it *item) bool { return it.awaited && (it.midRun() || it.unconfirmed()) })
	})
}

// activeJob reports whether the instance is a job whose rules may start runs.
func (it *item) activeJob() bool {
	if it.Gate != workload.GateJob {
		return false
	}
	if it.board.Lost || it.Displaced || it.Wait != "" {
		return false
	}
	s := it.slot.service
	return !s.gone && !s.app.Record.Stops(s.name)
}

// midRun reports whether the instance is a job with a run in progress, which may be in the container that it replaced.
func (it *item) midRun() bool {
	if !it.activeJob() {
		return false
	}
	for _, st := range it.board.Statuses {
		if st.App == it.App && st.Service == it.Service && st.Slot == it.Slot && inRun(st) {
			return true
		}
	}
	return false
}

// inRun reports whether a job's container runs, or waits to start or to be retried.
func inRun(st workload.InstanceStatus) bool {
	switch st.State {
	case workload.StatePending, workload.StateStarting, workload.StateBackOff:
		if st.Container != "" && !st.Halted {
			return true
		}
	}
	return st.State.Runs()
}

// unconfirmed reports whether a job may be in a run although it is reported as Idle. Nodes omit the first seconds
// of a run until they have applied a plan with Finish.
func (it *item) unconfirmed() bool {
	return it.activeJob() && it.status.Container != "" && (!it.Finish || it.status.StopMark != it.StopMark)
}

// movedJob reports whether the instance is a job whose successor is on another node. On the same node, the node itself
// lets the run finish.
func (it *item) movedJob() bool {
	if !it.activeJob() || it.status.Container == "" {
		return false
	}
	here := func(o *item) bool { return o != it && o.board == it.board }
	return len(it.slot.items) > 1 && !slices.ContainsFunc(it.slot.items, here)
}

// viable reports whether the instance stays on its node, and is good or may still become good.
func (p *planner) viable(it *item) bool {
	return it.away == "" && !it.toStop() && p.failed(it).Plain == ""
}

func (p *planner) starting(it *item) bool {
	return !it.board.Lost && !it.status.Halted && p.viable(it) && !p.good(it)
}

// beingMoved reports whether the instance waits for a viable replacement, for its own stop, or for its turn to move.
func (p *planner) beingMoved(it *item) bool {
	if it.away == "" {
		return false
	}
	s := it.slot.service
	if it.stopping != "" || s.delayed || slices.ContainsFunc(it.slot.live(), p.viable) {
		return true
	}
	movesFirst := func(sl *slot) bool { return slices.ContainsFunc(sl.live(), p.starting) }
	return slices.ContainsFunc(s.wanted, movesFirst)
}
