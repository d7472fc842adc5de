package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/network/rules"
)

// routes lead to the services' addresses, which are here, and to the other nodes.
func (k *kernel) routes(s rules.State) error {
	link, err := netlink.LinkByName(rules.Tunnel)
	if err != nil {
		return fmt.Errorf("look for %s: %w", rules.Tunnel, err)
	}
	own := s.Network.Range.Node(s.Network.Slot)
	if err := setAddress(link, ipNet(netip.PrefixFrom(own, 32))); err != nil {
		return fmt.Errorf("give %s its address: %w", rules.Tunnel, err)
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	wanted := map[string]netlink.Link{s.Network.Range.Services().String(): lo}
	for _, n := range s.Network.Nodes {
		if n.Slot != s.Network.Slot {
			wanted[s.Network.Range.Slot(n.Slot).String()] = link
		}
	}
	there, err := netlink.RouteListFiltered(unix.AF_INET, &netlink.Route{LinkIndex: link.Attrs().Index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("list the routes of %s: %w", rules.Tunnel, err)
	}
	for _, r := range there {
		if _, stays := wanted[r.Dst.String()]; !stays && r.Scope == unix.RT_SCOPE_LINK {
			if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("remove the route to %s: %w", r.Dst, err)
			}
		}
	}
	for to, via := range wanted {
		dst := ipNet(netip.MustParsePrefix(to))
		if slices.ContainsFunc(there, func(r netlink.Route) bool { return r.Dst.String() == to }) {
			continue
		}
		if err := netlink.RouteReplace(&netlink.Route{LinkIndex: via.Attrs().Index, Dst: dst, Src: own.AsSlice(), Scope: unix.RT_SCOPE_LINK}); err != nil {
			return fmt.Errorf("make the route to %s: %w", to, err)
		}
	}
	return nil
}

// MatchConntrackFlow reports whether the kernel is to forget a connection.
func (f *flows) MatchConntrackFlow(c *netlink.ConntrackFlow) bool {
	end := address(c.Reverse.SrcIP)
	if !f.gone[end] && !f.back[end] {
		return false
	}
	if to := address(c.Forward.DstIP); to != end && c.Forward.Protocol == unix.IPPROTO_TCP { // else another node leads it here
		f.clients = append(f.clients, flow{
			client: netip.AddrPortFrom(address(c.Forward.SrcIP), c.Forward.SrcPort),
			server: netip.AddrPortFrom(to, c.Forward.DstPort),
		})
	}
	return f.gone[end]
}

func address(b []byte) netip.Addr {
	a, _ := netip.AddrFromSlice(b) // an invalid one is nobody's
	return a.Unmap()
}

// end ends the connections to the endpoints in gone. A client that sends is led to another one,
// which answers with a reset. One that waits for an answer would do so for ever: it is asked
// whether it is there, and sends.
func (f *flows) end() error {
	if len(f.gone)+len(f.back) == 0 {
		return nil
	}
	if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, f); err != nil {
		return fmt.Errorf("end the connections to instances that are gone: %w", err)
	}
	var errs []error
	for _, c := range f.clients {
		if err := c.probe(); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 {
		return fmt.Errorf("end %d connections to instances that are gone: %w", len(errs), errs[0])
	}
	return nil
}

// probe sends the client what a server sends whose connection has been idle for long. A socket
// under repair is connected without a word, and sends that when the repair ends.
func (c flow) probe() error {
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
	set(unix.SOL_IP, unix.IP_TRANSPARENT, 1) // a service's address is none of this machine
	set(unix.SOL_SOCKET, unix.SO_MARK, rules.Probe)
	set(unix.SOL_TCP, unix.TCP_REPAIR, 1)
	if err == nil {
		err = unix.Bind(fd, sockaddr(c.server))
	}
	if err == nil {
		err = unix.Connect(fd, sockaddr(c.client))
	}
	set(unix.SOL_TCP, unix.TCP_REPAIR, 0)
	set(unix.SOL_TCP, unix.TCP_REPAIR, 1) // it is closed without a word
	if errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.EHOSTUNREACH) {
		return nil // the client is gone too
	}
	return err
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}
}
