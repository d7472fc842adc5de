package placement

import (
	"cmp"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// open returns the services that have a slot to place, in placement order. Higher priorities come first, then
// the services with the fewest candidate nodes, so that others do not fill those nodes. Within an app, the largest
// reservations come first, because small instances fit in the remaining gaps.
func (p *planner) open() []*service {
	var out []*service
	for _, a := range p.apps {
		for _, s := range a.services {
			if !a.Record.Stops(s.name) && (slices.ContainsFunc(s.wanted, (*slot).open) || p.mayLackImage(s)) {
				out = append(out, s)
			}
		}
	}
	if len(out) == 0 {
		return nil
	}
	p.findClaims()
	width := map[*service]int{}
	for _, s := range out {
		if s.def.Mode != workload.ModeGlobal {
			width[s] = len(p.candidates(s))
		}
	}
	// A guest is placed after the service whose network it shares.
	guest := func(s *service) int { return min(len(s.def.Spec.SharesNetwork()), 1) }
	// Replicas with host paths are placed after a single user of their files, so that they follow it.
	copies := func(s *service) int { return min(len(s.mounts), 1) * max(s.def.Replicas-1, 0) }
	lean.SortStableFunc(out, func(x, y *service) int {
		rx, ry := x.def.Spec.Reservations, y.def.Spec.Reservations
		return cmp.Or(
			cmp.Compare(guest(x), guest(y)),
			y.def.Priority.Rank()-x.def.Priority.Rank(),
			cmp.Compare(width[x], width[y]),
			copies(x)-copies(y),
			cmp.Compare(x.app.Record.Name, y.app.Record.Name),
			cmp.Compare(ry.CPU, rx.CPU),
			cmp.Compare(ry.Memory, rx.Memory),
		)
	})
	return out
}

// open reports whether the slot has an instance to place, move or resume.
func (s *slot) open() bool {
	if !settledIn(s.live()) {
		return true
	}
	return slices.ContainsFunc(s.items, func(it *item) bool { return it.astray || it.Displaced })
}

// ready counts the nodes that accept new instances.
func (p *planner) ready() int {
	n := 0
	for _, b := range p.boards {
		if b.unready() == "" {
			n++
		}
	}
	return n
}

// candidates returns the nodes that may run a service, ignoring other instances.
func (p *planner) candidates(s *service) []*board { return p.besideVolumes(s, p.eligible(s)) }

// besideVolumes returns those of the nodes that have all of the service's existing volumes.
func (p *planner) besideVolumes(s *service, boards []*board) []*board {
	if s.def.Mode != workload.ModeGlobal {
		for _, v := range s.def.Spec.HomeVolumes(s.app.def.Volumes) {
			if on := p.volumes[workload.VolumeName(s.app.Record.Name, v, s.app.def.Volumes[v])]; len(on) > 0 {
				boards = except(boards, func(b *board) bool { return !on[b] })
			}
		}
	}
	return boards
}

// findClaims counts, for each node, the services that can run there and on few other nodes. Unconstrained services
// prefer nodes with fewer claims.
func (p *planner) findClaims() {
	ready := p.ready()
	for _, a := range p.apps {
		for _, s := range a.services {
			hasRules := s.def.Placement.Node != "" || len(s.def.Placement.Constraints) > 0
			needsHardware := len(s.def.Spec.Devices) > 0 || len(s.def.Spec.CDI) > 0 || s.def.Spec.Platform != ""
			bound := hasRules || needsHardware || len(s.def.Spec.HomeVolumes(a.def.Volumes)) > 0
			if s.gone || !bound {
				continue
			}
			if on := p.candidates(s); 2*len(on) <= ready {
				for _, b := range on {
					b.claims++
				}
			}
		}
	}
}

// crowding returns a hint that names the largest movable instance on one of the tight nodes, which lack the resources
// for q. It returns "" if there is none.
func (p *planner) crowding(q request, tight []*board) string {
	lean.SortFunc(tight, func(x, y *board) int { return cmp.Compare(x.Node.Name, y.Node.Name) })
	for _, b := range tight {
		var most *item
		var amount int64
		cpu := q.def.Spec.Reservations.Memory == 0 || b.memory+q.def.Spec.Reservations.Memory <= b.memoryAll
		for _, it := range b.items {
			n := it.reserved().Memory
			if cpu {
				n = nano(it.reserved().CPU)
			}
			if n > amount && it.slot.service != q.slot.service && p.couldMove(it) {
				most = it
				amount = n
			}
		}
		if most == nil {
			continue
		}
		what := fmt.Sprintf("%d MiB", amount>>20)
		if cpu {
			what = fmt.Sprintf("%.3g CPUs", float64(amount)/billion)
		}
		return fmt.Sprintf("; on %s %s/%s reserves %s but could run elsewhere: "+
			"redeploy %s with the constraint node.hostname!=%s on that service",
			b.Node.Name, most.App, most.Service, what, most.App, b.Node.Name)
	}
	return ""
}

// couldMove reports whether the instance may run on another node that has room for it.
func (p *planner) couldMove(it *item) bool {
	s := it.slot.service
	if s.gone || s.def.Mode == workload.ModeGlobal || it.pinned() {
		return false
	}
	q := request{slot: it.slot, def: &s.def}
	return slices.ContainsFunc(p.candidates(s), func(b *board) bool { return b != it.board && b.fits(q) })
}
