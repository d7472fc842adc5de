package workload

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology"
)

// PublicAccess limits what a node serves on its public addresses. The zero value allows all ports.
type PublicAccess struct {
	// Ports lists the ports that are open.
	Ports topology.PortList `json:"ports,omitempty"`
	// Forwarded means that the node advertises a public IPv4 address, which a router may translate to a private one.
	// The limit then applies to every client with a public address, whichever address it reaches.
	Forwarded bool `json:"forwarded,omitempty"`
}

// PublicAccessOf returns the limit in a node's plan.
func PublicAccessOf(n topology.Node) PublicAccess {
	limit := n.PublicLimit()
	if limit == "" {
		return PublicAccess{}
	}
	return PublicAccess{Ports: limit, Forwarded: n.PublicIP().Is4()}
}

// ServesWebsite reports whether a node serves a host name to a client that has connected to local. A private name is
// also refused behind a router's port forwarding, because any client can send it in a request.
func (a PublicAccess) ServesWebsite(host string, local netip.AddrPort, client netip.Addr) bool {
	toPublic := topology.IsPublic(local.Addr())
	fromPublic := topology.IsPublic(client)
	switch {
	case !toPublic && !fromPublic:
		return true
	case PrivateHost(host):
		return false
	case toPublic || a.Forwarded:
		return a.Ports.Has(int(local.Port()))
	}
	return true
}

// PrivateHost reports whether a host name is one for private networks: it has no dot, is reserved for them, or has a
// suffix that RFC 6762 lists as commonly used there.
func PrivateHost(host string) bool {
	dot := strings.LastIndexByte(host, '.')
	if dot < 0 || strings.HasSuffix(host, ".home.arpa") {
		return true
	}
	suffixes := []string{"local", "internal", "localhost", "localdomain", "lan", "home", "corp", "intranet", "private"}
	return slices.Contains(suffixes, host[dot+1:])
}

// PublicAddressesReport is the key in Report.Features under which a node lists its public addresses.
const PublicAddressesReport = "public-addresses"

// PublicAddresses returns the public addresses of the node that has sent the report: the one that it advertises, and
// those of its interfaces. It returns at most one of each family, IPv4 first.
func (r Report) PublicAddresses(n topology.Node) []netip.Addr {
	var reported []netip.Addr
	if text := r.Features[PublicAddressesReport]; text != nil && json.Unmarshal(text, &reported) != nil {
		reported = nil
	}
	return FirstPublic(append([]netip.Addr{n.PublicIP()}, reported...))
}

// FirstPublic returns the first public IPv4 address and the first public IPv6 address in a list.
func FirstPublic(all []netip.Addr) (out []netip.Addr) {
	for _, bits := range []int{32, 128} {
		matches := func(a netip.Addr) bool { return a.BitLen() == bits && a.Zone() == "" && topology.IsPublic(a) }
		if at := slices.IndexFunc(all, matches); at >= 0 {
			out = append(out, all[at])
		}
	}
	return out
}

// MayBePublic reports whether the port is published on all addresses of a node, or on a public one.
func (p PublishedPort) MayBePublic() bool {
	a, err := netip.ParseAddr(p.HostIP)
	return err != nil || a.IsUnspecified() || topology.IsPublic(a)
}
