package mdns

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/node/host/netmon"
)

const (
	mdnsPort = 5353
	// askAgain is the interval between queries, the minimum that RFC 6762, 5.2 allows.
	askAgain = time.Second
	// maxPacket is the maximum packet size (RFC 6762, 17).
	maxPacket = 9000
	// MaxFound is the maximum number of masters that Browse reports. It protects against floods.
	MaxFound = 32
	// maxAnswers is the maximum number of responses that one Browse reads.
	maxAnswers = 1000
)

// Browse queries all local networks for masters once per second until ctx is done, then returns nil. It calls found
// serially for each new master, at most MaxFound times. If no query can be sent, it returns netmon.ErrNoNetwork or
// another error.
func Browse(ctx context.Context, found func(Master)) error {
	var random [2]byte
	_, _ = rand.Read(random[:]) // never fails
	id := binary.BigEndian.Uint16(random[:])
	packet, err := question(id)
	var ifaces []net.Interface
	if err == nil {
		ifaces, err = netmon.Interfaces()
	}
	var conns []groupConn
	if err == nil {
		conns, err = openConns(nil)
	}
	if err != nil {
		return fmt.Errorf("look for masters on this network: %w", err)
	}
	b := &browser{id: id, packet: packet, found: found, known: map[Master]bool{}}
	var readers sync.WaitGroup
	for _, c := range conns {
		readers.Go(func() { b.read(ctx, c) })
	}
	err = b.ask(ctx, conns, indexes(ifaces))
	for _, c := range conns {
		_ = c.Close() // unblocks the reader
	}
	readers.Wait()
	if err != nil {
		return fmt.Errorf("look for masters on this network: %w", err)
	}
	return nil
}

// browser is the state of one Browse call.
type browser struct {
	id     uint16
	packet []byte
	found  func(Master)

	mu      sync.Mutex // guards the fields below and serializes calls to found
	known   map[Master]bool
	answers int
}

// ask repeats the query until ctx is done. It fails only if the first query cannot be sent on any interface.
func (b *browser) ask(ctx context.Context, conns []groupConn, networks []int) error {
	tick := time.NewTicker(askAgain)
	defer tick.Stop()
	for first := true; ; first = false {
		var errs []error
		asked := false
		for _, c := range conns {
			for _, network := range networks {
				err := c.sendToGroup(b.packet, network)
				asked = asked || err == nil
				errs = append(errs, err)
			}
		}
		if first && !asked {
			return errors.Join(errs...)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// read processes responses until the socket is closed.
func (b *browser) read(ctx context.Context, c groupConn) {
	buf := make([]byte, maxPacket)
	for ctx.Err() == nil {
		n, _, _, err := c.read(buf)
		if errors.Is(err, net.ErrClosed) || !b.readAnswer(ctx, buf[:n]) { // other errors count as empty responses
			return
		}
	}
}

// readAnswer processes a response and reports whether to keep reading.
func (b *browser) readAnswer(ctx context.Context, packet []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answers++
	if b.answers > maxAnswers {
		return false
	}
	for _, m := range answer(packet, b.id) {
		if ctx.Err() == nil && !b.known[m] && len(b.known) < MaxFound {
			b.known[m] = true
			b.found(m)
		}
	}
	return true
}

const (
	service = "_piccolo._tcp"
	domain  = "local."
	browsed = service + "." + domain
	// maxRecords is the maximum number of records read from a response. A master sends five.
	maxRecords = 32
	// unicast is the bit in a question's class that requests a unicast response (RFC 6762, 5.4).
	unicast = 1 << 15
)

// question returns the query packet for masters.
func question(id uint16) ([]byte, error) {
	m := dnsmessage.Message{
		Header: dnsmessage.Header{ID: id},
		Questions: []dnsmessage.Question{
			{Name: nameOf(browsed), Type: dnsmessage.TypePTR, Class: dnsmessage.ClassINET | unicast},
		},
	}
	return m.Pack()
}

// records holds the relevant records of one response.
type records struct {
	servers map[string]dnsmessage.SRVResource // by service instance name
	texts   map[string][]string
	hosts   map[string][]netip.Addr
}

// answer returns the masters named in an untrusted packet. It returns nil if the packet is malformed or is not a
// response to query id.
func answer(packet []byte, id uint16) []Master {
	var p dnsmessage.Parser
	h, err := p.Start(packet)
	if err != nil || h.ID != id || !h.Response || p.SkipAllQuestions() != nil {
		return nil
	}
	r := records{map[string]dnsmessage.SRVResource{}, map[string][]string{}, map[string][]netip.Addr{}}
	budget := maxRecords
	r.read(&budget, p.AnswerHeader, p.SkipAnswer, &p)
	if p.SkipAllAnswers() == nil && p.SkipAllAuthorities() == nil {
		r.read(&budget, p.AdditionalHeader, p.SkipAdditional, &p)
	}
	return r.masters()
}

// read reads up to *budget records from one section.
func (r records) read(
	budget *int, next func() (dnsmessage.ResourceHeader, error), skip func() error, p *dnsmessage.Parser,
) {
	for ; *budget > 0; *budget-- {
		h, err := next()
		if err != nil {
			return // end of section, or malformed data
		}
		name := strings.ToLower(h.Name.String())
		switch h.Type {
		case dnsmessage.TypeSRV:
			var x dnsmessage.SRVResource
			if x, err = p.SRVResource(); err == nil {
				r.servers[name] = x
			}
		case dnsmessage.TypeTXT:
			var x dnsmessage.TXTResource
			if x, err = p.TXTResource(); err == nil {
				r.texts[name] = x.TXT
			}
		case dnsmessage.TypeA:
			var x dnsmessage.AResource
			if x, err = p.AResource(); err == nil {
				r.hosts[name] = append(r.hosts[name], netip.AddrFrom4(x.A))
			}
		case dnsmessage.TypeAAAA:
			var x dnsmessage.AAAAResource
			if x, err = p.AAAAResource(); err == nil {
				r.hosts[name] = append(r.hosts[name], netip.AddrFrom16(x.AAAA))
			}
		default:
			err = skip()
		}
		if err != nil {
			return
		}
	}
}

// masters assembles masters from the records, using each host's first dialable address.
func (r records) masters() []Master {
	var out []Master
	for name, srv := range r.servers {
		id, ok := strings.CutSuffix(name, "."+browsed)
		m := Master{ID: id}
		if !ok || m.readText(r.texts[name]) != nil {
			continue
		}
		addresses := r.hosts[strings.ToLower(srv.Target.String())]
		if i := slices.IndexFunc(addresses, netmon.Dialable); i >= 0 {
			m.API = netip.AddrPortFrom(addresses[i], srv.Port)
		}
		if m.validate() == nil {
			out = append(out, m)
		}
	}
	return out
}
