package netmon

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/topology/lean"
)

// Mark is the comment on the rules that Piccolo adds to other programs' chains.
const Mark = "piccolo"

// LAN is an IPv4 network that this machine is directly connected to.
type LAN struct {
	netip.Prefix
	// Interface is the interface index, and Own is this machine's address on the network.
	Interface int
	Own       netip.Addr
}

// LANs returns the networks of the interfaces that currently have a carrier.
func LANs() ([]LAN, error) {
	linked, err := interfacesWith(net.FlagUp | net.FlagRunning | net.FlagBroadcast)
	if err != nil {
		return nil, err
	}
	var out []LAN
	for _, i := range linked {
		for _, p := range Prefixes(i) {
			if Dialable(p.Addr()) && p.Addr().Is4() && p.Bits() < 31 {
				out = append(out, LAN{Prefix: p.Masked(), Interface: i.Index, Own: p.Addr()})
			}
		}
	}
	return out, nil
}

// Place is one address of this machine.
type Place struct {
	Addr netip.Addr
	// Interface is the name of the interface that has the address, or "" if it is unknown.
	Interface string
}

// Places returns the local addresses that other machines may be able to reach. It excludes loopback and link-local
// addresses and container networks.
func Places() ([]Place, error) {
	up, err := interfacesWith(net.FlagUp)
	if err != nil {
		return nil, err
	}
	var out []Place
	for _, i := range up {
		for _, p := range Prefixes(i) {
			if a := p.Addr().Unmap(); Dialable(a) {
				out = append(out, Place{Addr: a, Interface: i.Name})
			}
		}
	}
	// Prefer IPv4, and otherwise preserve the order of the addresses.
	lean.SortStableFunc(out, func(a, b Place) int { return a.Addr.BitLen() - b.Addr.BitLen() })
	return out, nil
}

// ErrNoNetwork means that no interface is available for discovering masters.
var ErrNoNetwork = errors.New("no network interface is up and supports multicast")

// Interfaces returns the multicast interfaces on which other machines can be discovered.
func Interfaces() ([]net.Interface, error) {
	out, err := interfacesWith(net.FlagUp | net.FlagMulticast)
	if err == nil && len(out) == 0 {
		err = ErrNoNetwork
	}
	return out, err
}

// interfacesWith returns the interfaces that have all of flags, excluding loopback and container interfaces.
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

// Prefixes returns an interface's addresses with their prefix lengths, or nil if the interface no longer exists.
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

// Holder returns the interface that has addr.
func Holder(ifaces []net.Interface, addr netip.Addr) (net.Interface, bool) {
	for _, i := range ifaces {
		if slices.ContainsFunc(Prefixes(i), func(p netip.Prefix) bool { return p.Addr().Unmap() == addr }) {
			return i, true
		}
	}
	return net.Interface{}, false
}

// engines matches the names of interfaces created by container engines, hypervisors and Piccolo. It does not match a
// user's own bridge over a physical port.
var engines = lean.Regexp(`^(podman[0-9]+|cni-.+|docker[0-9]+|br-[0-9a-f]{12}|veth.+|virbr.+|piccolo[0-9]+)$`)

// containers reports whether the named interface connects only to containers.
func containers(name string) bool { return engines.MatchString(name) }

// Dialable reports whether a is a unicast address that another machine could have.
func Dialable(a netip.Addr) bool {
	plain := a.IsValid() && a.Zone() == "" && !a.Is4In6()
	unicast := !a.IsUnspecified() && !a.IsMulticast() && a != netip.AddrFrom4([4]byte{255, 255, 255, 255})
	local := a.IsLoopback() || a.IsLinkLocalUnicast()
	return plain && unicast && !local
}
