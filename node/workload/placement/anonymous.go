package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// withAnonymous returns the instance's status if it lists anonymous volumes. If the node has not reported the instance
// yet, it returns those of the slot's previous instances, whose volumes it inherits.
func (it *item) withAnonymous() (statuses []workload.InstanceStatus) {
	if it.known {
		if len(it.status.Anonymous) > 0 {
			statuses = append(statuses, it.status)
		}
		return statuses
	}
	for _, previous := range it.board.Statuses {
		sameSlot := previous.App == it.App && previous.Service == it.Service && previous.Slot == it.Slot
		if sameSlot && len(previous.Anonymous) > 0 {
			statuses = append(statuses, previous)
		}
	}
	return statuses
}

// anonymousData returns the targets of the anonymous volumes that keep the instance on its node.
func (it *item) anonymousData() []string {
	s := it.slot.service
	var targets []string
	for _, status := range it.withAnonymous() {
		for _, target := range s.def.AnonymousData(status) {
			// Between two containers, a node also lists the volumes that it keeps only for a rollback.
			if status.Container != "" || !s.hasReplaced(target) {
				targets = append(targets, target)
			}
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}

// hasReplaced reports whether the service has worked with another mount in the place of an anonymous volume. Until
// then, that mount may not have received the volume's files.
func (s *service) hasReplaced(target string) bool {
	if s.good == nil {
		return false
	}
	_, before := s.good.Spec.MountAt(target)
	_, now := s.def.Spec.MountAt(target)
	return before && now
}

// mayGainData reports whether the instance has an anonymous volume that a write would turn into data. It must stop
// before it moves, because many services write only when they stop.
func (it *item) mayGainData() bool {
	return slices.ContainsFunc(it.status.Anonymous, it.slot.service.def.KeepsAnonymous)
}

// anonymousHome returns the location of the anonymous volumes that tie the slot to a node, if there are any. A Home
// overrides it while the user moves them. An instance on a lost node counts only until it has a replacement.
func (p *planner) anonymousHome(sl *slot) (h home, tied bool) {
	if p.homeOfAnonymous(sl.service).Node != "" {
		return h, false
	}
	replaced := slices.ContainsFunc(sl.items, func(it *item) bool { return !it.board.Lost })
	for _, it := range sl.items {
		targets := it.anonymousData()
		if len(targets) == 0 || it.board.Lost && replaced {
			continue
		}
		if !tied {
			h = home{path: "the anonymous volume at " + targets[0], boards: map[*board]bool{}}
			tied = true
		}
		h.boards[it.board] = true
	}
	return h, tied
}

func (p *planner) homeOfAnonymous(s *service) workload.Home {
	if len(p.Homes) == 0 {
		return workload.Home{}
	}
	return p.Homes[workload.AnonymousKey(s.app.Record.Name, s.name)]
}

// whyAnonymous returns a reason if anonymous volumes keep the instance, which may be nil, on its node.
func (it *item) whyAnonymous() string {
	if it == nil || len(it.anonymousData()) == 0 {
		return ""
	}
	return "its anonymous volume at " + it.anonymousData()[0] + " is on " + it.board.Node.Name
}
