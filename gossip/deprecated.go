package gossip

import (
	"context"
	"net/netip"
)

// Hail pings a lost node.
//
// Deprecated: Use [Mesh.PingOnce].
func (m *Mesh) Hail(ctx context.Context, id string, addr netip.AddrPort) error {
	return m.PingOnce(ctx, id, addr)
}
