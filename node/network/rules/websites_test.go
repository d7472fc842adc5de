package rules

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestContainersReachWebsitesThroughTheTunnel(t *testing.T) {
	site, r := &workload.Web{Host: "shop"}, topology.NetworkRanges()[0]
	s := State{
		Network: workload.ClusterNetwork{
			Range: r, Slot: 1, Services: []workload.NetworkService{{Web: site}},
			Addresses: []workload.SharedAddress{{Address: netip.MustParseAddr("192.168.1.50"), Nodes: []int{2, 3}}},
		},
		LAN: map[netip.Addr]int{netip.MustParseAddr("192.168.1.2"): 2}, Away: []int{2},
	}
	for _, site.Access.AllowFrom = range []string{"", "192.168.1.0/24"} {
		for address, slot := range map[string]int{"192.168.1.2": 2, "192.168.1.50": 3} {
			rule := fmt.Sprintf("ip daddr %s tcp dport { 80, 443 } dnat ip to %s\n", address, r.Node(slot))
			if has := strings.Contains(s.Table(), rule); has != (site.Access.AllowFrom != "") {
				t.Errorf("with allow_from %q, the table has %q: %v", site.Access.AllowFrom, rule, has)
			}
		}
	}
}
