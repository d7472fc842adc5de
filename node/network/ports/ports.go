package ports

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/inetaf/tcpproxy"
	"golang.org/x/sys/unix"
)

const (
	// maxConnections is how many TCP connections a node relays at a time, for all ports together.
	// Each takes six file descriptors. Further ones are closed.
	maxConnections = 1000
	// acceptPause follows a failed accept, as when the process has no file descriptor left.
	acceptPause = 100 * time.Millisecond
)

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
	// connections has an element for each relayed TCP connection.
	connections chan struct{}
	clients     *clients
}

// relay serves one port for one target.
type relay struct {
	to    netip.AddrPort
	close func()
}

// New serves nothing yet.
func New(logger *slog.Logger) *Ports {
	return &Ports{logger: logger, open: map[Port]relay{}, connections: make(chan struct{}, maxConnections), clients: newClients()}
}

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
	listen := p.listenTCP
	if port.Protocol == "udp" {
		listen = p.clients.listen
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

func (p *Ports) listenTCP(family, host string, port int, to netip.AddrPort) (end func(), err error) {
	l, err := net.Listen("tcp"+family, net.JoinHostPort(host, fmt.Sprint(port)))
	if err != nil {
		return nil, err
	}
	proxy := &tcpproxy.DialProxy{Addr: to.String(), OnDialError: func(c net.Conn, _ error) { c.Close() }} // the service is down
	go func() {
		for {
			c, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				time.Sleep(acceptPause)
				continue
			}
			select {
			case p.connections <- struct{}{}:
				go func() {
					proxy.HandleConn(c) // c is not wrapped: the proxy needs its CloseWrite
					<-p.connections
				}()
			default:
				c.Close()
			}
		}
	}()
	return func() { l.Close() }, nil
}
