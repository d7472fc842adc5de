package apps

// firstRevision returns the Revision and FirstRevision for the record of a new app. Its revisions follow those that a
// removed app of the same name has left in a rollout, a plan or a report, so that none of these applies to the new app.
func (m *Manager) firstRevision(name string) (revision, first int) {
	rollout, _ := m.rollouts.Get(name)
	last := max(rollout.Value.Revision, rollout.Value.Good)
	for _, n := range m.opts.Nodes.All() {
		plan, _ := m.opts.Plans.Get(n.Key)
		for _, i := range plan.Value.Instances {
			if i.App == name {
				last = max(last, i.Revision)
			}
		}
		report, _ := m.opts.Reports.Get(n.Key)
		for _, i := range report.Value.Instances {
			// After a restore, a deploy is meant to adopt the containers of a contested node.
			if i.App == name && !m.opts.Contested(n.Key) {
				last = max(last, i.Revision, 1) // a node that has restarted may not know the revision
			}
		}
	}
	if last == 0 {
		return 1, 0
	}
	return last + 1, last + 1
}
