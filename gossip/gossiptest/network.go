package gossiptest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/gossip"
)

// Network joins hosts. Its methods may be called from any goroutine, also while traffic flows.
type Network struct {
	mu      sync.Mutex
	rand    *rand.Rand
	hosts   map[netip.Addr]*Host
	cuts    map[[2]*Host]bool // from, to
	delay   time.Duration
	jitter  time.Duration
	loss    float64
	changed chan struct{} // closed and replaced at every change, to wake calls that wait for a link or a thaw
}

// New makes a network without hosts. The seed decides which packets are lost; goroutines still run as they like.
func New(seed uint64) *Network {
	return &Network{
		rand:    rand.New(rand.NewPCG(seed, seed)),
		hosts:   map[netip.Addr]*Host{},
		cuts:    map[[2]*Host]bool{},
		changed: make(chan struct{}),
	}
}

// Host adds a host with one IP address, or returns the one that is there.
func (n *Network) Host(ip string) *Host {
	addr := netip.MustParseAddr(ip).Unmap()
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[addr]
	if h == nil {
		h = &Host{net: n, ip: addr, packets: map[uint16]*packetConn{}, listeners: map[uint16]*listener{},
			streams: map[*conn]struct{}{}, nextPort: 40000}
		n.hosts[addr] = h
	}
	return h
}

// Cut stops everything between a and b, both ways: packets vanish, streams stall, dials time out.
func (n *Network) Cut(a, b *Host) {
	n.change(func() { n.cuts[[2]*Host{a, b}], n.cuts[[2]*Host{b, a}] = true, true })
}

// CutOneWay stops what goes from one host to another; the way back stays open.
func (n *Network) CutOneWay(from, to *Host) {
	n.change(func() { n.cuts[[2]*Host{from, to}] = true })
}

// Unplug pulls a host's cable: it is cut from every other one, and its interface has no carrier.
func (n *Network) Unplug(h *Host) {
	n.change(func() {
		h.unplugged = true
		for _, o := range n.hosts {
			n.cuts[[2]*Host{h, o}] = true
			n.cuts[[2]*Host{o, h}] = true
		}
	})
}

// Heal removes every cut and plugs every cable in.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cuts)
		for _, h := range n.hosts {
			h.unplugged = false
		}
	})
}

// Delay holds everything back for d, give or take jitter. Packets may overtake each other.
func (n *Network) Delay(d, jitter time.Duration) { n.change(func() { n.delay, n.jitter = d, jitter }) }

// Loss loses packets at random with probability p (0 to 1). A stream doesn't lose; it waits for a repetition
// (200 ms, as TCP does) with the same probability.
func (n *Network) Loss(p float64) { n.change(func() { n.loss = p }) }

// Freeze stops a host like SIGSTOP stops a process: it neither sends nor reads, and such calls block. What
// is sent to it is kept as a socket's buffer keeps it, and its listeners still accept connections. Timers that
// its code has set go on.
func (n *Network) Freeze(h *Host) { n.change(func() { h.frozen = true }) }

// Thaw ends Freeze.
func (n *Network) Thaw(h *Host) { n.change(func() { h.frozen = false }) }

// Kill ends a host's process as far as others can see: its streams break, dials to it are refused, packets to it
// and from it vanish. Its code keeps running until the test ends it. Revive lets a new process begin.
func (n *Network) Kill(h *Host) {
	var broken []*conn
	n.change(func() {
		h.killed = true
		h.packets = map[uint16]*packetConn{}
		h.listeners = map[uint16]*listener{}
		for c := range h.streams {
			broken = append(broken, c)
		}
	})
	for _, c := range broken {
		_ = c.Close()
	}
}

// Revive makes a killed host's address usable for a new process. End the old one's code first.
func (n *Network) Revive(h *Host) { n.change(func() { h.killed = false }) }

func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// fate is what happens to one thing sent between two hosts.
type fate struct {
	open    bool // false: it doesn't arrive
	lost    bool
	delay   time.Duration
	changed <-chan struct{}
}

func (n *Network) fate(from, to *Host) fate {
	n.mu.Lock()
	defer n.mu.Unlock()
	f := fate{open: !from.killed && !to.killed && !n.cuts[[2]*Host{from, to}], delay: n.delay, changed: n.changed}
	if n.jitter > 0 {
		f.delay += time.Duration(n.rand.Int64N(int64(2*n.jitter))) - n.jitter
	}
	f.lost = n.loss > 0 && n.rand.Float64() < n.loss
	return f
}

// Host is one machine with one address. It implements gossip.Network for the code that runs on it.
type Host struct {
	net *Network
	ip  netip.Addr

	// The network's mutex guards what follows.
	packets   map[uint16]*packetConn
	received  int
	listeners map[uint16]*listener
	streams   map[*conn]struct{}
	nextPort  uint16
	frozen    bool
	killed    bool
	unplugged bool
}

// Addr is the host's address with a port.
func (h *Host) Addr(port uint16) netip.AddrPort { return netip.AddrPortFrom(h.ip, port) }

// Interface reports whether the host is plugged in.
func (h *Host) Interface(netip.Addr) gossip.Interface {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return gossip.Interface{Down: h.unplugged}
}

func (h *Host) String() string { return fmt.Sprintf("host %s", h.ip) }

// awake waits until the host isn't frozen, or end is closed or the deadline is over.
func (h *Host) awake(end <-chan struct{}, late <-chan time.Time) error {
	for {
		h.net.mu.Lock()
		frozen := h.frozen
		changed := h.net.changed
		h.net.mu.Unlock()
		if !frozen {
			return nil
		}
		if err := wait(changed, end, late); err != nil {
			return err
		}
	}
}

// socketBuffer is how many packets wait unread in a socket; more are lost, as in a kernel.
const socketBuffer = 256

type packet struct {
	from *net.UDPAddr
	data []byte
}

type packetConn struct {
	host *Host
	port uint16
	in   chan packet
	done chan struct{}
	once sync.Once
}

// ListenPacket opens a datagram socket on the host. The address must be the host's or unspecified.
func (h *Host) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port, err := h.claim("udp", at, func(p uint16) bool { return h.packets[p] != nil })
	if err != nil {
		return nil, err
	}
	c := &packetConn{host: h, port: port, in: make(chan packet, socketBuffer), done: make(chan struct{})}
	h.packets[port] = c
	return c, nil
}

// claim checks an address to bind and chooses a port for 0. The caller holds the network's mutex.
func (h *Host) claim(what string, at netip.AddrPort, taken func(uint16) bool) (uint16, error) {
	fail := func(no syscall.Errno) (uint16, error) {
		return 0, &net.OpError{Op: "listen", Net: what, Err: os.NewSyscallError("bind", no)}
	}
	if a := at.Addr().Unmap(); a != h.ip && !a.IsUnspecified() {
		return fail(syscall.EADDRNOTAVAIL)
	}
	port := at.Port()
	for ; port == 0; h.nextPort++ {
		if !taken(h.nextPort) {
			port = h.nextPort
		}
	}
	if taken(port) {
		return fail(syscall.EADDRINUSE)
	}
	return port, nil
}

func (c *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		if err := c.host.awake(c.done, nil); err != nil {
			return 0, nil, err
		}
		c.host.net.mu.Lock()
		changed := c.host.net.changed
		frozen := c.host.frozen
		c.host.net.mu.Unlock()
		if frozen {
			continue
		}
		select {
		case p := <-c.in:
			return copy(b, p.data), p.from, nil
		case <-changed:
		case <-c.done:
			return 0, nil, net.ErrClosed
		}
	}
}

func (c *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if err := c.host.awake(c.done, nil); err != nil {
		return 0, err
	}
	dst, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, &net.OpError{Op: "write", Net: "udp", Addr: to, Err: net.InvalidAddrError("not a UDP address")}
	}
	at := netip.AddrPortFrom(dst.AddrPort().Addr().Unmap(), dst.AddrPort().Port())
	n := c.host.net
	n.mu.Lock()
	host := n.hosts[at.Addr()]
	n.mu.Unlock()
	if host == nil {
		return len(b), nil
	}
	f := n.fate(c.host, host)
	if !f.open || f.lost {
		return len(b), nil
	}
	p := packet{from: net.UDPAddrFromAddrPort(c.host.Addr(c.port)), data: append([]byte(nil), b...)}
	if f.delay <= 0 {
		host.deliver(at.Port(), p)
	} else {
		time.AfterFunc(f.delay, func() { host.deliver(at.Port(), p) })
	}
	return len(b), nil
}

// Packets is how many have reached the host.
func (h *Host) Packets() int {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.received
}

func (h *Host) deliver(port uint16, p packet) {
	h.net.mu.Lock()
	h.received++
	c := h.packets[port]
	h.net.mu.Unlock()
	if c == nil {
		return
	}
	select {
	case c.in <- p:
	default:
	}
}

func (c *packetConn) Close() error {
	c.once.Do(func() {
		close(c.done)
		c.host.net.mu.Lock()
		defer c.host.net.mu.Unlock()
		if c.host.packets[c.port] == c {
			delete(c.host.packets, c.port)
		}
	})
	return nil
}

func (c *packetConn) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(c.host.Addr(c.port)) }

// Deadlines of datagram sockets are not supported; gossip sets none.

func (c *packetConn) SetDeadline(time.Time) error      { return os.ErrNoDeadline }
func (c *packetConn) SetReadDeadline(time.Time) error  { return os.ErrNoDeadline }
func (c *packetConn) SetWriteDeadline(time.Time) error { return os.ErrNoDeadline }

const (
	// backlog is how many connections a listener holds that have not been accepted.
	backlog = 64
	// repetition is what one lost segment of a stream costs.
	repetition = 200 * time.Millisecond
)

type listener struct {
	host *Host
	port uint16
	in   chan *conn
	done chan struct{}
	once sync.Once
}

// Listen opens a stream listener on the host. The address must be the host's or unspecified.
func (h *Host) Listen(at netip.AddrPort) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port, err := h.claim("tcp", at, func(p uint16) bool { return h.listeners[p] != nil })
	if err != nil {
		return nil, err
	}
	l := &listener{host: h, port: port, in: make(chan *conn, backlog), done: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		select {
		case c := <-l.in:
			if err := l.host.awake(l.done, nil); err != nil {
				_ = c.Close()
				return nil, err
			}
			return c, nil
		case <-l.done:
			return nil, net.ErrClosed
		}
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.done)
		for _, c := range l.withdraw() {
			_ = c.Close()
		}
	})
	return nil
}

// withdraw removes the listener from its host and returns the connections that have not been accepted.
func (l *listener) withdraw() []*conn {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	if l.host.listeners[l.port] == l {
		delete(l.host.listeners, l.port)
	}
	var waiting []*conn
	for {
		select {
		case c := <-l.in:
			waiting = append(waiting, c)
		default:
			return waiting
		}
	}
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.host.Addr(l.port)) }

// Dial opens a stream to another host. It needs the links of both directions; as in a kernel, one that is mended is
// found by the next repetition, after 1 s, 2 s more, 4 s more.
func (h *Host) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	for again := time.Second; ; again *= 2 {
		if err := h.awake(ctx.Done(), nil); err != nil {
			return fail(ctx.Err())
		}
		h.net.mu.Lock()
		peer := h.net.hosts[to.Addr().Unmap()]
		through := peer != nil && !h.killed && !h.net.cuts[[2]*Host{h, peer}] && !h.net.cuts[[2]*Host{peer, h}]
		h.net.mu.Unlock()
		if through {
			f := h.net.fate(h, peer)
			pause := 2 * f.delay
			if f.lost {
				pause += repetition
			}
			if err := sleep(ctx.Done(), pause, nil); err != nil {
				return fail(ctx.Err())
			}
			c, err := h.connect(peer, to.Port())
			if err != nil {
				return fail(err)
			}
			return c, nil
		}
		if err := sleep(ctx.Done(), again, nil); err != nil {
			return fail(ctx.Err())
		}
	}
}

func (h *Host) connect(peer *Host, port uint16) (*conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := peer.listeners[port]
	if l == nil {
		return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	h.nextPort++
	near, far := net.Pipe()
	mine := &conn{
		Conn:   near,
		host:   h,
		peer:   peer,
		local:  h.Addr(h.nextPort),
		remote: peer.Addr(port),
		done:   make(chan struct{}),
	}
	theirs := &conn{Conn: far, host: peer, peer: h, local: mine.remote, remote: mine.local, done: make(chan struct{})}
	select {
	case l.in <- theirs:
	default:
		return nil, os.NewSyscallError("connect", syscall.ETIMEDOUT)
	}
	h.streams[mine] = struct{}{}
	peer.streams[theirs] = struct{}{}
	return mine, nil
}

// conn is one end of a stream. A write waits for the link; a read waits for its own host to be awake.
type conn struct {
	net.Conn
	host, peer    *Host
	local, remote netip.AddrPort
	done          chan struct{}
	once          sync.Once

	mu       sync.Mutex
	deadline time.Time
}

func (c *conn) Write(b []byte) (int, error) {
	late, stop := c.alarm()
	defer stop()
	for {
		if err := c.host.awake(c.done, late); err != nil {
			return 0, err
		}
		f := c.host.net.fate(c.host, c.peer)
		if f.open {
			if f.lost {
				f.delay += repetition
			}
			if err := sleep(c.done, f.delay, late); err != nil {
				return 0, err
			}
			return c.Conn.Write(b)
		}
		if err := wait(f.changed, c.done, late); err != nil {
			return 0, err
		}
	}
}

func (c *conn) Read(b []byte) (int, error) {
	late, stop := c.alarm()
	defer stop()
	if err := c.host.awake(c.done, late); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

// alarm gives a channel that fires at the deadline which is set now.
func (c *conn) alarm() (<-chan time.Time, func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.deadline.IsZero() {
		return nil, func() {}
	}
	t := time.NewTimer(time.Until(c.deadline))
	return t.C, func() { t.Stop() }
}

func (c *conn) SetDeadline(t time.Time) error {
	c.mu.Lock()
	c.deadline = t
	c.mu.Unlock()
	return c.Conn.SetDeadline(t)
}

func (c *conn) Close() error {
	c.once.Do(func() {
		close(c.done)
		c.host.net.mu.Lock()
		defer c.host.net.mu.Unlock()
		delete(c.host.streams, c)
	})
	return c.Conn.Close()
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// wait ends without error when changed is closed.
func wait(changed, end <-chan struct{}, late <-chan time.Time) error {
	select {
	case <-changed:
		return nil
	case <-end:
		return net.ErrClosed
	case <-late:
		return os.ErrDeadlineExceeded
	}
}

// sleep ends without error after d.
func sleep(end <-chan struct{}, d time.Duration, late <-chan time.Time) error {
	if d <= 0 {
		return nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-end:
		return net.ErrClosed
	case <-late:
		return os.ErrDeadlineExceeded
	}
}
