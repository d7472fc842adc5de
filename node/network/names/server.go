package names

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/node/host/accept"
)

const (
	// maxConcurrent limits concurrent forwarded queries and, separately, TCP connections.
	maxConcurrent = 128
	// idleTimeout is how long a TCP connection may wait for a query.
	idleTimeout = 10 * time.Second
	// Service addresses are stable, but container addresses are not.
	serviceTTL, containerTTL = 60, 5
	// maxUDP is the size limit of a UDP message. plainUDP is the size that every client accepts.
	maxUDP, plainUDP = 4096, 512
)

// Server serves DNS over UDP and TCP.
type Server struct {
	table    atomic.Pointer[Table]
	logger   *slog.Logger
	waiting  chan struct{}
	upstream upstream
	// board returns the host's name servers and search domains.
	board func() resolvConf
}

// NewServer returns a Server. It fails all queries until Set is called.
func NewServer(logger *slog.Logger) *Server {
	return &Server{
		logger:   logger,
		waiting:  make(chan struct{}, maxConcurrent),
		upstream: upstream{stagger: stagger},
		board:    boardConf,
	}
}

// Set replaces the server's records.
func (s *Server) Set(t *Table) { s.table.Store(t) }

// Run serves DNS at a local address until ctx is canceled.
func (s *Server) Run(ctx context.Context, at netip.AddrPort) error {
	udp, tcp, err := listen(ctx, at)
	if err != nil {
		return fmt.Errorf("cannot serve DNS: %w", err)
	}
	return s.serve(ctx, udp, tcp)
}

// listen opens one port for both UDP and TCP.
func listen(ctx context.Context, at netip.AddrPort) (net.PacketConn, net.Listener, error) {
	var config net.ListenConfig
	udp, err := config.ListenPacket(ctx, "udp", at.String())
	if err != nil {
		return nil, nil, err
	}
	tcp, err := config.Listen(ctx, "tcp", udp.LocalAddr().String())
	if err != nil {
		udp.Close()
		return nil, nil, err
	}
	return udp, tcp, nil
}

// serve answers queries until ctx is canceled, and closes both sockets.
func (s *Server) serve(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	defer udp.Close()
	defer tcp.Close()
	stop := context.AfterFunc(ctx, func() { udp.Close(); tcp.Close() })
	defer stop()
	go s.serveTCP(ctx, tcp)
	for buffer := make([]byte, maxUDP); ; {
		n, from, err := udp.ReadFrom(buffer)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot serve DNS: %w", err)
		}
		question := slices.Clone(buffer[:n])
		s.answer(ctx, "udp", question, addressOf(from), func(answer []byte) {
			_, _ = udp.WriteTo(answer, from) // the client is gone or will retry
		})
	}
}

func addressOf(a net.Addr) netip.Addr {
	p, _ := netip.ParseAddrPort(a.String()) // an invalid address matches no container
	return p.Addr().Unmap()
}

// serveTCP serves up to maxConcurrent TCP connections, each one query at a time.
func (s *Server) serveTCP(ctx context.Context, l net.Listener) {
	open := make(chan struct{}, maxConcurrent)
	accept.Loop(l, func(c net.Conn) {
		select {
		case open <- struct{}{}:
		default:
			c.Close()
			return
		}
		go func() {
			defer func() { c.Close(); <-open }()
			for {
				_ = c.SetDeadline(time.Now().Add(idleTimeout)) // the connection is open
				question, err := readFrame(c)
				if err != nil {
					return
				}
				done := make(chan []byte, 1)
				s.answer(ctx, "tcp", question, addressOf(c.RemoteAddr()), func(answer []byte) { done <- answer })
				if _, err := c.Write(frame(<-done)); err != nil {
					return
				}
			}
		}()
	})
}

func frame(b []byte) []byte { return append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...) }

func readFrame(r io.Reader) ([]byte, error) {
	var size uint16
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	b := make([]byte, size)
	_, err := io.ReadFull(r, b)
	return b, err
}

// answer calls reply exactly once, possibly from another goroutine.
func (s *Server) answer(ctx context.Context, network string, packet []byte, from netip.Addr, reply func([]byte)) {
	var p dnsmessage.Parser
	h, err := p.Start(packet)
	question, questionErr := p.Question()
	table := s.table.Load()
	if err != nil || questionErr != nil || h.Response || table == nil {
		reply(failure(h, nil, dnsmessage.RCodeFormatError))
		return
	}
	name := question.Name.String()
	if addresses, known := table.Lookup(name, from); known {
		ttl := uint32(containerTTL)
		if len(addresses) == 1 && table.state.Network.Range.Services().Contains(addresses[0]) {
			ttl = serviceTTL
		}
		reply(found(h, question, addresses, ttl, network == "udp"))
		return
	}
	probe := name == "." && question.Type == dnsmessage.TypeA // another node is probing its tunnel
	if probe || table.Inside(from) || strings.HasSuffix(strings.ToLower(name), podmanDomain+".") {
		reply(failure(h, &question, dnsmessage.RCodeNameError))
		return
	}
	select {
	case s.waiting <- struct{}{}:
		go func() {
			defer func() { <-s.waiting }()
			reply(s.forward(ctx, network, h, question, packet, table, from))
		}()
	default:
		reply(failure(h, &question, dnsmessage.RCodeServerFailure))
	}
}

// forward sends a query to the container's own name servers, or to the host's if it has none.
func (s *Server) forward(
	ctx context.Context,
	network string,
	h dnsmessage.Header,
	q dnsmessage.Question,
	packet []byte,
	table *Table,
	from netip.Addr,
) []byte {
	conf := s.board()
	if own, chosen := table.servers(from); chosen {
		conf.servers = own
	}
	if name := strings.TrimSuffix(q.Name.String(), "."); name != "" && !strings.Contains(name, ".") {
		return s.upstream.search(ctx, network, conf, h, q)
	}
	answer, err := s.upstream.ask(ctx, network, conf.servers, packet)
	if err != nil {
		s.logger.Debug("cannot forward DNS query", "name", q.Name.String(), "error", err)
		return failure(h, &q, dnsmessage.RCodeServerFailure)
	}
	return answer
}

// found builds a response with the addresses of the requested type. A long UDP response is truncated, so that the
// client retries over TCP.
func found(h dnsmessage.Header, q dnsmessage.Question, addresses []netip.Addr, ttl uint32, udp bool) []byte {
	m := dnsmessage.Message{Header: response(h, dnsmessage.RCodeSuccess), Questions: []dnsmessage.Question{q}}
	for _, a := range addresses {
		r := dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: ttl}}
		switch {
		case q.Type == dnsmessage.TypeA && a.Is4():
			r.Body = &dnsmessage.AResource{A: a.As4()}
		case q.Type == dnsmessage.TypeAAAA && a.Is6():
			r.Body = &dnsmessage.AAAAResource{AAAA: a.As16()}
		default:
			continue
		}
		m.Answers = append(m.Answers, r)
	}
	b := pack(m)
	for udp && len(b) > plainUDP {
		m.Truncated = true
		m.Answers = m.Answers[:len(m.Answers)*plainUDP/len(b)]
		b = pack(m)
	}
	return b
}

func failure(h dnsmessage.Header, q *dnsmessage.Question, code dnsmessage.RCode) []byte {
	m := dnsmessage.Message{Header: response(h, code)}
	if q != nil {
		m.Questions = []dnsmessage.Question{*q}
	}
	return pack(m)
}

func response(h dnsmessage.Header, code dnsmessage.RCode) dnsmessage.Header {
	return dnsmessage.Header{
		ID:                 h.ID,
		Response:           true,
		OpCode:             h.OpCode,
		RecursionDesired:   h.RecursionDesired,
		RecursionAvailable: true,
		RCode:              code,
	}
}

func pack(m dnsmessage.Message) []byte {
	b, _ := m.Pack() // cannot fail: the names come from a parsed message
	return b
}
