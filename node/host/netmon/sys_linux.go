package netmon

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Subnets are the IPv4 networks that this machine is in or has a route to, whatever the table, but
// for Podman's and the cluster's own.
func Subnets() ([]netip.Prefix, error) {
	links, err := netlink.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list this machine's network interfaces: %w", err)
	}
	own := map[int]bool{}
	for _, l := range links {
		name := l.Attrs().Name
		own[l.Attrs().Index] = name == "lo" || strings.HasPrefix(name, "podman") || strings.HasPrefix(name, "piccolo")
	}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, fmt.Errorf("list this machine's routes: %w", err)
	}
	var out []netip.Prefix
	for _, r := range routes {
		if r.Dst == nil || r.Type != unix.RTN_UNICAST || own[r.LinkIndex] {
			continue
		}
		if p, err := netip.ParsePrefix(r.Dst.String()); err == nil && p.Bits() > 0 {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b netip.Prefix) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(out), nil
}

// containerBridges are the bridges, by their index, that have only containers on them: a Compose file may give one any name.
func containerBridges() (map[int]bool, error) {
	links, err := netlink.LinkList()
	for n := 0; errors.Is(err, netlink.ErrDumpInterrupted) && n < 10; n++ { // a container starts or ends
		links, err = netlink.LinkList()
	}
	if err != nil {
		return nil, fmt.Errorf("list this machine's bridges: %w", err)
	}
	out := map[int]bool{}
	for _, port := range links {
		bridge := port.Attrs().MasterIndex
		only, known := out[bridge]
		out[bridge] = containers(port.Attrs().Name) && (only || !known)
	}
	return out, nil
}
