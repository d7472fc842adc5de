package placement

import (
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// stopMargin is how long a dependency waits for a dependent beyond that one's grace period. It covers the delivery of
// the plan and of the report.
const stopMargin = 30 * time.Second

// stopsLater reports whether an instance that must stop keeps running for now, because its dependents stop first. Until
// its plan says Stopped, it remains an endpoint of its service.
func (p *planner) stopsLater(it *item) bool {
	if it.added || it.Instance.Stopped || !it.runs() {
		return false
	}
	if it.Displaced || it.astray { // another instance needs its memory or its data
		return false
	}
	return p.dependentsStopping(it.slot.service) && it.keepsHomes()
}

// keepsHomes reports whether the instance's data is where its node's current plan has it. Otherwise the node would
// recreate a container that is not Stopped, possibly on an empty volume.
func (it *item) keepsHomes() bool {
	return slices.ContainsFunc(it.board.Assigned, func(i workload.Instance) bool {
		return i.ID == it.ID && maps.Equal(i.Homes, it.Homes)
	})
}

// runs reports whether the instance is known to be running.
func (it *item) runs() bool { return !it.board.Lost && it.status.State.Runs() }

// leavesLater reports whether an instance of a removed service stays in its plan for now. The plans are the only record
// of such a service's dependencies, so both ends of one stay until the dependent has stopped.
func (p *planner) leavesLater(it *item) bool {
	s := it.slot.service
	if p.dependentsStopping(s) {
		return true
	}
	holdsUp := func(other *service) bool { return other.gone && other.has((*item).runs) && s.stopsBefore(other) }
	return it.runs() && slices.ContainsFunc(s.app.services, holdsUp) && p.awaitsStop(it)
}

// awaitsPredecessor reports whether a removed app of the same name is still stopping its services in order. The new app
// is left out of the schedule until then, because its instances would take the place of those that must keep running.
func (p *planner) awaitsPredecessor(r workload.AppRecord) bool {
	if r.FirstRevision == 0 {
		return false
	}
	var running, needed []string // services
	for _, b := range p.boards {
		for n := range b.Assigned {
			i := &b.Assigned[n]
			if i.App != r.Name {
				continue
			}
			if i.Revision >= r.FirstRevision { // the new app has begun, and must never be taken for the removed one
				return false
			}
			if b.Lost {
				continue
			}
			if !i.Stopped && b.Statuses[i.ID].State.Runs() {
				running = append(running, i.Service)
			}
			for _, d := range i.DependsOn {
				needed = append(needed, d.Service)
			}
		}
	}
	return slices.ContainsFunc(running, func(service string) bool { return slices.Contains(needed, service) })
}

// dependentsStopping reports whether a container that depends on s, directly or not, is due to stop and still runs.
func (p *planner) dependentsStopping(s *service) bool {
	waits := false // there is no early return, because a timer lasts only while every schedule reads it
	for _, dependent := range s.app.services {
		if !dependent.stopsBefore(s) {
			continue
		}
		for _, sl := range dependent.slots {
			for _, it := range sl.items {
				if p.awaitsStop(it) {
					waits = true
				}
			}
		}
		if p.awaitsUnplanned(dependent) {
			waits = true
		}
	}
	return waits
}

// awaitsStop reports whether the instance's dependencies must wait for it to stop. A drain has its own rule for jobs.
func (p *planner) awaitsStop(it *item) bool {
	if !it.runs() || !it.toStop() || it.activeJob() {
		return false
	}
	if !it.Instance.Stopped { // its grace period has not begun
		return true
	}
	return p.within("stop of "+it.tryKey(), time.Duration(it.Spec.StopGrace)+stopMargin)
}

// awaitsUnplanned reports whether a container of s has left its plan, as after a move, and is still stopping.
func (p *planner) awaitsUnplanned(s *service) bool {
	if s.gone || s.def.IsJob() {
		return false
	}
	waits := false
	for _, b := range p.boards {
		for id, st := range b.Statuses {
			if b.Lost || st.App != s.app.Record.Name || st.Service != s.name || !st.State.Runs() {
				continue
			}
			// A node keeps a container until its successor can start, which may in turn wait for the dependency.
			keeps := func(it *item) bool {
				handover := it.Slot == st.Slot && !it.runs() && st.State != workload.StateStopping
				return it.board == b && (it.ID == id || handover)
			}
			if !s.has(keeps) && p.within("stop of "+b.Node.ID+"/"+id, time.Duration(s.def.Spec.StopGrace)+stopMargin) {
				waits = true
			}
		}
	}
	return waits
}

// within starts or continues the timer with the given key, and reports whether it has run for less than limit.
func (p *planner) within(key string, limit time.Duration) bool {
	left := p.since(key) + limit - p.Elapsed
	if left > 0 {
		p.wake(left)
	}
	return left > 0
}

// stopsBefore reports whether s must stop before other. There is no order if a revision has reversed their dependency.
func (s *service) stopsBefore(other *service) bool {
	return s.dependsOn(other, map[*service]bool{}) && !other.dependsOn(s, map[*service]bool{})
}

// dependsOn reports whether a planned instance of s depends on other, directly or not.
func (s *service) dependsOn(other *service, seen map[*service]bool) bool {
	if s == nil || seen[s] {
		return false
	}
	seen[s] = true
	leadsThere := func(d workload.Dependency) bool {
		return d.Service == other.name || s.app.byName[d.Service].dependsOn(other, seen)
	}
	return s.has(func(it *item) bool { return slices.ContainsFunc(it.DependsOn, leadsThere) })
}
