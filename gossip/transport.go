package gossip

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/net/netutil"
)

const (
	// maxStreams limits concurrent incoming streams. The kernel queues the rest. A stream between members lasts only a
	// few round trips.
	maxStreams = 16
	// maxReceived limits the bytes read from one stream. Otherwise memberlist would buffer 20 MB before authenticating
	// the sender. A Tell needs MaxWord, and a full exchange needs about 600 bytes per node plus 16 KiB of farewells, so
	// the limit is enough for a thousand nodes.
	maxReceived = MaxWord + 128<<10
	// portTries is the number of attempts to find a port that is free for both TCP and UDP.
	portTries = 10
	// maxPause is the maximum backoff after a socket error.
	maxPause = time.Second
	// dialLimit is the timeout for one dial. The kernel retransmits a SYN after 1, 2 and 4 seconds, so a new dial
	// detects a recovered link sooner.
	dialLimit = time.Second
)

// transport carries memberlist's packets and streams over a Network. It replaces memberlist's own transport, which
// allocates 64 KiB per packet, has no counters, and leaves streams open at shutdown.
type transport struct {
	net       Network
	packetsIO net.PacketConn
	listener  net.Listener
	advertise netip.AddrPort
	log       *slog.Logger
	box       *box
	own       func(content []byte, from netip.AddrPort) // handles this package's own datagrams
	born      time.Time
	lastIn    atomic.Int64 // when a packet last came in, in nanoseconds since born

	packets chan *memberlist.Packet
	streams chan net.Conn
	ctx     context.Context // canceled at shutdown, which aborts all dials
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu   sync.Mutex
	open map[*stream]struct{}
	// callers has the sources of the latest incoming streams, newest first.
	callers []caller

	bytesIn, bytesOut atomic.Uint64 // excluding IP, UDP and TCP headers
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

// listen opens the TCP and UDP sockets and reads from them until Shutdown.
func listen(o Options, b *box, own func([]byte, netip.AddrPort)) (*transport, error) {
	ln, pc, err := openPair(o.Network, plain(o.Bind))
	if err != nil {
		return nil, err
	}
	t := &transport{
		net: o.Network, packetsIO: pc, log: o.Logger, box: b, own: own, born: time.Now(),
		listener:  netutil.LimitListener(ln, maxStreams),
		advertise: plain(o.Advertise),
		packets:   make(chan *memberlist.Packet),
		streams:   make(chan net.Conn),
		open:      map[*stream]struct{}{},
	}
	if t.advertise.Port() == 0 {
		t.advertise = netip.AddrPortFrom(t.advertise.Addr(), portOf(ln.Addr()))
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.wg.Go(t.readPackets)
	t.wg.Go(t.acceptStreams)
	return t, nil
}

func portOf(a net.Addr) uint16 {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return 0
	}
	return tcp.AddrPort().Port()
}

func openPair(n Network, at netip.AddrPort) (net.Listener, net.PacketConn, error) {
	for try := 1; ; try++ {
		ln, err := n.Listen(at)
		if err != nil {
			return nil, nil, fmt.Errorf("listen on tcp %s: %w", at, err)
		}
		pc, err := n.ListenPacket(netip.AddrPortFrom(at.Addr(), portOf(ln.Addr())))
		if err == nil {
			return ln, pc, nil
		}
		_ = ln.Close()
		if at.Port() != 0 || try == portTries || !errors.Is(err, syscall.EADDRINUSE) {
			return nil, nil, fmt.Errorf("listen on udp %s: %w", at, err)
		}
	}
}

func (t *transport) readPackets() {
	buf := make([]byte, 64<<10)
	var pause time.Duration
	for {
		n, from, err := t.packetsIO.ReadFrom(buf)
		now := time.Now()
		if err != nil {
			if pause = t.pauseAfter(err, pause); pause == 0 {
				return
			}
			continue
		}
		pause = 0
		if n == 0 {
			continue
		}
		t.bytesIn.Add(uint64(n))
		t.lastIn.Store(int64(now.Sub(t.born)))
		if buf[0] == ownMark {
			if content, ok := t.box.open(buf[:n]); ok {
				t.own(content, addrPort(from))
			}
			continue
		}
		p := &memberlist.Packet{Buf: slices.Clone(buf[:n]), From: from, Timestamp: now}
		select {
		case t.packets <- p:
		case <-t.ctx.Done():
			return
		}
	}
}

func addrPort(a net.Addr) netip.AddrPort {
	if udp, ok := a.(*net.UDPAddr); ok {
		return plain(udp.AddrPort())
	}
	return netip.AddrPort{}
}

// heardSince reports whether any packet has arrived since then.
func (t *transport) heardSince(then time.Time) bool {
	return time.Duration(t.lastIn.Load()) >= then.Sub(t.born)
}

// send encrypts and sends one of this package's own datagrams.
func (t *transport) send(to netip.AddrPort, content []byte) error {
	return t.write(t.box.seal(content), to)
}

func (t *transport) acceptStreams() {
	var pause time.Duration
	for {
		c, err := t.listener.Accept()
		if err != nil {
			if pause = t.pauseAfter(err, pause); pause == 0 {
				return
			}
			continue
		}
		pause = 0
		t.rememberCaller(c.RemoteAddr())
		s, err := t.track(c)
		if err != nil {
			return
		}
		select {
		case t.streams <- s:
		case <-t.ctx.Done():
			return
		}
	}
}

// pauseAfter backs off exponentially after a socket error and returns the delay. It returns 0 after shutdown.
func (t *transport) pauseAfter(err error, last time.Duration) time.Duration {
	next := min(max(5*time.Millisecond, 2*last), maxPause)
	if t.ctx.Err() != nil {
		return 0
	}
	t.log.Warn("gossip socket error, retrying", "error", err, "pause", next)
	select {
	case <-time.After(next):
		return next
	case <-t.ctx.Done():
		return 0
	}
}

// FinalAdvertiseAddr implements memberlist.Transport. IPv4 addresses are always in 4-byte form, because memberlist
// compares addresses bytewise.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("send to %q: %w", addr, err)
	}
	if err := t.write(b, to); err != nil {
		return time.Time{}, err // not wrapped, because memberlist checks its type
	}
	return time.Now(), nil
}

func (t *transport) write(b []byte, to netip.AddrPort) error {
	n, err := t.packetsIO.WriteTo(b, net.UDPAddrFromAddrPort(plain(to)))
	if err != nil {
		return err
	}
	t.bytesOut.Add(uint64(n))
	return nil
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, limit time.Duration) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("dial %q: %w", addr, err)
	}
	ctx, cancel := context.WithTimeout(t.ctx, min(limit, dialLimit))
	defer cancel()
	c, err := t.dial(ctx, plain(to))
	if err != nil {
		return nil, err
	}
	// memberlist sets no deadline for user messages, which could block forever on a frozen peer.
	if err := c.SetDeadline(time.Now().Add(limit)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *transport) DialAddressTimeout(a memberlist.Address, limit time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, limit)
}

func (t *transport) dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	c, err := t.net.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return t.track(c)
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport. It closes the sockets and all open streams, and waits for the readers.
func (t *transport) Shutdown() error {
	t.cancel()
	err := errors.Join(t.listener.Close(), t.packetsIO.Close())
	t.mu.Lock()
	open := t.open
	t.open = nil
	t.mu.Unlock()
	for s := range open {
		_ = s.Conn.Close()
	}
	t.wg.Wait()
	return err
}

// errTooLong is returned once maxReceived bytes have been read from a stream.
var errTooLong = fmt.Errorf("stream exceeds the limit of %d KiB", maxReceived>>10)

// stream is a connection that counts its traffic and is closed when the transport shuts down.
type stream struct {
	net.Conn
	t    *transport
	left int // bytes that may still be read
}

func (t *transport) track(c net.Conn) (*stream, error) {
	s := &stream{Conn: c, t: t, left: maxReceived}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	t.open[s] = struct{}{}
	return s, nil
}

func (s *stream) Read(b []byte) (int, error) {
	if s.left == 0 {
		return 0, errTooLong
	}
	n, err := s.Conn.Read(b[:min(len(b), s.left)])
	s.left -= n
	s.t.bytesIn.Add(uint64(n))
	return n, err
}

func (s *stream) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	s.t.bytesOut.Add(uint64(n))
	return n, err
}

func (s *stream) Close() error {
	s.t.mu.Lock()
	delete(s.t.open, s)
	s.t.mu.Unlock()
	return s.Conn.Close()
}

// ownMark is the first byte of this package's own datagrams. memberlist's start with its encryption version, 0 or 1.
const ownMark = 'P'

// box encrypts and decrypts this package's own datagrams with the mesh's keys. They share memberlist's socket but
// bypass memberlist, which hides the source address and passes each packet through three goroutines. That is too
// expensive at several packets a second.
type box struct {
	keys atomic.Pointer[[]cipher.AEAD] // the primary first
}

func (b *box) set(r Keyring) error {
	var keys []cipher.AEAD
	for _, k := range r.keys() {
		block, err := aes.NewCipher(k[:])
		if err != nil {
			return err
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return err
		}
		keys = append(keys, aead)
	}
	b.keys.Store(&keys)
	return nil
}

// seal returns a datagram that consists of the mark, nonce, ciphertext and tag. The mark is authenticated too.
func (b *box) seal(content []byte) []byte {
	return (*b.keys.Load())[0].Seal([]byte{ownMark}, nil, content, []byte{ownMark})
}

// open decrypts a datagram. It returns false if no key matches or the content is empty.
func (b *box) open(datagram []byte) ([]byte, bool) {
	for _, k := range *b.keys.Load() {
		if content, err := k.Open(nil, nil, datagram[1:], datagram[:1]); err == nil {
			return content, len(content) > 0
		}
	}
	return nil, false
}

// handleDatagram handles one of this package's own datagrams. It runs in the goroutine that reads the socket.
func (m *Mesh) handleDatagram(content []byte, from netip.AddrPort) {
	r := m.run.Load()
	if !r.begin() {
		return
	}
	defer r.end()
	if content[0] == beatMark {
		if b, ok := decodeBeat(content); ok && b.id != m.opts.ID {
			m.detector.handleBeat(r, b, from).send(r)
			m.observer.clearSilent(b.id)
		}
		return
	}
	if q, ok := decodeMessage(content); ok {
		m.handleMessage(r, q, from)
	}
}

// Network provides a mesh's sockets. The default uses the host's UDP and TCP, and gossiptest has an in-memory
// implementation. Addresses are never IPv4-mapped.
type Network interface {
	// ListenPacket opens a datagram socket whose ReadFrom and WriteTo use *net.UDPAddr.
	ListenPacket(at netip.AddrPort) (net.PacketConn, error)
	// Listen opens a stream listener whose Addr is a *net.TCPAddr. Port 0 means any.
	Listen(at netip.AddrPort) (net.Listener, error)
	// Dial opens a stream. If nothing listens on the port, the error wraps syscall.ECONNREFUSED.
	Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	// Interface describes the local interface that has the address ip.
	Interface(ip netip.Addr) Interface
}

// Interface describes a network interface. The zero value means that nothing is known.
type Interface struct {
	Down     bool // disabled, or without a carrier
	Wireless bool
}

type systemNetwork struct{}

func (systemNetwork) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	return net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
}

func (systemNetwork) Listen(at netip.AddrPort) (net.Listener, error) {
	return net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
}

func (systemNetwork) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", to.String())
}

func (systemNetwork) Interface(ip netip.Addr) Interface {
	all, err := net.Interfaces()
	if err != nil {
		return Interface{}
	}
	for _, i := range all {
		addrs, err := i.Addrs()
		if err != nil || !slices.ContainsFunc(addrs, func(a net.Addr) bool { return carries(a, ip) }) {
			continue
		}
		const works = net.FlagUp | net.FlagRunning
		return Interface{Down: i.Flags&works != works, Wireless: wireless(i.Name)}
	}
	return Interface{}
}

func carries(a net.Addr, ip netip.Addr) bool {
	p, err := netip.ParsePrefix(a.String())
	return err == nil && p.Addr().Unmap().WithZone("") == ip
}

// wireless reports whether sysfs marks an interface as wireless. Which entry exists depends on the driver.
func wireless(name string) bool {
	for _, sign := range []string{"wireless", "phy80211"} {
		if _, err := os.Stat(filepath.Join("/sys/class/net", name, sign)); err == nil {
			return true
		}
	}
	return false
}
