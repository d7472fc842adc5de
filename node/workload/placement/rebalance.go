package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// Unbalanced returns the services, as APP/SERVICE, that a restart would spread without interrupting them. Unless all is
// set, it returns only those that have replicas on the same node or that keep an instance displaced. It omits the apps
// that are rolling out, and lists them separately.
func (s Situation) Unbalanced(all bool) (services, rollingOut []string) {
	p := newPlanner(s)
	for _, a := range p.apps {
		p.begin(a)
	}
	p.account()
	p.findClaims()
	for _, a := range p.apps {
		if a.moving() && !a.removed {
			rollingOut = append(rollingOut, a.Record.Name)
		}
		if a.Record.Stopped || a.rollout.State != workload.RolloutDone { // a restart would retry a failed revision
			continue
		}
		for _, s := range a.services {
			s.hash = "" // as after a restart, no node runs the next instances yet
			spreads := func(it *item) bool {
				to := p.lessLoadedNode(it)
				if to == nil || it.idle() {
					return false
				}
				extraReplicas := s.count[it.board.index] - s.count[to.index]
				return all || it.crowds() || extraReplicas > 1
			}
			if s.restartsUnnoticed() && s.has(spreads) {
				services = append(services, a.Record.Name+"/"+s.name)
			}
		}
	}
	return services, rollingOut
}

// restartsUnnoticed reports whether all instances of the service are serving, and would be until their replacements
// are. It also requires that no container has a volume: a move leaves anonymous ones behind.
func (s *service) restartsUnnoticed() bool {
	steady := func(it *item) bool {
		return it.serves() && it.status.State.Runs() && it.Gate == "" && it.status.NoVolumes
	}
	volume := func(m workload.Mount) bool { return m.Type == workload.MountVolume }
	if s.stopsFirst(&s.def) || len(s.bonded) > 0 || slices.ContainsFunc(s.def.Spec.Mounts, volume) {
		return false
	}
	unsteady := func(sl *slot) bool { return len(sl.live()) != 1 || !steady(sl.live()[0]) }
	return !slices.ContainsFunc(s.wanted, unsteady)
}
