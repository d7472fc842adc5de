//go:build lab

package network

import (
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon/wiretest"
	"piccolo.io/piccolo/node/host/runtest"
)

// run runs a shell's script on the test's own network.
func run(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("script %s failed: %v: %s", script, err, out)
	}
	return string(out)
}

// TestOpenAdmitsContainerTraffic: firewalls that drop what they do not know let containers through, once, and forget
// that with the cluster's network. Others are left alone.
func TestOpenAdmitsContainerTraffic(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread ends with the test's goroutine, and the network with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("make a network (needs root): %v", err)
	}
	run(t, `iptables -P FORWARD DROP; iptables -A FORWARD -i docker0 -j ACCEPT; iptables -P INPUT DROP; iptables -P OUTPUT DROP
		nft 'table inet strict { chain forward { type filter hook forward priority filter + 10; policy drop; }; }
			table inet kind { chain forward { type filter hook forward priority filter; }; }
			table inet piccolo {}'`)
	before := run(t, "nft list ruleset")
	for range 2 {
		if err := Open(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	shown := run(t, "iptables -S")
	for _, want := range []string{"-A FORWARD -i podman+ ", "-A FORWARD -o piccolo0 ", "-A INPUT -i podman+ -p udp -m udp --dport 7953 "} {
		if strings.Count(shown, want) != 1 || strings.Index(shown, want) > strings.Index(shown, "docker0") && strings.Contains(want, "FORWARD") {
			t.Errorf("iptables has not %q once, and before the others: %s", want, shown)
		}
	}
	if n := strings.Count(run(t, "nft list table inet strict; nft list table inet kind"), mark); n != 4 {
		t.Errorf("%d rules are added to a strict and a kind firewall, want 4 to the first", n)
	}
	if err := Remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := run(t, "nft list ruleset"); after != strings.Replace(before, "table inet piccolo {\n}\n", "", 1) {
		t.Errorf("before: %s\nafter: %s", before, after)
	}
}

// TestAddressCheckCausesNoEvent: checking a link's address again changes nothing that the kernel would announce.
func TestAddressCheckCausesNoEvent(t *testing.T) {
	cable := wiretest.Wire(t)
	updates, done := make(chan netlink.AddrUpdate, 100), make(chan struct{})
	defer close(done)
	if err := netlink.AddrSubscribe(updates, done); err != nil {
		t.Fatal(err)
	}
	for _, address := range []string{"10.210.0.1/32", "10.210.0.1/32", "10.210.0.1/32", "10.210.0.2/32"} {
		if err := setAddress(cable, ipNet(netip.MustParsePrefix(address))); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"10.210.0.1/32", "10.210.0.2/32"} {
		select {
		case u := <-updates:
			if got := u.LinkAddress.String(); got != want {
				t.Errorf("the kernel reported %s, want %s", got, want)
			}
		case <-time.After(runtest.Patience):
			t.Fatalf("the kernel did not report %s", want)
		}
	}
}

const mark = `accept comment "piccolo"`
