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

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/host/netmon"
)

// announcementTTL in seconds is how long others may remember an announcement: RFC 6762's for what depends on addresses.
const announcementTTL = 120

// Subject is what can be announced: a Master, or Hosts.
type Subject interface {
	comparable
	validate() error
	address() netip.Addr
	zone() zone
}

// Announce tells the network of a subject until ctx ends, and takes it back then. now is what is to be told, the zero
// value for nothing; it is asked again after each changed, which is also to tell that this machine's interfaces may be
// other ones. Where there is no network it waits for one, and calls failed once.
func Announce[S Subject](ctx context.Context, now func() S, changed <-chan struct{}, failed func(error)) error {
	wait := &backoff.ExponentialBackOff{InitialInterval: time.Second, RandomizationFactor: 0.2, Multiplier: 2, MaxInterval: 10 * time.Minute}
	told := false
	var server *announcer
	for {
		var again <-chan time.Time
		var err error
		if server, err = announce(server, now()); err != nil {
			if !told {
				failed(err)
			}
			told = true
			again = time.After(wait.NextBackOff())
		} else {
			told = false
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

// announce has a subject told of on the network of its address. Who does so already, if anybody, goes on where nothing
// has changed, and says goodbye otherwise. An interface that was taken away and is back is another one.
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
		return nil, fmt.Errorf("announce by mDNS: %w", err)
	}
	return server, nil
}

// interfacesFor are the interfaces on which a subject is to be told of.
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
	return ifaces, nil // an address that is on no interface is one that a router passes on
}

// reaches reports whether an address is in a network of the interface.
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
	// announcements are made at the start, a second apart (RFC 6762, 8.3).
	announcements = 2
	// readPause after a failure to read.
	readPause = 100 * time.Millisecond
)

// announcer is one announced subject: a responder with its sockets.
type announcer struct {
	subject  any
	r        *responder
	networks []int // interfaces by index
	// prefixes of each of these interfaces.
	prefixes map[int][]netip.Prefix
	conns    []groupConn
	stop     chan struct{}
	once     sync.Once
	all      sync.WaitGroup
}

// listen begins to answer and to announce on the interfaces.
func listen[S Subject](s S, ifaces []net.Interface) (*announcer, error) {
	conns, err := openConns(ifaces)
	if err != nil {
		return nil, err
	}
	a := &announcer{subject: s, r: newResponder(s.zone()), networks: indexes(ifaces), conns: conns, stop: make(chan struct{}), prefixes: map[int][]netip.Prefix{}}
	for _, i := range ifaces {
		a.prefixes[i.Index] = netmon.Prefixes(i)
	}
	for _, c := range conns {
		a.all.Go(func() { a.hear(c) })
	}
	a.all.Go(a.announce)
	return a, nil
}

// hear answers until the socket is closed.
func (a *announcer) hear(c groupConn) {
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
			_ = c.write(r.packet, network, to) // who asked asks again
		}
	}
}

// onLink reports whether a reply to an address stays on the link that has these prefixes (RFC 6762, 5.5 and 11).
func onLink(prefixes []netip.Prefix, a netip.Addr) bool {
	return a.IsLinkLocalUnicast() || slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}

// announce tells every network of the subject.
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

// sendAnnouncement sends an announcement to every network's group. What does not arrive is answered to who asks.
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

// Shutdown says goodbye and ends.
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
