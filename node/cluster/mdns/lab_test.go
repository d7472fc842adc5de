//go:build lab

package mdns

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/netmon/wiretest"
	"piccolo.io/piccolo/node/host/runtest"
)

// browse looks around for as long as it takes to find want.
func browse(t *testing.T, want Master) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var found []Master
	err := Browse(ctx, func(m Master) {
		if found = append(found, m); m == want {
			cancel()
		}
	})
	if err != nil || !slices.Contains(found, want) {
		t.Errorf("found %+v, want %+v: %v", found, want, err)
	}
}

// Browsing finds the responder, also after its address has changed, its interface was reconnected, or it has
// received invalid packets.
func TestAnnounceAndBrowse(t *testing.T) {
	cable := wiretest.Wire(t)
	m := sample()
	m.API = netip.MustParseAddrPort("10.9.0.1:7443")
	// The announcer's sockets must be made on this thread.
	server, err := announce(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	browse(t, m)
	throw(t, packet(t, m, nil))
	browse(t, m)
	server.Shutdown()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := Browse(ctx, func(m Master) { t.Errorf("after its goodbye it answers: %+v", m) }); err != nil {
		t.Error(err)
	}
	wiretest.Address(t, cable, "10.9.0.1/24", netlink.AddrDel)
	wiretest.Address(t, cable, "10.9.0.2/24", netlink.AddrAdd)
	m.API = netip.MustParseAddrPort("10.9.0.2:7443")
	if server, err = announce(nil, m); err != nil {
		t.Fatal(err)
	}
	browse(t, m)
	if again, err := announce(server, m); err != nil || again != server {
		t.Errorf("nothing has changed, and it starts over: %v", err)
	}
	if err := netlink.LinkDel(cable); err != nil {
		t.Fatal(err)
	}
	cable = wiretest.Plug(t)
	wiretest.Address(t, cable, "10.9.0.1/24", netlink.AddrDel)
	wiretest.Address(t, cable, "10.9.0.2/24", netlink.AddrAdd)
	if server, err = announce(server, m); err != nil {
		t.Fatal(err)
	}
	defer server.Shutdown()
	browse(t, m)
	if own, err := netmon.Places(); err != nil || !slices.Equal(own, []netmon.Place{{Addr: m.API.Addr(), Interface: "eth0"}}) {
		t.Errorf("own addresses: %v, %v", own, err)
	}
}

// throw sends questions and answers to every responder, broken in all sorts of ways.
func throw(t *testing.T, whole []byte) {
	t.Helper()
	conn, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 9, 0, 1)}, &net.UDPAddr{IP: families[0].group, Port: mdnsPort})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	q, err := question(1)
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 20000 {
		b := slices.Clone([][]byte{q, whole, slices.Concat(q, whole)}[i%3])
		if i%3 == 2 {
			b[7] = byte(r.IntN(4)) // a question that claims to bring answers
		}
		for range r.IntN(6) {
			b[r.IntN(len(b))] = byte(r.IntN(256))
		}
		if _, err := conn.Write(b[:1+r.IntN(len(b))]); err != nil {
			t.Fatal(err)
		}
	}
}

// Without a network that is said at once.
func TestMissingNetworkIsReportedImmediately(t *testing.T) {
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("make a network (needs root): %v", err)
	}
	if err := Browse(t.Context(), func(Master) {}); err == nil {
		t.Error("a machine without a network looks for masters")
	}
	if own, err := netmon.Places(); err != nil || len(own) != 0 {
		t.Errorf("own addresses: %v, %v", own, err)
	}
}

// A responder of this machine that asks the
// group, as mDNS responders do, receives the answer in the group.
func TestAnswersAreMulticastOnceASecond(t *testing.T) {
	wiretest.Wire(t)
	m := sample()
	m.API = netip.MustParseAddrPort("10.9.0.1:7443")
	server, err := announce(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Shutdown()
	ifaces, err := netmon.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	conns, err := openConns(ifaces)
	if err != nil {
		t.Fatal(err)
	}
	other := conns[0] // IPv4
	q := asks(t, browsed, dnsmessage.TypePTR, dnsmessage.ClassINET)
	heard := make(chan int, 1)
	go func() {
		n, buf := 0, make([]byte, maxPacket)
		for {
			size, _, _, err := other.read(buf)
			if err != nil {
				heard <- n
				return
			}
			if found := answer(buf[:size], 0); len(found) == 1 && found[0] == m {
				n++
			}
		}
	}()
	holds, _ := netmon.Holder(ifaces, m.API.Addr())
	tick, end := time.NewTicker(10*time.Millisecond), time.After(3500*time.Millisecond)
	defer tick.Stop()
	for asked := true; asked; {
		select {
		case <-tick.C:
			if err := other.sendToGroup(q, holds.Index); err != nil {
				t.Fatal(err)
			}
		case <-end:
			asked = false
		}
	}
	for _, c := range conns {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	if n := <-heard; n < 2 || n > 5 { // with the two announcements
		t.Errorf("received the answer %d times in 3.5 s, want 2 to 5", n)
	}
}

// Direct queries are left to another responder of the machine, such as avahi, and an address outside the
// link gets no reply.
func TestResponderIgnoresDirectAndOffLinkQueries(t *testing.T) {
	wiretest.Wire(t)
	listen := func(address string) net.PacketConn {
		c, err := net.ListenPacket("udp4", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	receives := func(c net.PacketConn, within time.Duration) bool {
		_ = c.SetReadDeadline(time.Now().Add(within))
		_, _, err := c.ReadFrom(make([]byte, maxPacket))
		return err == nil
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		t.Fatal(err)
	}
	wiretest.Address(t, lo, "10.8.0.1/32", netlink.AddrAdd)
	avahi := listen("224.0.0.0:5353") // package net binds all addresses for this, and shares the port
	m := sample()
	m.API = netip.MustParseAddrPort("10.9.0.1:7443")
	server, err := announce(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Shutdown()
	q := asks(t, browsed, dnsmessage.TypePTR, dnsmessage.ClassINET)
	near, far, direct := listen("10.9.0.1:0"), listen("10.8.0.1:0"), listen("10.9.0.1:0")
	if _, err := direct.WriteTo(q, &net.UDPAddr{IP: net.IPv4(10, 9, 0, 1), Port: mdnsPort}); err != nil {
		t.Fatal(err)
	}
	_ = avahi.SetReadDeadline(time.Now().Add(runtest.Patience))
	for from := net.Addr(nil); from == nil || from.String() != direct.LocalAddr().String(); { // it also receives the announcements
		if _, from, err = avahi.ReadFrom(make([]byte, maxPacket)); err != nil {
			t.Fatalf("the other responder did not get its query: %v", err)
		}
	}
	for _, c := range []net.PacketConn{far, near} {
		if err := (groupConn{families[0].wrap(c), families[0].group}).sendToGroup(q, server.networks[0]); err != nil {
			t.Fatal(err)
		}
	}
	if !receives(near, runtest.Patience) {
		t.Error("a query from the link got no reply")
	}
	if receives(far, 50*time.Millisecond) { // its query was read first
		t.Error("an address outside the link got a reply")
	}
}
