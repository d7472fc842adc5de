package placement

import (
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// Inventory returns the facts about where data is.
func (s *Situation) Inventory() *inventory.Cluster {
	c := &inventory.Cluster{Removed: s.Left, Nodes: make([]inventory.Node, 0, len(s.Boards))}
	c.Location = func(key string) (inventory.Location, bool) {
		node := s.Homes[key].Node
		return inventory.Location{Node: node}, node != ""
	}
	for n := range s.Boards {
		b := &s.Boards[n]
		if b.Node.Status == topology.StatusTerminating {
			continue
		}
		c.Nodes = append(c.Nodes, inventory.Node{
			Node:     &b.Node,
			Lost:     b.Lost,
			Volumes:  b.Volumes,
			Shares:   b.Shares,
			Statuses: maps.Values(b.Statuses),
			Paths:    b.Paths,
			Planned:  b.Assigned,
		})
	}
	return c
}

// Forbids returns why a service's placement rules exclude a node, or "". The text follows the node's name.
func Forbids(s *workload.Service, n *topology.Node) string { return forbids(s, n) }

// versions returns the inventory from before this schedule.
func (p *planner) versions() *inventory.Cluster {
	if p.inventory == nil {
		p.inventory = p.Inventory()
	}
	return p.inventory
}

// pieceOf returns the data that the requested instance mounts from a source. It has no versions if that is
// no data.
func (p *planner) pieceOf(q request, source string) inventory.Piece {
	s := q.slot.service
	revision := &s.app.def
	if q.def == s.good {
		revision = s.app.Good
	}
	for _, d := range revision.Data() {
		if d.Source() == source {
			return p.versions().Piece(revision, d)
		}
	}
	return inventory.Piece{}
}

// choose asks the inventory what the requested instance may start on. It returns a reason if the instance must wait.
func (p *planner) choose(q request, piece inventory.Piece) (wait string) {
	d := inventory.Choose(piece)
	allowed := func(v inventory.Version) bool { return forbids(q.def, &p.boardOf(v.Node).Node) == "" }
	chosenByRules := d.Action == inventory.AskWhich && len(piece.Where(func(v inventory.Version) bool {
		return !v.Removed && v.Source == inventory.Live && allowed(v)
	})) == 1
	if !d.Waits() || chosenByRules {
		return ""
	}
	return piece.WhyWait(d, p.Homes[piece.Key].Restore)
}

// findVolume completes the home of a named volume that the requested slot does not have yet. Another instance of the
// service keeps its own volume, unless that is external.
func (p *planner) findVolume(q request, source string, h *home) {
	piece := p.pieceOf(q, source)
	taken := func(b *board) bool { return !h.external && q.slot.service.count[b.index] > 0 }
	for b := range p.volumes[h.name] { // it also has the volumes that this schedule creates
		if v, _ := piece.On(b.Node.ID); v.Source != inventory.Old && !taken(b) {
			h.boards[b] = true
		}
	}
	piece.Versions = slices.DeleteFunc(piece.Versions, func(v inventory.Version) bool {
		return !v.Removed && v.Source != inventory.Old && taken(p.boardOf(v.Node))
	})
	h.wait = p.choose(q, piece)
}

// awaitsChoice returns a reason if the requested instance must wait until the user chooses a version of its data.
func (p *planner) awaitsChoice(q request, homes []home) string {
	for _, h := range homes {
		if h.wait != "" {
			return h.wait
		}
	}
	s := q.slot.service
	if len(q.slot.items) > 0 {
		return ""
	}

	// The user may copy a removed node's path to the next node, which checks for it. That must not find an old copy.
	for _, path := range q.def.Spec.WrittenPaths() {
		piece := p.pieceOf(q, path)
		if !slices.ContainsFunc(piece.Versions, func(v inventory.Version) bool { return !v.Removed }) {
			continue
		}
		if wait := p.choose(q, piece); wait != "" {
			return wait
		}
	}
	if len(p.Left) == 0 || p.homeOfAnonymous(s).Node != "" {
		return ""
	}
	for _, piece := range p.versions().Anonymous(s.app.Record.Name, &s.def) {
		if wait := p.choose(q, piece); wait != "" {
			return wait
		}
	}
	return ""
}

// removedNodeOf returns the name of the removed node that had files of a slot, or "".
func (p *planner) removedNodeOf(sl *slot) string {
	for _, d := range p.Left {
		if len(d.Slots) > 0 && slices.Contains(d.Slots, sl.key()) {
			return d.Name
		}
	}
	return ""
}
