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
	// checkEvery is the longest time between two checks of the tracked connections. The kernel has
	// no event for an entry that is about to expire.
	checkEvery = time.Minute
	// Each end of a connection gets up to repeats probes, repeatPause apart: one may be lost, and
	// Linux answers at most two a second.
	repeats     = 5
	repeatPause = time.Second
)

// ends are a connection's addresses: client has connected to dialed, and server sees it as peer.
type ends struct{ client, dialed, server, peer netip.AddrPort }

// flow is an entry of the kernel's connection tracking.
type flow struct {
	ends
	// connecting and open are states of TCP; a half-closed connection is open.
	udp, connecting, open bool
	expiresIn             time.Duration
}

// segment is a probe to one end of a TCP connection, in the name of the other.
type segment struct{ from, to netip.AddrPort }

// schedule says when a segment is sent next, and how many more times.
type schedule struct {
	next time.Time
	left int
}

// connections keeps the kernel's connection tracking in step with the rules, which only apply to a
// connection's first packet. It deletes outdated entries and probes the ends of TCP connections.
// An end answers a probe with an ACK to the other one. That renews the entry if the connection
// still works, and draws a reset if it does not, so no end stays open alone.
type connections struct {
	// led are the endpoints that may have connections, and silent those of them that did not run.
	led    map[netip.Addr]workload.Endpoint
	silent map[netip.Addr]bool
	// before is the state of the last update, and checked the time of the last check.
	before  rules.State
	checked time.Time
	// translated are the connections that were open at the last check and depend on their entry.
	translated map[ends]bool
	probes     map[segment]schedule
}

// update is called after each change, and again when a probe or a check is due.
func (c *connections) update(s rules.State, now time.Time) error {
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

// review has what changed since the last update.
type review struct {
	rules.State
	// gone are endpoints whose connections end; back are those that may have been restarted.
	gone, back map[netip.Addr]bool
	// returned and newlyLost are slots of nodes.
	returned, newlyLost []int
	// started are Podman's UDP ports whose container has started.
	started []rules.HostPort
}

func (c *connections) review(s rules.State) review {
	r := review{
		State: s, gone: map[netip.Addr]bool{}, back: map[netip.Addr]bool{},
		returned:  append(without(c.before.Away, s.Away), without(c.before.Unreachable, s.Unreachable)...),
		newlyLost: without(s.Lost, c.before.Lost), started: without(s.HostUDP, c.before.HostUDP),
	}
	leads := s.Leads()
	for a, e := range c.led {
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
	led := s.Leads()
	for a, e := range c.led {
		if _, on := led[a]; !on && s.Runs(e) {
			led[a] = e
		}
	}
	c.led, c.silent, c.before = led, map[netip.Addr]bool{}, s
	for a, e := range led {
		c.silent[a] = !s.Runs(e)
	}
}

// check has forget delete the outdated entries, and schedules probes. local are this machine's addresses.
func (c *connections) check(r review, local []netip.Addr, now time.Time, forget func(func(flow) bool) error) error {
	missing, translated := maps.Clone(c.translated), map[ends]bool{}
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
		if f.open && (ended || r.doubtful(f)) {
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
	// Without its entry, the server's next packet would reset the server's end only.
	for e := range missing {
		c.probe(r, e, now)
	}
	c.translated, c.checked = translated, now
	return nil
}

// ended reports whether a flow leads to an endpoint that is gone. An unanswered SYN gets no grace
// period: its next retransmission is then refused.
func (r review) ended(f flow) bool {
	server := f.server.Addr()
	return r.gone[server] || r.inSlots(server, r.Lost) || f.connecting && r.inSlots(server, r.Unreachable)
}

// doubtful reports whether one end may have closed unnoticed, or the entry expires soon. The kernel
// keeps an idle entry for five days, but only for five minutes after repeated ACKs without a reply.
func (r review) doubtful(f flow) bool {
	return r.back[f.server.Addr()] || r.inSlots(f.server.Addr(), r.returned) || r.inSlots(f.client.Addr(), r.returned) ||
		f.expiresIn < 2*checkEvery && f.dialed != f.server
}

func (r review) inSlots(a netip.Addr, slots []int) bool {
	return slices.ContainsFunc(slots, func(slot int) bool { return r.Network.Range.OnNode(slot, a) })
}

// udpTarget is where a published UDP port leads.
type udpTarget struct {
	service *workload.NetworkService
	port    int
}

func (r review) udpTargets() map[int]udpTarget {
	out := map[int]udpTarget{}
	for i, v := range r.Network.Services {
		for _, p := range v.Ports {
			if p.Protocol == "udp" {
				out[p.HostPort] = udpTarget{&r.Network.Services[i], p.ContainerPort}
			}
		}
	}
	return out
}

// staleUDP reports whether a UDP flow to a service or a published port leads to no present
// instance. A steady sender would keep such an entry alive for ever.
func (r review) staleUDP(f flow, targets map[int]udpTarget, local []netip.Addr) bool {
	to, port := f.dialed.Addr(), int(f.dialed.Port())
	if r.gone[f.client.Addr()] { // the instance sent first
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
		return slices.ContainsFunc(v.Networks, func(n workload.ServiceNetwork) bool { return r.Network.Address(e, n.Number) == a })
	})
}

// probe schedules probes to both ends. The client goes first, because only its packets restore a
// deleted entry. A client on another node is probed there, where the address it dialed is known.
func (c *connections) probe(r review, e ends, now time.Time) {
	if c.probes == nil {
		c.probes = map[segment]schedule{}
	}
	if client := e.client.Addr(); !r.Network.Range.Has(client) || r.Network.Range.OnNode(r.Network.Slot, client) {
		c.probes[segment{from: e.dialed, to: e.client}] = schedule{now, repeats}
	}
	c.probes[segment{from: e.peer, to: e.server}] = schedule{now.Add(repeatPause), repeats}
}

// sendProbes sends those that are due, and returns the first error.
func (c *connections) sendProbes(now time.Time, send func(segment) error) (err error) {
	for probe, due := range c.probes {
		if due.next.After(now) {
			continue
		}
		if failed := send(probe); failed != nil {
			err = cmp.Or(err, fmt.Errorf("probe the connection from %s to %s: %w", probe.from, probe.to, failed))
		}
		if c.probes[probe] = (schedule{now.Add(repeatPause), due.left - 1}); due.left == 1 {
			delete(c.probes, probe)
		}
	}
	return err
}

// localAddresses returns this machine's addresses on which the rules serve published ports.
func localAddresses() ([]netip.Addr, error) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list this board's addresses: %w", err)
	}
	var out []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !p.Addr().IsLoopback() {
			out = append(out, p.Addr())
		}
	}
	return out, nil
}
