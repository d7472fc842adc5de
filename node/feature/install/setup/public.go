package setup

import (
	"fmt"
	"net/netip"

	"piccolo.io/piccolo/node/host/netmon"
)

// exposed returns a warning if the node has a public address, which exposes all published ports to the internet.
func exposed(name string, advertise netip.AddrPort) []string {
	places, _ := netmon.Places() // on error, only the advertised address is checked
	a := publicAddress(advertise.Addr(), places)
	if !a.IsValid() {
		return nil
	}
	return []string{fmt.Sprintf("this machine has the public address %s, "+
		"so every port that an app publishes is reachable from the internet (to limit them, run on a master: "+
		"piccolo node set %s --ports 80,443, or --ports none)", a, name)}
}

// publicAddress returns the advertised address or a local IPv4 address if it is public, and the zero value otherwise.
// It ignores local IPv6 addresses, because boards at home have global ones behind the router's firewall.
func publicAddress(advertised netip.Addr, places []netmon.Place) netip.Addr {
	carrierNAT := netip.MustParsePrefix("100.64.0.0/10") // also used by Tailscale
	public := func(a netip.Addr) bool { return a.IsGlobalUnicast() && !a.IsPrivate() && !carrierNAT.Contains(a) }
	if public(advertised) {
		return advertised
	}
	for _, p := range places {
		if p.Addr.Is4() && public(p.Addr) && !advertised.IsLoopback() {
			return p.Addr
		}
	}
	return netip.Addr{}
}
