package ports

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/inetaf/tcpproxy"
	"golang.org/x/net/netutil"
	"golang.org/x/sys/unix"
)

// mostConnections to a port at one time: more wait until others have ended.
const mostConnections = 1000

// Port is a published one.
type Port struct {
	Protocol string
	Number   int
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

// Ports are those that are served now. Its methods must not be called at the same time.
type Ports struct {
	logger *slog.Logger
	open   map[Port]relay
}

// relay serves one port for one target.
type relay struct {
	to    netip.AddrPort
	close func()
}

// New serves nothing yet.
func New(logger *slog.Logger) *Ports { return &Ports{logger, map[Port]relay{}} }

// Set serves just these ports, each by leading to its target, and returns those that it cannot
// have, because another program has them.
func (p *Ports) Set(want map[Port]netip.AddrPort) (taken map[Port]bool) {
	for port, r := range p.open {
		if want[port] != r.to {
			r.close()
			delete(p.open, port)
		}
	}
	taken = map[Port]bool{}
	for port, to := range want {
		if _, open := p.open[port]; open || port.Protocol != "tcp" && port.Protocol != "udp" {
			continue
		}
		closeAll, err := p.serve(port, to)
		switch {
		case errors.Is(err, unix.EADDRINUSE):
			taken[port] = true
		case err != nil:
			p.logger.Warn("a published port is not served on localhost", "port", port, "error", err)
		default:
			p.open[port] = relay{to, closeAll}
		}
	}
	return taken
}

// Close ends all.
func (p *Ports) Close() {
	for _, r := range p.open {
		r.close()
	}
	clear(p.open)
}

// serve listens on both kinds of localhost, and on all IPv6 addresses.
func (p *Ports) serve(port Port, to netip.AddrPort) (closeAll func(), err error) {
	var open []func()
	closeAll = func() {
		for _, f := range open {
			f()
		}
	}
	listen := listenTCP
	if port.Protocol == "udp" {
		listen = listenUDP
	}
	// Somebody may have the port on one address only: this finds that out.
	probe, err := listen("4", "0.0.0.0", port.Number, to)
	if err != nil {
		return nil, err
	}
	probe()
	for _, at := range []struct{ family, host string }{{"4", "127.0.0.1"}, {"6", "::"}} {
		end, err := listen(at.family, at.host, port.Number, to)
		if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EADDRNOTAVAIL) { // a board without IPv6
			continue
		}
		if err != nil {
			closeAll()
			return nil, err
		}
		open = append(open, end)
	}
	return closeAll, nil
}

func listenTCP(family, host string, port int, to netip.AddrPort) (end func(), err error) {
	l, err := net.Listen("tcp"+family, net.JoinHostPort(host, fmt.Sprint(port)))
	if err != nil {
		return nil, err
	}
	l = netutil.LimitListener(l, mostConnections)
	proxy := &tcpproxy.DialProxy{Addr: to.String()}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go proxy.HandleConn(c)
		}
	}()
	return func() { l.Close() }, nil
}

func listenUDP(family, host string, port int, to netip.AddrPort) (end func(), err error) {
	c, err := (&net.ListenConfig{}).ListenPacket(context.Background(), "udp"+family, net.JoinHostPort(host, fmt.Sprint(port)))
	if err != nil {
		return nil, err
	}
	go relayUDP(c.(*net.UDPConn), to)
	return func() { c.Close() }, nil
}

const (
	// mostClients of a UDP port at one time: what others send is dropped, as on a busy network.
	mostClients = 256
	// silence after which a client is forgotten: longer than most resend.
	silence = 90 * time.Second
	// largest packet of UDP.
	largest = 64 << 10
)

// relayUDP passes packets on to a target and its answers back, until front is closed.
func relayUDP(front *net.UDPConn, to netip.AddrPort) {
	var mu sync.Mutex
	clients := map[netip.AddrPort]*net.UDPConn{}
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range clients {
			c.Close()
		}
	}()
	packet := make([]byte, largest)
	for {
		n, from, err := front.ReadFromUDPAddrPort(packet)
		if err != nil {
			return
		}
		mu.Lock()
		c := clients[from]
		if c == nil && len(clients) < mostClients {
			if c, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)); err == nil {
				clients[from] = c
				go func() {
					answer(front, c, from)
					mu.Lock()
					delete(clients, from)
					mu.Unlock()
				}()
			}
		}
		mu.Unlock()
		if c != nil {
			_ = c.SetReadDeadline(time.Now().Add(silence))
			_, _ = c.Write(packet[:n]) // UDP promises nothing
		}
	}
}

// answer passes on what a target sends to one client, until both are silent.
func answer(front, c *net.UDPConn, client netip.AddrPort) {
	defer c.Close()
	packet := make([]byte, largest)
	for {
		n, err := c.Read(packet)
		if err != nil { // silence, or nobody is there
			return
		}
		_ = c.SetReadDeadline(time.Now().Add(silence))
		_, _ = front.WriteToUDPAddrPort(packet[:n], client)
	}
}
