package paths

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// punchTime is how long two nodes behind different NATs attempt hole punching. If the route was open before, the
	// first sign of success may be the peer's next keepalive. punchEvery is the polling interval.
	punchTime  = 30 * time.Second
	punchEvery = 500 * time.Millisecond
)

// Run maintains the routes of a node behind NAT until ctx is canceled. It reopens tunnels that other nodes have lost,
// and finds direct routes to other nodes behind NAT.
func (p *Paths) Run(ctx context.Context) error {
	for {
		ask := true
		select {
		case <-p.changed:
		case <-p.found: // another node sent the request
			ask = false
		case <-ctx.Done():
			return nil
		}
		view := p.opts.View()
		plan := p.opts.Plan()
		if !BehindNAT(view, p.opts.Self.ID) || plan.Slot == 0 {
			if p.setDirect(map[string]netip.AddrPort{}) {
				p.opts.Refresh()
			}
			continue
		}
		far := p.findDirectPaths(ctx, view, plan)
		if len(far) == 0 {
			continue
		}
		if ask {
			p.requestEndpoints(ctx, far)
		}
		p.punch(ctx, plan, far)
	}
}

// findDirectPaths updates the direct routes. It returns the other nodes behind NAT that have none.
func (p *Paths) findDirectPaths(
	ctx context.Context, view workload.View, plan workload.ClusterNetwork,
) (far []topology.Node) {
	slots := map[string]int{}
	for _, n := range plan.Nodes {
		slots[n.ID] = n.Slot
	}
	var open, routed []topology.Node
	routes := map[string]netip.AddrPort{}
	for _, n := range view.Nodes {
		switch at, direct := p.address(n.ID); {
		case n.ID == p.opts.Self.ID || slots[n.ID] == 0:
		case n.Lost() && direct: // the same route will probably work when it returns
			routes[n.ID] = at
		case n.Lost():
		case n.TunnelIP == "":
			open = append(open, n)
		default:
			routed = append(routed, n)
		}
	}
	answers := func(n topology.Node) bool { return network.Probe(ctx, plan.Range, slots[n.ID]).Loss < 100 }
	if len(filterNodes(open, answers)) < len(open) {
		p.opts.Renew()
	}
	for _, n := range filterNodes(routed, func(n topology.Node) bool {
		if _, direct := p.address(n.ID); direct && answers(n) {
			return true
		}
		n.TunnelIP = ""
		if p.opts.Mesh.PingOnce(ctx, n.ID, n.GossipAddress()) != nil {
			return false
		}
		p.addCandidate(n.ID, netip.AddrPortFrom(n.GossipAddress().Addr(), config.TunnelPort))
		return true
	}) {
		routes[n.ID], _ = p.address(n.ID)
	}
	if p.setDirect(routes) {
		p.opts.Refresh()
	}
	return slices.DeleteFunc(routed, func(n topology.Node) bool { _, direct := routes[n.ID]; return direct })
}

// filterNodes returns the nodes that satisfy is, checking them concurrently.
func filterNodes(nodes []topology.Node, is func(topology.Node) bool) []topology.Node {
	found := concurrently(nodes, is)
	var out []topology.Node
	for i, n := range nodes {
		if found[i] {
			out = append(out, n)
		}
	}
	return out
}

// concurrently calls f for all items in parallel and returns the results in the same order.
func concurrently[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var all sync.WaitGroup
	for i, item := range items {
		all.Go(func() { results[i] = f(item) })
	}
	all.Wait()
	return results
}

// punch performs NAT hole punching. Each node sends to the address at which a relay sees the other's tunnel, and most
// routers then accept packets from that address as replies. If it fails, traffic stays on the relay.
func (p *Paths) punch(ctx context.Context, plan workload.ClusterNetwork, far []topology.Node) {
	before, err := tunnel.Device(rules.Tunnel)
	if err != nil { // the tunnel is being recreated
		return
	}
	late := time.After(punchTime)
	poll := time.NewTicker(punchEvery)
	defer poll.Stop()
	for p.opts.Refresh(); len(far) > 0; {
		select {
		case <-p.found:
			p.opts.Refresh()
		case <-poll.C:
			now, err := tunnel.Device(rules.Tunnel)
			if err != nil {
				return
			}
			far = slices.DeleteFunc(far, func(n topology.Node) bool {
				return tunnel.Heard(before, now, keyOf(plan, n.ID)) && p.pathOpened(n)
			})
		case <-p.changed: // start over
			p.Changed()
			return
		case <-late:
			p.dropCandidates()
			p.opts.Refresh()
			return
		case <-ctx.Done():
			return
		}
	}
}

// pathOpened makes a node's candidate address its direct route, and reports whether it had one.
func (p *Paths) pathOpened(n topology.Node) bool {
	at, _ := p.address(n.ID)
	if !at.IsValid() {
		return false
	}
	p.opts.Logger.Info("opened direct route through NAT", "node", n.Name, "address", at)
	p.mu.Lock()
	p.direct[n.ID] = at
	p.mu.Unlock()
	p.opts.Refresh()
	return true
}

// address returns a node's tunnel address and whether it is confirmed.
func (p *Paths) address(id string) (at netip.AddrPort, direct bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at, direct = p.direct[id]; !direct {
		at = p.tried[id]
	}
	return at, direct
}

// addCandidate records an address at which a node may be reachable.
func (p *Paths) addCandidate(id string, at netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.direct[id]; !known {
		p.tried[id] = at
		wake.Up(p.found)
	}
}

// setDirect replaces the direct routes and reports whether they changed.
func (p *Paths) setDirect(direct map[string]netip.AddrPort) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed = !maps.Equal(p.direct, direct)
	p.direct = direct
	return changed
}

func (p *Paths) dropCandidates() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.tried)
}
