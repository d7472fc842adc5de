package rules

import (
	"maps"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// ChecksClients reports whether a website depends on its clients' addresses.
func (s State) ChecksClients() bool {
	return slices.ContainsFunc(s.Network.Services, func(v workload.NetworkService) bool {
		return v.Web != nil && v.Web.Access.AllowFrom != ""
	})
}

// websites writes the rules that send a container's requests for another node's websites through the tunnel. On the LAN
// they would have this node's address, and so pass an allow_from that refuses the same container on this node.
func (s State) websites(w func(string, ...any)) {
	if !s.ChecksClients() {
		return
	}
	slots := map[netip.Addr]int{}
	maps.Copy(slots, s.LAN)
	for _, shared := range s.Network.Addresses {
		present := func(slot int) bool { return !slices.Contains(s.Away, slot) }
		if at := slices.IndexFunc(shared.Nodes, present); at >= 0 {
			slots[shared.Address] = shared.Nodes[at]
		}
	}
	for _, a := range lean.SortedFunc(maps.Keys(slots), netip.Addr.Compare) {
		if a.Is4() {
			w("\t\tiifname \"podman*\" ip daddr %s tcp dport { 80, 443 } dnat ip to %s",
				a, s.Network.Range.Node(slots[a]))
		}
	}
}
