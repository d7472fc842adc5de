package apps

import (
	"slices"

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
	v, _ := s.Judge(instances, m.opts.Now())
	switch {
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
