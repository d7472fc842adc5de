package names

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
)

const (
	// patience is how long a server outside may take, and mostAtOnce how many questions
	// wait for one.
	patience   = 5 * time.Second
	mostAtOnce = 128
	// A service keeps its address; the others are those of containers.
	serviceTTL, taskTTL = 60, 5
	mostBytes           = 4096
)

// Server answers by UDP and TCP.
type Server struct {
	table   atomic.Pointer[Table]
	logger  *slog.Logger
	waiting chan struct{}
	// resolvers are the machine's own; a test has others.
	resolvers func() []string
}

// NewServer answers nothing before Set.
func NewServer(logger *slog.Logger) *Server {
	return &Server{logger: logger, waiting: make(chan struct{}, mostAtOnce), resolvers: resolvers}
}

// Set takes what names mean from now on.
func (s *Server) Set(t *Table) { s.table.Store(t) }

// Run listens at an address of this node until ctx ends.
func (s *Server) Run(ctx context.Context, at netip.AddrPort) error {
	udp, tcp, err := listen(ctx, at)
	if err != nil {
		return fmt.Errorf("answer questions for names: %w", err)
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

// serve answers until ctx ends, and closes both sockets.
func (s *Server) serve(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	defer udp.Close()
	defer tcp.Close()
	stop := context.AfterFunc(ctx, func() { udp.Close(); tcp.Close() })
	defer stop()
	go s.accept(ctx, tcp)
	for buffer := make([]byte, mostBytes); ; {
		n, from, err := udp.ReadFrom(buffer)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("answer questions for names: %w", err)
		}
		question := append([]byte(nil), buffer[:n]...)
		s.answer(ctx, "udp", question, addressOf(from), func(answer []byte) {
			_, _ = udp.WriteTo(answer, from) // who asked has gone, or asks again
		})
	}
}

func addressOf(a net.Addr) netip.Addr {
	p, _ := netip.ParseAddrPort(a.String()) // an invalid one is nobody's
	return p.Addr().Unmap()
}

// accept serves one question after the other on each connection, of which there is a limited
// number.
func (s *Server) accept(ctx context.Context, l net.Listener) {
	open := make(chan struct{}, mostAtOnce)
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		select {
		case open <- struct{}{}:
		default:
			c.Close()
			continue
		}
		go func() {
			defer func() { c.Close(); <-open }()
			for {
				_ = c.SetDeadline(time.Now().Add(2 * patience)) // it is open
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
	}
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

// answer calls reply once, at once or from another goroutine.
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
		reply(found(h, question, addresses))
		return
	}
	if table.Inside(from) || !strings.Contains(strings.TrimSuffix(name, "."), ".") {
		reply(failure(h, &question, dnsmessage.RCodeNameError))
		return
	}
	select {
	case s.waiting <- struct{}{}:
		go func() {
			defer func() { <-s.waiting }()
			answer, err := s.ask(ctx, network, packet)
			if err != nil {
				s.logger.Debug("a name is not known here, and nobody else answers", "name", name, "error", err)
				answer = failure(h, &question, dnsmessage.RCodeServerFailure)
			}
			reply(answer)
		}()
	default:
		reply(failure(h, &question, dnsmessage.RCodeServerFailure))
	}
}

func found(h dnsmessage.Header, q dnsmessage.Question, addresses []netip.Addr) []byte {
	ttl := uint32(serviceTTL)
	if strings.HasPrefix(strings.ToLower(q.Name.String()), all) {
		ttl = taskTTL
	}
	m := dnsmessage.Message{Header: response(h, dnsmessage.RCodeSuccess), Questions: []dnsmessage.Question{q}}
	for _, a := range addresses {
		if q.Type == dnsmessage.TypeA {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: ttl}, Body: &dnsmessage.AResource{A: a.As4()}})
		}
	}
	return pack(m)
}

func failure(h dnsmessage.Header, q *dnsmessage.Question, code dnsmessage.RCode) []byte {
	m := dnsmessage.Message{Header: response(h, code)}
	if q != nil {
		m.Questions = []dnsmessage.Question{*q}
	}
	return pack(m)
}

func response(h dnsmessage.Header, code dnsmessage.RCode) dnsmessage.Header {
	return dnsmessage.Header{ID: h.ID, Response: true, OpCode: h.OpCode, RecursionDesired: h.RecursionDesired, RecursionAvailable: true, RCode: code}
}

func pack(m dnsmessage.Message) []byte {
	b, _ := m.Pack() // its names come from a message
	return b
}

// ask passes a question on to the machine's own resolvers, one after the other.
func (s *Server) ask(ctx context.Context, network string, packet []byte) ([]byte, error) {
	failed := errors.New("this machine has no resolver")
	for _, server := range s.resolvers() {
		answer, err := askOne(ctx, network, server, packet)
		if err == nil {
			return answer, nil
		}
		failed = err
	}
	return nil, failed
}

func askOne(ctx context.Context, network, server string, packet []byte) ([]byte, error) {
	dialer := net.Dialer{Timeout: patience}
	c, err := dialer.DialContext(ctx, network, server)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return nil, err
	}
	if network == "tcp" {
		if _, err := c.Write(frame(packet)); err != nil {
			return nil, err
		}
		return readFrame(c)
	}
	if _, err := c.Write(packet); err != nil {
		return nil, err
	}
	for answer := make([]byte, mostBytes); ; {
		n, err := c.Read(answer)
		if err != nil {
			return nil, err
		}
		if n >= 12 && answer[0] == packet[0] && answer[1] == packet[1] {
			return answer[:n], nil
		}
	}
}

// resolvers are those of /etc/resolv.conf, read again: DHCP changes it.
func resolvers() []string {
	text, _ := os.ReadFile("/etc/resolv.conf") // without one there is nobody to ask
	var out []string
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "nameserver" {
			out = append(out, net.JoinHostPort(f[1], "53"))
		}
	}
	return out
}

// Table is what names mean now. It is never changed.
type Table struct {
	state rules.State
	// asker of this node, by each of its addresses.
	askers map[netip.Addr]rules.Container
}

// NewTable takes the same state as the kernel's rules.
func NewTable(s rules.State) *Table {
	t := &Table{state: s, askers: map[netip.Addr]rules.Container{}}
	for _, c := range s.Local {
		for _, n := range c.Networks {
			t.askers[s.Network.Range.Container(s.Network.Slot, n, c.Host)] = c
		}
	}
	return t
}

// all is before the name of a service whose instances' own addresses are asked for, as in
// Docker Swarm.
const all = "tasks."

// Lookup returns the addresses that a name means to the container at from. known is false for
// names that are none of the cluster's.
func (t *Table) Lookup(name string, from netip.Addr) (addresses []netip.Addr, known bool) {
	name = strings.TrimSuffix(strings.ToLower(strings.TrimSuffix(name, ".")), ".dns.podman")
	name, each := strings.CutPrefix(name, all)
	asker := t.askers[from]
	var found *workload.NetworkService
	network := 0
	for i := range t.state.Network.Services {
		v := &t.state.Network.Services[i]
		n, ok := meets(*v, name, asker)
		if ok && (found == nil || v.App == asker.App && found.App != asker.App) { // the asker's own app comes first
			found, network = v, n
		}
	}
	switch {
	case found == nil:
		return nil, false
	case !each:
		return []netip.Addr{t.state.Network.Range.Service(found.Number)}, true
	}
	for _, e := range t.state.Endpoints(*found) {
		addresses = append(addresses, t.state.Network.Address(e, network))
	}
	return addresses, true
}

// meets returns a network on which the asker knows a service by that name.
func meets(v workload.NetworkService, name string, asker rules.Container) (network int, ok bool) {
	for _, n := range v.Networks {
		if !slices.Contains(asker.Networks, n.Number) {
			continue
		}
		if name == strings.ToLower(v.Name) || name == strings.ToLower(v.Name+"."+v.App) || slices.ContainsFunc(n.Aliases, func(a string) bool { return strings.EqualFold(a, name) }) {
			return n.Number, true
		}
	}
	return 0, false
}

// Inside reports whether the container at from is on internal networks only, and so gets no
// answers from outside.
func (t *Table) Inside(from netip.Addr) bool {
	asker, ok := t.askers[from]
	return ok && !slices.ContainsFunc(t.state.Network.Networks, func(n workload.AppNetwork) bool { return !n.Internal && slices.Contains(asker.Networks, n.Number) })
}
