package network

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/budget"
	"piccolo.io/piccolo/topology"
)

// tracked is the connection tracking of node 1. The only instance of a service runs on node 2.
type tracked struct {
	connections
	state                          rules.State
	runs                           bool
	now                            time.Time
	table                          []flow
	client, service, server, board netip.AddrPort
}

func newTracked() *tracked {
	r := topology.NetworkRanges()[0]
	k := &tracked{
		runs: true, now: time.Now(), board: netip.MustParseAddrPort("192.168.1.1:5514"),
		client: netip.AddrPortFrom(r.Container(1, 1, 2), 40000), service: netip.AddrPortFrom(r.Service(16), 514), server: netip.AddrPortFrom(r.Container(2, 1, 2), 514),
	}
	k.state.Network = workload.ClusterNetwork{Range: r, Slot: 1, Services: []workload.NetworkService{{
		Number: 16, Networks: []workload.ServiceNetwork{{Number: 1}}, Endpoints: []workload.Endpoint{{Slot: 2, Host: 2}},
		Ports: []workload.PublishedPort{{HostPort: 5514, ContainerPort: 514, Protocol: "udp"}},
	}}}
	k.state.Serves = func(workload.Endpoint) bool { return k.runs }
	k.state.Runs = k.state.Serves
	return k
}

func (k *tracked) tcp() flow {
	return flow{ends: ends{k.client, k.service, k.server, k.client}, open: true, expiresIn: time.Hour}
}

// step runs one check, and returns how often the client and the server are probed afterwards.
func (k *tracked) step(t *testing.T) (client, server int) {
	t.Helper()
	err := k.check(k.review(k.state), []netip.Addr{k.board.Addr()}, k.now, func(match func(flow) bool) error {
		k.table = slices.DeleteFunc(k.table, match)
		return nil
	})
	k.remember(k.state)
	for i := 0; i < 2*repeats && err == nil; i++ {
		err = k.sendProbes(k.now, func(s segment) error {
			switch s {
			case segment{from: k.service, to: k.client}:
				client++
			case segment{from: k.client, to: k.server}:
				server++
			}
			return nil
		})
		k.now = k.now.Add(repeatPause)
	}
	if err != nil {
		t.Fatal(err)
	}
	return client, server
}

func TestConnectionsAreKeptUntilTheirInstanceIsGone(t *testing.T) {
	node := []int{2}
	unreachable := func(k *tracked) { k.runs, k.state.Away, k.state.Unreachable = false, node, node }
	back := func(k *tracked) { k.runs, k.state.Away, k.state.Unreachable = true, nil, nil }
	for name, c := range map[string]struct {
		steps        []func(*tracked)
		kept, probed bool
	}{
		"nothing happens":           {[]func(*tracked){func(*tracked) {}}, true, false},
		"unhealthy, no other one":   {[]func(*tracked){func(k *tracked) { k.runs = false }}, true, false},
		"within the grace period":   {[]func(*tracked){unreachable}, true, false},
		"back within it":            {[]func(*tracked){unreachable, back}, true, true},
		"after the grace period":    {[]func(*tracked){unreachable, func(k *tracked) { k.state.Lost = node }}, false, true},
		"a SYN gets no grace":       {[]func(*tracked){func(k *tracked) { unreachable(k); k.table[0].open, k.table[0].connecting = false, true }}, false, false},
		"this node was cut off":     {[]func(*tracked){func(k *tracked) { k.state.Away = node }, back}, true, true},
		"the instance is removed":   {[]func(*tracked){func(k *tracked) { k.runs, k.state.Network.Services = false, nil }}, false, true},
		"the instance drains":       {[]func(*tracked){func(k *tracked) { k.state.Network.Services = nil }}, true, false},
		"the entry expires soon":    {[]func(*tracked){func(k *tracked) { k.table[0].expiresIn = checkEvery }}, true, true},
		"another program drops it":  {[]func(*tracked){func(k *tracked) { k.table = nil }}, false, true},
		"the connection has closed": {[]func(*tracked){func(k *tracked) { k.table[0].open = false }, func(k *tracked) { k.table = nil }}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			k := newTracked()
			k.table = []flow{k.tcp()}
			client, server := k.step(t)
			for _, change := range c.steps {
				change(k)
				client, server = k.step(t)
			}
			want := 0
			if c.probed {
				want = repeats
			}
			if kept := len(k.table) == 1; kept != c.kept || client != want || server != want {
				t.Errorf("entry kept: %t, want %t; %d probes to the client and %d to the server, want %d", kept, c.kept, client, server, want)
			}
		})
	}
}

func TestOnlyStaleUDPEntriesAreDeleted(t *testing.T) {
	k := newTracked()
	k.state.HostUDP = []rules.HostPort{{Instance: "dns", Port: 53}}
	k.step(t)
	at := netip.MustParseAddrPort
	former, dns := netip.AddrPortFrom(k.server.Addr().Next(), 514), netip.AddrPortFrom(k.board.Addr(), 53)
	for name, c := range map[string]struct {
		dialed, server netip.AddrPort
		kept           bool
	}{
		"port, to the instance":       {k.board, k.server, true},
		"port, from before its rule":  {k.board, k.board, false},
		"port, to a former instance":  {k.board, former, false},
		"port, to a former target":    {k.board, netip.AddrPortFrom(k.server.Addr(), 515), false},
		"service, to the instance":    {k.service, k.server, true},
		"service, before its rule":    {k.service, k.service, false},
		"the port of another machine": {at("192.168.1.9:5514"), at("192.168.1.9:5514"), true},
		"another port of the board":   {at("192.168.1.1:123"), at("192.168.1.1:123"), true},
		"Podman's, before its rule":   {dns, dns, false},
		"Podman's, to the container":  {dns, at("10.89.0.2:53"), true},
	} {
		k.table = []flow{{ends: ends{k.client, c.dialed, c.server, k.client}, udp: true}}
		if k.step(t); (len(k.table) == 1) != c.kept {
			t.Errorf("%s: entry kept: %t", name, !c.kept)
		}
	}
	k.table = []flow{{ends: ends{k.client, dns, at("10.89.0.2:53"), k.client}, udp: true}}
	k.state.HostUDP = []rules.HostPort{{Instance: "next", Port: 53}}
	if k.step(t); len(k.table) > 0 {
		t.Error("an entry still leads to the container that had Podman's port before")
	}
	k.state.Network.Services[0].DNS = []workload.PublishedPort{{HostIP: dns.Addr().String(), HostPort: 53, ContainerPort: 53, Protocol: "udp"}}
	current := flow{ends: ends{k.client, dns, netip.AddrPortFrom(k.server.Addr(), 53), k.client}, udp: true}
	k.table = []flow{current, {ends: ends{k.client, dns, netip.AddrPortFrom(former.Addr(), 53), k.client}, udp: true}}
	if k.step(t); len(k.table) != 1 || k.table[0] != current {
		t.Errorf("DNS at the cluster's address has the entries %v", k.table)
	}
}

// TestFirstStartStaysWithinConntrackBudget also checks a UDP client that sends before the first start: its entry
// already has the instance's address, so it needs no dump.
func TestFirstStartStaysWithinConntrackBudget(t *testing.T) {
	k := newTracked()
	dumps := func() (n int) {
		t.Helper()
		err := k.update(k.state, k.now, func(match func(flow) bool) error {
			n, k.table = n+1, slices.DeleteFunc(k.table, match)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	services := k.state.Network.Services
	k.runs, k.state.Network.Services = false, nil
	dumps()

	routed := flow{ends: ends{k.client, k.service, k.server, k.client}, udp: true}
	k.table = []flow{{ends: ends{k.client, k.service, k.service, k.client}, udp: true}, routed}
	k.state.Network.Services, k.checked = services, time.Time{} // as after any change of the rules
	if dumps(); !slices.Equal(k.table, []flow{routed}) {
		t.Errorf("entries once the service has rules: %v", k.table)
	}
	k.runs = true
	if n := dumps(); n > budget.FirstStartConntrackDumps {
		t.Errorf("%d dumps at the first start", n)
	}
	k.runs = false
	dumps()
	k.runs = true
	if n := dumps(); n != 1 || len(k.table) != 1 {
		t.Errorf("%d dumps at a restart, want 1; entries: %v", n, k.table)
	}

	k.connections, k.runs = connections{}, false
	dumps()
	k.runs = true
	if n := dumps(); n != 1 {
		t.Errorf("%d dumps at a start that a new daemon cannot distinguish from a restart, want 1", n)
	}
}
