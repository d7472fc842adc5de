package feature

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Signal changes a node's status on the leader, and commits a write in the same transaction.
func (h *Host) Signal(
	ctx context.Context, w records.Writer, node string, signal topology.Signal, with records.Write,
) error {
	ops, err := w.Ops(ctx, with)
	if err != nil {
		return err
	}
	if err := h.master.SignalWith(ctx, node, signal, ops...); err != nil {
		return err
	}
	return h.Fresh(ctx)
}

// Usage returns this master's usage history.
func (h *Host) Usage() *usage.History { return h.master.Usage() }

// Self returns the ID of this master's node.
func (h *Host) Self() string { return h.master.Self() }

// Masters returns the nodes with the master role, regardless of their status.
func (h *Host) Masters() []topology.Node {
	return slices.DeleteFunc(h.master.Nodes(), func(n topology.Node) bool { return n.Role != topology.RoleMaster })
}

// PlanOf returns the plan of the node with the given ID. It must not be modified.
func (h *Host) PlanOf(node string) workload.Plan { return h.master.PlanOf(node) }

// ReportOf returns the last report of the node with the given ID. It must not be modified.
func (h *Host) ReportOf(node string) workload.Report { return h.master.ReportOf(node) }

// Topology returns the cluster. Its ID is empty if its record is unreadable.
func (h *Host) Topology() topology.ClusterTopology { return h.master.Topology() }

// TopologyChanged announces that a related cluster has joined, left, connected or disconnected.
func (h *Host) TopologyChanged() { h.master.TopologyChanged() }

// JoinToken returns a stored join token, and the operation that deletes it unless it has changed.
func (h *Host) JoinToken(ctx context.Context, id string) (_ auth.JoinRecord, spend store.Op, _ error) {
	return h.master.JoinToken(ctx, id)
}
