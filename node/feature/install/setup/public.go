package setup

import (
	"fmt"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/topology"
)

// exposed returns a warning if the node has a public address. others are the cluster's nodes, if it already exists.
func exposed(name string, advertise netip.AddrPort, others []topology.Node) []string {
	places, _ := netmon.Places() // on error, only the advertised address is checked
	a := publicAddress(advertise.Addr(), places)
	if !a.IsValid() {
		return nil
	}
	oldMaster := func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.Format < topology.PublicPortsFormat
	}
	if slices.ContainsFunc(others, oldMaster) {
		return []string{fmt.Sprintf("this machine has the public address %s, and a master of an older release "+
			"may open every published port on it (to limit them, run on a master: "+
			"piccolo node set %s --ports 80,443, or --ports none)", a, name)}
	}
	return []string{fmt.Sprintf("this machine has the public address %s, on which it publishes only the ports that "+
		"you list (for websites, run on a master: piccolo node set %s --public-ports 80,443)", a, name)}
}

// publicAddress returns the advertised address or a local IPv4 address if it is public, and the zero value otherwise.
// It ignores local IPv6 addresses, because most boards at home have a global one.
func publicAddress(advertised netip.Addr, places []netmon.Place) netip.Addr {
	if topology.IsPublic(advertised) {
		return advertised
	}
	for _, p := range places {
		if p.Addr.Is4() && topology.IsPublic(p.Addr) && !advertised.IsLoopback() {
			return p.Addr
		}
	}
	return netip.Addr{}
}
