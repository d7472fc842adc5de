package mdns

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// groupConn is a socket and the mDNS group of its address family.
type groupConn struct {
	packetConn
	group net.IP
}

// packetConn abstracts IPv4 and IPv6 sockets. Interfaces are identified by index.
type packetConn interface {
	configure() error
	JoinGroup(*net.Interface, net.Addr) error
	// In read and write, network is the index of the receiving or sending interface.
	read([]byte) (n, network int, from *net.UDPAddr, err error)
	write(packet []byte, network int, to *net.UDPAddr) error
	Close() error
}

var families = []struct {
	network string
	group   net.IP
	wrap    func(net.PacketConn) packetConn
}{
	{"udp4", net.IPv4(224, 0, 0, 251), func(c net.PacketConn) packetConn { return conn4{ipv4.NewPacketConn(c)} }},
	{"udp6", net.ParseIP("ff02::fb"), func(c net.PacketConn) packetConn { return conn6{ipv6.NewPacketConn(c)} }},
}

// openConns opens sockets for each available address family. They join the mDNS group on the given interfaces and share
// the port with other local responders. If join is empty, each uses an ephemeral port.
func openConns(join []net.Interface) ([]groupConn, error) {
	var out []groupConn
	var errs error
	for _, f := range families {
		sets := [][]net.Interface{join}
		if f.group.To4() == nil && len(join) > 0 { // a socket can bind an IPv6 group on only one interface
			sets = slices.Collect(slices.Chunk(join, 1))
		}
		for _, ifaces := range sets {
			var socket net.PacketConn
			var err error
			if len(ifaces) == 0 {
				socket, err = net.ListenUDP(f.network, nil)
			} else {
				socket, err = listenGroup(f.group, ifaces[0].Index)
			}
			if err != nil {
				errs = errors.Join(errs, err)
				continue
			}
			c := groupConn{packetConn: f.wrap(socket), group: f.group}
			if err := errors.Join(c.configure(), c.join(ifaces)); err != nil {
				errs = errors.Join(errs, err, c.Close())
				continue
			}
			out = append(out, c)
		}
	}
	if len(out) == 0 {
		return nil, errs
	}
	return out, nil
}

// listenGroup binds a socket to the group address; index is the interface for an IPv6 group. Package net would bind the
// wildcard address instead, which steals Avahi's unicast packets and receives queries from other networks.
func listenGroup(group net.IP, index int) (net.PacketConn, error) {
	family := unix.AF_INET6
	at := unix.Sockaddr(&unix.SockaddrInet6{Port: mdnsPort, Addr: [16]byte(group), ZoneId: uint32(index)})
	if v4 := group.To4(); v4 != nil {
		family = unix.AF_INET
		at = &unix.SockaddrInet4{Port: mdnsPort, Addr: [4]byte(v4)}
	}
	syscall.ForkLock.RLock()
	fd, err := unix.Socket(family, unix.SOCK_DGRAM, 0)
	if err == nil {
		unix.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, fmt.Errorf("open a socket for %s: %w", group, err)
	}
	file := os.NewFile(uintptr(fd), "mdns")
	defer file.Close()
	if err := errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.Bind(fd, at),
	); err != nil {
		return nil, fmt.Errorf("listen on %s, port %d: %w", group, mdnsPort, err)
	}
	return net.FilePacketConn(file)
}

// join joins the group on each interface. It fails only if every join fails.
func (c groupConn) join(ifaces []net.Interface) error {
	var errs error
	some := false
	for _, i := range ifaces {
		err := c.JoinGroup(&i, &net.UDPAddr{IP: c.group})
		some = some || err == nil
		errs = errors.Join(errs, err)
	}
	if some {
		return nil
	}
	return errs
}

// sendToGroup multicasts a packet on one interface.
func (c groupConn) sendToGroup(packet []byte, network int) error {
	return c.write(packet, network, &net.UDPAddr{IP: c.group, Port: mdnsPort})
}

type conn4 struct{ *ipv4.PacketConn }

func (c conn4) configure() error {
	return errors.Join(c.SetControlMessage(ipv4.FlagInterface, true), c.SetMulticastTTL(255))
}

func (c conn4) read(b []byte) (int, int, *net.UDPAddr, error) {
	n, cm, from, err := c.ReadFrom(b)
	addr, ok := from.(*net.UDPAddr)
	if err != nil || cm == nil || !ok {
		return 0, 0, nil, err
	}
	return n, cm.IfIndex, addr, nil
}

func (c conn4) write(b []byte, network int, to *net.UDPAddr) error {
	_, err := c.WriteTo(b, &ipv4.ControlMessage{IfIndex: network}, to)
	return err
}

type conn6 struct{ *ipv6.PacketConn }

func (c conn6) configure() error {
	return errors.Join(c.SetControlMessage(ipv6.FlagInterface, true), c.SetMulticastHopLimit(255))
}

func (c conn6) read(b []byte) (int, int, *net.UDPAddr, error) {
	n, cm, from, err := c.ReadFrom(b)
	addr, ok := from.(*net.UDPAddr)
	if err != nil || cm == nil || !ok {
		return 0, 0, nil, err
	}
	return n, cm.IfIndex, addr, nil
}

func (c conn6) write(b []byte, network int, to *net.UDPAddr) error {
	_, err := c.WriteTo(b, &ipv6.ControlMessage{IfIndex: network}, to)
	return err
}
