package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// postpones reports whether the app's instances keep running although the data is not prepared for its update. The
// instances of a failed revision never do.
func (data dataState) postpones(a *app) bool {
	return data.postponed && a.rollout.State == workload.RolloutUpdating && !data.preparedFor(a.def.Revision)
}

// awaitsSnapshot reports whether some of the app's data is not prepared for its update. That holds back all its
// services, because one that mounts nothing can still migrate the tables of a database.
func (p *planner) awaitsSnapshot(a *app) bool {
	if a.rollout.State != workload.RolloutUpdating {
		return false
	}
	return slices.ContainsFunc(a.services, func(s *service) bool {
		return p.dataStateOf(s, s.def.Spec, a.def.Volumes).postpones(a)
	})
}

// postponed reports whether the app's data keeps the service from being updated, and fails the update if that will
// not change.
func (p *planner) postponed(s *service) bool {
	a := s.app
	data := p.dataStateOf(s, s.def.Spec, a.def.Volumes)
	if data.failure == "" || a.rollout.State != workload.RolloutUpdating {
		return p.awaitsSnapshot(a)
	}
	converts := s.good != nil && slices.ContainsFunc(s.def.Spec.Mounts, a.converts)
	switch {
	case converts && (data.wait != "" || !s.changed):
		// Only the good revision can use the unconverted data, so a pause would leave the service without any.
		p.blame(s)
		p.enter(a, workload.RolloutRollingBack, workload.Say(data.failure), nil)
	case !s.changed && !data.postpones(a):
		return false
	case !p.fail(s, workload.Say(data.failure), nil): // there is nothing to continue with
		p.enter(a, workload.RolloutPaused, workload.Say(data.failure), nil)
	}
	a.failed = true
	p.wake(0)
	return true
}

// preparing reports whether a rollout waits for the service's protected data to be set up, or for its snapshot.
func (p *planner) preparing(s *service) bool {
	data := p.dataStateOf(s, s.def.Spec, s.app.def.Volumes)
	if s.changed && p.awaitsSnapshot(s.app) {
		return true
	}
	return s.app.moving() && (data.unprepared || !data.preparedFor(s.app.def.Revision))
}

// converts reports whether the wanted revision adds or removes the copies of a mount. The app must have a good
// revision.
func (a *app) converts(m workload.Mount) bool {
	return (a.Good.Protections[m.Source].Copies == nil) != (a.Wanted.Protections[m.Source].Copies == nil)
}
