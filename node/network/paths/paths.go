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

// Options of Paths. All are needed.
type Options struct {
	Self topology.Node // id and name of this node
	Mesh *mesh.Mesh
	View func() workload.View
	Plan func() workload.ClusterNetwork
	// Refresh is called when the way to a node may be another one, Renew to have the tunnels to all others
	// opened again.
	Refresh, Renew func()
	// Reset is called to start a new session with a node.
	Reset func(node string)
	// Warn raises the alert about tunnels that lose every packet, or ends it where the message is empty.
	Warn   func(message, hint string)
	Logger *slog.Logger
}

// Paths knows how this node reaches the others: directly, through the routers before them, or by way of a third node.
// Nobody reaches a node behind a router at its own address: the others use the tunnel that it opens to them.
type Paths struct {
	opts Options
	// changed: the ways may be others; capacity 1. found: an answer has come; capacity 1.
	changed, found chan struct{}
	// passing has a place for each message that is being passed on.
	passing chan struct{}
	runs    runs

	mu sync.Mutex
	// direct are those that this node reaches without a third one: on its LAN, or through both
	// routers. tried are addresses of which that is not known yet.
	direct, tried map[string]netip.AddrPort
}

// New starts nothing.
func New(o Options) *Paths {
	return &Paths{opts: o, changed: make(chan struct{}, 1), found: make(chan struct{}, 1), passing: make(chan struct{}, maxPassed), runs: newRuns(time.Now()), direct: map[string]netip.AddrPort{}, tried: map[string]netip.AddrPort{}}
}

// BehindNAT reports whether a node is reached only by the tunnels that it opens.
func BehindNAT(v workload.View, id string) bool {
	return slices.ContainsFunc(v.Nodes, func(n topology.Node) bool { return n.ID == id && n.TunnelIP != "" })
}

// Changed is to be called when other nodes have come, or are reached otherwise.
func (p *Paths) Changed() { wake.Up(p.changed) }

// TunnelAddress is where another node's tunnel listens: as the mesh sees the node, else as the masters
// told last. One behind a router may have none here.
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

// Probe asks whether another node's daemon answers, or at least its kernel, which keeps routing to
// its containers while the daemon is stopped or stalled.
func (p *Paths) Probe(ctx context.Context, id string) endpoints.State {
	knocking, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan bool, 1)
	go func() { answered <- network.Knock(knocking, p.opts.Plan(), id) }()
	state := p.probeDaemon(ctx, id)
	// The mesh has no verdict while this node stalls, nor on a node that was lost before this daemon started.
	lost := state == endpoints.Draining && slices.ContainsFunc(p.opts.View().Nodes, func(n topology.Node) bool { return n.ID == id && n.Lost() })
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
		if m.State != gossip.Alive && !slices.ContainsFunc(p.opts.View().Nodes, func(n topology.Node) bool { return n.ID == id }) {
			return endpoints.Down // it has left the cluster, and would be asked for ever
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

// Relay is the node by way of which another one is reached while the link to it is broken, empty
// for itself or if there is none: the first of those that both ends hear, so that both choose the
// same.
func (p *Paths) Relay(id string) string {
	links := p.opts.Mesh.Links()
	view := p.opts.View()
	broken := func(a, b string) bool {
		if BehindNAT(view, a) && BehindNAT(view, b) { // by way of a third one they hear each other
			_, direct := p.address(b)
			return a != p.opts.Self.ID || !direct
		}
		return slices.Contains(links, gossip.Link{From: a, To: b}) || slices.Contains(links, gossip.Link{From: b, To: a})
	}
	if !broken(p.opts.Self.ID, id) {
		return ""
	}
	for _, m := range p.opts.Mesh.Members() { // in the order of their ids
		if m.State == gossip.Alive && m.ID != id && m.ID != p.opts.Self.ID && !broken(p.opts.Self.ID, m.ID) && !broken(m.ID, id) {
			return m.ID
		}
	}
	return ""
}
