package placement

import (
	"cmp"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// rank returns the priority of the instance's service. All instances of a service share it, whatever their revision, so
// two services can never displace each other.
func (it *item) rank() int { return it.slot.service.def.Priority.Rank() }

// reserved returns what the instance reserves on its node.
func (it *item) reserved() workload.Amount {
	if it.Displaced {
		return workload.Amount{}
	}
	return it.Spec.Reservations
}

// charge adds the instance's reservation to its node if sign is 1, and subtracts it if sign is -1.
func (it *item) charge(sign int64) {
	it.board.cpu += sign * nano(it.reserved().CPU)
	it.board.reserve(sign * it.reserved().Memory)
}

func (it *item) setDisplaced(displaced bool) {
	it.charge(-1)
	it.Displaced = displaced
	it.charge(1)
}

// crowds reports whether the instance reserves room on a node where one of lower priority is displaced.
func (it *item) crowds() bool {
	if it.reserved() == (workload.Amount{}) {
		return false
	}
	return slices.ContainsFunc(it.board.items, func(x *item) bool { return x.Displaced && x.rank() < it.rank() })
}

// mayDisplace reports whether the slot's next instance may stop others. Neither a second instance of a slot nor a
// replica that a rule added may.
func (sl *slot) mayDisplace() bool {
	s := sl.service
	if len(sl.live()) > 0 || s.stopped() {
		return false
	}
	if s.app.Record.Replicas[s.name] == 0 {
		return true
	}
	least := 1
	if s.def.Autoscale != nil {
		least = s.def.Autoscale.Min
	}
	for _, other := range s.wanted {
		if len(other.live()) > 0 {
			least--
		}
	}
	return least > 0
}

// addNeeded adds s to the set, and every service that it depends on or shares a network with, directly or indirectly.
func (s *service) addNeeded(set map[*service]bool) {
	if s == nil || set[s] {
		return
	}
	set[s] = true
	s.app.byName[s.def.Spec.SharesNetwork()].addNeeded(set)
	for _, d := range s.def.DependsOn {
		s.app.byName[d.Service].addNeeded(set)
	}
}

// staysDisplaced reports whether the instance keeps its node and its container while it is displaced.
func (it *item) staysDisplaced() bool {
	global := it.slot.service.def.Mode == workload.ModeGlobal
	if it.pinned() || it.hasAnonymousVolumes() || it.status.Completed || global {
		return true
	}
	mayHoldData := func(m workload.Mount) bool { return m.Type == workload.MountVolume || m.HoldsData() }
	return slices.ContainsFunc(it.Spec.Mounts, mayHoldData)
}

// hidesData reports whether displacing the instance would delete a volume that only its image declares. That
// concerns released nodes that do not report their anonymous volumes.
func (it *item) hidesData() bool {
	runs := it.status.State.Runs() || it.status.StartedAt != nil // a Starting container may already run
	return runs && !it.status.NoVolumes && !it.staysDisplaced()
}

// victims returns the instances on b that must stop for fits to hold, with the highest priority first, or nil if
// stopping all instances of lower priority is not enough. fits must be false on entry.
func (s *service) victims(b *board, fits func() bool) []*item {
	var lower, out []*item
	needed := map[*service]bool{}
	s.addNeeded(needed)
	for _, it := range b.items {
		if it.rank() >= s.def.Priority.Rank() || it.reserved() == (workload.Amount{}) {
			continue
		}
		if !needed[it.slot.service] && !it.hidesData() {
			it.setDisplaced(true)
			lower = append(lower, it)
		}
	}
	lean.SortFunc(lower, func(x, y *item) int { // sparing the smallest first leaves the fewest victims
		rx, ry := x.Spec.Reservations, y.Spec.Reservations
		return cmp.Or(
			y.rank()-x.rank(),
			cmp.Compare(rx.Memory, ry.Memory),
			cmp.Compare(rx.CPU, ry.CPU),
			cmp.Compare(x.ID, y.ID),
		)
	})

	enough := len(lower) > 0 && fits()
	for _, it := range lower {
		it.setDisplaced(false)
		if enough && !fits() {
			it.setDisplaced(true)
			out = append(out, it)
		}
	}
	for _, it := range out {
		it.setDisplaced(false)
	}
	return out
}

// makeRoom displaces instances on one node so that q fits there, and reports whether that was possible. It prefers the
// node whose victims have the lowest priority, then the one with the fewest victims.
func (p *planner) makeRoom(q request) bool {
	if q.slot.service.def.Priority.Rank() <= p.lowest || !q.slot.mayDisplace() {
		return false
	}
	var best []*item
	for _, b := range p.boards {
		if q.only != nil && b != q.only || q.refusal(b) != "" || b.shortage(q) == "" {
			continue
		}
		here := q
		here.only = b
		found := q.slot.service.victims(b, func() bool {
			to, _ := p.find(here)
			return to != nil
		})
		if found != nil && (best == nil || cmp.Or(found[0].rank()-best[0].rank(), len(found)-len(best)) < 0) {
			best = found
		}
	}
	return p.displace(best)
}

// displace stops the instances and frees their reservations. It reports whether there were any.
func (p *planner) displace(victims []*item) bool {
	for _, it := range victims {
		it.setDisplaced(true)
		p.changes++
		p.tidyDisplaced(it.slot)
	}
	return len(victims) > 0
}

// tidyDisplaced removes a displaced instance if its slot has another one, or if it has stopped and may run on any node.
func (p *planner) tidyDisplaced(sl *slot) {
	for _, it := range slices.Clone(sl.items) {
		if !it.Displaced || it.board.Lost {
			continue
		}
		other := func(x *item) bool { return x != it && !x.board.Lost && (x.Displaced || !x.idle()) }
		if slices.ContainsFunc(sl.items, other) || !it.staysDisplaced() && it.stopConfirmed() {
			p.release(it, workload.StoppedForPriority)
		}
	}
}

// resume starts the slot's displaced instance again if its node has room, or can make room.
func (p *planner) resume(sl *slot) {
	for _, it := range slices.Clone(sl.items) {
		if !it.Displaced || it.board.Lost || it.stopping != "" {
			continue
		}
		fits := func() bool { return it.board.shortage(request{def: &workload.Service{Spec: it.Spec}}) == "" }
		hasRoom := fits()
		if !hasRoom && sl.mayDisplace() && it.board.unready() == "" {
			hasRoom = p.displace(sl.service.victims(it.board, fits))
		}
		if hasRoom {
			it.setDisplaced(false)
			p.changes++
		}
	}
}
