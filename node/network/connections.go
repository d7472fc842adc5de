package network

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
)

const (
	// checkEvery is the maximum interval between checks of the tracked connections. The kernel has no event for an
	// entry that is about to expire.
	checkEvery = time.Minute
	// Each end of a connection gets up to repeats probes, repeatPause apart, because a probe may be lost and Linux
	// answers at most two per second.
	repeats     = 5
	repeatPause = time.Second
)

// ends holds a connection's addresses. client connected to dialed, and server sees the client as peer.
type ends struct{ client, dialed, server, peer netip.AddrPort }

// flow is a conntrack entry.
type flow struct {
	ends
	// connecting and open are TCP states. A half-closed connection counts as open.
	udp, connecting, open bool
	expiresIn             time.Duration
}

// segment is a probe sent to one end of a TCP connection on behalf of the other.
type segment struct{ from, to netip.AddrPort }

// schedule holds the time of a segment's next transmission and the number of transmissions left.
type schedule struct {
	next time.Time
	left int
}

// connections keeps conntrack consistent with the rules, which apply only to a connection's first packet. It deletes
// stale entries and probes both ends of TCP connections. Each end answers a probe with an ACK to the other. That renews
// the entry if the connection still works and triggers a reset if not, so no connection stays half-open.
type connections struct {
	// routed holds the endpoints that may have connections. silent marks those that were not running, and lacks those
	// that have never run.
	routed map[netip.Addr]workload.Endpoint
	silent map[netip.Addr]bool
	// before is the state of the last update, and checked the time of the last check.
	before  rules.State
	checked time.Time
	// translated holds the NAT connections that were open at the last check. They depend on their entries.
	translated map[ends]bool
	probes     map[segment]schedule
}

// update must be called after each change, and whenever a probe or a check is due.
func (c *connections) update(s rules.State, now time.Time, forget func(func(flow) bool) error) error {
	if r := c.review(s); r.urgent() || now.Sub(c.checked) >= checkEvery {
		local, err := localAddresses()
		if err != nil {
			return err
		}
		if err := c.check(r, local, now, forget); err != nil {
			return err
		}
	}
	c.remember(s)
	return c.sendProbes(now, segment.send)
}

// review holds the changes since the last update.
type review struct {
	rules.State
	// gone holds the endpoints whose connections must be closed, and back those that may have restarted.
	gone, back map[netip.Addr]bool
	// returned and newlyLost are node slots.
	returned, newlyLost []int
	// started lists the UDP ports published by Podman whose container has started.
	started []rules.HostPort
}

func (c *connections) review(s rules.State) review {
	r := review{
		State: s, gone: map[netip.Addr]bool{}, back: map[netip.Addr]bool{},
		returned:  append(without(c.before.Away, s.Away), without(c.before.Unreachable, s.Unreachable)...),
		newlyLost: without(s.Lost, c.before.Lost), started: without(s.HostUDP, c.before.HostUDP),
	}
	leads := s.Leads()
	for a, e := range c.routed {
		_, on := leads[a]
		switch runs := s.Runs(e); {
		case !runs && !on:
			r.gone[a] = true
		case runs && c.silent[a]:
			r.back[a] = true
		}
	}
	return r
}

func (r review) urgent() bool {
	return len(r.gone)+len(r.back)+len(r.returned)+len(r.newlyLost)+len(r.started) > 0
}

func without[T comparable](all, except []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return slices.Contains(except, x) })
}

func (c *connections) remember(s rules.State) {
	routed := s.Leads()
	for a, e := range c.routed {
		if _, on := routed[a]; !on && s.Runs(e) {
			routed[a] = e
		}
	}
	silent := map[netip.Addr]bool{}
	for a, e := range routed {
		// An endpoint has no connections before its first start. Any endpoint may have run before the daemon started.
		if _, ran := c.silent[a]; ran || s.Runs(e) || c.silent == nil {
			silent[a] = !s.Runs(e)
		}
	}
	c.routed = routed
	c.silent = silent
	c.before = s
}

// check deletes stale entries through forget and schedules probes. local lists this machine's addresses.
func (c *connections) check(r review, local []netip.Addr, now time.Time, forget func(func(flow) bool) error) error {
	missing := maps.Clone(c.translated)
	translated := map[ends]bool{}
	udp := r.udpTargets()
	err := forget(func(f flow) bool {
		delete(missing, f.ends)
		if f.udp && r.staleUDP(f, udp, local) {
			return true
		}
		if !r.Network.Range.Has(f.server.Addr()) {
			return false
		}
		ended := r.ended(f)
		if f.open && (ended || r.needsProbe(f)) {
			c.probe(r, f.ends, now)
		}
		if f.open && !ended && f.dialed != f.server {
			translated[f.ends] = true
		}
		return ended
	})
	if err != nil {
		return err
	}
	// Without an entry, the server's next packet would reset only the server's end.
	for e := range missing {
		c.probe(r, e, now)
	}
	c.translated = translated
	c.checked = now
	return nil
}

// ended reports whether a flow's endpoint is gone. An unanswered SYN gets no grace period, so that its next
// retransmission is refused.
func (r review) ended(f flow) bool {
	server := f.server.Addr()
	return r.gone[server] || r.inSlots(server, r.Lost) || f.connecting && r.inSlots(server, r.Unreachable)
}

// needsProbe reports whether one end may have closed unnoticed, or the entry expires soon. The kernel
// keeps an idle entry for five days, but only for five minutes after repeated ACKs without a reply.
func (r review) needsProbe(f flow) bool {
	if r.back[f.server.Addr()] || r.inSlots(f.server.Addr(), r.returned) || r.inSlots(f.client.Addr(), r.returned) {
		return true
	}
	translated := f.dialed != f.server
	return translated && f.expiresIn < 2*checkEvery
}

func (r review) inSlots(a netip.Addr, slots []int) bool {
	return slices.ContainsFunc(slots, func(slot int) bool { return r.Network.Range.OnNode(slot, a) })
}

// udpTarget is the destination of a published UDP port.
type udpTarget struct {
	service *workload.NetworkService
	port    int
}

func (r review) udpTargets() map[int]udpTarget {
	out := map[int]udpTarget{}
	for i, v := range r.Network.Services {
		for _, p := range v.Ports {
			if p.Protocol == "udp" {
				out[p.HostPort] = udpTarget{service: &r.Network.Services[i], port: p.ContainerPort}
			}
		}
	}
	return out
}

// staleUDP reports whether a UDP flow to a service or a published port no longer reaches a current instance. A steady
// sender would keep such an entry alive forever.
func (r review) staleUDP(f flow, targets map[int]udpTarget, local []netip.Addr) bool {
	to := f.dialed.Addr()
	port := int(f.dialed.Port())
	if r.gone[f.client.Addr()] { // the instance initiated the flow
		return true
	}
	if r.Network.Range.Services().Contains(to) {
		return !slices.ContainsFunc(r.Network.Services, func(v workload.NetworkService) bool {
			return r.Network.Range.Service(v.Number) == to && r.isEndpoint(v, f.server.Addr())
		})
	}
	if !slices.Contains(local, to) {
		return false
	}
	servesDNS := func(v workload.NetworkService) bool {
		return slices.ContainsFunc(v.DNS, func(p workload.PublishedPort) bool {
			return p.Protocol == "udp" && p.HostPort == port && p.HostIP == to.String()
		})
	}
	if slices.ContainsFunc(r.Network.Services, servesDNS) {
		return !slices.ContainsFunc(r.Network.Services, func(v workload.NetworkService) bool {
			return servesDNS(v) && r.isEndpoint(v, f.server.Addr())
		})
	}
	if t, ok := targets[port]; ok {
		return int(f.server.Port()) != t.port || !r.isEndpoint(*t.service, f.server.Addr())
	}
	has := func(p rules.HostPort) bool { return p.Port == port }
	return slices.ContainsFunc(r.started, has) || f.dialed == f.server && slices.ContainsFunc(r.HostUDP, has)
}

func (r review) isEndpoint(v workload.NetworkService, a netip.Addr) bool {
	return slices.ContainsFunc(v.Endpoints, func(e workload.Endpoint) bool {
		return slices.ContainsFunc(v.Networks, func(n workload.ServiceNetwork) bool {
			return r.Network.Address(e, n.Number) == a
		})
	})
}

// probe schedules probes to both ends. The client is first, because only its packets restore a deleted entry. A client
// on another node is probed by that node, which knows the dialed address.
func (c *connections) probe(r review, e ends, now time.Time) {
	if c.probes == nil {
		c.probes = map[segment]schedule{}
	}
	if client := e.client.Addr(); !r.Network.Range.Has(client) || r.Network.Range.OnNode(r.Network.Slot, client) {
		c.probes[segment{from: e.dialed, to: e.client}] = schedule{next: now, left: repeats}
	}
	c.probes[segment{from: e.peer, to: e.server}] = schedule{next: now.Add(repeatPause), left: repeats}
}

// sendProbes sends the probes that are due and returns the first error.
func (c *connections) sendProbes(now time.Time, send func(segment) error) (err error) {
	for probe, due := range c.probes {
		if due.next.After(now) {
			continue
		}
		if failed := send(probe); failed != nil {
			err = cmp.Or(err, fmt.Errorf("cannot probe the connection from %s to %s: %w", probe.from, probe.to, failed))
		}
		c.probes[probe] = schedule{next: now.Add(repeatPause), left: due.left - 1}
		if due.left == 1 {
			delete(c.probes, probe)
		}
	}
	return err
}

// localAddresses returns this machine's addresses on which the rules serve published ports.
func localAddresses() ([]netip.Addr, error) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("cannot list local addresses: %w", err)
	}
	var out []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !p.Addr().IsLoopback() {
			out = append(out, p.Addr())
		}
	}
	return out, nil
}
