package placement

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// begin resumes the app's rollout, or starts a new one if the record's revision or restart counters have changed.
func (p *planner) begin(a *app) {
	r := a.Rollout
	want := a.Record
	if r.Revision != want.Revision || !maps.Equal(r.Turns, want.Turns) || r.State == "" {
		r = workload.Rollout{
			App:      want.Name,
			Revision: want.Revision,
			Turns:    maps.Clone(want.Turns),
			State:    workload.RolloutUpdating,
			Since:    p.Now,
		}
		if a.Good != nil { // otherwise the good revision belonged to a removed app of the same name
			r.Good = a.Rollout.Good
			r.GoodTurns = a.Rollout.GoodTurns
			r.Before = a.Rollout.Before
		}
		r.Failures = a.Rollout.Failures
		if a.Good == nil && a.Rollout.Good != 0 { // those of the removed app
			r.Failures = nil
		}
		last := &a.Rollout
		if last.State == workload.RolloutPaused && last.Revision != last.Good && last.Revision != r.Revision {
			addFailure(&r, workload.RolloutFailure{Revision: last.Revision})
		}
	}
	a.rollout = r
	if r.State == workload.RolloutPaused && want.Stopped && a.Good == nil { // starting the app is a new attempt
		p.enter(a, workload.RolloutUpdating, workload.Text{}, nil)
	}
	p.adopt(a)

	var again workload.RolloutState // the state in which a completed rollout resumes
	switch r.State {
	case workload.RolloutDone:
		again = workload.RolloutUpdating
	case workload.RolloutRolledBack:
		again = workload.RolloutRollingBack
	}
	if again != "" && !want.Stopped && (a.outdated() || p.becameEvaluable(a)) {
		p.enter(a, again, r.Why(), r.Log)
		p.adopt(a)
	}
}

// outdated reports whether a slot has only instances of another spec although no new revision was deployed. That
// happens when a node returns whose plan had no room for the new spec, or when the masters resolve a spec with another
// version of a secret.
func (a *app) outdated() bool {
	for _, s := range a.services {
		for _, sl := range s.wanted {
			if live := sl.live(); len(live) > 0 && !slices.ContainsFunc(live, func(it *item) bool { return it.want }) {
				return true
			}
		}
	}
	return false
}

// becameEvaluable reports whether the rollout finished before the revision could be evaluated, and it can be now.
func (p *planner) becameEvaluable(a *app) bool {
	r := a.rollout
	if r.State != workload.RolloutDone {
		return false
	}
	alreadyGood := r.Good == r.Revision && maps.Equal(r.GoodTurns, r.Turns)
	if alreadyGood || p.drained(a) {
		return false
	}
	return slices.ContainsFunc(a.services, func(s *service) bool { return s.changed && s.has(p.evaluable) })
}

// evaluable reports whether the instance can show that the target revision works.
func (p *planner) evaluable(it *item) bool { return it.want && (!it.idle() || p.goodInDrain(it)) }

// drained reports whether a changed service is stopped until its node leaves Maintenance. Unlike a lost node, that one
// is expected back, so the revision is evaluated then.
func (p *planner) drained(a *app) bool {
	stoppedByDrain := func(it *item) bool {
		return it.board.Node.Status == topology.StatusMaintenance && it.immovable()
	}
	return slices.ContainsFunc(a.services, func(s *service) bool {
		needsEvaluation := s.changed && !s.gone && !s.stopped()
		return needsEvaluation && !s.has(p.evaluable) && s.has(stoppedByDrain)
	})
}

// seenRunning reports whether any changed service has been seen running. It is also true if no changed service
// should run.
func (p *planner) seenRunning(a *app) bool {
	unseen := false
	for _, s := range a.services {
		if s.gone || !s.changed || len(s.wanted) == 0 {
			continue
		}
		if s.has(func(it *item) bool { return it.want && (!it.parked() || p.goodInDrain(it)) && !it.unproven() }) {
			return true
		}
		unseen = true
	}
	return !unseen
}

// live returns the slot's instances that are not idle.
func (s *slot) live() []*item {
	var out []*item
	for _, it := range s.items {
		if !it.idle() {
			out = append(out, it)
		}
	}
	return out
}

// moving reports whether an update or rollback is in progress.
func (a *app) moving() bool {
	state := a.rollout.State
	return !a.Record.Stopped && (state == workload.RolloutUpdating || state == workload.RolloutRollingBack)
}

// enter moves the rollout to a state, and replaces the reason and log of the previous one.
func (p *planner) enter(a *app, state workload.RolloutState, reason workload.Text, log []string) {
	a.rollout.State = state
	a.rollout.Log = log
	a.rollout.Since = p.Now
	a.rollout.SetWhy(reason)
	a.rollout.Stalled = ""
}

// judgeRollback marks a rollback as stalled once a slot has tried the good revision for too long. Early failures do not
// count, because other services may still run the failed revision. For the same reason, the rollback continues.
func (p *planner) judgeRollback(sl *slot) {
	s := sl.service
	a := sl.service.app
	pulls := func(s *service) bool {
		return s.has(func(it *item) bool { return it.want && !it.idle() && it.status.State == workload.StatePulling })
	}
	if a.rollout.State != workload.RolloutRollingBack || a.rollout.Stalled != "" {
		return
	}
	if p.Suspended || slices.ContainsFunc(a.services, pulls) {
		return
	}

	why := ""
	timeout := s.readyTimeout(nil)
	if sl.pending {
		why = "cannot be scheduled"
	}
	for _, it := range sl.live() {
		if it.want && !p.good(it) {
			why = "does not become ready on " + it.board.Node.Name
			timeout = it.readyTimeout()
		}
	}
	if why == "" { // the slot waits for its turn or its data
		return
	}
	for _, d := range s.def.DependsOn {
		if other := a.byName[d.Service]; other != nil && other.changed {
			timeout += other.readyTimeout(nil)
		}
	}
	if left := p.since("rollback of "+sl.roomKey()) + timeout - p.Elapsed; left > 0 {
		p.wake(left)
		return
	}
	a.rollout.Stalled = s.name + " " + sl.name + " " + why
}

// judge fails a rollout if too many of its instances have failed. Only the services that the revision changed count,
// since it is not at fault for the others.
func (p *planner) judge(a *app) {
	if a.rollout.State != workload.RolloutUpdating || a.Record.Stopped {
		return
	}
	for _, s := range a.services {
		if s.gone || !s.changed {
			continue
		}
		failures := 0
		var reason workload.Text
		var log []string
		for _, sl := range s.wanted {
			for _, it := range sl.items {
				why := p.failed(it)
				if !it.want || why.Plain == "" {
					continue
				}
				failures++
				if failures == 1 {
					reason = workload.Say(s.name, " ", sl.name, " on ", it.board.Node.Name, ": ", why)
					log = it.status.Log
				}
			}
		}
		if s.tooManyFailures(failures) && p.fail(s, reason, log) {
			p.adopt(a)
			return
		}
	}
}

// tooManyFailures reports whether the share of failed slots exceeds MaxFailureRatio.
func (s *service) tooManyFailures(failures int) bool {
	return failures > 0 && float64(failures) > s.config().MaxFailureRatio*float64(len(s.wanted))
}

// fail applies the service's failure action and reports whether that ended the update.
func (p *planner) fail(s *service, reason workload.Text, log []string) bool {
	a := s.app
	action := s.config().FailureAction
	switch {
	case action == workload.FailureContinue:
		if a.rollout.Reason == "" {
			a.rollout.SetWhy(reason)
			a.rollout.Log = log
		}
		return false
	case action == workload.FailurePause || a.Good == nil || !a.canRollBack():
		p.enter(a, workload.RolloutPaused, reason, log)
	default:
		p.blame(s)
		p.enter(a, workload.RolloutRollingBack, reason, log)
	}
	return true
}

// canRollBack reports whether the good revision differs from the failed one, so that a rollback is possible.
func (a *app) canRollBack() bool {
	return slices.ContainsFunc(a.services, func(s *service) bool { return s.changed })
}

// unplaced fails a rollout whose instances have been unschedulable for too long. The next schedule acts on the failure.
// The timeout does not run while other new instances of the app are starting, because room may be freed once they are
// ready.
func (p *planner) unplaced(a *app, sl *slot, why workload.Text) {
	s := sl.service
	if a.rollout.State != workload.RolloutUpdating || !s.changed {
		return
	}
	if p.Suspended || p.hasViable(a) || p.waitsForData(sl) || p.excused(sl) {
		return
	}
	if left := p.since(sl.roomKey()) + s.readyTimeout(nil) - p.Elapsed; left > 0 {
		p.wake(left)
		return
	}
	waiting := 0
	for _, other := range s.wanted {
		if other.pending && !p.excused(other) {
			waiting++
		}
	}
	if s.tooManyFailures(waiting) && p.fail(s, workload.Say(s.name, " ", sl.name, " cannot be scheduled: ", why), nil) {
		a.failed = true
		p.wake(0)
	}
}

// hasViable reports whether the app has new instances that may still become good.
func (p *planner) hasViable(a *app) bool {
	viable := func(it *item) bool {
		mayStart := it.want && it.board.unready() == "" && it.Instance.Hold == ""
		return mayStart && !p.good(it) && p.failed(it).Plain == ""
	}
	return slices.ContainsFunc(a.services, func(s *service) bool { return s.changed && s.has(viable) })
}

// excused reports whether the revision is not at fault when the slot's next instance cannot be placed. Either the old
// instance must leave its node or is on one that is not Ready, or the slot is empty and the good revision would not fit
// either.
func (p *planner) excused(sl *slot) bool {
	s := sl.service
	if len(sl.items) > 0 || s.good == nil {
		return slices.ContainsFunc(sl.live(), func(it *item) bool {
			return it.away != "" || it.board.Node.Status != topology.StatusReady
		})
	}
	to, _ := p.find(p.emptySlotRequest(sl, s.good, *s.app.Good))
	return to == nil
}

// finish removes the slots that the revision no longer has, once all others have settled, and completes the rollout.
func (p *planner) finish(a *app) {
	switch {
	case a.Record.Stopped, a.failed:
		return
	case a.rollout.State == workload.RolloutDone, a.rollout.State == workload.RolloutRolledBack:
		p.renewIdle(a)
		return
	case a.rollout.State == workload.RolloutRollingBack: // the others may wait for an instance that a drain has spared
		p.renewIdle(a)
	}

	settled := true
	inProgress := false
	for _, s := range a.services {
		for _, sl := range s.wanted {
			switch p.settled(sl) {
			case notYet:
				settled = false
				inProgress = true
			case nowhere:
				settled = false
			default:
				continue
			}
			p.judgeRollback(sl)
		}
	}
	if a.rollout.State == workload.RolloutUpdating && !inProgress {
		changesBefore := p.changes
		p.dropExtra(a)
		if p.changes != changesBefore && !settled {
			p.wake(0)
		}
	}
	if !settled {
		return
	}
	switch a.rollout.State {
	case workload.RolloutUpdating, workload.RolloutPaused:
		p.renewIdle(a)
		reason := a.rollout.Why()
		log := a.rollout.Log
		if a.rollout.State == workload.RolloutPaused {
			reason = workload.Text{}
			log = nil
			p.dropExtra(a)
		}
		p.enter(a, workload.RolloutDone, reason, log)
		if !p.seenRunning(a) || p.drained(a) {
			return // an untested revision must not become the rollback target
		}
		if a.rollout.Good != a.rollout.Revision {
			a.rollout.Before = a.rollout.Good
		}
		a.rollout.Good = a.rollout.Revision
		a.rollout.GoodTurns = maps.Clone(a.rollout.Turns)
	case workload.RolloutRollingBack:
		p.enter(a, workload.RolloutRolledBack, a.rollout.Why(), a.rollout.Log)
	}
}

// verdict says whether a rollout still has to wait for a slot.
type verdict int

const (
	done verdict = iota
	// nowhere means that the slot's instance cannot be placed.
	nowhere
	notYet
)

// settled returns whether a slot has reached the state that the revision wants, as far as is known.
func (p *planner) settled(sl *slot) verdict {
	s := sl.service
	if s.stopped() {
		return done
	}
	if s.changed && p.waitsForData(sl) || p.converting(sl) {
		return notYet
	}
	live := sl.live()
	if len(live) == 0 && len(sl.items) > 0 {
		back := s.app.rollout.State == workload.RolloutRollingBack // the good revision is already proven
		if s.changed && !back && slices.ContainsFunc(sl.items, (*item).unproven) {
			return notYet
		}
		return done // the node applies its plan when it is back
	}

	var fresh *item
	old := false
	for _, it := range live {
		if it.want && it.away == "" {
			fresh = it
		} else {
			old = true
		}
	}
	inGood := s.good != nil && (s.good.Mode == workload.ModeGlobal || sl.number() <= s.good.Replicas)
	switch {
	case sl.pending:
		if !s.changed || p.hasGoodTarget(live) {
			return done
		}
		if len(live) == 0 && p.tolerated(sl) {
			return done
		}
		return nowhere
	case fresh == nil:
		return notYet
	case !s.changed && !s.rewired && inGood && !old:
		return done
	case s.rewired && fresh.status.Revision != fresh.Revision:
		return notYet // its node has not applied the new networks yet
	case p.good(fresh):
		if old {
			return notYet
		}
		return done
	case p.failed(fresh).Plain != "" && s.app.rollout.State == workload.RolloutUpdating:
		return done // the update tolerates this failure
	}
	return notYet
}

// hasGoodTarget reports whether the slot has a good instance of the target revision, on a node that it would leave if
// another had room. The old instance may still exist.
func (p *planner) hasGoodTarget(live []*item) bool {
	return slices.ContainsFunc(live, func(it *item) bool { return it.want && p.good(it) })
}

// tolerated reports whether an empty slot has been unschedulable for so long that the rollout continues without it. For
// an excused slot, time under earlier revisions counts too.
func (p *planner) tolerated(sl *slot) bool {
	key := sl.roomKey()
	if p.excused(sl) {
		key = sl.key()
	}
	since, trying := p.out.Progress.Trying[key]
	left := since + sl.service.readyTimeout(nil) - p.Elapsed
	if trying && left > 0 {
		p.wake(left)
	}
	return trying && left <= 0
}

// dropExtra removes the instances of slots that the target revision does not have.
func (p *planner) dropExtra(a *app) {
	var extra []*item
	for _, s := range a.services {
		for _, sl := range s.extra {
			for _, it := range sl.items {
				it.stopping = s.removalReason(it)
				extra = append(extra, it)
			}
		}
	}
	stays := func(it *item) bool { return it.slot.service.gone && p.leavesLater(it) }
	for _, it := range slices.DeleteFunc(extra, stays) {
		p.release(it, it.stopping)
	}
}

// removalReason returns why an instance of an extra slot is removed.
func (s *service) removalReason(it *item) string {
	switch {
	case s.app.removed:
		return "the app was removed"
	case s.gone:
		return fmt.Sprintf("revision %d has no service %s", s.app.def.Revision, s.name)
	case s.def.Mode == workload.ModeGlobal:
		if why := forbids(&s.def, &it.board.Node); why != "" {
			return it.board.Node.Name + " " + why
		}
		return it.board.Node.Name + " " + it.board.lacks(&s.def)
	}
	return fmt.Sprintf("scaled to %d", s.def.Replicas)
}

// renewIdle writes the target revision into the plans of nodes that are lost or in Maintenance, which apply it when
// they are back. It also replaces displaced instances.
func (p *planner) renewIdle(a *app) {
	for _, s := range a.services {
		for _, sl := range s.wanted {
			if len(sl.items) != 1 || !sl.items[0].idle() || sl.items[0].want || sl.items[0].Wait != "" {
				continue
			}
			old := sl.items[0]
			q := request{slot: sl, def: &s.def, volumes: a.def.Volumes, instead: old, only: old.board}
			fits := old.board.collides(q).Plain == "" && (old.Displaced || old.board.shortage(q) == "")
			if !fits || forbids(&s.def, &old.board.Node) != "" || old.board.older(s.requires) != "" {
				continue
			}
			p.remove(old, "")
			i := s.instance(sl, &s.def, a.def)
			old.inherit(&i)
			i.Displaced = old.Displaced
			p.put(&item{Instance: i, board: old.board, slot: sl, want: true, def: &s.def}, old.board,
				fmt.Sprintf("revision %d, when %s is back", a.def.Revision, old.board.Node.Name))
		}
	}
}

// lastGood returns when the service's newest instance of the target revision began serving.
func (p *planner) lastGood(s *service) time.Duration {
	var last time.Duration
	for _, sl := range s.wanted {
		for _, it := range sl.items {
			if it.want && it.serves() {
				last = max(last, p.runningSince(it))
			}
		}
	}
	return last
}
