package mdns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/host/netmon"
)

// announcementTTL is the TTL in seconds that RFC 6762 recommends for records that depend on addresses.
const announcementTTL = 120

// Subject is something that can be announced: a Master or Hosts.
type Subject interface {
	comparable
	validate() error
	address() netip.Addr
	zone() zone
}

// Announce announces the subject returned by now until ctx is done, then withdraws it. A zero subject announces
// nothing. A signal on changed reloads the subject and the machine's interfaces. If there is no network, Announce calls
// failed once and keeps retrying.
func Announce[S Subject](ctx context.Context, now func() S, changed <-chan struct{}, failed func(error)) error {
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     time.Second,
		RandomizationFactor: 0.2,
		Multiplier:          2,
		MaxInterval:         10 * time.Minute,
	}
	reported := false
	var server *announcer
	for {
		var again <-chan time.Time
		var err error
		if server, err = announce(server, now()); err != nil {
			if !reported {
				failed(err)
			}
			reported = true
			again = time.After(wait.NextBackOff())
		} else {
			reported = false
			wait.Reset()
		}
		select {
		case <-again:
		case <-changed:
		case <-ctx.Done():
			if server != nil {
				server.Shutdown()
			}
			return nil
		}
	}
}

// announce returns an announcer for s on the network of its address. It reuses server if nothing changed and shuts it
// down otherwise. A recreated interface counts as a change.
func announce[S Subject](server *announcer, s S) (*announcer, error) {
	var none S
	var ifaces []net.Interface
	var err error
	if s != none {
		ifaces, err = interfacesFor(s)
	}
	if server != nil {
		if err == nil && server.subject == any(s) && slices.Equal(server.networks, indexes(ifaces)) {
			return server, nil
		}
		server.Shutdown()
		server = nil
	}
	if err == nil && s != none {
		server, err = listen(s, ifaces)
	}
	if err != nil {
		return nil, fmt.Errorf("announce over mDNS: %w", err)
	}
	return server, nil
}

// interfacesFor returns the interfaces on which to announce s.
func interfacesFor[S Subject](s S) ([]net.Interface, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}
	ifaces, err := netmon.Interfaces()
	if err != nil {
		return nil, err
	}
	if i, ok := netmon.Holder(ifaces, s.address()); ok {
		return []net.Interface{i}, nil
	}
	near := slices.DeleteFunc(slices.Clone(ifaces), func(i net.Interface) bool { return !reaches(i, s.address()) })
	if len(near) > 0 {
		return near, nil
	}
	return ifaces, nil // a non-local address is forwarded by a router
}

// reaches reports whether a is in one of the interface's subnets.
func reaches(i net.Interface, a netip.Addr) bool {
	return slices.ContainsFunc(netmon.Prefixes(i), func(p netip.Prefix) bool { return p.Contains(a) })
}

func indexes(ifaces []net.Interface) []int {
	var out []int
	for _, i := range ifaces {
		out = append(out, i.Index)
	}
	return out
}

const (
	// announcements is the number of initial announcements, sent one second apart (RFC 6762, 8.3).
	announcements = 2
	// readPause is the delay after a read error.
	readPause = 100 * time.Millisecond
)

// announcer holds the responder and sockets for one subject.
type announcer struct {
	subject  any
	r        *responder
	networks []int // interface indexes
	// prefixes holds the subnets of each interface, by index.
	prefixes map[int][]netip.Prefix
	conns    []groupConn
	stop     chan struct{}
	once     sync.Once
	all      sync.WaitGroup
}

// listen starts responding and announcing on the interfaces.
func listen[S Subject](s S, ifaces []net.Interface) (*announcer, error) {
	conns, err := openConns(ifaces)
	if err != nil {
		return nil, err
	}
	a := &announcer{
		subject:  s,
		r:        newResponder(s.zone()),
		networks: indexes(ifaces),
		conns:    conns,
		stop:     make(chan struct{}),
		prefixes: map[int][]netip.Prefix{},
	}
	for _, i := range ifaces {
		a.prefixes[i.Index] = netmon.Prefixes(i)
	}
	for _, c := range conns {
		a.all.Go(func() { a.serve(c) })
	}
	a.all.Go(a.announce)
	return a, nil
}

// serve responds to queries until the socket is closed.
func (a *announcer) serve(c groupConn) {
	buf := make([]byte, maxPacket)
	for {
		n, network, from, err := c.read(buf)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			select {
			case <-time.After(readPause):
			case <-a.stop:
			}
			continue
		case from == nil || !slices.Contains(a.networks, network):
			continue
		}
		for _, r := range a.r.answer(buf[:n], network, from.Port != mdnsPort) {
			to := from
			if r.group {
				to = &net.UDPAddr{IP: c.group, Port: mdnsPort}
			} else if !onLink(a.prefixes[network], from.AddrPort().Addr().Unmap()) {
				continue
			}
			_ = c.write(r.packet, network, to) // the querier retries
		}
	}
}

// onLink reports whether a reply to an address stays on the link that has these prefixes (RFC 6762, 5.5 and 11).
func onLink(prefixes []netip.Prefix, a netip.Addr) bool {
	return a.IsLinkLocalUnicast() || slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}

// announce sends the initial announcements.
func (a *announcer) announce() {
	for range announcements {
		a.sendAnnouncement(announcementTTL)
		select {
		case <-time.After(time.Second):
		case <-a.stop:
			return
		}
	}
}

// sendAnnouncement multicasts an announcement on every interface. Errors are ignored, because clients can still query.
func (a *announcer) sendAnnouncement(ttl uint32) {
	for _, network := range a.networks {
		packet, err := a.r.announcement(network, ttl)
		if err != nil {
			return
		}
		for _, c := range a.conns {
			_ = c.sendToGroup(packet, network)
		}
	}
}

// Shutdown sends a goodbye packet and stops the announcer.
func (a *announcer) Shutdown() {
	a.once.Do(func() {
		a.sendAnnouncement(0)
		close(a.stop)
		for _, c := range a.conns {
			_ = c.Close()
		}
	})
	a.all.Wait()
}
