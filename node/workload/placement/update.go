package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// budget limits how many slots of a service are replaced or moved at once.
type budget struct {
	// parallel is the limit. busy counts the slots in progress, and down those that are not serving for other reasons.
	parallel, busy, down int
}

func (p *planner) budget(s *service) *budget {
	b := &budget{parallel: s.config().Parallelism}
	if b.parallel <= 0 {
		b.parallel = max(len(s.wanted), 1)
	}
	for _, sl := range s.wanted {
		live := sl.live()
		switch {
		case p.inMotion(sl, live):
			b.busy++
		case len(live) > 0 && !slices.ContainsFunc(live, (*item).serves):
			b.down++
		}
	}
	return b
}

// inMotion reports whether the slot's instance is being replaced or moved and may still become good.
func (p *planner) inMotion(sl *slot, live []*item) bool {
	var leaving, viable, arrived, fresh bool
	for _, it := range live {
		switch {
		case it.Instance.Stopped && !it.added:
			return true
		case it.away != "":
			leaving = true
		case p.good(it):
			arrived = true
		case it.def != nil && p.failed(it).Plain == "": // otherwise it has failed or belongs to an abandoned revision
			viable = true
			fresh = fresh || it.want
		}
	}
	moves := leaving && viable && !arrived
	return moves || (fresh && sl.service.app.moving())
}

// reserve takes one slot from the budget and reports whether it could. stops means that the instance stops before its
// replacement is good. Stopping an instance that is already down does not reduce availability.
func (b *budget) reserve(it *item, stops bool) bool {
	if b.busy >= b.parallel {
		return false
	}
	if stops && it.serves() && b.busy+b.down >= b.parallel {
		return false
	}
	if !it.serves() && b.down > 0 {
		b.down--
	}
	b.busy++
	return true
}

// update replaces outdated instances with those of the target revision, following each service's update settings.
func (p *planner) update(a *app) {
	if !a.moving() || a.failed {
		return
	}
	for _, s := range a.services {
		p.updateService(s)
	}
}

// updateService replaces as many outdated instances as the service's budget and delay allow. A stopped instance does
// not wait for the next batch.
func (p *planner) updateService(s *service) {
	key := s.app.Record.Name + "/" + s.name
	if at, ok := p.Progress.Batch[key]; ok {
		p.out.Progress.Batch[key] = at
	}
	old := s.replaceable()
	if p.postponed(s) || len(old) == 0 {
		return
	}
	b := p.budget(s)
	changesBefore := p.changes
	next := p.nextBatch(s, b)
	for _, it := range old {
		if (next || it.Instance.Stopped) && !s.app.failed {
			p.replace(it, b)
		}
	}
	if p.changes != changesBefore {
		p.out.Progress.Batch[key] = p.Elapsed
	}
}

// replaceable returns the instances whose slot has no instance of the new spec yet. Stopped instances come first, then
// those that are not serving, then the rest in slot order.
func (s *service) replaceable() []*item {
	var out []*item
	for _, sl := range s.wanted {
		live := sl.live()
		if slices.ContainsFunc(live, func(it *item) bool { return it.want && it.away == "" }) {
			continue
		}
		if i := slices.IndexFunc(live, func(it *item) bool { return it.away == "" }); i >= 0 {
			out = append(out, live[i])
		}
	}
	weight := func(it *item) int {
		switch {
		case it.Instance.Stopped:
			return 0
		case !it.serves():
			return 1
		}
		return 2
	}
	lean.SortStableFunc(out, func(x, y *item) int { return cmp.Compare(weight(x), weight(y)) })
	return out
}

// nextBatch reports whether the next batch may start. With a delay, the previous batch must be complete and the delay
// must have passed.
func (p *planner) nextBatch(s *service, b *budget) bool {
	delay := time.Duration(s.config().Delay)
	begun := slices.ContainsFunc(s.wanted, func(sl *slot) bool {
		return slices.ContainsFunc(sl.items, func(it *item) bool { return it.want && !it.idle() })
	})
	if delay <= 0 || !begun {
		return true
	}
	if b.busy > 0 {
		return false
	}
	last := max(p.lastGood(s), p.Progress.Batch[s.app.Record.Name+"/"+s.name])
	if left := last + delay - p.Elapsed; left > 0 {
		p.wake(left)
		s.delayed = true
		return false
	}
	return true
}

// stopsFirst reports whether the old instance must stop before the new one starts. A nil def means a move to another
// node, where the two cannot conflict.
func (s *service) stopsFirst(def *workload.Service) bool {
	switch order := s.config().Order; {
	case s.def.Exclusive || order == workload.OrderStopFirst:
		return true
	case order == workload.OrderStartFirst || def == nil:
		return false
	}
	return collidesWithItself(def)
}

// stopsEverywhere reports whether the old instance must stop first even if the new one starts on another node. Their
// mounts may be on storage that the nodes share.
func (s *service) stopsEverywhere() bool {
	return s.stopsFirst(nil) || s.stopsFirst(&s.def) && slices.ContainsFunc(s.def.Spec.Mounts, workload.Mount.HoldsData)
}

// collidesWithItself reports whether two instances of s would conflict on one node.
func collidesWithItself(s *workload.Service) bool {
	spec := s.Spec
	if spec.NetworkMode == "host" || spec.SharesNetwork() != "" || len(spec.Devices)+len(spec.CDI) > 0 {
		return true
	}
	bindsNodePort := func(p workload.PublishedPort) bool {
		return p.HostPort > 0 && (p.OwnNode || !spec.OnCluster())
	}
	hasFixedAddress := func(n workload.NetworkUse) bool {
		return n.IPv4Address != "" || n.IPv6Address != "" || n.MACAddress != ""
	}
	writesFiles := func(m workload.Mount) bool { // both would also create the same socket
		return m.HoldsData() || (m.Type == workload.MountBind && !m.ReadOnly && !workload.OnEveryBoard(m.Source))
	}
	return slices.ContainsFunc(spec.Ports, bindsNodePort) ||
		slices.ContainsFunc(spec.Networks, hasFixedAddress) ||
		slices.ContainsFunc(spec.Mounts, writesFiles)
}

// hasAnonymousVolumes reports whether the instance has anonymous volumes. Its replacement gets them only on the
// same node, and only after it has stopped.
func (it *item) hasAnonymousVolumes() bool {
	return len(it.withAnonymous()) > 0
}

// replace starts the slot's new instance, either alongside the old one or after stopping it.
func (p *planner) replace(old *item, b *budget) {
	sl := old.slot
	s := old.slot.service
	of := s.app.def
	if old.mustConfirmHandover() && !old.stopConfirmed() {
		p.stopForHandover(old, b)
		return
	}
	better := cmp.Or(p.nodeWithMorePeers(old), p.nodeForRestart(old))
	if better != nil && !s.def.IsJob() { // a move would end the job's run
		if b.reserve(old, false) {
			p.swap(old, better, false)
		}
		return
	}

	here := request{slot: sl, def: &s.def, volumes: of.Volumes, instead: old, only: old.board}
	same, why := p.find(here)
	// If the new instance only fits on another node, the two do not conflict.
	stops := s.stopsFirst(&s.def) && (same != nil || s.stopsEverywhere()) || old.hasAnonymousVolumes()
	if !stops && !old.Instance.Stopped {
		if !b.reserve(old, false) {
			return
		}
		to, reason := p.findAlongside(old)
		if to != nil {
			p.swap(old, to, false)
			return
		}
		b.busy--
		if s.config().Order == workload.OrderStartFirst {
			p.wait(sl, s.instance(sl, &s.def, of), reason)
			p.unplaced(s.app, sl, reason)
			return
		}
	}

	if same != nil {
		if old.Instance.Stopped || b.reserve(old, true) {
			p.swap(old, same, true)
		}
		return
	}
	if s.def.Mode == workload.ModeGlobal {
		p.wait(sl, s.instance(sl, &s.def, of), why)
		p.unplaced(s.app, sl, why)
		return
	}
	if reason := p.stopAndMove(old, &s.def, of, b); reason.Plain != "" {
		p.unplaced(s.app, sl, reason)
	}
}

// findAlongside finds a node for the new instance while the old one keeps running. It prefers the old instance's node.
func (p *planner) findAlongside(old *item) (*board, workload.Text) {
	sl := old.slot
	s := old.slot.service
	q := request{slot: sl, def: &s.def, volumes: s.app.def.Volumes, only: old.board}
	to, reason := p.find(q)
	if to != nil || s.def.Mode == workload.ModeGlobal {
		return to, reason
	}
	q.only = nil
	return p.find(q)
}

// swap places the new instance and, if stop is set, removes the old one.
func (p *planner) swap(old *item, to *board, stop bool) {
	sl := old.slot
	s := old.slot.service
	i := s.instance(sl, &s.def, s.app.def)
	var was *board
	if stop {
		was = old.board
		p.remove(old, "")
		old.inherit(&i)
	}
	replacement := &item{Instance: i, board: to, slot: sl, want: true, def: &s.def}
	p.put(replacement, was, fmt.Sprintf("revision %d", s.app.def.Revision))
}
