package placement

import (
	"cmp"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// tidy removes surplus instances: those of a removed app, duplicates within a slot, and instances whose replacement
// is good.
func (p *planner) tidy(a *app) {
	p.dropRemoved(a)
	if a.Record.Stopped {
		return
	}
	if a.rollout.State != workload.RolloutPaused && (a.rollout.State != workload.RolloutUpdating || a.Good == nil) {
		p.dropExtra(a)
	}
	for _, s := range a.services {
		for _, sl := range s.wanted {
			p.tidyDisplaced(sl)
			if len(sl.items) > 1 {
				p.tidySlot(sl)
			}
		}
	}
}

// dropRemoved removes the instances that a removed app of the same name has left in the plans.
func (p *planner) dropRemoved(a *app) {
	if a.Record.FirstRevision == 0 {
		return
	}
	for _, s := range a.services {
		for _, sl := range slices.Concat(s.wanted, s.extra) {
			for _, it := range slices.Clone(sl.items) {
				if it.Revision < a.Record.FirstRevision {
					p.release(it, "the app was removed")
				}
			}
		}
	}
}

// tidySlot removes the instances that a slot with several no longer needs. An instance that must leave its node stays
// until another can take over.
func (p *planner) tidySlot(sl *slot) {
	for _, it := range sl.items {
		exclusive := it.Exclusive || sl.service.def.Exclusive
		if left := it.board.Returning; left > 0 && it.status.State.Runs() && !exclusive {
			p.wake(left) // its report may be stale after a power cut
			return
		}
	}
	p.tidyParked(sl)
	p.tidyHandover(sl)

	var staying, leaving []*item
	for _, it := range sl.live() {
		if it.away == "" {
			staying = append(staying, it)
		} else {
			leaving = append(leaving, it)
		}
	}
	staying = p.dropDuplicates(staying)
	leaving = p.dropDuplicates(leaving)
	switch {
	case p.dropReplaced(staying) || slices.ContainsFunc(p.keepBestOutdated(staying), p.good):
		for _, it := range leaving {
			p.release(it, it.away)
		}
	case !sl.service.app.moving(): // during a rollout the old instance may be needed again, and has no room elsewhere
		p.dropReplaced(leaving)
	}
}

// dropReplaced removes the other instances once a new one among items is proven, and reports whether one is.
func (p *planner) dropReplaced(items []*item) bool {
	i := slices.IndexFunc(items, func(it *item) bool { return it.want && p.proven(it, items) })
	if i < 0 {
		return false
	}
	for n, it := range items {
		if n != i {
			p.release(it, "replaced by "+items[i].ID+" on "+items[i].board.Node.Name)
		}
	}
	return true
}

// tidyHandover removes an old instance whose replacement waits for its anonymous volumes. That happens if the
// update began before the node reported them.
func (p *planner) tidyHandover(sl *slot) {
	for _, old := range slices.Clone(sl.live()) {
		waits := func(it *item) bool { return it.want && it.board == old.board && it.status.Container == "" }
		if !old.want && old.hasAnonymousVolumes() && sl.service.app.moving() && slices.ContainsFunc(sl.items, waits) {
			p.release(old, "its replacement needs its anonymous volumes")
		}
	}
}

// tidyParked keeps one instance of a slot whose node entered Maintenance during an update. While the rollout lasts it
// keeps the old instance, which renewIdle replaces at the end. Afterward it keeps the new one.
func (p *planner) tidyParked(sl *slot) {
	var old, fresh []*item
	for _, it := range sl.items {
		switch {
		case !it.parked() || it.board.Lost:
		case it.want:
			fresh = append(fresh, it)
		default:
			old = append(old, it)
		}
	}
	if len(old) == 0 || len(fresh) == 0 {
		return
	}
	gone := fresh
	if !sl.service.app.moving() {
		gone = old
	}
	for _, it := range gone {
		p.release(it, it.board.Node.Name+" is in Maintenance and already has an instance of this slot")
	}
}

// proven reports whether the new instance is good. During a rollback it is enough that it serves while the others do
// not.
func (p *planner) proven(it *item, staying []*item) bool {
	if p.good(it) {
		return true
	}
	back := it.slot.service.app.rollout.State == workload.RolloutRollingBack
	return back && it.serves() && !slices.ContainsFunc(staying, func(x *item) bool { return x != it && x.serves() })
}

// dropDuplicates keeps the best copy of an instance that exists on several nodes. It prefers a copy that serves,
// then the one that has run longest.
func (p *planner) dropDuplicates(items []*item) []*item {
	lean.SortFunc(items, func(x, y *item) int { return cmp.Or(cmp.Compare(x.ID, y.ID), p.compare(x, y)) })
	var out []*item
	for _, it := range items {
		if n := len(out); n > 0 && out[n-1].ID == it.ID {
			p.release(it, "already running on "+out[n-1].board.Node.Name)
			continue
		}
		out = append(out, it)
	}
	return out
}

// keepBestOutdated keeps only the best of the outdated instances.
func (p *planner) keepBestOutdated(items []*item) []*item {
	var out, old []*item
	for _, it := range items {
		if it.want {
			out = append(out, it)
		} else {
			old = append(old, it)
		}
	}
	lean.SortFunc(old, func(x, y *item) int { return cmp.Or(p.compare(x, y), cmp.Compare(x.ID, y.ID)) })
	for i, it := range old {
		if i == 0 {
			out = append(out, it)
		} else {
			p.release(it, "its revision is obsolete")
		}
	}
	return out
}

// stateRank ranks instance states, best first.
func stateRank(s workload.InstanceState) int {
	order := []workload.InstanceState{
		workload.StateHealthy,
		workload.StateRunning,
		workload.StateIdle,
		workload.StateStarting,
		workload.StatePulling,
		workload.StatePending,
		workload.StateUnhealthy,
		workload.StateBackOff,
		workload.StateStopped,
		workload.StateStopping,
		workload.StateFailed,
	}
	if i := slices.Index(order, s); i >= 0 {
		return i
	}
	return len(order)
}

// compare sorts the better instance of a slot first.
func (p *planner) compare(x, y *item) int {
	yes := func(b bool) int {
		if b {
			return 0
		}
		return 1
	}
	return cmp.Or(
		// A node that was cut off may return with a first write that the masters never heard of.
		cmp.Compare(yes(len(x.anonymousData()) > 0), yes(len(y.anonymousData()) > 0)),
		cmp.Compare(yes(x.serves()), yes(y.serves())),
		cmp.Compare(stateRank(x.status.State), stateRank(y.status.State)),
		p.compareAge(x, y),
		cmp.Compare(p.runningSince(x), p.runningSince(y)),
		cmp.Compare(yes(x.def == x.slot.service.good), yes(y.def == y.slot.service.good)),
		cmp.Compare(x.board.Node.ID, y.board.Node.ID),
	)
}
