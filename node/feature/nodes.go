package feature

import (
	"context"

	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Signal changes a node's status on the leader, and commits another operation in the same transaction.
func (h *Host) Signal(ctx context.Context, term store.Term, node string, signal topology.Signal, with store.Op) error {
	atomically := func(_ context.Context, commit func(...store.Op) (int64, error)) (int64, error) { return commit(with) }
	if err := h.master.SignalInTerm(store.WithInterceptor(ctx, atomically), term, node, signal); err != nil {
		return err
	}
	return h.Fresh(ctx)
}

// Upgrading reports whether an upgrade is running, or a node is still installing a release.
func (h *Host) Upgrading() bool {
	u, _ := h.master.Upgrades().Upgrade() // zero if there is none
	_, installing := u.Installing()
	return installing || u.State == workload.UpgradeRunning
}

// Usage returns this master's usage history.
func (h *Host) Usage() *usage.History { return h.master.Usage() }

// Self returns the ID of this master's node.
func (h *Host) Self() string { return h.master.Self() }
