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
// those that move are ready elsewhere, and the jobs that depend on them have ended.
func (p *planner) stopBoundLast(b *board) {
	if b.Node.Status != topology.StatusMaintenance || b.Lost {
		return
	}
	moving := false
	if slices.ContainsFunc(b.items, p.beingMoved) {
		left := p.since("drain of "+b.Node.ID) + moveTimeout - p.Elapsed
		if moving = left > 0; moving {
			p.wake(left)
		}
	}
	needed := map[*service]bool{}
	for _, other := range p.boards {
		for _, it := range other.items {
			if it.midRun() {
				it.slot.service.addNeeded(needed)
			}
		}
	}
	for _, it := range b.items {
		it.spared = !it.added && !it.Instance.Stopped && it.status.State.Runs() && (moving || needed[it.slot.service])
	}
}

// beingMoved reports whether the instance waits for a replacement that may still become good.
func (p *planner) beingMoved(it *item) bool {
	return it.away != "" && slices.ContainsFunc(it.slot.live(), func(next *item) bool { return next.away == "" && !next.toStop() && p.failed(next).Plain == "" })
}
