//go:build lab

package network

import (
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon/wiretest"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestStartForgetsACachedMAC(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread and its network end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("create a network namespace (needs root): %v", err)
	}
	c, k := newTracked(), &kernel{}
	c.state.Network.Slot = 2
	run(t, "ip link add bridge0 type veth peer name container; ip link set bridge0 up; ip link set container up")
	for n, step := range []struct{ runs, forgets bool }{{false, false}, {true, true}, {true, false}, {false, false}, {true, true}} {
		for _, a := range []any{c.server.Addr(), c.client.Addr()} {
			run(t, fmt.Sprintf("ip neigh replace %s lladdr 02:00:00:00:00:09 dev bridge0 nud stale", a))
		}
		c.runs = step.runs
		if err := resolveNeighbors(k.started(c.state)); err != nil {
			t.Fatal(err)
		}
		got := run(t, "ip neigh")
		if strings.Contains(got, c.server.Addr().String()+" dev bridge0 lladdr") == step.forgets || !strings.Contains(got, c.client.Addr().String()+" dev bridge0 lladdr") {
			t.Errorf("step %d, %+v:\n%s", n, step, got)
		}
	}
}

func TestStartRepeatsAnUnansweredARPRequest(t *testing.T) {
	wiretest.Wire(t)
	run(t, "echo 3600000 >/proc/sys/net/ipv4/neigh/eth0/retrans_time_ms; sysctl -eq net.ipv6.conf.eth0.disable_ipv6=1")
	link := func() *netlink.LinkAttrs {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			t.Fatal(err)
		}
		return l.Attrs()
	}
	runtest.Eventually(t, "the link is up", func() string { return strings.TrimPrefix(link().OperState.String(), "up") })
	early, err := net.Dial("udp", "10.9.0.2:9")
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
	fmt.Fprint(early, "request")
	before := link().Statistics.TxPackets
	if err := resolveNeighbors([]netip.Addr{netip.MustParseAddr("10.9.0.2")}); err != nil || link().Statistics.TxPackets != before+1 {
		t.Fatalf("no ARP request was sent: %v", err)
	}
	run(t, "ip neigh replace 10.9.0.2 lladdr 02:00:00:00:00:09 dev eth0 nud reachable")
	if link().Statistics.TxPackets != before+2 {
		t.Error("the waiting packet was dropped")
	}
}
