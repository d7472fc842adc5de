package netmon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Altered calls changed when a link or its settings change, or an address, route or routing rule is removed, until ctx
// is done. changed must not block.
func Altered(ctx context.Context, logger *slog.Logger, changed func()) error {
	return persist(ctx, logger, "network changes", func() error {
		socket, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR,
			unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		context.AfterFunc(ctx, socket.Close)
		for changed(); ; { // the first call covers the time before the subscription
			messages, _, err := socket.Receive()
			if err != nil && !errors.Is(err, unix.ENOBUFS) { // a buffer overflow counts as a change
				return err
			}
			if err != nil || slices.ContainsFunc(messages, alters) {
				changed()
			}
		}
	}, func() {})
}

// alters filters out what an idle board reports, such as renewed addresses and Wi-Fi scans.
func alters(m syscall.NetlinkMessage) bool {
	switch m.Header.Type {
	case unix.RTM_NEWLINK:
		return len(m.Data) >= unix.SizeofIfInfomsg && nl.DeserializeIfInfomsg(m.Data).Change != 0
	case unix.RTM_DELLINK, unix.RTM_DELADDR, unix.RTM_DELROUTE, unix.RTM_DELRULE, unix.RTM_NEWNETCONF:
		return true
	}
	return false
}

// Links is a snapshot of this machine's links, addresses and IPv4 routes.
type Links struct {
	links     []netlink.Link
	addresses []netlink.Addr
	routes    []netlink.Route
}

// ListLinks returns the current Links.
func ListLinks() (l Links, err error) {
	for range 10 { // a change interrupts a dump
		var errs [3]error
		l.links, errs[0] = netlink.LinkList()
		l.addresses, errs[1] = netlink.AddrList(nil, netlink.FAMILY_ALL)
		l.routes, errs[2] = netlink.RouteList(nil, netlink.FAMILY_V4)
		if err = errors.Join(errs[:]...); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	if err != nil {
		return Links{}, fmt.Errorf("list this machine's links: %w", err)
	}
	return l, nil
}

// index returns the index of the named link, or -1, and whether the link is up.
func (l Links) index(name string) (index int, up bool) {
	for _, link := range l.links {
		if a := link.Attrs(); a.Name == name {
			return a.Index, a.Flags&net.FlagUp != 0
		}
	}
	return -1, false
}

// State reports whether the named link exists, and whether it is up.
func (l Links) State(name string) (exists, up bool) {
	index, up := l.index(name)
	return index >= 0, up
}

// HasAddress reports whether the named link has an address.
func (l Links) HasAddress(name string, p netip.Prefix) bool {
	index, _ := l.index(name)
	return slices.ContainsFunc(l.addresses, func(a netlink.Addr) bool {
		return a.LinkIndex == index && a.IPNet.String() == p.String()
	})
}

// HasRoute reports whether the main table routes an IPv4 subnet to the named link.
func (l Links) HasRoute(name string, to netip.Prefix) bool {
	index, _ := l.index(name)
	return slices.ContainsFunc(l.routes, func(r netlink.Route) bool {
		return r.LinkIndex == index && r.Dst.String() == to.String()
	})
}

// BridgeFault describes how an existing bridge differs from one that is up and has the gateways' addresses and routes.
// It returns "" if it does not.
func (l Links) BridgeFault(name string, gateways []netip.Prefix) string {
	switch exists, up := l.State(name); {
	case !exists:
		return ""
	case !up:
		return "was set down"
	}
	for _, g := range gateways {
		switch {
		case !l.HasAddress(name, g):
			return "lost its address " + g.String()
		case g.Addr().Is4() && !l.HasRoute(name, g.Masked()):
			return "lost its route to " + g.Masked().String()
		}
	}
	return ""
}

// namespaceID returns the ID by which links refer to the network namespace at a path. It is negative if none ever has.
func namespaceID(path string) (int, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return netlink.GetNetNsIdByFd(int(f.Fd()))
}

// Detached reports whether the network namespace at a path exists and has no working port on a bridge. It takes no
// process, because a container's process can move to a namespace of its own.
func (l Links) Detached(path, bridge string) bool {
	namespace, err := namespaceID(path)
	index, _ := l.index(bridge)
	return err == nil && !slices.ContainsFunc(l.links, func(link netlink.Link) bool {
		a := link.Attrs()
		return a.MasterIndex == index && a.NetNsID == namespace && a.Flags&net.FlagUp != 0
	})
}

// Reattach puts the loose interface of the network namespace at a path back on a bridge, and sets it up. It reports
// false if the bridge or the interface is gone, or if several interfaces are loose.
func (l Links) Reattach(path, bridge string) bool {
	namespace, err := namespaceID(path)
	index, _ := l.index(bridge)
	loose := slices.DeleteFunc(slices.Clone(l.links), func(link netlink.Link) bool {
		a := link.Attrs()
		return link.Type() != "veth" || a.NetNsID != namespace || a.MasterIndex != 0 && a.MasterIndex != index
	})
	if err != nil || namespace < 0 || index <= 0 || len(loose) != 1 {
		return false
	}
	if err := netlink.LinkSetMasterByIndex(loose[0], index); err != nil {
		return false
	}
	return netlink.LinkSetUp(loose[0]) == nil
}

// RestoreBridge sets a bridge up, and adds the gateways' addresses and routes.
func RestoreBridge(name string, gateways []netip.Prefix) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	for _, g := range gateways {
		mask := net.CIDRMask(g.Bits(), g.Addr().BitLen())
		if err == nil {
			err = netlink.AddrReplace(link, &netlink.Addr{IPNet: &net.IPNet{IP: g.Addr().AsSlice(), Mask: mask}})
		}
		if err != nil || !g.Addr().Is4() {
			continue
		}
		to := &net.IPNet{IP: g.Masked().Addr().AsSlice(), Mask: mask}
		err = netlink.RouteAppend(&netlink.Route{
			LinkIndex: link.Attrs().Index,
			Dst:       to,
			Src:       g.Addr().AsSlice(),
			Scope:     netlink.SCOPE_LINK,
			Protocol:  unix.RTPROT_KERNEL,
		})
		if errors.Is(err, unix.EEXIST) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("restore bridge %s: %w", name, err)
	}
	return nil
}
