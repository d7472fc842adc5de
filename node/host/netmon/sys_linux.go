package netmon

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology/lean"
)

// Subnets returns the IPv4 networks that have a route in any routing table, excluding those of Podman and the cluster.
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
	anyTable := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, anyTable, netlink.RT_FILTER_TABLE)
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
	lean.SortFunc(out, func(a, b netip.Prefix) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(out), nil
}

// containerBridges reports, by interface index, whether a bridge has only container ports. Names are not enough,
// because a Compose file can give a bridge any name.
func containerBridges() (map[int]bool, error) {
	links, err := netlink.LinkList()
	// Retry if a container started or stopped during the dump.
	for n := 0; errors.Is(err, netlink.ErrDumpInterrupted) && n < 10; n++ {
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
