package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// findTimeout limits the handshake with one address. A host on the same network responds much sooner.
	findTimeout = 2 * time.Second
	// maxAddresses limits how many addresses are tried for one member.
	maxAddresses = 8
)

// addressOverrides holds verified member addresses that differ from those in the membership. Raft messages are sent to
// them. They are never persisted.
type addressOverrides struct {
	mu      sync.Mutex
	at      map[types.ID]string // "IP:port"
	applied uint64              // applied index when the transport was last updated
	first   chan struct{}       // signaled when an override is added; capacity 1
	// attempts holds the latest connection attempt for each member that Find located.
	attempts map[types.ID]attempt
}

func newAddressOverrides() *addressOverrides {
	return &addressOverrides{at: map[types.ID]string{}, first: make(chan struct{}, 1), attempts: map[types.ID]attempt{}}
}

// nowhere returns the placeholder address of a displaced member. It is derived from name, keeps the port, and is in the
// discard-only prefix (RFC 6666).
func nowhere(address, name string) string {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // never fails
	ip := [16]byte{1}
	copy(ip[8:], h.Sum(nil))
	return net.JoinHostPort(netip.AddrFrom16(ip).String(), port)
}

// Displaced reports whether p has a placeholder address in the membership (see Displace).
func (p Peer) Displaced() bool { return p.Address == nowhere(p.Address, p.Name) }

// Unreached returns the members to which this member has no connection in at least one direction, sorted by name. It
// does not contact other members. Leader and Health are not set.
func (m *Member) Unreached(ctx context.Context) ([]Peer, error) {
	out, err := call(ctx, m, func(context.Context, *clientv3.Client) (out []Peer, _ error) {
		for _, p := range m.others() {
			if m.transport.ActiveSince(p.ID).IsZero() {
				out = append(out, Peer{
					Name:    p.Name,
					Address: addressOf(p),
					Learner: p.IsLearner,
					Started: isStarted(p),
					Found:   m.found(p),
				})
			}
		}
		return out, nil
	})
	if err != nil {
		return nil, fmt.Errorf("list unreachable store members: %w", err)
	}
	return out, nil
}

// others returns all other members, sorted by name. It takes an etcd lock.
func (m *Member) others() []*membership.Member {
	self := m.etcd.Server.MemberID()
	all := slices.DeleteFunc(m.etcd.Server.Cluster().Members(), func(p *membership.Member) bool { return p.ID == self })
	lean.SortFunc(all, func(a, b *membership.Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Find probes a member's address in the membership and the given addresses ("IP:port"), at most eight in total, and
// routes Raft traffic to the one where the member responds. The peer must present a master certificate of this cluster
// with the member's name, so the addresses may come from an untrusted source. Find needs no quorum. The override lasts
// until this member stops or the membership is updated, which the caller should arrange (see Move).
//
// Find returns the address, or ErrNotFound.
func (m *Member) Find(ctx context.Context, name string, addresses ...string) (string, error) {
	at, err := m.find(ctx, name, addresses)
	if err != nil {
		return "", fmt.Errorf("find store member %s: %w", name, err)
	}
	return at, nil
}

func (m *Member) find(ctx context.Context, name string, addresses []string) (string, error) {
	all, err := call(ctx, m, func(context.Context, *clientv3.Client) ([]*membership.Member, error) {
		return m.others(), nil
	})
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(all, func(p *membership.Member) bool { return p.Name == name })
	if i < 0 {
		return "", fmt.Errorf("no other member has this name: %w", ErrNotFound)
	}
	p := all[i]
	at, err := m.search(ctx, name, m.candidates(addressOf(p), addresses))
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	m.overrideAddress(p, at)
	return at, nil
}

// candidates returns the addresses to probe, starting with known and excluding this member's own.
func (m *Member) candidates(known string, reported []string) []string {
	out := []string{known}
	for _, a := range reported {
		if _, err := parseAddr(a); err == nil && a != m.opts.PeerAdvertise &&
			!slices.Contains(out, a) && len(out) < maxAddresses {
			out = append(out, a)
		}
	}
	return out
}

// search probes all addresses concurrently and returns the first at which the member is identified.
func (m *Member) search(ctx context.Context, name string, addresses []string) (at string, err error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	type answer struct {
		address string
		err     error
	}
	answers := make(chan answer, len(addresses))
	for _, a := range addresses {
		go func() { answers <- answer{address: a, err: m.identify(ctx, name, a)} }()
	}
	for range addresses {
		a := <-answers
		if a.err == nil {
			return a.address, nil
		}
		err = errors.Join(err, fmt.Errorf("%s: %w", a.address, a.err))
	}
	return "", err
}

// identify returns nil if the named member is at address. Without PeerTLS (loopback only), identity cannot be verified
// and any listener is accepted.
func (m *Member) identify(ctx context.Context, name, address string) error {
	if m.opts.PeerTLS.empty() {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	conf, err := m.opts.PeerTLS.info(zap.NewNop()).ClientConfig()
	if err != nil {
		return fmt.Errorf("option PeerTLS: %w", err)
	}
	var leaf *x509.Certificate
	conf.VerifyConnection = func(s tls.ConnectionState) error { // runs after the chain and PeerName are verified
		leaf = s.PeerCertificates[0]
		return nil
	}
	conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := leaf.VerifyHostname(m.opts.PeerTLS.nameOf(name)); err != nil {
		return fmt.Errorf("address belongs to a different master: %w", err)
	}
	return nil
}

// overrideAddress routes Raft traffic for p to at. If the address is unchanged, it reconnects only when p is
// unreachable and the previous attempt has timed out.
func (m *Member) overrideAddress(p *membership.Member, at string) {
	s := m.seen
	known := addressOf(p)
	s.mu.Lock()
	before := s.at[p.ID]
	if at == known {
		delete(s.at, p.ID)
	} else {
		s.at[p.ID] = at
	}
	if at != before && (at != known || before != "") { // the member has moved
		s.attempts[p.ID] = attempt{}.next(m.reconnectGrace())
		m.reconnect(p.ID, at)
	} else if last := s.attempts[p.ID]; m.transport.ActiveSince(p.ID).IsZero() && !last.pending() {
		s.attempts[p.ID] = last.next(m.reconnectGrace())
		m.reconnect(p.ID, at)
	}
	s.mu.Unlock()
	if before != at && at != known {
		m.opts.Logger.Info("store member found at an address that differs from the membership",
			"member", p.Name, "membership", known, "reached at", at)
		wake(s.first)
	}
}

// keepOverrides reapplies the overrides to the transport, because any log entry or snapshot that names a member resets
// its address. It is idle while there are no overrides.
func (m *Member) keepOverrides() {
	for {
		select {
		case <-m.seen.first:
		case <-m.life.Done():
			return
		}
		tick := time.NewTicker(recheckBeats * m.opts.Heartbeat)
		for m.applyOverrides() {
			select {
			case <-tick.C:
				continue
			case <-m.life.Done():
			}
			break
		}
		tick.Stop()
	}
}

// applyOverrides reapplies the overrides if an entry was applied since the last call, and reports whether any remain.
func (m *Member) applyOverrides() bool {
	applied := m.etcd.Server.AppliedIndex()
	others := m.others()
	m.seen.mu.Lock()
	defer m.seen.mu.Unlock()
	changed := applied != m.seen.applied
	m.seen.applied = applied
	left := make(map[types.ID]string, len(m.seen.at))
	for _, p := range others {
		at, ok := m.seen.at[p.ID]
		if !ok || at == addressOf(p) {
			continue
		}
		left[p.ID] = at
		if changed {
			m.transport.UpdatePeer(p.ID, []string{m.opts.peerURL(at)})
		}
	}
	m.seen.at = left
	return len(left) > 0
}

// found returns p's verified address if it differs from the one in the membership, and "" otherwise.
func (m *Member) found(p *membership.Member) string {
	m.seen.mu.Lock()
	at := m.seen.at[p.ID]
	m.seen.mu.Unlock()
	if at == addressOf(p) {
		return ""
	}
	return at
}
