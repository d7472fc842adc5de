package master

import (
	"context"
	"fmt"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Secrets returns the secrets that all masters share, for a new master.
func (m *Master) Secrets(ctx context.Context, master string) (workload.Secrets, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return workload.Secrets{}, fmt.Errorf("fetch the masters' secrets: %w", err)
	}
	return m.opts.Secrets()
}

// TakeSeat adds a master to the store's members and returns the peer addresses of the other members. lost is true if
// the master was a member but has lost its data.
func (m *Master) TakeSeat(ctx context.Context, master, peerAddress string, lost bool) ([]string, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return nil, fmt.Errorf("add store member: %w", err)
	}
	return m.members.AddMember(ctx, master, peerAddress, lost)
}

// requireMaster returns an error unless the node is currently a master, regardless of its certificate.
func (m *Master) requireMaster(ctx context.Context, id string) error {
	n, err := m.member(ctx, id)
	if err != nil {
		return err
	}
	if n.Role != topology.RoleMaster {
		return fmt.Errorf("%w: node %s is not a master", auth.ErrDenied, n.Name)
	}
	return nil
}
