package apps

import (
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// verdict is AppStatus.Judge, corrected by what only a master knows.
func (m *Manager) verdict(
	record workload.AppRecord,
	rollout workload.Rollout,
	s workload.AppStatus,
	instances []workload.InstanceStatus,
) workload.Verdict {
	resumes := func(i workload.InstanceStatus) bool { return m.resumes(record, i) }
	untried := func(i workload.InstanceStatus) bool {
		settled := i.Ready() || i.Halted || i.Completed || i.State == workload.StateLost
		return i.Revision == s.Revision && !settled
	}
	lost := func(i workload.InstanceStatus) bool { return i.State == workload.StateLost }
	now := m.opts.Now()
	v, _ := s.Judge(instances, now)
	switch {
	case returnWait(s, now) > 0 && slices.ContainsFunc(instances, lost):
		return workload.VerdictPending
	case s.State == workload.AppDegraded && slices.ContainsFunc(instances, resumes):
		return workload.VerdictPending // the others may be failing for want of it
	case s.State == workload.AppRunning && s.Running != s.Revision && slices.ContainsFunc(instances, untried):
		return workload.VerdictPending // its node has returned, and the next schedule resumes the update
	case v == workload.VerdictRolledBack && !rollout.WentBack(record):
		return workload.VerdictDegraded // the revision has not run yet, for example because its node is drained
	}
	return v
}

// resumes reports whether an instance is stopped only because its node has yet to get the plan that starts it.
func (m *Manager) resumes(record workload.AppRecord, i workload.InstanceStatus) bool {
	stoppedByPlan := i.State == workload.StateStopped && i.StopMark != 0 && !i.Completed
	if !stoppedByPlan || i.Why().Code != "" || record.Stops(i.Service) {
		return false
	}
	plan, _ := m.opts.Plans.Get(i.Node)
	return slices.ContainsFunc(plan.Value.Instances, func(p workload.Instance) bool {
		return p.ID == i.ID && p.Wait == ""
	})
}

// returnWait returns how much longer a degraded app's verdict may wait for a lost node. The first report of a node that
// returns can end the rollout while the node still counts as lost, and before this master knows of its session.
func returnWait(s workload.AppStatus, now time.Time) time.Duration {
	if s.State != workload.AppDegraded {
		return 0
	}
	return max(0, returnTime-now.Sub(s.Since).Abs())
}

// confirmedOverview is like Overview, but lets the mirrors catch up before it returns a verdict that ends a command.
// They advance independently, so the plan that starts an instance again can arrive before the report of its stop.
// The previous run would then pass for the new one. before is the result of the last call.
func (m *Manager) confirmedOverview(
	ctx context.Context,
	before []workload.AppStatus,
) ([]workload.AppStatus, []workload.InstanceStatus) {
	unconfirmed := map[string]workload.AppStatus{}
	for _, s := range before {
		unconfirmed[s.Name] = s
	}
	for { // each repetition confirms at least one app
		apps, instances := m.Overview()
		settles := false
		for _, s := range apps {
			last, ok := unconfirmed[s.Name]
			awaited := last.Verdict == workload.VerdictPending || last.Generation != s.Generation
			if ok && awaited && s.Verdict != workload.VerdictPending {
				settles = true
				delete(unconfirmed, s.Name)
			}
		}
		if !settles {
			return apps, instances
		}
		if err := m.opts.Fresh(ctx); err != nil { // without a quorum, the mirrors are all that is known
			return m.Overview()
		}
	}
}
