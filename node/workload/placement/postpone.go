package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// postpones reports whether the app's instances keep running although the data is not prepared for its update. The
// instances of a failed revision never do.
func (l lodging) postpones(a *app) bool {
	return l.postponed && a.rollout.State == workload.RolloutUpdating && !l.preparedFor(a.def.Revision)
}

// postponed reports whether the service's data keeps it from being updated, and fails the update if that will not
// change.
func (p *planner) postponed(s *service) bool {
	a := s.app
	l := p.lodge(s, s.def.Spec, a.def.Volumes)
	if l.failure == "" || a.rollout.State != workload.RolloutUpdating {
		return l.postpones(a)
	}
	converts := s.good != nil && slices.ContainsFunc(s.def.Spec.Mounts, a.converts)
	switch {
	case converts && (l.wait != "" || !s.changed):
		// Only the good revision can use the unconverted data, so a pause would leave the service without any.
		p.blame(s)
		p.enter(a, workload.RolloutRollingBack, workload.Say(l.failure), nil)
	case !s.changed && !l.postpones(a):
		return false
	case !p.fail(s, workload.Say(l.failure), nil): // there is nothing to continue with
		p.enter(a, workload.RolloutPaused, workload.Say(l.failure), nil)
	}
	a.failed = true
	p.wake(0)
	return true
}

// preparing reports whether a rollout waits for the service's protected data to be set up, or for its snapshot.
func (p *planner) preparing(s *service) bool {
	l := p.lodge(s, s.def.Spec, s.app.def.Volumes)
	return s.app.moving() && (l.unprepared || !l.preparedFor(s.app.def.Revision))
}

// converts reports whether the wanted revision adds or removes the copies of a mount. The app must have a good
// revision.
func (a *app) converts(m workload.Mount) bool {
	return (a.Good.Protections[m.Source].Copies == nil) != (a.Wanted.Protections[m.Source].Copies == nil)
}
