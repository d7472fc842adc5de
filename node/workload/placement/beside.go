package placement

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// findCompany notes for each service its company, which it is rather on one board with: whom it
// reaches by name, who reaches it, and so on. Those of them that find each other nowhere else are
// bonded.
func (a *app) findCompany() {
	links, bonds, reached := map[*service][]*service{}, map[*service][]*service{}, map[*service][]*service{}
	for _, s := range a.services {
		for _, name := range append(slices.Clone(s.def.Placement.Beside), s.def.Spec.SharesNetwork()) {
			o := a.byName[name]
			if o == nil || o == s || !s.single() || !o.single() {
				continue
			}
			links[s], links[o] = append(links[s], o), append(links[o], s)
			if s.def.Spec.HasPodman() || !a.def.Reaches(s.def, o.def) {
				reached[s] = append(reached[s], o)
				bonds[s], bonds[o] = append(bonds[s], o), append(bonds[o], s)
			}
		}
	}
	for _, s := range a.services {
		s.company, s.bonded, s.reached = follow(links, s), follow(bonds, s), follow(reached, s)
	}
}

// apart says that a board does not have the service whose network this one uses; empty
// where it uses none.
func (s *service) apart(def *workload.Service, b *board) string {
	name := def.Spec.SharesNetwork()
	if o := s.app.byName[name]; name == "" || o != nil && o.has(func(it *item) bool { return it.board == b }) {
		return ""
	}
	return "does not run " + name + ", whose network it uses"
}

// follow returns all that links lead to from a service, also through others.
func follow(links map[*service][]*service, s *service) []*service {
	found := []*service{s}
	for n := 0; n < len(found); n++ {
		for _, o := range links[found[n]] {
			if !slices.Contains(found, o) {
				found = append(found, o)
			}
		}
	}
	return found[1:]
}

// single: it has one instance. Several are spread, whomever they reach.
func (s *service) single() bool {
	return !s.gone && s.def.Mode == workload.ModeReplicated && s.def.Replicas == 1
}

// near is how well a board suits an instance for the sake of its company: how many
// of it are there already, less one where those that are nowhere yet find no room.
func (q ask) near(b *board) int {
	n, all := 0, *q.def
	fits := true
	for _, o := range q.slot.service.company {
		switch {
		case o.count[b.index] > 0 && o.has(func(it *item) bool { return it.board == b && it.stays() }):
			n++
		case !o.has((*item).stays):
			all.Spec.Reservations.CPU += o.def.Spec.Reservations.CPU
			all.Spec.Reservations.Memory += o.def.Spec.Reservations.Memory
			fits = fits && o.refusal(b) == "" && b.collides(ask{slot: q.slot, def: &o.def}) == ""
		}
	}
	if !fits || len(q.slot.service.company) > 0 && b.short(ask{def: &all, instead: q.instead}) != "" {
		n--
	}
	return n
}

// has reports whether any of the service's instances is such a one.
func (s *service) has(such func(*item) bool) bool {
	for _, sl := range s.slots {
		if slices.ContainsFunc(sl.items, such) {
			return true
		}
	}
	return false
}

// stays: it is on its board for good, as far as can be told.
func (it *item) stays() bool { return it.away == "" && (!it.board.Lost || it.pinned()) }

// besideData: one that it is bonded to is bound to its board, and it may be there itself.
// Elsewhere they would not find each other. A lost board keeps what reaches such a one
// by name; what is only reached may be of use to others meanwhile.
func (it *item) besideData() bool {
	s, b := it.slot.service, it.board
	bonded := s.bonded
	if b.Lost && b.Node.Status != topology.StatusMaintenance {
		bonded = s.reached
	}
	if len(bonded) == 0 || forbids(&s.def, b.Node) != "" || it.misses(&s.def) != "" {
		return false
	}
	bound := func(x *item) bool { return x.board == b && x.bound() }
	return slices.ContainsFunc(bonded, func(o *service) bool { return o.has(bound) })
}

// calledBack says why an instance makes way for its like that is on a board that was
// lost: that one is beside data, and has not failed. An exclusive one cannot wait until
// the other works.
func (p *planner) calledBack(it *item) string {
	for _, x := range it.slot.items {
		if x.ID == it.ID && x.board != it.board && !x.idle() && x.besideData() && it.serves() && !it.Exclusive && p.failed(x) == "" {
			return x.board.Node.Name + " is back, with those that reach it by name"
		}
	}
	return ""
}

// closer is the board where the next instance of a slot starts beside more of its
// company while the old one runs on; nil for none. What has to stop first stays where it
// is, and so does a rollback: the other board may be unable to get the image.
func (p *planner) closer(old *item) *board {
	s := old.slot.service
	stays := old.Instance.Stopped || s.stopsEverywhere() || s.app.rollout.State == workload.RolloutRollingBack
	if len(s.company) == 0 || stays || old.pinned() {
		return nil
	}
	q := ask{slot: old.slot, def: &s.def, volumes: s.app.def.Volumes, instead: old}
	if to, _ := p.find(q); to != nil && q.near(to) > q.near(old.board) {
		return to
	}
	return nil
}

// emptier is a board with fewer instances for one that a person restarts, or nil: nothing else that runs moves for balance.
// It has to be two less, so that the next restart does not bring it back.
func (p *planner) emptier(old *item) *board {
	s := old.slot.service
	restarted := s.app.Record.Turns[s.name] != s.app.Rollout.GoodTurns[s.name] && s.app.rollout.State != workload.RolloutRollingBack
	if !restarted || old.Instance.Stopped || s.def.Mode == workload.ModeGlobal || s.stopsEverywhere() || old.pinned() {
		return nil
	}
	if slices.ContainsFunc(s.def.Spec.Mounts, holdsData) { // it may start without them elsewhere, and need not
		return nil
	}
	to, _ := p.find(ask{slot: old.slot, def: &s.def, volumes: s.app.def.Volumes, instead: old})
	if to == nil || to == old.board {
		return nil
	}
	own, all := s.count[old.board.index]-s.count[to.index], len(old.board.items)-len(to.items)
	if own > 1 || own == 1 && all > 1 {
		return to
	}
	return nil
}

// clusterNetworks are the names of the networks that the instance is on and that lead to all boards.
func (it *item) clusterNetworks() []string { return clusterNetworks(it.App, it.Spec, it.Networks) }

func clusterNetworks(app string, spec workload.ContainerSpec, networks map[string]workload.Network) []string {
	var out []string
	for _, use := range spec.Networks {
		if use.Cluster {
			out = append(out, workload.NetworkName(app, use.Name, networks[use.Name]))
		}
	}
	return out
}

// crowded says which network has as many containers on the board as it can have.
func (b *board) crowded(q ask) string {
	a := q.slot.service.app
	var gone []string
	if q.instead != nil && q.instead.board == b {
		gone = q.instead.clusterNetworks()
	}
	for _, name := range clusterNetworks(a.Record.Name, q.def.Spec, a.def.Networks) {
		n := b.onNetwork[name]
		if slices.Contains(gone, name) {
			n--
		}
		if n >= b.perNetwork {
			return fmt.Sprintf("has %d containers on network %s, which is the most", n, name)
		}
	}
	return ""
}
