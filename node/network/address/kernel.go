package address

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// life is how long the kernel keeps an address that is not renewed.
	life = 10 * time.Second
	// label distinguishes cluster addresses from other addresses on lo.
	label = "lo:piccolo"
	// discard is the destination port of packets that are sent only to trigger an ARP request.
	discard = 9
	// answerTime is the timeout for an ARP reply.
	answerTime = 150 * time.Millisecond
)

// shared returns the link and netlink address for a. Addresses go on lo, where the kernel answers ARP for them on every
// link. On other interfaces, DHCP clients, NetworkManager and systemd-networkd would remove them.
func shared(a netip.Addr) (netlink.Link, *netlink.Addr, error) {
	lo, err := netlink.LinkByName("lo")
	return lo, &netlink.Addr{IPNet: &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(32, 32)}, Label: label}, err
}

// assign adds or renews an address, with a lifetime of life.
func assign(a netip.Addr) error {
	lo, addr, err := shared(a)
	if err == nil {
		addr.ValidLft = int(life / time.Second)
		addr.PreferedLft = int(life / time.Second)
		err = netlink.AddrReplace(lo, addr)
	}
	if err != nil {
		return fmt.Errorf("cannot assign %s: %w", a, err)
	}
	return nil
}

func release(a netip.Addr) error {
	lo, addr, err := shared(a)
	if err == nil {
		err = netlink.AddrDel(lo, addr)
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) { // already expired
		return fmt.Errorf("cannot release %s: %w", a, err)
	}
	return nil
}

// assignedHere returns the cluster addresses on this machine.
func assignedHere() (map[netip.Addr]bool, error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, err
	}
	all, err := netlink.AddrList(lo, unix.AF_INET)
	if err != nil {
		return nil, fmt.Errorf("cannot list the addresses of lo: %w", err)
	}
	out := map[netip.Addr]bool{}
	for _, a := range all {
		if ip, ok := netip.AddrFromSlice(a.IP.To4()); ok && a.Label == label {
			out[ip] = true
		}
	}
	return out, nil
}

// findLAN returns the attached LAN that contains a.
func findLAN(all []netmon.LAN, a netip.Addr) (netmon.LAN, bool) {
	for _, l := range all {
		if l.Contains(a) {
			return l, true
		}
	}
	return netmon.LAN{}, false
}

// resolve triggers an ARP request for a neighbor by sending it a packet from a local address. It deletes the neighbor's
// cache entry first, which would suppress the request.
func resolve(l netmon.LAN, from, neighbour netip.Addr) error {
	err := netlink.NeighDel(&netlink.Neigh{LinkIndex: l.Interface, IP: neighbour.AsSlice()})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("cannot delete the ARP entry for %s: %w", neighbour, err)
	}
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: from.AsSlice()})
	if err != nil {
		return err
	}
	defer conn.Close()
	source := &ipv4.ControlMessage{IfIndex: l.Interface, Src: from.AsSlice()}
	_, err = ipv4.NewPacketConn(conn).WriteTo(nil, source, &net.UDPAddr{IP: neighbour.AsSlice(), Port: discard})
	return err
}

// neighbours returns the hardware addresses of a LAN's resolved neighbors, by IP address.
func neighbours(l netmon.LAN) (map[netip.Addr]string, error) {
	all, err := netlink.NeighList(l.Interface, unix.AF_INET)
	if err != nil {
		return nil, fmt.Errorf("cannot list ARP entries: %w", err)
	}
	out := map[netip.Addr]string{}
	for _, n := range all {
		if ip, ok := netip.AddrFromSlice(n.IP.To4()); ok && n.State&missing == 0 && len(n.HardwareAddr) > 0 {
			out[ip] = n.HardwareAddr.String()
		}
	}
	return out, nil
}

// probe sends up to times ARP requests for each address on its LAN. It returns the hardware address of each one that
// replies.
func probe(ctx context.Context, where map[netip.Addr]netmon.LAN, times int) (map[netip.Addr]string, error) {
	taken := map[netip.Addr]string{}
	for range times {
		for a, l := range where {
			if taken[a] != "" {
				continue
			}
			if err := resolve(l, l.Own, a); err != nil {
				return nil, fmt.Errorf("cannot send an ARP request for %s: %w", a, err)
			}
		}
		if !wake.Sleep(ctx, answerTime) {
			return nil, ctx.Err()
		}
		for a, l := range where {
			known, err := neighbours(l)
			if err != nil {
				return nil, err
			}
			if by := known[a]; by != "" {
				taken[a] = by
			}
		}
		if len(taken) == len(where) {
			break
		}
	}
	return taken, nil
}

// announce updates the LAN's ARP caches after this machine takes over a. It sends a packet from a to an unused address.
// The kernel then broadcasts ARP requests from a for a few seconds, and hosts that have cached a update their entries.
func announce(l netmon.LAN, a netip.Addr) error {
	known, err := neighbours(l)
	if err != nil {
		return err
	}
	last := l.Addr().As4()
	for host := 1<<(32-l.Bits()) - 2; host > 0; host-- {
		to := last
		for i := range to {
			to[i] |= byte(host >> (8 * (3 - i)))
		}
		if n := netip.AddrFrom4(to); known[n] == "" && n != a && n != l.Own {
			return resolve(l, a, n)
		}
	}
	return fmt.Errorf("cannot announce %s: every address in %s is in use, so other machines will notice the move late",
		a, l)
}
