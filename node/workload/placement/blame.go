package placement

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// blame records that a service has made its app's new revision fail.
func (p *planner) blame(s *service) {
	r := &s.app.rollout
	if r.Revision == r.Good { // only a restart has failed
		return
	}
	ran := s.has(func(it *item) bool { return it.want && it.status.Container != "" && p.failed(it).Plain != "" })
	addFailure(r, workload.RolloutFailure{Revision: r.Revision, Service: s.name, Ran: ran})
}

func addFailure(r *workload.Rollout, f workload.RolloutFailure) {
	kept := r.Failures[max(0, len(r.Failures)-workload.RevisionsKept+1):]
	r.Failures = append(slices.Clip(kept), f)
}
