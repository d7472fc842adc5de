package podman

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestPortOfDNS: a container that serves DNS gets the port where Podman's own does
// not have it.
func TestPortOfDNS(t *testing.T) {
	address := func(text string) net.Addr {
		ip, n, err := net.ParseCIDR(text)
		ok(t, err)
		return &net.IPNet{IP: ip, Mask: n.Mask}
	}
	all := []net.Addr{address("127.0.0.1/8"), address("::1/128"), address("192.168.1.5/24"), address("10.89.0.1/24"), address("169.254.3.4/16"), address("10.0.0.7/8"), address("fe80::1/64")}
	own := ownAddresses(all, []Network{{Name: "podman"}, {Name: "pihole", Subnets: []Subnet{{Subnet: "10.89.0.0/24", Gateway: "10.89.0.1"}}}})
	dns, web, one := Port{HostPort: 53, ContainerPort: 53, Protocol: "udp"}, Port{HostPort: 80, ContainerPort: 80}, Port{HostIP: "10.0.0.7", HostPort: 53}
	at := func(ip string) Port { p := dns; p.HostIP = ip; return p }
	got, err := onOwn([]Port{dns, web, one}, own)
	if diff := cmp.Diff([]Port{at("192.168.1.5"), at("10.0.0.7"), web, one}, got); diff != "" || err != nil {
		t.Error(diff, err)
	}
	if got, err := onOwn([]Port{dns}, nil); !errors.Is(err, ErrNoAddress) {
		t.Errorf("without an address: %v, %v, want ErrNoAddress", got, err)
	}
	both := []Port{web, at("192.168.1.5"), at("10.0.0.7")}
	for _, c := range []struct {
		what, own     string
		has           []Port
		refused, want bool
	}{
		{"at its addresses", "192.168.1.5 10.0.0.7", both, false, false},
		{"a link is down", "192.168.1.5", both, false, false},
		{"a link stays down, so that it cannot start", "192.168.1.5", both, true, true},
		{"all links are down", "", both, true, false},
		{"a link is new, or back", "192.168.1.5 10.0.0.7", both[:2], false, true},
		{"a link is new on which another one serves", "192.168.1.5 10.42.0.1", both[:2], false, false},
		{"another address", "192.168.1.6", both[:2], false, true},
	} {
		free := func(address string) bool { return address != "10.42.0.1" }
		if displaced(strings.Fields(c.own), c.has, c.refused, free) != c.want {
			t.Errorf("%s: displaced is %t", c.what, !c.want)
		}
	}
	taken, err := net.ListenPacket("udp4", "127.0.0.9:53")
	if errors.Is(err, os.ErrPermission) {
		return // low ports are root's
	}
	ok(t, err)
	if freeForDNS("127.0.0.9") || taken.Close() != nil || !freeForDNS("127.0.0.9") {
		t.Error("want the address taken while a server listens on it, and free afterwards")
	}
}
