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
)

const (
	// life is how long the kernel keeps an address that nobody renews.
	life = 10 * time.Second
	// label tells our addresses from those that people have given to lo.
	label = "lo:piccolo"
	// discard is the port to which packets go that only have the kernel ask for a neighbour.
	discard = 9
	// answerTime is how long a neighbour may take to answer.
	answerTime = 150 * time.Millisecond
)

// An address is on lo, whence the kernel answers for it on every link: those who manage the
// other interfaces (DHCP clients, NetworkManager, systemd-networkd) remove what is not theirs.

func shared(a netip.Addr) (netlink.Link, *netlink.Addr, error) {
	lo, err := netlink.LinkByName("lo")
	return lo, &netlink.Addr{IPNet: &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(32, 32)}, Label: label}, err
}

// assign gives this machine an address for the time of life, or for that time again.
func assign(a netip.Addr) error {
	lo, addr, err := shared(a)
	if err == nil {
		addr.ValidLft, addr.PreferedLft = int(life/time.Second), int(life/time.Second)
		err = netlink.AddrReplace(lo, addr)
	}
	if err != nil {
		return fmt.Errorf("take %s: %w", a, err)
	}
	return nil
}

func release(a netip.Addr) error {
	lo, addr, err := shared(a)
	if err == nil {
		err = netlink.AddrDel(lo, addr)
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) { // its time was over
		return fmt.Errorf("let go of %s: %w", a, err)
	}
	return nil
}

// assignedHere are the addresses that this machine has.
func assignedHere() (map[netip.Addr]bool, error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, err
	}
	all, err := netlink.AddrList(lo, unix.AF_INET)
	if err != nil {
		return nil, fmt.Errorf("list the addresses of lo: %w", err)
	}
	out := map[netip.Addr]bool{}
	for _, a := range all {
		if ip, ok := netip.AddrFromSlice(a.IP.To4()); ok && a.Label == label {
			out[ip] = true
		}
	}
	return out, nil
}

// findLAN is the LAN of an address, if this machine has a link to it.
func findLAN(all []netmon.LAN, a netip.Addr) (netmon.LAN, bool) {
	for _, l := range all {
		if l.Contains(a) {
			return l, true
		}
	}
	return netmon.LAN{}, false
}

// resolve has the kernel ask a LAN for a neighbour, by a packet to it from one of this machine's
// addresses. What it knew of the neighbour is forgotten: it asks for none that it knows.
func resolve(l netmon.LAN, from, neighbour netip.Addr) error {
	err := netlink.NeighDel(&netlink.Neigh{LinkIndex: l.Interface, IP: neighbour.AsSlice()})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("forget the neighbour %s: %w", neighbour, err)
	}
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: from.AsSlice()})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = ipv4.NewPacketConn(conn).WriteTo(nil, &ipv4.ControlMessage{IfIndex: l.Interface, Src: from.AsSlice()}, &net.UDPAddr{IP: neighbour.AsSlice(), Port: discard})
	return err
}

// neighbours of a LAN by their addresses, without those of whom no answer is known.
func neighbours(l netmon.LAN) (map[netip.Addr]string, error) {
	all, err := netlink.NeighList(l.Interface, unix.AF_INET)
	if err != nil {
		return nil, fmt.Errorf("list neighbours: %w", err)
	}
	out := map[netip.Addr]string{}
	for _, n := range all {
		if ip, ok := netip.AddrFromSlice(n.IP.To4()); ok && n.State&missing == 0 && len(n.HardwareAddr) > 0 {
			out[ip] = n.HardwareAddr.String()
		}
	}
	return out, nil
}

// probe asks so many times who answers for addresses on their LANs, and returns those for which
// somebody does, with the hardware address.
func probe(ctx context.Context, where map[netip.Addr]netmon.LAN, times int) (map[netip.Addr]string, error) {
	taken := map[netip.Addr]string{}
	for range times {
		for a, l := range where {
			if taken[a] != "" {
				continue
			}
			if err := resolve(l, l.Own, a); err != nil {
				return nil, fmt.Errorf("ask who has %s: %w", a, err)
			}
		}
		select {
		case <-time.After(answerTime):
		case <-ctx.Done():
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

// announce tells a LAN that this machine has an address now. The kernel asks for a neighbour
// that it does not know in the name of whoever sends to it, and repeats that for some seconds;
// all who knew the address learn from the question where it is.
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
	return fmt.Errorf("every address of %s is in use: its machines learn late that %s is here", l, a)
}
