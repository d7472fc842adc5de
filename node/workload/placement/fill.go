package placement

import (
	"cmp"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// fill places an instance in each empty slot of a service, and moves the instances that must leave their node.
func (p *planner) fill(s *service) {
	var b *budget
	batchMayStart := false
	for _, sl := range s.wanted {
		p.resume(sl)
		live := sl.live()
		switch {
		case p.followData(sl): // its data is on another node
		case p.followImage(sl, live): // its node cannot get the image
		case settledIn(live): // it may stay
		case len(live) > 0: // it must leave its node
			if b == nil {
				b = p.budget(s)
				batchMayStart = p.nextBatch(s, b)
			}
			if batchMayStart || live[0].Instance.Stopped {
				p.leave(sl, live[0], b)
			}
		case len(sl.items) > 0: // it has only idle instances
			p.failOver(sl)
		default:
			p.start(sl, nil)
		}
	}
}

// settledIn reports whether any of the instances may stay on its node.
func settledIn(live []*item) bool {
	return slices.ContainsFunc(live, func(it *item) bool { return it.away == "" })
}

// source returns the service definition and revision for the instance that replaces from, which is nil for an empty
// slot. It prefers the good revision, so that a move neither spreads an update in progress nor restarts a failed
// revision.
func (s *service) source(from *item) (*workload.Service, workload.App) {
	a := s.app
	paused := a.rollout.State == workload.RolloutPaused
	movesDuringUpdate := from != nil && a.rollout.State == workload.RolloutUpdating
	prefersGood := s.good != nil && (paused || movesDuringUpdate)
	if prefersGood && (from == nil || from.def == s.good) {
		return s.good, *a.Good
	}
	return &s.def, a.def
}

// start places an instance in a slot and reports whether it fit. from is the instance that it replaces, or nil.
func (p *planner) start(sl *slot, from *item) bool {
	def, of := sl.service.source(from)
	why := fmt.Sprintf("revision %d", of.Revision)
	var was *board
	if from != nil {
		was = from.board
		why = cmp.Or(from.away, from.board.Node.Name+" is lost")
	}
	i := sl.service.instance(sl, def, of)
	q := p.emptySlotRequest(sl, def, of)
	q.recovers = from != nil && from.board.Lost
	to, reason := p.find(q)
	if to == nil && p.makeRoom(q) {
		to, reason = p.find(q)
	}
	if to == nil {
		p.wait(sl, i, reason)
		if from == nil {
			p.unplaced(sl.service.app, sl, reason)
		}
		return false
	}
	p.put(&item{Instance: i, board: to, slot: sl, want: def == &sl.service.def, def: def}, was, why)
	return true
}

// emptySlotRequest returns the placement request for an empty slot.
func (p *planner) emptySlotRequest(sl *slot, def *workload.Service, of workload.App) request {
	q := request{slot: sl, def: def, volumes: of.Volumes}
	if sl.service.def.Mode == workload.ModeGlobal {
		q.only = p.boardOf(sl.name)
	}
	return q
}

func (p *planner) boardOf(id string) *board {
	i, ok := slices.BinarySearchFunc(p.boards, id, func(b *board, id string) int { return cmp.Compare(b.Node.ID, id) })
	if !ok {
		return nil
	}
	return p.boards[i]
}

// leave moves an instance off a node that it cannot stay on. The replacement starts first unless the two must not
// overlap.
func (p *planner) leave(sl *slot, it *item, b *budget) {
	s := sl.service
	if !s.stopsEverywhere() && !it.mayGainData() {
		if b.reserve(it, false) && !p.start(sl, it) {
			b.busy--
		}
		return
	}
	def, of := s.source(it)
	p.stopAndMove(it, def, of, b)
}

// stopAndMove stops an instance. Once the stop is confirmed, it removes the instance and places the replacement on
// another node in the same schedule. If no node fits, the instance keeps running and stopAndMove returns the reason.
func (p *planner) stopAndMove(it *item, def *workload.Service, of workload.App, b *budget) workload.Text {
	sl := it.slot
	i := sl.service.instance(sl, def, of)
	to, reason := p.find(request{slot: sl, def: def, volumes: of.Volumes, instead: it})
	switch {
	case to == nil:
		p.wait(sl, i, reason)
		return reason
	case it.stopConfirmed():
		p.remove(it, "")
		p.put(&item{Instance: i, board: to, slot: sl, want: def == &sl.service.def, def: def}, it.board,
			cmp.Or(it.away, fmt.Sprintf("revision %d", of.Revision)))
	case it.Instance.Stopped || b.reserve(it, true):
		it.stopping = "being replaced"
	}
	return workload.Text{}
}
