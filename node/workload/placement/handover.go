package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// handoverFormat is the first format in which a node stops a leaving container before it lets another write to its data.
const handoverFormat = 6

// handOver ends the instances whose data a new instance of the app is about to write to. Without it, a removed service
// would stop last and an outdated instance in its batch, so a renamed database would run twice on its files.
func (p *planner) handOver(a *app) {
	if a.Record.Stopped || a.failed {
		return
	}
	// A replacement may in turn be the heir of an instance that was checked before it.
	for changes := -1; changes != p.changes; {
		changes = p.changes
		for _, old := range a.formerWriters() {
			heir := old.heir()
			if heir == nil {
				continue
			}
			// A planned stop is immediate, so it waits here for the heir's image. Otherwise the node waits for that.
			tooEarly := old.mustConfirmHandover() && !old.Instance.Stopped && heir.mayLackImage()
			if !tooEarly {
				p.endForHandover(old, heir)
			}
		}
	}
}

// endForHandover removes or replaces an instance now, regardless of its service's batches.
func (p *planner) endForHandover(old, heir *item) {
	s := old.slot.service
	why := "service " + heir.Service + " takes over its data"
	hasReplacement := slices.ContainsFunc(old.slot.items, func(it *item) bool { return it.want })
	if slices.Contains(s.wanted, old.slot) && !hasReplacement {
		if !old.idle() {
			p.replace(old, &budget{parallel: len(s.wanted) + 1})
		}
		return
	}
	old.stopping = why
	if !s.gone || !p.leavesLater(old) {
		p.release(old, why)
	}
}

// stopForHandover stops an instance in its plan, unless its replacement would fit nowhere.
func (p *planner) stopForHandover(old *item, b *budget) {
	sl := old.slot
	s := sl.service
	q := request{slot: sl, def: &s.def, volumes: s.app.def.Volumes, instead: old}
	if s.def.Mode == workload.ModeGlobal {
		q.only = old.board
	}
	if to, why := p.find(q); to == nil {
		p.wait(sl, s.instance(sl, &s.def, s.app.def), why)
		p.unplaced(s.app, sl, why)
		return
	}
	if old.Instance.Stopped || b.reserve(old, true) {
		old.stopping = "it hands over its data"
	}
}

// formerWriters returns the app's instances that hand over data.
func (a *app) formerWriters() []*item {
	var out []*item
	for _, s := range a.services {
		for _, slots := range [][]*slot{s.wanted, s.extra} {
			for _, sl := range slots {
				for _, it := range sl.items {
					if len(it.handsOver()) > 0 {
						out = append(out, it)
					}
				}
			}
		}
	}
	return out
}

// handsOver returns the data that the instance writes to, and its service no longer does in the target revision. All
// other data stays with the service, which shares it with other services only if the Compose file says so.
func (it *item) handsOver() workload.Writes {
	s := it.slot.service
	switch {
	case it.want:
		return nil
	case s.gone:
		return it.Writes()
	}
	return it.Writes().Without(s.writes())
}

// writes returns the data that the service writes to in the target revision.
func (s *service) writes() workload.Writes {
	return s.def.Spec.Writes(s.app.Record.Name, s.app.def.Volumes)
}

// heir returns an instance of the same app that takes over the data of old, or nil.
func (old *item) heir() *item {
	for _, s := range old.slot.service.app.services {
		for _, sl := range s.wanted {
			for _, it := range sl.items {
				if it.awaitsCreation() && it.takesDataOf(old) {
					return it
				}
			}
		}
	}
	return nil
}

// awaitsCreation reports whether the instance is of the target revision and is due to get its container.
func (it *item) awaitsCreation() bool {
	return it.want && it.status.Container == "" && !it.status.Completed && !it.idle()
}

// mayLackImage reports whether the instance's node may still have to get its image. A node checks the image before it
// reports what else the instance waits for.
func (it *item) mayLackImage() bool {
	st := it.status
	unchecked := st.State == workload.StatePending && st.Reason == ""
	return !it.known || unchecked || st.State == workload.StatePulling || st.State == workload.StateBackOff
}

// takesDataOf reports whether the instance writes to files that old hands over, on its node or on a file server.
func (it *item) takesDataOf(old *item) bool {
	handedOver := old.handsOver()
	if it.board == old.board && it.Writes().Overlaps(handedOver) {
		return true
	}
	return it.Writes().Remote(it.board.Shares).Overlaps(handedOver.Remote(old.board.Shares))
}

// mustConfirmHandover reports whether the instance stays in its plan until it has stopped. Otherwise its node keeps the
// order by itself, which it cannot do for an heir on another node.
func (it *item) mustConfirmHandover() bool {
	handedOver := it.handsOver()
	if len(handedOver) == 0 || it.board.Lost {
		return false
	}
	if len(handedOver.Remote(it.board.Shares)) > 0 {
		return true
	}
	takesOver := func(s *service) bool { return !s.gone && s.writes().Overlaps(handedOver) }
	return it.board.Node.Format < handoverFormat && slices.ContainsFunc(it.slot.service.app.services, takesOver)
}

// mayStillWrite reports whether a planned instance may be running. One on a lost node is given up as in a failover.
func (it *item) mayStillWrite() bool {
	if it.board.Lost {
		return it.board.Answering[it.ID] || it.Exclusive && !it.board.Released
	}
	return !it.stopConfirmed() || !it.toStop()
}

// findHandovers lists the instances that are still planned although they hand over data.
func (p *planner) findHandovers() {
	for _, a := range p.apps {
		for _, old := range a.formerWriters() {
			if old.mayStillWrite() {
				p.handingOver = append(p.handingOver, old)
			}
		}
	}
}

// holdForHandover returns why the instance's container must not be created yet, or "". An instance of another app
// counts only once it is stopping: until then, the two Compose files share the data.
func (p *planner) holdForHandover(it *item) string {
	if it.status.Container != "" || it.status.Completed || it.idle() {
		return ""
	}
	for _, old := range p.handingOver {
		switch {
		case old.slot.service == it.slot.service, !it.takesDataOf(old):
		case old.App == it.App:
			return "waiting for " + old.Service + " on " + old.board.Node.Name + " to release its data"
		case old.stopping != "":
			return "waiting for another app on " + old.board.Node.Name + " to release its data"
		}
	}
	return ""
}
