//go:build lab

package wiretest

import (
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Wire runs the test on a network of its own, with one cable: eth0 at 10.9.0.1/24.
func Wire(t *testing.T) netlink.Link {
	t.Helper()
	runtime.LockOSThread() // never unlocked: the thread ends with the test's goroutine, and the network with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("make a network (needs root): %v", err)
	}
	return Plug(t)
}

// Plug makes the cable.
func Plug(t *testing.T) netlink.Link {
	t.Helper()
	cable := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}, PeerName: "eth1"}
	if err := netlink.LinkAdd(cable); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"lo", "eth1", "eth0"} {
		l, err := netlink.LinkByName(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := netlink.LinkSetUp(l); err != nil {
			t.Fatal(err)
		}
	}
	Address(t, cable, "10.9.0.1/24", netlink.AddrAdd)
	return cable
}

// Address adds an address to a link, or removes it.
func Address(t *testing.T, l netlink.Link, prefix string, do func(netlink.Link, *netlink.Addr) error) {
	t.Helper()
	a, err := netlink.ParseAddr(prefix)
	if err != nil {
		t.Fatal(err)
	}
	if err := do(l, a); err != nil {
		t.Fatal(err)
	}
}
