package ports

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"github.com/inetaf/tcpproxy"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/accept"
)

// maxConnections limits the TCP connections that a node relays across all ports. Each uses six file descriptors.
// Further connections are closed.
const maxConnections = 1000

// Port is a published port.
type Port struct {
	Protocol string
	Number   int
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

// Ports proxies a set of published ports. It is safe for concurrent use.
type Ports struct {
	logger *slog.Logger
	mu     sync.Mutex // guards open
	open   map[Port]relay
	// connections is a semaphore for the relayed TCP connections.
	connections chan struct{}
	clients     *clients
}

// relay serves one port for one target.
type relay struct {
	to    netip.AddrPort
	close func()
}

// New returns a Ports that serves no ports.
func New(logger *slog.Logger) *Ports {
	return &Ports{
		logger:      logger,
		open:        map[Port]relay{},
		connections: make(chan struct{}, maxConnections),
		clients:     newClients(),
	}
}

// Set serves exactly the given ports, forwarding each to its target. It returns the ports that other programs are
// using.
func (p *Ports) Set(want map[Port]netip.AddrPort) (taken map[Port]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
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
			p.logger.Warn("cannot serve published port on localhost", "port", port, "error", err)
		default:
			p.open[port] = relay{to: to, close: closeAll}
		}
	}
	return taken
}

// Taken reports whether another program is using a port, whether or not Set has been asked to serve it.
func (p *Ports) Taken(port Port) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, open := p.open[port]; open || port.Protocol != "tcp" && port.Protocol != "udp" {
		return false
	}
	inUse := func(family, host string) bool { return errors.Is(p.probe(port, family, host), unix.EADDRINUSE) }
	return inUse("4", "0.0.0.0") || inUse("6", "::")
}

// probe binds a port and releases it.
func (p *Ports) probe(port Port, family, host string) error {
	syscall.ForkLock.RLock() // a child process would keep the probe's port in use until exec
	defer syscall.ForkLock.RUnlock()
	end, err := p.listen(port, family, host, netip.AddrPort{})
	if err == nil {
		end()
	}
	return err
}

func (p *Ports) listen(port Port, family, host string, to netip.AddrPort) (end func(), err error) {
	if port.Protocol == "udp" {
		return p.clients.listen(family, host, port.Number, to)
	}
	return p.listenTCP(family, host, port.Number, to)
}

// Close stops serving all ports.
func (p *Ports) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.open {
		r.close()
	}
	clear(p.open)
}

// serve listens on 127.0.0.1 and on all IPv6 addresses.
func (p *Ports) serve(port Port, to netip.AddrPort) (closeAll func(), err error) {
	var open []func()
	closeAll = func() {
		for _, f := range open {
			f()
		}
	}
	// Binding the wildcard address detects a program that uses the port on only one address.
	if err := p.probe(port, "4", "0.0.0.0"); err != nil {
		return nil, err
	}
	for _, at := range []struct{ family, host string }{{"4", "127.0.0.1"}, {"6", "::"}} {
		end, err := p.listen(port, at.family, at.host, to)
		if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EADDRNOTAVAIL) { // no IPv6 on this node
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
	// A dial error means that the service is down.
	proxy := &tcpproxy.DialProxy{Addr: to.String(), OnDialError: func(c net.Conn, _ error) { c.Close() }}
	go accept.Loop(l, func(c net.Conn) {
		select {
		case p.connections <- struct{}{}:
			go func() {
				proxy.HandleConn(c) // c is not wrapped: the proxy needs its CloseWrite
				<-p.connections
			}()
		default:
			c.Close()
		}
	})
	return func() { l.Close() }, nil
}
