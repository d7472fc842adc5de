package ports

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxClients is how many UDP clients a node relays at a time, for all ports together. A further
	// one replaces the client that has been idle longest.
	maxClients = 1000
	// silence after which a client is forgotten: longer than most resend.
	silence = 90 * time.Second
	// largest packet of UDP.
	largest = 64 << 10
)

// client is a sender to one listening socket.
type client struct {
	front *net.UDPConn
	from  netip.AddrPort
}

// session is a client's socket to the target.
type session struct {
	socket *net.UDPConn
	used   time.Time
}

// clients relays UDP for all ports. A socket holds a buffer only while it handles a packet.
type clients struct {
	buffers sync.Pool

	mu       sync.Mutex
	sessions map[client]*session
}

func newClients() *clients {
	return &clients{buffers: sync.Pool{New: func() any { return new([largest]byte) }}, sessions: map[client]*session{}}
}

// listen passes packets on to a target and its answers back, until end is called.
func (all *clients) listen(family, host string, port int, to netip.AddrPort) (end func(), err error) {
	front, err := net.ListenUDP("udp"+family, &net.UDPAddr{IP: net.ParseIP(host), Port: port})
	if err != nil {
		return nil, err
	}
	go func() {
		all.receive(front, func(packet []byte, from netip.AddrPort) {
			if socket := all.socket(client{front, from}, to); socket != nil {
				_, _ = socket.Write(packet) // UDP promises nothing
			}
		})
		all.mu.Lock()
		defer all.mu.Unlock()
		for c, s := range all.sessions {
			if c.front == front {
				all.remove(c, s)
			}
		}
	}()
	return func() { front.Close() }, nil
}

// receive calls handle for each packet until the socket fails, times out or is closed.
func (all *clients) receive(socket *net.UDPConn, handle func(packet []byte, from netip.AddrPort)) {
	raw, err := socket.SyscallConn()
	for err == nil {
		var failed error
		err = raw.Read(func(fd uintptr) bool { // waits without a buffer
			_, _, failed = unix.Recvfrom(int(fd), nil, unix.MSG_PEEK)
			return !errors.Is(failed, unix.EAGAIN)
		})
		if err != nil || failed != nil {
			return
		}
		buffer := all.buffers.Get().(*[largest]byte)
		var n int
		var from netip.AddrPort
		if n, from, err = socket.ReadFromUDPAddrPort(buffer[:]); err == nil {
			handle(buffer[:n], from)
		}
		all.buffers.Put(buffer)
	}
}

// socket returns a client's socket to the target, or nil if none can be opened.
func (all *clients) socket(c client, to netip.AddrPort) *net.UDPConn {
	all.mu.Lock()
	defer all.mu.Unlock()
	s := all.sessions[c]
	if s == nil {
		socket, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		if err != nil {
			return nil
		}
		if len(all.sessions) >= maxClients {
			all.remove(all.idlest())
		}
		s = &session{socket: socket}
		all.sessions[c] = s
		go all.answer(c, s)
	}
	s.touch()
	return s.socket
}

// answer passes on what the target sends to one client, until both are silent.
func (all *clients) answer(c client, s *session) {
	all.receive(s.socket, func(packet []byte, _ netip.AddrPort) {
		all.mu.Lock()
		s.touch()
		all.mu.Unlock()
		_, _ = c.front.WriteToUDPAddrPort(packet, c.from) // UDP promises nothing
	})
	all.mu.Lock()
	defer all.mu.Unlock()
	all.remove(c, s)
}

// touch notes that a session is in use. The caller holds mu.
func (s *session) touch() {
	s.used = time.Now()
	_ = s.socket.SetReadDeadline(s.used.Add(silence)) // it fails only once the socket is closed
}

// idlest returns the session that was used longest ago. The caller holds mu.
func (all *clients) idlest() (oldest client, found *session) {
	for c, s := range all.sessions {
		if found == nil || s.used.Before(found.used) {
			oldest, found = c, s
		}
	}
	return oldest, found
}

// remove closes a session. The caller holds mu.
func (all *clients) remove(c client, s *session) {
	s.socket.Close()
	if all.sessions[c] == s { // an evicted client may have a new one already
		delete(all.sessions, c)
	}
}
