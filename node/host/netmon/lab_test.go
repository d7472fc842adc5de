//go:build lab

package netmon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"piccolo.io/piccolo/node/host/netmon/wiretest"
	"piccolo.io/piccolo/node/host/runtest"
)

// TestAddressChangeIsReportedOnce: after the initial state, a change is reported once, however many steps it has.
func TestAddressChangeIsReportedOnce(t *testing.T) {
	cable := wiretest.Wire(t)
	kernel, err := netlink.NewHandle() // of this network, for every thread
	if err != nil {
		t.Fatal(err)
	}
	defer kernel.Close()
	ctx, cancel := context.WithTimeout(t.Context(), runtest.Patience)
	defer cancel()
	done := make(chan error, 1)
	change := func() {
		var all error
		for _, step := range []struct {
			prefix string
			do     func(netlink.Link, *netlink.Addr) error
		}{{"10.9.0.1/24", kernel.AddrDel}, {"10.9.0.7/24", kernel.AddrAdd}, {"10.9.0.7/24", kernel.AddrDel}, {"10.9.0.1/24", kernel.AddrAdd}} {
			a, err := netlink.ParseAddr(step.prefix)
			all = errors.Join(all, err, step.do(cable, a))
		}
		done <- all
	}
	calls := 0
	err = watch(ctx, func() {
		switch calls++; calls {
		case 1:
			change()
		case 2:
			time.AfterFunc(2*debounce, cancel) // what came too much would have come by then
		}
	})
	if err = errors.Join(err, <-done); err != nil || calls != 2 {
		t.Errorf("reported %d times: %v", calls, err)
	}
}

// TestContainerBridgeIsNotALAN: a bridge that only containers are on is no LAN, whatever its name; one over a cable is.
func TestContainerBridgeIsNotALAN(t *testing.T) {
	cable := wiretest.Wire(t)
	add := func(l netlink.Link, prefix string) {
		if err := errors.Join(netlink.LinkAdd(l), netlink.LinkSetUp(l)); err != nil {
			t.Fatal(err)
		}
		wiretest.Address(t, l, prefix, netlink.AddrAdd)
	}
	mail, home := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "br-mail"}}, &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "br-home"}}
	add(mail, "10.8.0.1/24")
	add(home, "10.7.0.1/24")
	add(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "veth0", MasterIndex: mail.Index}, PeerName: "inside0"}, "10.6.0.1/24")
	add(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "veth1", MasterIndex: home.Index}, PeerName: "inside1"}, "10.5.0.1/24")
	if err := netlink.LinkSetMaster(cable, home); err != nil {
		t.Fatal(err)
	}
	places, err := Places()
	var names []string
	for _, p := range places {
		names = append(names, p.Interface)
	}
	slices.Sort(names)
	if want := []string{"br-home", "eth0"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("other machines may be on %q, want %q; %v", names, want, err)
	}
}

// TestReconnectResolvesNeighbours: a neighbour that could not be resolved while the cable was out is resolved as soon
// as it is back.
func TestReconnectResolvesNeighbours(t *testing.T) {
	cable := wiretest.Wire(t)
	kernel, err := netlink.NewHandle() // of this network, for every thread
	if err != nil {
		t.Fatal(err)
	}
	defer kernel.Close()
	far, err := kernel.LinkByName("eth1")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), runtest.Patience)
	defer cancel()
	state := func(ip net.IP) int {
		all, err := kernel.NeighList(cable.Attrs().Index, netlink.FAMILY_V4)
		if err != nil {
			t.Error(err)
		}
		for _, n := range all {
			if n.IP.Equal(ip) {
				return n.State
			}
		}
		return netlink.NUD_NONE
	}
	lost, known := net.IPv4(10, 9, 0, 8), net.IPv4(10, 9, 0, 9)
	// The kernel handles a change of carrier in the background, and flushes all neighbors when it is lost. The link's
	// operational state changes in the same step.
	await := func(up bool) error {
		for ctx.Err() == nil {
			if l, err := kernel.LinkByIndex(cable.Attrs().Index); err != nil || (l.Attrs().OperState == netlink.OperUp) == up {
				return err
			}
		}
		return ctx.Err()
	}
	turn := func() error {
		err := errors.Join(await(true), kernel.LinkSetDown(far), await(false))
		for ip, state := range map[*net.IP]int{&lost: netlink.NUD_FAILED, &known: netlink.NUD_REACHABLE} {
			n := &netlink.Neigh{LinkIndex: cable.Attrs().Index, Family: netlink.FAMILY_V4, State: state, IP: *ip, HardwareAddr: far.Attrs().HardwareAddr}
			err = errors.Join(err, kernel.NeighSet(n))
		}
		return errors.Join(err, kernel.LinkSetUp(far))
	}
	// The cable goes out and in until the subscription is there to hear of it.
	go func() {
		defer cancel()
		for ctx.Err() == nil {
			if err := turn(); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-time.After(50 * time.Millisecond): // the kernel reports it, and Reconnect acts
			case <-ctx.Done():
			}
			if state(lost) == netlink.NUD_NONE {
				return
			}
		}
	}()
	reported := 0
	if err := reconnect(ctx, slog.New(slog.DiscardHandler), func() {}, func() { reported++ }); err != nil {
		t.Error(err)
	}
	if reported == 0 {
		t.Error("no notification after the cable was reconnected")
	}
	if got := state(lost); got != netlink.NUD_NONE {
		t.Errorf("the neighbour that did not answer is in the state %#x", got)
	}
	if got := state(known); got == netlink.NUD_NONE {
		t.Error("the neighbour that is known was forgotten")
	}
}

// netavark are rules as Podman's network program makes them, in both of its ways.
var netavark = map[string]string{
	"nftables": `table inet netavark {
		chain NETAVARK-HOSTPORT-DNAT { tcp dport 8080 dnat ip to 10.89.0.2:8080; }
		chain PREROUTING { type nat hook prerouting priority dstnat; fib daddr type local jump NETAVARK-HOSTPORT-DNAT; }
	}`,
	"iptables": `table ip filter {
		chain NETAVARK_FORWARD { ip saddr 10.89.0.0/24 accept; }
		chain FORWARD { type filter hook forward priority filter; jump NETAVARK_FORWARD; }
	}`,
}

// TestLostFirewallRulesAreRequested: flushing the firewall or a chain, or reloading it, triggers a repair of the
// containers' rules. Changes to other rules do not.
func TestLostFirewallRulesAreRequested(t *testing.T) {
	for _, test := range []struct{ rules, change string }{
		{"nftables", "nft flush ruleset"},
		{"iptables", "nft flush chain ip filter FORWARD"},
		{"iptables", "nft flush ruleset; nft -f rules"},
	} {
		t.Run(test.change, func(t *testing.T) {
			wiretest.Wire(t)
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "rules"), []byte(netavark[test.rules]), 0o600); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			script := func(text string) *exec.Cmd { // this thread's network is its own too
				shell := exec.CommandContext(ctx, "sh", "-ec", text)
				shell.Dir, shell.Stdout, shell.Stderr = dir, t.Output(), t.Output()
				return shell
			}
			if err := script("nft -f rules").Run(); err != nil {
				t.Fatal(err)
			}
			// The watch is active when a socket of netfilter's has joined the group of nftables.
			shell := script(`until grep -Eq '^[0-9a-f]+ +12 +[0-9]+ +0*40 ' /proc/self/net/netlink; do sleep 0.05; done
				nft add table ip other; nft delete table ip other; ` + test.change)
			if err := shell.Start(); err != nil {
				t.Fatal(err)
			}
			repaired := false
			if err := FirewallLost(ctx, slog.New(slog.NewTextHandler(t.Output(), nil)), func(context.Context) error {
				repaired = true
				cancel()
				return nil
			}); err != nil || !repaired {
				t.Errorf("repaired %t, %v", repaired, err)
			}
			_ = shell.Wait()
		})
	}
}

// TestFirewallChangesAreReported: the callback runs once at the start, and after each change.
func TestFirewallChangesAreReported(t *testing.T) {
	wiretest.Wire(t)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	seen := []bool{}
	if err := FirewallChanged(ctx, slog.New(slog.NewTextHandler(t.Output(), nil)), func(context.Context) error {
		there, err := TableThere("other")
		if len(seen) == 0 || there != seen[len(seen)-1] {
			seen = append(seen, there)
		}
		if len(seen) == 3 {
			cancel()
			return err
		}
		return errors.Join(err, exec.Command("nft", map[bool]string{false: "add", true: "delete"}[there], "table", "inet", "other").Run())
	}); err != nil || !slices.Equal(seen, []bool{false, true, false}) {
		t.Errorf("the table was seen as %v, %v", seen, err)
	}
}

// Uncommitted rules in an earlier table, such as Podman's, shift a dump without interrupting it.
func TestCountRulesDuringOtherTransactions(t *testing.T) {
	wiretest.Wire(t)
	const want = 300
	load := exec.Command("nft", "-f", "-")
	load.Stdin = strings.NewReader("table inet other { chain c { }; }\ntable inet own { chain c {\n" + strings.Repeat("tcp dport 80 accept\n", want) + "}; }\n")
	if out, err := load.CombinedOutput(); err != nil {
		t.Fatalf("load the rules: %v: %s", err, out)
	}
	other := exec.CommandContext(t.Context(), "sh", "-ec", `for i in $(seq 40); do echo "$0" | nft -f -; nft flush table inet other; done`,
		strings.Repeat("add rule inet other c accept\n", 200))
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- other.Wait() }()
	counts := map[int]int{}
	for len(done) == 0 {
		if n, err := CountRules("own"); err == nil {
			counts[n]++
		}
	}
	if err := <-done; err != nil || len(counts) != 1 || counts[want] == 0 {
		t.Errorf("got the counts %v, want only %d: %v", counts, want, err)
	}
	if n, err := CountRules("missing"); n != 0 || err != nil {
		t.Errorf("a missing table has %d rules: %v", n, err)
	}
}
