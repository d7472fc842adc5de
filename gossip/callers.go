package gossip

import (
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	// maxCallers limits the remembered sources of incoming streams.
	maxCallers = 16
	// callerLasts is how long a source is remembered. A node that cannot join dials again much sooner.
	callerLasts = 10 * redialEvery
)

type caller struct {
	ip netip.Addr
	at time.Time
}

func (t *transport) rememberCaller(from net.Addr) {
	tcp, ok := from.(*net.TCPAddr)
	if !ok {
		return
	}
	ip := plain(tcp.AddrPort()).Addr()
	t.mu.Lock()
	defer t.mu.Unlock()
	others := slices.DeleteFunc(t.callers, func(c caller) bool { return c.ip == ip })
	others = others[:min(len(others), maxCallers-1)]
	t.callers = slices.Insert(others, 0, caller{ip: ip, at: time.Now()})
}

// UnknownCallers returns the addresses that have connected in the last ten seconds but have no live member, such as
// that of a node with other keys. They are not authenticated.
func (m *Mesh) UnknownCallers() (unknown []netip.Addr) {
	r := m.run.Load()
	if r == nil {
		return nil
	}
	members := m.Members()
	r.wire.mu.Lock()
	defer r.wire.mu.Unlock()
	for _, c := range r.wire.callers {
		isMember := slices.ContainsFunc(members, func(o Member) bool {
			return o.State == Alive && o.Addr.Addr() == c.ip
		})
		if !isMember && time.Since(c.at) < callerLasts {
			unknown = append(unknown, c.ip)
		}
	}
	return unknown
}
