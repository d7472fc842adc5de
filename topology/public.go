package topology

import (
	"net/netip"
	"slices"
	"strings"
)

// PublicPortsFormat is the first format with Node.PublicPorts.
const PublicPortsFormat = 6

// NonPublicIPv4 returns the IPv4 ranges that the internet does not route.
func NonPublicIPv4() []netip.Prefix {
	prefix := func(a, b byte, bits int) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{a, b}), bits)
	}
	return []netip.Prefix{
		prefix(0, 0, 8),
		prefix(10, 0, 8),
		prefix(100, 64, 10), // carrier-grade NAT, and Tailscale
		prefix(127, 0, 8),
		prefix(169, 254, 16),
		prefix(172, 16, 12),
		prefix(192, 0, 24), // 464XLAT and DS-Lite
		prefix(192, 168, 16),
		prefix(198, 18, 15),
		prefix(224, 0, 3), // multicast, and the reserved addresses that contain OverflowRange
	}
}

// PublicIPv6 returns the range of the global IPv6 addresses.
func PublicIPv6() netip.Prefix { return netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20}), 3) }

// IsPublic reports whether an address can be reached from the internet, unless a firewall prevents it.
func IsPublic(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	if !a.Is4() {
		return PublicIPv6().Contains(a)
	}
	return !slices.ContainsFunc(NonPublicIPv4(), func(p netip.Prefix) bool { return p.Contains(a) })
}

// PublicIP returns the address that the node advertises if it is public, and the zero value otherwise.
func (n Node) PublicIP() netip.Addr {
	if a, err := netip.ParseAddr(n.IP); err == nil && IsPublic(a) {
		return a
	}
	return netip.Addr{}
}

// PublicLimit returns the limit that the node enforces on its public addresses, in addition to Ports. It is empty if
// there is none.
func (n Node) PublicLimit() PortList {
	switch {
	case n.Format < PublicPortsFormat, n.PublicPorts == AllPorts:
		return ""
	case n.PublicPorts == Unlisted:
		return NoPorts
	}
	return n.PublicPorts
}

// ServesPublicly reports whether the node serves a published port on its public addresses.
func (n Node) ServesPublicly(port int) bool { return n.Ports.Has(port) && n.PublicLimit().Has(port) }

// SetPorts sets Ports. The list also opens the public addresses, unless they have a list of their own.
func (n *Node) SetPorts(l PortList) error {
	if err := l.Validate(); err != nil {
		return err
	}
	n.Ports = l
	if n.PublicPorts == Unlisted {
		n.PublicPorts = AllPorts
	}
	return nil
}

// SetPublicPorts sets PublicPorts. A list that begins with "+" opens those ports, and leaves the others as they are.
func (n *Node) SetPublicPorts(change PortList) error {
	text, adds := strings.CutPrefix(string(change), "+")
	list := PortList(text)
	if list == "" {
		return Invalidf("the list of public ports is empty: use a list such as 80,443, or none")
	}
	if err := list.Validate(); err != nil {
		return err
	}
	if !adds {
		n.PublicPorts = list
		return nil
	}
	ports := n.Ports.With(list)
	public := n.PublicPorts.With(list)
	for _, l := range []PortList{ports, public} {
		if err := l.Validate(); err != nil {
			return err
		}
	}
	n.Ports = ports
	n.PublicPorts = public
	return nil
}

// InheritPorts gives n the port lists of the node that it replaces. Public addresses that were open only by the default
// of an older release are not inherited.
func (n *Node) InheritPorts(old Node) {
	n.Ports = old.Ports
	switch {
	case old.PublicPorts != "":
		n.PublicPorts = old.PublicPorts
	case old.Ports != "":
		n.PublicPorts = AllPorts
	}
}
