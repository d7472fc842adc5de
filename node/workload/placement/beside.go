package placement

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// findCompany computes each service's company: the services that it reaches by name or that reach it, transitively.
// They are preferably placed on one node. Those that cannot reach each other across nodes are bonded.
func (a *app) findCompany() {
	links := map[*service][]*service{}
	bonds := map[*service][]*service{}
	reached := map[*service][]*service{}
	for _, s := range a.services {
		for _, name := range append(slices.Clone(s.def.Placement.Beside), s.def.Spec.SharesNetwork()) {
			o := a.byName[name]
			if o == nil || o == s || !s.single() || !o.single() {
				continue
			}
			links[s] = append(links[s], o)
			links[o] = append(links[o], s)
			if s.def.Spec.HasPodman() || !a.def.Reaches(s.def, o.def) {
				reached[s] = append(reached[s], o)
				bonds[s] = append(bonds[s], o)
				bonds[o] = append(bonds[o], s)
			}
		}
	}
	for _, s := range a.services {
		s.company = follow(links, s)
		s.bonded = follow(bonds, s)
		s.reached = follow(reached, s)
	}
}

// apart returns a reason if the service shares the network of another service that does not run on b.
func (s *service) apart(def *workload.Service, b *board) string {
	name := def.Spec.SharesNetwork()
	if o := s.app.byName[name]; name == "" || o != nil && o.has(func(it *item) bool { return it.board == b }) {
		return ""
	}
	return "does not run " + name + ", whose network it uses"
}

// follow returns the services that are transitively reachable from s through links.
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

// single reports whether the service has exactly one replica. Multiple replicas are spread regardless of affinity.
func (s *service) single() bool {
	return !s.gone && s.def.Mode == workload.ModeReplicated && s.def.Replicas == 1
}

// near returns b's affinity score for an instance: the number of services in its company that are already on b, minus
// one if the unplaced ones would not fit there.
func (q request) near(b *board) int {
	if len(q.slot.service.company) == 0 {
		return 0
	}
	n := 0
	all := *q.def
	fits := true
	for _, o := range q.slot.service.company {
		switch {
		case o.count[b.index] > 0 && o.has(func(it *item) bool { return it.board == b && it.stays() }):
			n++
		case !o.has((*item).stays):
			all.Spec.Reservations.CPU += o.def.Spec.Reservations.CPU
			all.Spec.Reservations.Memory += o.def.Spec.Reservations.Memory
			fits = fits && o.refusal(b) == "" && b.collides(request{slot: q.slot, def: &o.def}).Plain == ""
		}
	}
	if !fits || b.shortage(request{def: &all, instead: q.instead}) != "" {
		n--
	}
	return n
}

// has reports whether any of the service's instances satisfies match.
func (s *service) has(match func(*item) bool) bool {
	for _, sl := range s.slots {
		if slices.ContainsFunc(sl.items, match) {
			return true
		}
	}
	return false
}

// stays reports whether the instance is expected to remain on its node.
func (it *item) stays() bool { return it.away == "" && (!it.board.Lost || it.pinned()) }

// besideData reports whether the instance may run on its node and is bonded to a service that is bound to that node. On
// a lost node only the services that the instance itself reaches count: an instance that is merely reached can still
// serve other clients from another node.
func (it *item) besideData() bool {
	s := it.slot.service
	b := it.board
	bonded := s.bonded
	if b.Lost && b.Node.Status != topology.StatusMaintenance {
		bonded = s.reached
	}
	if len(bonded) == 0 || forbids(&s.def, &b.Node) != "" || it.misses(&s.def) != "" {
		return false
	}
	bound := func(x *item) bool { return x.board == b && x.bound() }
	return slices.ContainsFunc(bonded, func(o *service) bool { return o.has(bound) })
}

// yieldsToCopy returns why an instance should yield to its copy on a node that is no longer lost, or "". The copy
// must be next to its data and must not have failed. An exclusive instance never yields, because it cannot keep
// running until the copy is ready.
func (p *planner) yieldsToCopy(it *item) string {
	for _, x := range it.slot.items {
		isCopy := x.ID == it.ID && x.board != it.board
		if !isCopy || x.idle() || !x.besideData() {
			continue
		}
		if it.serves() && !it.Exclusive && p.failed(x).Plain == "" {
			return x.board.Node.Name + " is back and runs the services that reach it by name"
		}
	}
	return ""
}

// nodeWithMorePeers returns a node with a higher affinity score for the slot's next instance, or nil. Stop-first
// updates and rollbacks stay on their node, because the other node may be unable to pull the image.
func (p *planner) nodeWithMorePeers(old *item) *board {
	s := old.slot.service
	stays := old.Instance.Stopped || s.stopsEverywhere() || s.app.rollout.State == workload.RolloutRollingBack
	if len(s.company) == 0 || stays || old.pinned() || old.hasAnonymousVolumes() {
		return nil
	}
	q := request{slot: old.slot, def: &s.def, volumes: s.app.def.Volumes, instead: old}
	if to, _ := p.find(q); to != nil && q.near(to) > q.near(old.board) {
		return to
	}
	return nil
}

// nodeForRestart returns a less loaded node for an instance that is being restarted, or nil. This is the only
// rebalancing of running instances.
func (p *planner) nodeForRestart(old *item) *board {
	s := old.slot.service
	restarts := s.app.Record.Turns[s.name] != s.app.Rollout.GoodTurns[s.name]
	if !restarts || s.app.rollout.State == workload.RolloutRollingBack {
		return nil
	}
	return p.lessLoadedNode(old)
}

// lessLoadedNode returns the node that a restart would move an instance to, or nil. Unless the move makes room for
// a displaced instance, the node must have at least two fewer instances, so that the next restart does not move the
// instance back.
func (p *planner) lessLoadedNode(old *item) *board {
	s := old.slot.service
	if old.Instance.Stopped || s.def.Mode == workload.ModeGlobal || s.stopsEverywhere() || old.pinned() {
		return nil
	}
	if old.hasAnonymousVolumes() || slices.ContainsFunc(s.def.Spec.Mounts, workload.Mount.HoldsData) {
		return nil // do not risk starting it without its data
	}
	to, _ := p.find(request{slot: old.slot, def: &s.def, volumes: s.app.def.Volumes, instead: old})
	if to == nil || to == old.board {
		return nil
	}
	extraReplicas := s.count[old.board.index] - s.count[to.index]
	extraInstances := len(old.board.items) - len(to.items)
	evensLoad := extraReplicas > 1 || (extraReplicas == 1 && extraInstances > 1)
	if evensLoad || (extraReplicas > 0 && old.crowds()) {
		return to
	}
	return nil
}

// clusterNetworks returns the names of the instance's cluster-wide networks.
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

// crowded returns a reason if one of the instance's networks has reached its container limit on b.
func (b *board) crowded(q request) string {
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
		if n >= topology.MaxOverflowContainers {
			return fmt.Sprintf("has reached the limit of %d containers on network %s", n, name)
		}
	}
	return ""
}
