package netmon

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
)

// LAN is an IPv4 network that this machine shares with others by one of its interfaces.
type LAN struct {
	netip.Prefix
	// Interface by its index, and this machine's address there.
	Interface int
	Own       netip.Addr
}

// LANs are those to which there is a link now: the cable is in, or the radio has found its network.
func LANs() ([]LAN, error) {
	linked, err := interfacesWith(net.FlagUp | net.FlagRunning | net.FlagBroadcast)
	if err != nil {
		return nil, err
	}
	var out []LAN
	for _, i := range linked {
		for _, p := range Prefixes(i) {
			if Dialable(p.Addr()) && p.Addr().Is4() && p.Bits() < 31 {
				out = append(out, LAN{p.Masked(), i.Index, p.Addr()})
			}
		}
	}
	return out, nil
}

// Place is one address of this machine.
type Place struct {
	Addr netip.Addr
	// Interface is the name of the one that has it, empty where that is not known.
	Interface string
}

// Places are the addresses of this machine at which others on its networks may reach it: none of loopback and link-local
// ones, nor of networks that are only for containers.
func Places() ([]Place, error) {
	up, err := interfacesWith(net.FlagUp)
	if err != nil {
		return nil, err
	}
	var out []Place
	for _, i := range up {
		for _, p := range Prefixes(i) {
			if a := p.Addr().Unmap(); Dialable(a) {
				out = append(out, Place{a, i.Name})
			}
		}
	}
	// One interface's own order is kept; a machine that talks IPv4 goes on doing so.
	slices.SortStableFunc(out, func(a, b Place) int { return a.Addr.BitLen() - b.Addr.BitLen() })
	return out, nil
}

// ErrNoNetwork says that there is no network on which masters could be looked for.
var ErrNoNetwork = errors.New("no network interface that is up and knows multicast")

// Interfaces are those on which other machines may be, and be asked.
func Interfaces() ([]net.Interface, error) {
	out, err := interfacesWith(net.FlagUp | net.FlagMulticast)
	if err == nil && len(out) == 0 {
		err = ErrNoNetwork
	}
	return out, err
}

// interfacesWith are those with all these flags on which other machines may be.
func interfacesWith(flags net.Flags) ([]net.Interface, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list this machine's network interfaces: %w", err)
	}
	bridges, err := containerBridges()
	return slices.DeleteFunc(all, func(i net.Interface) bool {
		return i.Flags&flags != flags || i.Flags&net.FlagLoopback != 0 || containers(i.Name) || bridges[i.Index]
	}), err
}

// Prefixes are an interface's addresses with their networks; none if it has gone meanwhile.
func Prefixes(i net.Interface) []netip.Prefix {
	addrs, _ := i.Addrs()
	var out []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// Holder is the interface that has the address.
func Holder(ifaces []net.Interface, addr netip.Addr) (net.Interface, bool) {
	for _, i := range ifaces {
		if slices.ContainsFunc(Prefixes(i), func(p netip.Prefix) bool { return p.Addr().Unmap() == addr }) {
			return i, true
		}
	}
	return net.Interface{}, false
}

// engines is how container engines, hypervisors and Piccolo name what they make for containers. A person's own bridge,
// over a real port, is not among these.
var engines = regexp.MustCompile(`^(podman[0-9]+|cni-.+|docker[0-9]+|br-[0-9a-f]{12}|veth.+|virbr.+|piccolo[0-9]+)$`)

// containers reports whether an interface leads only to containers.
func containers(name string) bool { return engines.MatchString(name) }

// Dialable accepts addresses at which another machine may be.
func Dialable(a netip.Addr) bool {
	return a.IsValid() && a.Zone() == "" && !a.Is4In6() && !a.IsUnspecified() && !a.IsMulticast() && !a.IsLoopback() &&
		!a.IsLinkLocalUnicast() && a != netip.AddrFrom4([4]byte{255, 255, 255, 255})
}
