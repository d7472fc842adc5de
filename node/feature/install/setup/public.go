package setup

import (
	"fmt"
	"net/netip"

	"piccolo.io/piccolo/node/host/netmon"
)

// exposed warns that a node with a public address offers the published ports of all apps to the internet.
func exposed(name string, advertise netip.AddrPort) []string {
	places, _ := netmon.Places() // without them only the advertised address is judged
	a := publicAddress(advertise.Addr(), places)
	if !a.IsValid() {
		return nil
	}
	return []string{fmt.Sprintf("this machine has the public address %s, so the internet reaches every port that an app publishes (limit them on a master: piccolo node set %s --ports 80,443, or --ports none)", a, name)}
}

// publicAddress returns the advertised address or an IPv4 address of the machine if it is public, else the zero value.
// Its IPv6 addresses do not count: boards at home have global ones behind their router's firewall.
func publicAddress(advertised netip.Addr, places []netmon.Place) netip.Addr {
	carrierNAT := netip.MustParsePrefix("100.64.0.0/10") // also Tailscale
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
