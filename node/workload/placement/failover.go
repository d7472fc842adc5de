package placement

import (
	"cmp"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// failoverFacts are the facts that decide when an instance on a lost node may be replaced on another node.
type failoverFacts struct {
	// lostFor is how long the node has been lost, and moveAfter is how long the service waits for it to return.
	lostFor   time.Duration
	moveAfter time.Duration
	// serviceExclusive is the setting of the target revision, and instanceExclusive the one in the node's plan. They
	// differ if the setting changed after the node was lost.
	serviceExclusive  bool
	instanceExclusive bool
	// nodeReleased means that the node's lease has expired and it has had the time to stop its exclusive instances.
	nodeReleased bool
}

// mayFailOver reports whether the replacement may start now. wait is what is left of moveAfter, or 0.
func (f *failoverFacts) mayFailOver() (ok bool, wait time.Duration) {
	if left := f.moveAfter - f.lostFor; left > 0 {
		return false, left
	}
	switch {
	case f.instanceExclusive:
		// The node may only be partitioned, in which case it runs the instance until its lease expires.
		return f.nodeReleased, 0
	case f.serviceExclusive:
		// The node was lost before the service became exclusive, and will not stop the instance.
		return false, 0
	}
	return true, 0
}

// preventsFailover reports whether an idle instance keeps its slot, regardless of how long its node has been lost.
func (it *item) preventsFailover() bool {
	switch {
	case it.Wait != "": // it waits for its data, and moves only through followData
		return true
	case it.pinned():
		return true
	case it.finished(): // a job that has succeeded must not run again
		return true
	case it.Displaced && !it.board.Lost: // it only lacks capacity
		return true
	}
	// An instance still responds if only its node's daemon has stopped. An exclusive one stops when its lease expires.
	return it.board.Answering[it.ID] && !it.Exclusive
}

// failOver reschedules a slot whose nodes have been lost for long enough. Lost nodes cannot be notified, so their
// plans keep all but the exclusive instances.
func (p *planner) failOver(sl *slot) {
	s := sl.service
	if p.Suspended || s.def.Mode == workload.ModeGlobal || slices.ContainsFunc(sl.items, (*item).preventsFailover) {
		return
	}
	for _, it := range sl.items {
		facts := failoverFacts{
			lostFor:           it.board.LostFor,
			moveAfter:         time.Duration(s.def.MoveAfter),
			serviceExclusive:  s.def.Exclusive,
			instanceExclusive: it.Exclusive,
			nodeReleased:      it.board.Released,
		}
		ok, wait := facts.mayFailOver()
		if wait > 0 {
			p.wake(wait)
		}
		if !ok {
			return
		}
	}
	p.replaceLost(sl)
}

// replaceLost places a replacement for the slot's most recently lost instance. If that fits, it removes the lost
// instances that are exclusive.
func (p *planner) replaceLost(sl *slot) {
	s := sl.service
	lost := slices.Clone(sl.items)
	from := slices.MinFunc(lost, func(x, y *item) int {
		return cmp.Or(cmp.Compare(x.board.LostFor, y.board.LostFor), p.compare(x, y))
	})
	if !p.start(sl, from) {
		return
	}
	for _, it := range lost {
		if s.def.Exclusive || it.Exclusive {
			p.remove(it, it.board.Node.Name+" is lost and its lease has expired")
		}
	}
}

// followFacts are the facts that decide when an instance may be replaced on the node that now has its data.
type followFacts struct {
	// stopConfirmed means that the instance's node has reported it as stopped.
	stopConfirmed bool
	// exclusive means that the instance or its service is exclusive.
	exclusive bool
	// nodeLost and nodeReleased are Board.Lost and Board.Released of the instance's node.
	nodeLost     bool
	nodeReleased bool
}

// mayFollowData reports whether the replacement may start now. Unlike a failover, it does not wait for the service's
// MoveAfter, because the data has already moved.
func (f *followFacts) mayFollowData() bool {
	switch {
	case f.stopConfirmed:
		return true
	case !f.nodeLost: // the node will confirm the stop
		return false
	case f.exclusive:
		return f.nodeReleased
	}
	return true
}

// followData moves a slot whose data is now on another node, and reports whether the slot has such an instance.
func (p *planner) followData(sl *slot) bool {
	astray := slices.DeleteFunc(slices.Clone(sl.items), func(it *item) bool { return !it.astray })
	if len(astray) == 0 {
		return false
	}
	for _, it := range astray {
		facts := followFacts{
			stopConfirmed: it.stopConfirmed(),
			exclusive:     it.Exclusive || sl.service.def.Exclusive,
			nodeLost:      it.board.Lost,
			nodeReleased:  it.board.Released,
		}
		if !facts.mayFollowData() {
			return true
		}
	}
	from := astray[0]
	if len(astray) == len(sl.items) { // the slot has no instance next to its data yet
		def, of := sl.service.source(from)
		i := sl.service.instance(sl, def, of)
		to, reason := p.find(request{slot: sl, def: def, volumes: of.Volumes, instead: from})
		if to == nil {
			p.wait(sl, i, reason)
			return true
		}
		p.remove(from, "")
		p.put(&item{Instance: i, board: to, slot: sl, want: def == &sl.service.def, def: def}, from.board, from.Wait)
		astray = astray[1:]
	}
	for _, it := range astray {
		p.remove(it, it.Wait)
	}
	return true
}
