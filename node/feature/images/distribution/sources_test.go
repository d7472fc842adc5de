package distribution

import (
	"net/netip"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Equal networks behind different routers are different places.
func TestNodesWithOneUplinkShareAPlace(t *testing.T) {
	t.Parallel()
	at := func(ip, from string) string { return place(topology.Node{IP: ip}, netip.MustParseAddr(from)) }
	home := at("192.168.1.10", "192.168.1.10")
	for _, x := range []struct {
		ip, from string
		same     bool
	}{
		{"192.168.1.200", "192.168.1.200", true},
		{"192.168.1.200", "::ffff:192.168.1.200", true},
		{"192.168.2.10", "192.168.2.10", false},
		{"192.168.1.10", "203.0.113.7", false},
		{"fd00::1", "fd00::1", false},
	} {
		if got := at(x.ip, x.from) == home; got != x.same {
			t.Errorf("%s seen as %s is in the same place: %v", x.ip, x.from, got)
		}
	}
	if at("192.168.1.10", "203.0.113.7") != at("192.168.1.11", "203.0.113.7") || at("192.168.1.10", "203.0.113.7") == at("192.168.1.10", "203.0.113.8") {
		t.Error("behind a router: the router says which place it is")
	}
	if at("fd00::1", "fd00::1") != at("fd00::ffff:2", "fd00::ffff:2") || at("fd00:0:0:1::1", "fd00:0:0:1::1") == at("fd00::1", "fd00::1") {
		t.Error("IPv6 networks have 64 bits")
	}
}

// A master behind a router serves images at the address that this node is attached to, which it does not advertise.
func TestAttachedMasterIsASource(t *testing.T) {
	t.Parallel()
	master := func(id, ip string) topology.Node {
		return topology.Node{ID: id, Name: id, IP: ip, APIPort: 7443, Role: topology.RoleMaster}
	}
	view := workload.View{Nodes: []topology.Node{master("cloud", "10.0.0.4"), master("home", "192.168.1.2"), {ID: "board", IP: "192.168.1.10"}}}
	const cloud, home, outside = "10.0.0.4:7443", "192.168.1.2:7443", "203.0.113.5:7443"
	for _, x := range []struct {
		name, attached   string
		master           Master
		masters, sources []string
	}{
		{"to an address that none advertises", outside, nil, []string{outside, cloud, home}, []string{home, outside, cloud}},
		{"to an advertised one", home, nil, []string{home, cloud}, []string{home, cloud}},
		{"to none", "", nil, []string{cloud, home}, []string{home, cloud}},
		{"a master to itself", "127.0.0.1:7443", struct{ Master }{}, []string{cloud, home}, []string{home, cloud}},
	} {
		k := &Images{master: x.master, opts: Options{
			Self: datadir.Membership{ID: "board"}, View: func() workload.View { return view }, Attached: func() string { return x.attached },
		}}
		var masters, sources []string
		for _, s := range k.masters() {
			masters = append(masters, s.address)
		}
		for _, s := range k.sources("sha256:00") {
			sources = append(sources, s.(imageSource).address)
		}
		if !slices.Equal(masters, x.masters) || !slices.Equal(sources, x.sources) {
			t.Errorf("attached %s: asks %v, and for blobs %v", x.name, masters, sources)
		}
	}
}

// TestDeadMasterIsTheLastSource: it may have what no other has.
func TestDeadMasterIsTheLastSource(t *testing.T) {
	t.Parallel()
	master := func(id, ip string, reasons ...topology.Reason) topology.Node {
		return topology.Node{ID: id, Name: id, IP: ip, APIPort: 7443, Role: topology.RoleMaster, Reasons: reasons}
	}
	view := workload.View{Nodes: []topology.Node{master("near", "192.168.1.2", topology.ReasonUnreachable), master("far", "10.0.0.4", topology.ReasonDiskPressure)}}
	k := &Images{opts: Options{
		Self: datadir.Membership{ID: "board", Address: "192.168.1.10"}, View: func() workload.View { return view }, Attached: func() string { return "" },
	}}
	list := k.sources("sha256:00")
	if len(list) != 2 || list[0].Name() != "far" || list[0].Unreachable() || !list[1].Unreachable() {
		t.Errorf("sources = %+v, want the reachable master far, then the unreachable one", list)
	}
}
