package paths

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Options configures Paths. All fields are required.
type Options struct {
	Self topology.Node // ID and name of this node
	Mesh *mesh.Mesh
	View func() workload.View
	Plan func() workload.ClusterNetwork
	// Refresh is called when the route to a node may have changed. Renew is called to reopen the tunnels to all other
	// nodes.
	Refresh, Renew func()
	// Reset is called to start a new session with a node. silent reports that the node did not answer in the old one.
	Reset func(node string, silent bool)
	// Warn raises the alert for tunnels that lose every packet, or resolves it if message is empty.
	Warn   func(message, hint string)
	Logger *slog.Logger
}

// Paths tracks the route to each other node: direct, through NAT, or relayed. A node behind NAT is not reachable at its
// own address, so other nodes use the tunnel that it opens to them.
type Paths struct {
	opts Options
	// changed signals that routes may have changed, and found that a candidate address has arrived. Both have capacity
	// 1.
	changed, found chan struct{}
	// passing is a semaphore for the messages being relayed.
	passing chan struct{}
	runs    runs

	mu sync.Mutex
	// direct holds the nodes that are reachable without a relay, on the LAN or through both NATs. tried holds
	// unconfirmed candidate addresses.
	direct, tried map[string]netip.AddrPort
	// relayed holds the nodes to which Send has used a relay since the last call of Relayed.
	relayed []string
}

// New returns a Paths. Call Run and Watch to start it.
func New(o Options) *Paths {
	return &Paths{
		opts:    o,
		changed: make(chan struct{}, 1),
		found:   make(chan struct{}, 1),
		passing: make(chan struct{}, maxPassed),
		runs:    newRuns(time.Now()),
		direct:  map[string]netip.AddrPort{},
		tried:   map[string]netip.AddrPort{},
	}
}

// BehindNAT reports whether a node is reachable only through tunnels that it opens.
func BehindNAT(v workload.View, id string) bool {
	return slices.ContainsFunc(v.Nodes, func(n topology.Node) bool { return n.ID == id && n.TunnelIP != "" })
}

// Changed triggers route discovery. Call it when nodes have joined or their reachability has changed.
func (p *Paths) Changed() { wake.Up(p.changed) }

// TunnelAddress returns another node's tunnel address according to the mesh or, failing that, the masters' last view.
// It may be the zero value for a node behind NAT.
func (p *Paths) TunnelAddress(id string) netip.AddrPort {
	view := p.opts.View()
	if BehindNAT(view, id) {
		at, _ := p.address(id)
		return at
	}
	plan := p.opts.Plan()
	for _, m := range p.opts.Mesh.Members() {
		if m.ID == id && m.State == gossip.Alive && (plan.Slot == 0 || !plan.Range.Contains(m.Addr.Addr())) {
			return netip.AddrPortFrom(m.Addr.Addr(), config.TunnelPort)
		}
	}
	for _, n := range view.Nodes {
		if a, err := netip.ParseAddr(n.IP); n.ID == id && err == nil {
			return netip.AddrPortFrom(a, config.TunnelPort)
		}
	}
	return netip.AddrPort{}
}

// Probe checks whether another node's daemon responds, or at least its kernel, which keeps routing to its containers
// while the daemon is stopped or stalled.
func (p *Paths) Probe(ctx context.Context, id string) endpoints.State {
	knocking, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan bool, 1)
	go func() { answered <- network.Knock(knocking, p.opts.Plan(), id) }()
	state := p.probeDaemon(ctx, id)
	// The mesh is inconclusive while this node is stalled, and for a node that was lost before this daemon started.
	isLost := func(n topology.Node) bool { return n.ID == id && n.Lost() }
	lost := state == endpoints.Draining && slices.ContainsFunc(p.opts.View().Nodes, isLost)
	if !lost {
		cancel() // the kernel has had as much time as the daemon
	}
	if !<-answered && (state == endpoints.Down || lost) {
		return endpoints.Unreachable
	}
	return state
}

func (p *Paths) probeDaemon(ctx context.Context, id string) endpoints.State {
	for _, m := range p.opts.Mesh.Members() {
		if m.ID != id {
			continue
		}
		hasID := func(n topology.Node) bool { return n.ID == id }
		if m.State != gossip.Alive && !slices.ContainsFunc(p.opts.View().Nodes, hasID) {
			return endpoints.Down // it has left the cluster
		}
		err := p.opts.Mesh.Reach(ctx, id, m.Addr)
		switch {
		case err == nil:
			return endpoints.Ready
		case errors.Is(err, gossip.ErrDegraded) && p.Relay(id) != "":
			return endpoints.Ready
		case errors.Is(err, gossip.ErrUnreachable), errors.Is(err, gossip.ErrDegraded):
			return endpoints.Down
		}
		break
	}
	return endpoints.Draining
}

// Relay returns the node that relays traffic to the given node while the direct link is down. It returns "" if the link
// works or no relay exists. It picks the first node that both ends can reach, so that both choose the same one.
func (p *Paths) Relay(id string) string {
	_, direct := p.address(id)
	return chooseRelay(p.opts.Self.ID, id, direct, p.opts.View(), p.opts.Mesh.Links(), p.opts.Mesh.Members)
}

// chooseRelay implements Relay. direct reports whether two ends that are both behind NAT have a direct route.
//
// The choice may depend only on what both ends know, because WireGuard drops packets that arrive by another route than
// the one it sends on. Only the two nodes know whether they have a route through both NATs, so no leg uses one.
func chooseRelay(
	self, id string, direct bool, view workload.View, links []gossip.Link, members func() []gossip.Member,
) string {
	hidden := func(a, b string) bool { return BehindNAT(view, a) && BehindNAT(view, b) }
	works := func(a, b string) bool {
		return !hidden(a, b) &&
			!slices.Contains(links, gossip.Link{From: a, To: b}) &&
			!slices.Contains(links, gossip.Link{From: b, To: a})
	}
	if works(self, id) || direct && hidden(self, id) {
		return ""
	}
	for _, m := range members() { // sorted by ID
		candidate := m.State == gossip.Alive && m.ID != id && m.ID != self
		if candidate && works(self, m.ID) && works(m.ID, id) {
			return m.ID
		}
	}
	return ""
}
