//go:build lab

package machine

import (
	"net/netip"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// TestIPv6HostIgnoresContainerBridge: where the network has only IPv6, a bridge for containers with its IPv4 address is
// not where others reach this machine.
func TestIPv6HostIgnoresContainerBridge(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread ends with the test's goroutine, and the network with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("make a network (needs root): %v", err)
	}
	if got, err := Address(); err == nil {
		t.Errorf("without a network: %s", got)
	}
	for _, i := range []struct{ name, prefix string }{{"docker0", "172.17.0.1/16"}, {"eth0", "fd00:9::1/64"}} {
		link := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: i.name}, PeerName: i.name + "peer"}
		if err := netlink.LinkAdd(link); err != nil {
			t.Fatal(err)
		}
		if err := netlink.LinkSetUp(link); err != nil {
			t.Fatal(err)
		}
		addr, err := netlink.ParseAddr(i.prefix)
		if err != nil {
			t.Fatal(err)
		}
		if err := netlink.AddrAdd(link, addr); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := Address(); err != nil || got != netip.MustParseAddr("fd00:9::1") {
		t.Errorf("the address is %s, %v", got, err)
	}
}
