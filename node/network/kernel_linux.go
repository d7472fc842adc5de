package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/network/rules"
)

// routes routes service addresses to lo and the other nodes' subnets to the tunnel.
func (k *kernel) routes(s rules.State) error {
	link, err := netlink.LinkByName(rules.Tunnel)
	if err != nil {
		return fmt.Errorf("cannot find interface %s: %w", rules.Tunnel, err)
	}
	own := s.Network.Range.Node(s.Network.Slot)
	if err := setAddress(link, ipNet(netip.PrefixFrom(own, 32))); err != nil {
		return fmt.Errorf("cannot assign an address to %s: %w", rules.Tunnel, err)
	}
	if err := restoreLocalRoute(link, own); err != nil {
		return fmt.Errorf("cannot restore the local route of %s: %w", rules.Tunnel, err)
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	wanted := map[string]netlink.Link{s.Network.Range.Services().String(): lo}
	for _, n := range s.Network.Nodes {
		if n.Slot != s.Network.Slot {
			for _, part := range s.Network.Range.Parts(n.Slot) {
				wanted[part.String()] = link
			}
		}
	}
	onLink := &netlink.Route{LinkIndex: link.Attrs().Index}
	there, err := netlink.RouteListFiltered(unix.AF_INET, onLink, netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("cannot list the routes of %s: %w", rules.Tunnel, err)
	}
	for _, r := range there {
		if _, stays := wanted[r.Dst.String()]; !stays && r.Scope == unix.RT_SCOPE_LINK {
			if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("cannot remove the route to %s: %w", r.Dst, err)
			}
		}
	}
	for to, via := range wanted {
		dst := ipNet(netip.MustParsePrefix(to))
		if slices.ContainsFunc(there, func(r netlink.Route) bool { return r.Dst.String() == to }) {
			continue
		}
		route := &netlink.Route{LinkIndex: via.Attrs().Index, Dst: dst, Src: own.AsSlice(), Scope: unix.RT_SCOPE_LINK}
		if err := netlink.RouteReplace(route); err != nil {
			return fmt.Errorf("cannot add the route to %s: %w", to, err)
		}
	}
	return nil
}

// restoreLocalRoute adds the route that the kernel creates with an address, if other software has removed it. Without
// it, the address receives nothing, and the kernel refuses it as the source of a route.
func restoreLocalRoute(link netlink.Link, own netip.Addr) error {
	err := netlink.RouteAdd(&netlink.Route{
		LinkIndex: link.Attrs().Index,
		Dst:       ipNet(netip.PrefixFrom(own, 32)),
		Src:       own.AsSlice(),
		Table:     unix.RT_TABLE_LOCAL,
		Type:      unix.RTN_LOCAL,
		Scope:     unix.RT_SCOPE_HOST,
		Protocol:  unix.RTPROT_KERNEL,
	})
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	return err
}

// forget deletes the connection tracking entries for which match returns true.
func forget(match func(flow) bool) error {
	if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, flowFilter(match)); err != nil {
		return fmt.Errorf("cannot delete stale connection tracking entries: %w", err)
	}
	return nil
}

// resolveNeighbors makes the kernel ask for the MAC addresses of new containers now. It repeats a request
// that came too early only after a second. And where a service sets mac_address, the previous container at
// an address may have had another one.
func resolveNeighbors(addresses []netip.Addr) error {
	if len(addresses) == 0 {
		return nil
	}
	all, err := netlink.NeighList(0, unix.AF_INET)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("cannot list the cached MAC addresses: %w", err)
	}
	for _, n := range all {
		if a, _ := netip.AddrFromSlice(n.IP.To4()); !slices.Contains(addresses, a) || n.State&netlink.NUD_NOARP != 0 {
			continue
		}
		// The entry is reset and then used. Deleting it would drop the packets that wait for the container.
		n.State = netlink.NUD_NONE
		n.HardwareAddr = make([]byte, 6)
		for _, n.Flags = range []int{0, netlink.NTF_USE} {
			_ = netlink.NeighSet(&n) // its link may be gone
		}
	}
	return nil
}

type flowFilter func(flow) bool

// MatchConntrackFlow reports whether the entry should be deleted.
func (match flowFilter) MatchConntrackFlow(c *netlink.ConntrackFlow) bool {
	tcp, _ := c.ProtoInfo.(*netlink.ProtoInfoTCP)
	return match(flow{
		ends: ends{
			client: addrPort(c.Forward.SrcIP, c.Forward.SrcPort), dialed: addrPort(c.Forward.DstIP, c.Forward.DstPort),
			server: addrPort(c.Reverse.SrcIP, c.Reverse.SrcPort), peer: addrPort(c.Reverse.DstIP, c.Reverse.DstPort),
		},
		udp:        c.Forward.Protocol == unix.IPPROTO_UDP,
		connecting: tcp != nil && tcp.State == nl.TCP_CONNTRACK_SYN_SENT,
		open:       tcp != nil && tcp.State >= nl.TCP_CONNTRACK_ESTABLISHED && tcp.State <= nl.TCP_CONNTRACK_CLOSE_WAIT,
		expiresIn:  time.Duration(c.TimeOut) * time.Second,
	})
}

func addrPort(ip []byte, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(ip) // an invalid address matches nothing
	return netip.AddrPortFrom(a.Unmap(), port)
}

// send sends a TCP window probe on behalf of c.from. A socket in repair mode connects without a handshake, and sends
// the probe when it leaves that mode.
func (c segment) send() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	set := func(level, option, value int) {
		if err == nil {
			err = unix.SetsockoptInt(fd, level, option, value)
		}
	}
	set(unix.SOL_IP, unix.IP_TRANSPARENT, 1) // service addresses are not local
	set(unix.SOL_SOCKET, unix.SO_MARK, rules.Probe)
	set(unix.SOL_TCP, unix.TCP_REPAIR, 1)
	if err == nil {
		err = unix.Bind(fd, sockaddr(netip.AddrPortFrom(c.from.Addr(), c.from.Port()^rules.ProbePortMask)))
	}
	if err == nil {
		err = unix.Connect(fd, sockaddr(c.to))
	}
	set(unix.SOL_TCP, unix.TCP_REPAIR, 0)
	set(unix.SOL_TCP, unix.TCP_REPAIR, 1) // close without sending FIN or RST
	if errors.Is(err, syscall.ENETUNREACH) ||
		errors.Is(err, syscall.EHOSTUNREACH) ||
		errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil // that end is gone, or another socket uses these ports
	}
	return err
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}
}
