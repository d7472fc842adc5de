package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Upgrade returns the nodes that need a newer piccolo to run an app's wanted revision, and the requirement that they do
// not meet. A node is needed if a service stays on it, is global, or cannot run on any newer node.
func (s Situation) Upgrade(name string) ([]topology.Node, workload.Requirement) {
	p := newPlanner(s)
	a := p.byName[name]
	for _, each := range p.apps {
		p.begin(each)
	}
	p.account()
	var nodes []topology.Node
	most := workload.Requirement{}
	for _, s := range a.services {
		boards := p.upgrade(s)
		for _, b := range boards {
			if !slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == b.Node.ID }) {
				nodes = append(nodes, b.Node)
			}
		}
		if len(boards) > 0 && s.requires.Format > most.Format {
			most = s.requires
		}
	}
	return nodes, most
}

func (p *planner) upgrade(s *service) []*board {
	if s.gone {
		return nil
	}
	var out, able []*board
	for _, b := range p.boards {
		keeps := s.on(b, func(it *item) bool { return it.want || it.pinned() })
		may := forbids(&s.def, &b.Node) == "" && b.unready() == "" && b.lacks(&s.def) == ""
		switch {
		case b.older(s.requires) == "":
		case keeps, may && s.def.Mode == workload.ModeGlobal:
			out = append(out, b)
		case may:
			able = append(able, b)
		}
	}
	if len(out) == 0 && len(s.wanted) > 0 && len(p.candidates(s)) == 0 {
		return p.besideVolumes(s, able)
	}
	return out
}

// on reports whether an instance on b in one of the service's wanted slots satisfies match.
func (s *service) on(b *board, match func(*item) bool) bool {
	return slices.ContainsFunc(s.wanted, func(sl *slot) bool {
		return slices.ContainsFunc(sl.items, func(it *item) bool { return it.board == b && match(it) })
	})
}
