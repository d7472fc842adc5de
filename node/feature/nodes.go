package feature

import (
	"context"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Signal changes a node's status on the leader, and commits a write in the same transaction.
func (h *Host) Signal(ctx context.Context, w records.Writer, node string, signal topology.Signal, with records.Write) error {
	ops, err := w.Ops(ctx, with)
	if err != nil {
		return err
	}
	if err := h.master.SignalWith(ctx, node, signal, ops...); err != nil {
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
