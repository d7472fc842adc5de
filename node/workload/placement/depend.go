package placement

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// startOrder returns the instance's Hold and NoWait.
func (p *planner) startOrder(it *item) (hold string, noWait bool) {
	if len(it.DependsOn) == 0 || it.slot.service.app.Record.Stops(it.Service) || it.started() {
		return "", false
	}
	if it.NoWait {
		return "", true
	}
	hold = p.hold(it)
	if (it.added || hold != "") && p.replaces(it) {
		return "", true
	}
	if hold == "" && it.metElsewhere() {
		return "", true
	}
	return hold, false
}

// started reports whether the instance is past waiting for its dependencies.
func (it *item) started() bool {
	st := it.status
	hasCrashed := st.Container != "" && st.Failures > 0
	return st.State.Runs() || st.State == workload.StateIdle || st.Completed || hasCrashed
}

// replaces reports whether the instance replaces an identical one that has run. It is false for a job that others wait
// for, which would only fail without its dependencies.
func (p *planner) replaces(it *item) bool {
	s := it.slot.service
	if s.awaitedJob() {
		return false
	}
	identical := func(i workload.Instance) bool { return i.ID == it.ID }
	for _, b := range p.boards {
		if b != it.board && b.Statuses[it.ID].Container != "" && slices.ContainsFunc(b.Assigned, identical) {
			return true
		}
	}
	// A removed node leaves no report, but everything in the good revision has run.
	if s.good == nil || s.changed {
		return false
	}
	slotExisted := s.def.Mode == workload.ModeReplicated && s.def.Replicas <= s.good.Replicas
	return slotExisted && it.Spec.Restart.Policy != workload.RestartNo
}

// awaitedJob reports whether another service waits for this one to complete.
func (s *service) awaitedJob() bool {
	return slices.ContainsFunc(s.app.services, func(o *service) bool {
		return slices.ContainsFunc(o.def.DependsOn, func(d workload.Dependency) bool {
			return d.Service == s.name && d.Condition == workload.ConditionCompleted
		})
	})
}

// metElsewhere reports whether the instance is waiting only for local replicas of services that are ready on other
// nodes.
func (it *item) metElsewhere() bool {
	if it.status.State != workload.StatePending {
		return false
	}
	found := false
	for _, d := range it.DependsOn {
		on := it.slot.service.app.byName[d.Service]
		local := func(x *item) bool { return x.board == it.board }
		ready := func(x *item) bool { return x.want && x.board.Returning == 0 && x.meets(d.Condition) }
		switch {
		case on == nil, !on.has(local), on.has(func(x *item) bool { return local(x) && ready(x) }):
		case d.Condition != workload.ConditionCompleted && on.has(ready):
			found = true
		default:
			return false
		}
	}
	return found
}

// neverHealthy returns why the instance would wait forever for a dependency to be healthy, or the zero Text.
// Only the node knows whether the image has a health check.
func (it *item) neverHealthy() workload.Text {
	if it.status.State != workload.StatePending || it.NoWait || it.started() {
		return workload.Text{}
	}
	unchecked := func(x *item) bool {
		return x.want && x.status.State == workload.StateRunning && x.status.HealthyWithin != nil && !x.hasHealthCheck()
	}
	exited := func(x *item) bool { return x.want && x.finished() && x.status.Completed }
	for _, d := range it.DependsOn {
		switch on := it.slot.service.app.byName[d.Service]; {
		case d.Condition != workload.ConditionHealthy || d.Optional || on == nil:
		case on.has(unchecked):
			return workload.Say("its dependency ", on.name,
				" has no health check: add one, or use the condition service_started")
		case on.has(exited) && !on.has(func(x *item) bool { return !exited(x) }):
			return workload.Say("its dependency ", on.name,
				" has exited: for a job, use the condition service_completed_successfully")
		}
	}
	return workload.Text{}
}

// missing returns the instance's Missing. It is empty for most instances, so that an outage does not rewrite the plans
// of clients that tolerate it.
func (it *item) missing() []string {
	if it.status.Failures > 0 && !it.toStop() {
		return it.dependenciesDown()
	}
	if it.activeJob() {
		return it.unmetElsewhere()
	}
	return nil
}

// unmetElsewhere returns the dependencies on other nodes that do not satisfy their conditions, or are about to stop.
// It omits an optional dependency that has failed.
func (it *item) unmetElsewhere() []string {
	var names []string
	remote := it.awaits()
	for _, d := range it.DependsOn {
		if !slices.Contains(remote, d.Service) {
			continue
		}
		on := it.slot.service.app.byName[d.Service]
		met := on.has(func(x *item) bool { return x.meets(d.Condition) && !x.toStop() && !x.stillStopping() })
		skipped := d.Optional && !on.mayMeet(d.Condition)
		if !met && !skipped {
			names = append(names, d.Service)
		}
	}
	return names
}

// dependenciesDown returns the instance's direct and indirect dependencies that do not serve, in sorted order.
func (it *item) dependenciesDown() []string {
	var out []string
	seen := map[string]bool{}
	for queue := slices.Clone(it.DependsOn); len(queue) > 0; queue = queue[1:] {
		on := it.slot.service.app.byName[queue[0].Service]
		if on == nil || seen[on.name] {
			continue
		}
		seen[on.name] = true
		queue = append(queue, on.def.DependsOn...)
		if !on.has(func(x *item) bool { return x.serves() || x.finished() }) {
			out = append(out, on.name)
		}
	}
	slices.Sort(out)
	return out
}

// hold returns the dependency on other nodes that an instance must wait for before its container is created, or "". The
// node handles local dependencies itself.
func (p *planner) hold(it *item) string {
	s := it.slot.service
	if it.status.Container != "" {
		return ""
	}
	for _, d := range it.DependsOn {
		on := s.app.byName[d.Service]
		if on == nil || on.gone || len(on.wanted) == 0 {
			continue
		}
		why := on.unmet(d.Condition, it.board)
		if why != "" && (!d.Optional || p.awaitsOptional(it, on, d.Condition)) {
			return why
		}
	}
	return ""
}

// awaitsOptional reports whether the instance still waits for a dependency with `required: false`. The time of a pull
// does not count.
func (p *planner) awaitsOptional(it *item, on *service, c workload.Condition) bool {
	if !on.mayMeet(c) {
		return false
	}
	pulls := func(x *item) bool { return !x.board.Lost && x.status.State == workload.StatePulling }
	return on.has(pulls) || p.within(it.tryKey()+" awaits "+on.name, workload.DependencyTimeout)
}

// mayMeet reports whether an instance of s may still satisfy c. Like Compose, a dependent skips an optional dependency
// that has failed.
func (s *service) mayMeet(c workload.Condition) bool {
	return s.has(func(it *item) bool {
		st := it.status
		switch {
		case it.board.Lost, it.parked(), st.State == workload.StateFailed:
			return false
		case c == workload.ConditionCompleted:
			return true
		case st.Failures > 0, st.State == workload.StateUnhealthy, it.finished():
			return false
		}
		unchecked := st.State == workload.StateRunning && st.HealthyWithin != nil && !it.hasHealthCheck()
		return c != workload.ConditionHealthy || !unchecked
	})
}

// awaits returns the instance's Awaits. It does not depend on the dependencies' health, because the plan must still be
// right after a power cut.
func (it *item) awaits() []string {
	var names []string
	for _, d := range it.DependsOn {
		on := it.slot.service.app.byName[d.Service]
		if on == nil || on.stopped() || d.Condition == workload.ConditionCompleted {
			continue
		}
		local := on.has(func(x *item) bool { return x.board == it.board })
		starts := on.has(func(x *item) bool {
			return x.Gate == "" && !x.status.Completed && x.status.State != workload.StateFailed
		})
		if starts && !local {
			names = append(names, on.name)
		}
	}
	return names
}

// unmet returns why s does not satisfy c for a dependent on the node here, or "". One started or healthy instance is
// enough, but completion requires all instances.
func (s *service) unmet(c workload.Condition, here *board) string {
	var total, met, local int
	var open *item
	for _, sl := range s.wanted {
		for _, it := range sl.items {
			if c == workload.ConditionCompleted && !it.want {
				continue
			}
			total++
			if it.board == here {
				local++
			}
			if it.meets(c) {
				met++
			} else if open == nil && it.board != here {
				open = it
			}
		}
	}
	switch {
	case total == 0:
		return fmt.Sprintf("waiting for %s to be scheduled", s.name)
	case c == workload.ConditionCompleted && open != nil:
		return fmt.Sprintf("waiting for %s on %s to complete", s.name, open.board.Node.Name)
	case c == workload.ConditionCompleted || met > 0 || local > 0:
		return ""
	}
	word := "start"
	if c == workload.ConditionHealthy {
		word = "be healthy"
	}
	return fmt.Sprintf("waiting for %s on %s to %s", s.name, open.board.Node.Name, word)
}

// meets reports whether the instance is known to satisfy c.
func (it *item) meets(c workload.Condition) bool {
	if !it.known || it.added {
		return false
	}
	st := it.status
	switch c {
	case workload.ConditionCompleted:
		ran := st.Container != "" || st.Completed
		return st.State == workload.StateStopped && st.ExitCode == 0 && ran && !it.interrupted()
	case workload.ConditionHealthy:
		return !it.board.Lost && (st.State == workload.StateHealthy || st.State == workload.StateIdle)
	}
	started := []workload.InstanceState{
		workload.StateRunning,
		workload.StateHealthy,
		workload.StateUnhealthy,
		workload.StateIdle,
	}
	return !it.board.Lost && (slices.Contains(started, st.State) || it.finished())
}
