package setup

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/gossip/gossiptest"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestJoinProbesAMasterThatLives: one that is lost gives no answer, and the joining node
// itself says nothing of the network.
func TestJoinProbesAMasterThatLives(t *testing.T) {
	t.Parallel()
	key := gossip.NewKey()
	e := &enrolment{m: datadir.Membership{ID: "new", Address: "10.0.0.9", GossipPort: config.DefaultGossipPort}}
	e.opts.Network = gossiptest.New(1).Host(e.m.Address)
	node := func(id, ip string, role topology.Role, reasons ...topology.Reason) topology.Node {
		return topology.Node{ID: id, Role: role, IP: ip, GossipPort: config.DefaultGossipPort, Reasons: reasons}
	}
	a := workload.Admission{Keyring: workload.Keyring{Keys: [][]byte{key[:]}}}
	a.View.Nodes = []topology.Node{
		node("sub", "10.0.0.1", topology.RoleSub),
		node("lost", "10.0.0.2", topology.RoleMaster, topology.ReasonUnreachable),
		node(e.m.ID, e.m.Address, topology.RoleMaster),
	}
	if err := e.probeGossip(t.Context(), a); err != nil {
		t.Errorf("no node here could answer: %v", err)
	}
	a.View.Nodes = append(a.View.Nodes, node("blocked", "10.0.0.3", topology.RoleMaster))
	if err := e.probeGossip(t.Context(), a); err == nil || !strings.Contains(err.Error(), "blocked") {
		t.Errorf("the master that lives and gives no answer: %v", err)
	}
}

// TestMasterBehindARouterMustAdvertise checks that a joining master is refused if its address is translated, unless the
// user specifies where it is reachable.
func TestMasterBehindARouterMustAdvertise(t *testing.T) {
	t.Parallel()
	outside, own := netip.MustParseAddrPort("192.0.2.7:40000"), netip.MustParseAddrPort("127.0.0.1:40000")
	for name, x := range map[string]struct {
		seen    netip.AddrPort
		m       datadir.Membership
		refused bool
	}{
		"a master":                   {outside, datadir.Membership{Role: topology.RoleMaster}, true},
		"with --advertise":           {outside, datadir.Membership{Role: topology.RoleMaster, Fixed: true}, false},
		"a sub":                      {outside, datadir.Membership{Role: topology.RoleSub}, false},
		"without a router":           {own, datadir.Membership{Role: topology.RoleMaster}, false},
		"a master that does not say": {netip.AddrPort{}, datadir.Membership{Role: topology.RoleMaster}, false},
	} {
		err := (&enrolment{m: x.m, seen: x.seen}).reachable()
		if refused := errors.Is(err, topology.ErrInvalid); refused != x.refused || !refused && err != nil {
			t.Errorf("%s: error = %v, want refused = %t", name, err, x.refused)
		}
	}
}
