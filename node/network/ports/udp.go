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
	// maxClients limits the UDP clients that a node relays across all ports. A new client evicts the one that has been
	// idle longest.
	maxClients = 1000
	// idleTimeout ends a silent client's session. It is longer than most retransmission intervals.
	idleTimeout = 90 * time.Second
	// maxPacket is the maximum size of a UDP packet.
	maxPacket = 64 << 10
)

// client identifies a sender on one listening socket.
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
	return &clients{
		buffers:  sync.Pool{New: func() any { return new([maxPacket]byte) }},
		sessions: map[client]*session{},
	}
}

// listen relays packets to and from a target until end is called.
func (all *clients) listen(family, host string, port int, to netip.AddrPort) (end func(), err error) {
	front, err := net.ListenUDP("udp"+family, &net.UDPAddr{IP: net.ParseIP(host), Port: port})
	if err != nil {
		return nil, err
	}
	go func() {
		all.receive(front, func(packet []byte, from netip.AddrPort) {
			if socket := all.socket(client{front: front, from: from}, to); socket != nil {
				_, _ = socket.Write(packet) // best effort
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
		buffer := all.buffers.Get().(*[maxPacket]byte)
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

// answer relays the target's replies to one client until the session is idle or closed.
func (all *clients) answer(c client, s *session) {
	all.receive(s.socket, func(packet []byte, _ netip.AddrPort) {
		all.mu.Lock()
		s.touch()
		all.mu.Unlock()
		_, _ = c.front.WriteToUDPAddrPort(packet, c.from) // best effort
	})
	all.mu.Lock()
	defer all.mu.Unlock()
	all.remove(c, s)
}

// touch extends the session's idle timeout. The caller holds mu.
func (s *session) touch() {
	s.used = time.Now()
	_ = s.socket.SetReadDeadline(s.used.Add(idleTimeout)) // fails only if the socket is closed
}

// idlest returns the least recently used session. The caller holds mu.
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
	if all.sessions[c] == s { // an evicted client may already have a new session
		delete(all.sessions, c)
	}
}
