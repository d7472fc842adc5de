package placement

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// moveTimeout limits how long the instances that are bound to a drained node wait for the others to move.
const moveTimeout = 10 * time.Minute

// midRun reports whether the instance is a job whose run is in progress. The rule's timeout limits the run.
func (it *item) midRun() bool {
	return it.Gate == workload.GateJob && !it.board.Lost && !it.Instance.Stopped && it.status.State.Runs()
}

// stopBoundLast keeps the instances that cannot leave a node in Maintenance running while others may need them: until
// those that move are ready elsewhere, their dependents have started, and the jobs that depend on them have ended.
func (p *planner) stopBoundLast(b *board) {
	if b.Node.Status != topology.StatusMaintenance || b.Lost {
		return
	}
	byJobs, byMoves := map[*service]bool{}, map[*service]bool{}
	moving := false
	for _, other := range p.boards {
		for _, it := range other.items {
			moves := other == b && p.beingMoved(it)
			if moving = moving || moves; it.midRun() {
				it.slot.service.addNeeded(byJobs)
			} else if moves || other != b && p.starting(it) {
				for _, d := range it.DependsOn {
					it.slot.service.app.byName[d.Service].addNeeded(byMoves)
				}
			}
		}
	}
	runs := func(it *item) bool { return !it.added && !it.Instance.Stopped && it.status.State.Runs() }
	// A needed service may be between two containers. Once the drain has ended, nothing starts it again.
	key := "drain of " + b.Node.ID
	_, draining := p.Progress.Trying[key]
	needed := func(it *item) bool {
		return byMoves[it.slot.service] && (runs(it) || (moving || draining) && it.Gate != workload.GateJob && !it.status.Completed)
	}
	if moving || slices.ContainsFunc(b.items, needed) {
		if left := p.since(key) + moveTimeout - p.Elapsed; left > 0 {
			p.wake(left)
		} else {
			moving, byMoves = false, nil
		}
	}
	for _, it := range b.items {
		it.spared = needed(it) || runs(it) && (moving || byJobs[it.slot.service])
	}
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
	ahead := func(sl *slot) bool { return slices.ContainsFunc(sl.live(), p.starting) }
	s := it.slot.service
	return it.away != "" && (it.stopping != "" || s.delayed || slices.ContainsFunc(it.slot.live(), p.viable) || slices.ContainsFunc(s.wanted, ahead))
}
