package names

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// queryTimeout is the timeout for a forwarded query, and searchTimeout for all queries for a short name. musl gives
	// up after 5 s.
	queryTimeout  = 5 * time.Second
	searchTimeout = 3 * time.Second
	// stagger is how long to wait for a server before also querying the next one.
	stagger = time.Second
	// demotion is how long a server is queried last after a later one answered first. It expires because the first
	// server is often the only one that filters or resolves LAN names.
	demotion = 30 * time.Second
)

var errNoServer = errors.New("no name server is configured")

// resolvConf configures the lookup of external names.
type resolvConf struct {
	servers []string // host:port
	search  []string
}

// boardConf rereads /etc/resolv.conf on each call, because DHCP changes it.
func boardConf() resolvConf {
	text, _ := os.ReadFile("/etc/resolv.conf") // a missing file means no servers
	return parseConf(string(text))
}

func parseConf(text string) (conf resolvConf) {
	for line := range strings.Lines(text) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case f[0] == "nameserver":
			conf.servers = append(conf.servers, net.JoinHostPort(f[1], "53"))
		case f[0] == "search", f[0] == "domain":
			conf.search = slices.DeleteFunc(f[1:], func(domain string) bool { return domain == "." })
		}
	}
	return conf
}

// upstream queries name servers outside the cluster.
type upstream struct {
	stagger time.Duration

	mu sync.Mutex
	// demoted holds the time at which each server was demoted.
	demoted map[string]time.Time
}

// order puts the demoted servers last.
func (u *upstream) order(servers []string) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.demoted, func(_ string, at time.Time) bool { return time.Since(at) > demotion })
	return lean.SortedStableFunc(slices.Values(servers), func(a, b string) int {
		return u.demoted[a].Compare(u.demoted[b])
	})
}

func (u *upstream) demote(server string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.demoted == nil {
		u.demoted = map[string]time.Time{}
	}
	u.demoted[server] = time.Now()
}

// ask returns the first usable response to a query. It tries the next server when one fails or is slow, and still
// accepts responses from earlier ones.
func (u *upstream) ask(ctx context.Context, network string, servers []string, packet []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	type result struct {
		server int
		answer []byte
		err    error
	}
	servers = u.order(servers)
	results := make(chan result, len(servers))
	ended := map[int]bool{}
	last := result{err: errNoServer}
	for asked := 0; len(ended) < len(servers); {
		var next <-chan time.Time
		if at := asked; at < len(servers) {
			asking.Go(func() {
				answer, err := askOne(ctx, network, servers[at], packet)
				results <- result{server: at, answer: answer, err: err}
			})
			asked++
			next = time.After(u.stagger)
		}
		select {
		case <-next:
		case r := <-results:
			ended[r.server] = true
			if r.err == nil && !declines(r.answer) {
				for earlier := range r.server {
					if !ended[earlier] {
						u.demote(servers[earlier])
					}
				}
				return r.answer, nil
			}
			if last.err != nil {
				last = r
			}
		}
	}
	return last.answer, last.err
}

// declines reports whether a response is an error that another server might not return.
func declines(answer []byte) bool {
	var p dnsmessage.Parser
	h, err := p.Start(answer)
	return err != nil || h.RCode == dnsmessage.RCodeServerFailure || h.RCode == dnsmessage.RCodeRefused
}

// search resolves a name without a dot as the host would: with each search domain, then without one. If no server
// responds it returns NXDOMAIN, so that a mistyped service name fails the same way with or without a LAN.
func (u *upstream) search(
	ctx context.Context, network string, conf resolvConf, h dnsmessage.Header, q dnsmessage.Question,
) []byte {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	code := dnsmessage.RCodeNameError
	for _, domain := range append(slices.Clone(conf.search), "") {
		full := q
		var err error
		if full.Name, err = dnsmessage.NewName(strings.TrimSuffix(q.Name.String()+domain, ".") + "."); err != nil {
			continue
		}
		request := dnsmessage.Message{
			Header:    dnsmessage.Header{ID: h.ID, RecursionDesired: true},
			Questions: []dnsmessage.Question{full},
		}
		query, err := request.Pack()
		if err != nil {
			continue
		}
		answer, err := u.ask(ctx, network, conf.servers, query)
		if err != nil {
			break
		}
		var m dnsmessage.Message
		if m.Unpack(answer) != nil || m.RCode != dnsmessage.RCodeSuccess {
			continue
		}
		if len(m.Answers) == 0 && !m.Truncated { // the name exists with another record type
			code = dnsmessage.RCodeSuccess
			continue
		}
		for i := range m.Answers {
			if owner := &m.Answers[i].Header.Name; strings.EqualFold(owner.String(), full.Name.String()) {
				*owner = q.Name
			}
		}
		m.Questions = []dnsmessage.Question{q}
		m.Authorities = nil
		m.Additionals = nil
		if answer, err = m.Pack(); err == nil {
			return answer
		}
	}
	return failure(h, &q, code)
}

func askOne(ctx context.Context, network, server string, packet []byte) ([]byte, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, server)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	if network == "tcp" {
		if _, err := c.Write(frame(packet)); err != nil {
			return nil, err
		}
		return readFrame(c)
	}
	if _, err := c.Write(packet); err != nil {
		return nil, err
	}
	for answer := make([]byte, maxUDP); ; {
		n, err := c.Read(answer)
		if err != nil {
			return nil, err
		}
		if n >= 12 && answer[0] == packet[0] && answer[1] == packet[1] {
			return answer[:n], nil
		}
	}
}
