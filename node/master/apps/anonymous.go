package apps

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	// adoptionTimeout limits how long a change waits for an adoption, and adoptionPoll is how often it checks.
	adoptionTimeout = 20 * time.Second
	adoptionPoll    = 100 * time.Millisecond
)

// awaitAdoption lets a revision that adopts an anonymous volume become the good one before another replaces it. If that
// one failed, the service would otherwise return to the anonymous volume, without the writes since the copy.
func (m *Manager) awaitAdoption(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, adoptionTimeout)
	defer cancel()
	for m.adopting(name) && wake.Sleep(ctx, adoptionPoll) {
	}
}

func (m *Manager) adopting(name string) bool {
	current, _ := m.currentRevision(name) // zero for a new app
	record, _ := m.apps.Get(name)
	rollout, _ := m.rollouts.Get(name)
	unfinished := rollout.Value.Revision != current.Revision || rollout.Value.State == workload.RolloutUpdating
	return current.By == workload.AdoptedBy && !record.Value.Stopped && unfinished
}
