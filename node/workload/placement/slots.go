package placement

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// adopt selects the app's target revision and derives its services.
func (p *planner) adopt(a *app) {
	a.def = a.Wanted
	a.turns = a.Record.Turns
	if a.wentBack() {
		a.def = *a.Good
		a.turns = a.Rollout.GoodTurns
	}
	for _, s := range a.byName {
		s.gone = true
		s.def = workload.Service{Name: s.name}
	}
	for _, of := range []*workload.App{&a.Wanted, a.Good, &a.def} { // the last definition applies
		for i := 0; of != nil && i < len(of.Services); i++ {
			s := a.service(of.Services[i].Name)
			s.def = of.Services[i]
			s.gone = of != &a.def
		}
	}

	a.services = nil
	for _, name := range slices.Sorted(maps.Keys(a.byName)) {
		s := a.byName[name]
		a.services = append(a.services, s)
		s.applyDefinition(p)
	}
	a.findCompany()
}

// wentBack reports whether the target is the good revision instead of the wanted one.
func (a *app) wentBack() bool {
	state := a.rollout.State
	return a.Good != nil && (state == workload.RolloutRollingBack || state == workload.RolloutRolledBack)
}

// applyDefinition derives the service's state from its target definition: how it differs from the good revision, which
// instances match it, and which slots it needs.
func (s *service) applyDefinition(p *planner) {
	a := s.app
	s.eligible = nil
	s.spread = nil
	s.failedSearch = search{}
	s.sized = nil
	for _, label := range s.def.Placement.Spread {
		s.spread = append(s.spread, p.newSpread(label))
	}
	s.def.Spec.Turn = a.turns[s.name]
	s.hash = p.cachedHash(&a.def, &s.def, (*workload.ContainerSpec).Hash)
	p.unpin(s, &s.def, a.def.Volumes)
	s.mounts = p.hostMounts(s, s.def.Spec, a.def.Volumes)
	target := a.def.Instance(s.def)
	s.requires = target.Requires()

	s.good = nil
	s.goodHash = ""
	s.changed = true
	s.rewired = false
	if a.Good != nil {
		var goodNetworks map[string]workload.Network
		if of := a.Good.Service(s.name); of != nil {
			good := *of
			good.Spec.Turn = a.Rollout.GoodTurns[s.name]
			p.unpin(s, &good, a.Good.Volumes)
			i := a.Good.Instance(good)
			s.good = &good
			s.goodHash = p.cachedHash(a.Good, &good, s.hashOf)
			s.goodRequires = i.Requires()
			goodNetworks = i.Networks
		}
		wantedHash := s.hash
		networks := target.Networks
		if wanted := a.Wanted.Service(s.name); wanted == nil {
			wantedHash = ""
		} else if a.wentBack() { // otherwise the wanted revision is the target
			i := a.Wanted.Instance(*wanted)
			i.Spec.Turn = a.Record.Turns[s.name]
			wantedHash = s.hashOf(&i.Spec)
			networks = i.Networks
		}
		s.changed = s.goodHash != wantedHash
		s.rewired = s.good != nil && !s.changed && !reflect.DeepEqual(goodNetworks, networks)
	}
	for _, sl := range s.slots {
		for _, it := range sl.items {
			s.recognize(it)
			p.applyHomes(it)
		}
	}
	s.chooseSlots(p)
}

// specKey identifies the spec of a service within a situation.
type specKey struct {
	serviceKey
	revision, turn int
}

// CachingHashes returns a situation that hashes each spec only once, for a caller that schedules it many times. Its
// apps must not change, and it is not safe for concurrent use.
func (s Situation) CachingHashes() Situation {
	s.hashes = map[specKey]string{}
	return s
}

// cachedHash returns the hash of a service's spec in a revision. It calls compute unless the hash is cached.
func (p *planner) cachedHash(
	of *workload.App,
	s *workload.Service,
	compute func(*workload.ContainerSpec) string,
) string {
	if p.hashes == nil {
		return compute(&s.Spec)
	}
	key := specKey{serviceKey: serviceKey{of.Name, s.Name}, revision: of.Revision, turn: s.Spec.Turn}
	if p.hashes[key] == "" {
		p.hashes[key] = compute(&s.Spec)
	}
	return p.hashes[key]
}

// hashOf returns the hash of a spec. Most equal the target's, and comparing is much cheaper than hashing.
func (s *service) hashOf(spec *workload.ContainerSpec) string {
	if reflect.DeepEqual(spec, &s.def.Spec) {
		return s.hash
	}
	return spec.Hash()
}

// HashOf returns the hash of a service's spec in a revision, including its restart counter from turns. It returns "" if
// the revision has no such service.
func HashOf(a workload.App, name string, turns map[string]int) string {
	s := a.Service(name)
	if s == nil {
		return ""
	}
	spec := s.Spec
	spec.Turn = turns[name]
	return spec.Hash()
}

// recognize matches an instance to the target revision or, failing that, to the good revision.
func (s *service) recognize(it *item) {
	it.want = false
	it.def = nil
	switch {
	case !s.gone && it.ID == it.slot.id(s.hash):
		it.want = true
		it.def = &s.def
		old := it.Instance
		it.Instance = s.instance(it.slot, &s.def, s.app.def)
		it.Stopped = old.Stopped
		it.StopMark = old.StopMark
		it.Hold = old.Hold
		it.NoWait = old.NoWait
		it.Lingers = old.Lingers
		it.Homes = old.Homes
		it.Displaced = old.Displaced
		it.Finish = old.Finish
		it.ServedUntil = old.ServedUntil
		if it.board.Lost {
			it.Exclusive = old.Exclusive
		}
		if it.status.Container != "" && it.status.Revision == it.Revision {
			it.Lingers = 0 // its container is only created after the predecessor's is gone
		}
	case s.good != nil && it.ID == it.slot.id(s.goodHash):
		it.def = s.good
	}
}

// instance builds a slot's instance from a revision.
func (s *service) instance(sl *slot, def *workload.Service, of workload.App) workload.Instance {
	i := of.Instance(*def)
	i.App = s.app.Record.Name
	i.Service = s.name
	i.Slot = sl.name
	i.ID = sl.id(s.hash)
	i.FirstRevision = s.app.Record.FirstRevision
	if def == s.good {
		i.ID = sl.id(s.goodHash)
	}
	return i
}

// chooseSlots divides the slots into wanted and extra.
func (s *service) chooseSlots(p *planner) {
	s.wanted = nil
	s.extra = nil
	names := map[string]bool{}
	switch {
	case s.gone:
	case s.def.Mode == workload.ModeGlobal:
		for _, b := range p.boards {
			if s.belongs(b) {
				names[b.Node.ID] = true
			}
		}
	default:
		names = s.numbers()
	}
	for name := range names {
		s.slot(name)
	}
	for _, sl := range s.slots {
		if names[sl.name] {
			s.wanted = append(s.wanted, sl)
		} else {
			s.extra = append(s.extra, sl)
		}
	}
	order := func(x, y *slot) int { return cmp.Or(cmp.Compare(x.number(), y.number()), cmp.Compare(x.name, y.name)) }
	lean.SortFunc(s.wanted, order)
	lean.SortFunc(s.extra, order)
}

// belongs reports whether a global service should have an instance on b: either b is eligible and accepts new
// instances, or the instance is already there and may stay.
func (s *service) belongs(b *board) bool {
	if b.Node.Status == topology.StatusTerminating || forbids(&s.def, &b.Node) != "" {
		return false
	}
	sl := s.slots[b.Node.ID]
	here := sl != nil && slices.ContainsFunc(sl.items, func(it *item) bool { return it.board == b })
	if !here {
		return b.unready() == "" && b.older(s.requires) == "" && b.lacks(&s.def) == ""
	}
	return b.idleNow() || b.lacks(&s.def) == "" || slices.ContainsFunc(sl.items, (*item).serves)
}

// idleNow reports whether b is lost or in Maintenance.
func (b *board) idleNow() bool { return b.Lost || b.Node.Status == topology.StatusMaintenance }

// numbers returns one slot name per replica. It keeps existing slots, preferring those being updated, then those that
// serve, then the lowest numbers. New slots get the lowest free numbers.
func (s *service) numbers() map[string]bool {
	var there []*slot
	for _, sl := range s.slots {
		if len(sl.items) > 0 && sl.number() > 0 {
			there = append(there, sl)
		}
	}
	lean.SortFunc(there, func(x, y *slot) int { return cmp.Compare(x.number(), y.number()) })
	weight := func(sl *slot) int {
		w := 0
		for _, it := range sl.items {
			switch {
			case it.board.Lost:
			case it.want && s.changed && s.app.rollout.State == workload.RolloutUpdating:
				return 2
			case it.serves() && !it.Instance.Stopped:
				w = 1
			}
		}
		return w
	}
	if len(there) > s.def.Replicas {
		lean.SortStableFunc(there, func(x, y *slot) int { return cmp.Compare(weight(y), weight(x)) })
		there = there[:max(s.def.Replicas, 0)]
	}
	names := map[string]bool{}
	for _, sl := range there {
		names[sl.name] = true
	}
	for n := 1; len(names) < s.def.Replicas; n++ {
		names[strconv.Itoa(n)] = true
	}
	return names
}
