package paths

import (
	"context"
	"net/netip"
	"testing"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/gossip/gossiptest"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestRemovedNodeIsNotAsked: its machine would refuse the connection, as that of a member whose daemon is stopped does.
func TestRemovedNodeIsNotAsked(t *testing.T) {
	network, keys := gossiptest.New(1), gossip.Keyring{Primary: gossip.NewKey()}
	member := func(id, ip string) *mesh.Mesh {
		host := network.Host(ip)
		m, err := mesh.New(netip.MustParseAddr(ip), func(netip.Addr) (*gossip.Mesh, error) {
			return gossip.New(gossip.Options{ID: id, Bind: host.Addr(7946), Keyring: keys, Network: host, Profile: gossip.ProfileWAN, Peers: []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:7946")}})
		})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	here, other := member("n-1", "10.0.0.1"), member("n-2", "10.0.0.2")
	sees := func(alive int) {
		runtest.Eventually(t, "the mesh knows which nodes are alive", func() string {
			if here.Stats().Alive != alive {
				return "not yet"
			}
			return ""
		})
	}
	runtest.Run(t, "mesh", here.Run)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- other.Run(ctx) }()
	sees(1)
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	sees(0)
	for want, nodes := range map[endpoints.State][]topology.Node{endpoints.Draining: {{ID: "n-2"}}, endpoints.Unreachable: nil} {
		p := New(Options{Mesh: here, View: func() workload.View { return workload.View{Nodes: nodes} }, Plan: func() workload.ClusterNetwork { return workload.ClusterNetwork{} }})
		if got := p.Probe(t.Context(), "n-2"); got != want {
			t.Errorf("with %d nodes in the view its state is %d, want %d", len(nodes), got, want)
		}
	}
}

// TestBothEndsChooseTheSameRelay tries every combination of NAT and broken links among four nodes.
func TestBothEndsChooseTheSameRelay(t *testing.T) {
	ids := []string{"a", "b", "c", "d"}
	pairs := []string{"ab", "ca", "ad", "bc", "db", "cd"}
	chosen := map[string]bool{}
	for bits := range 1 << (len(ids) + len(pairs)) {
		var view workload.View
		var members []gossip.Member
		var links []gossip.Link
		for i, id := range ids {
			members = append(members, gossip.Member{ID: id, State: gossip.Alive})
			if bits>>i&1 == 1 {
				view.Nodes = append(view.Nodes, topology.Node{ID: id, TunnelIP: "10.210.0.1"})
			}
		}
		for i, pair := range pairs {
			if bits>>(len(ids)+i)&1 == 1 {
				links = append(links, gossip.Link{From: pair[:1], To: pair[1:]})
			}
		}
		all := func() []gossip.Member { return members }
		for _, direct := range []bool{false, true} {
			there, back := chooseRelay("a", "b", direct, view, links, all), chooseRelay("b", "a", direct, view, links, all)
			if there != back {
				t.Fatalf("combination %010b, direct %t: a chooses %q, b chooses %q", bits, direct, there, back)
			}
			chosen[there] = true
		}
	}
	if len(chosen) != 3 {
		t.Errorf("chosen relays: %v, want none, c and d", chosen)
	}
}
