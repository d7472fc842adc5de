//go:build lab

package network

import (
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology"
)

// TestVPNDoesNotCaptureTheClusterRange: a VPN with its own routing table does not capture the cluster's range.
func TestVPNDoesNotCaptureTheClusterRange(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread and its network end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("create a network namespace (needs root): %v", err)
	}
	run(t, `ip link add piccolo0 type veth peer name vpn; ip link set piccolo0 up; ip link set vpn up
		ip addr add 10.210.8.1/32 dev piccolo0; ip route add 10.210.16.0/21 dev piccolo0
		ip route add default dev vpn table 52; ip rule add priority 5270 lookup 52`)
	before := run(t, "ip rule")
	if got := Diverted(); !strings.Contains(got, "10.210.16.0/21") || !strings.Contains(got, "table 52") {
		t.Errorf("without the rule: %q", got)
	}
	for range 2 {
		if err := preferMainTable(topology.RangeOf(netip.MustParseAddr("10.210.8.1"))); err != nil {
			t.Fatal(err)
		}
	}
	if got := Diverted(); got != "" {
		t.Errorf("with the rule: %s", got)
	}
	if got := run(t, "ip route get 192.0.2.1"); !strings.Contains(got, "dev vpn") {
		t.Errorf("other traffic leaves the VPN: %s", got)
	}
	if err := Remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := run(t, "ip rule"); after != before {
		t.Errorf("rules before:\n%safter:\n%s", before, after)
	}
}
