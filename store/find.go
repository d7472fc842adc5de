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
)

const (
	// findTimeout bounds the handshake with one address. Whoever is on the same
	// network answers in a fraction of it.
	findTimeout = 2 * time.Second
	// maxAddresses bounds how many addresses are tried for one member.
	maxAddresses = 8
)

// addressOverrides are the addresses at which other members have proven to be while the
// membership names others. raft's messages go there. They are never written down:
// only the membership is for good.
type addressOverrides struct {
	mu    sync.Mutex
	at    map[types.ID]string // "IP:port"
	told  uint64              // the newest entry that was applied when the transport was told
	first chan struct{}       // there is one; capacity 1
	// attempts are the last ones to connect to members that Find has found.
	attempts map[types.ID]attempt
}

func newAddressOverrides() *addressOverrides {
	return &addressOverrides{at: map[types.ID]string{}, first: make(chan struct{}, 1), attempts: map[types.ID]attempt{}}
}

func (s *addressOverrides) of(id types.ID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at[id]
}

// nowhere is what stands for the address of a member that cannot be at it: one for
// each name, with the same port, in the range that routers throw away (RFC 6666).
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

// Displaced reports whether the membership names no address for p (Displace).
func (p Peer) Displaced() bool { return p.Address == nowhere(p.Address, p.Name) }

// Unreached lists the members, by name, with which this one has no connection now
// in one direction at least. It asks nobody. Leader and Health are not given.
func (m *Member) Unreached(ctx context.Context) ([]Peer, error) {
	out, err := call(ctx, m, func(context.Context, *clientv3.Client) (out []Peer, _ error) {
		for _, p := range m.others() {
			if m.transport.ActiveSince(p.ID).IsZero() {
				out = append(out, Peer{Name: p.Name, Address: addressOf(p), Learner: p.IsLearner, Started: isStarted(p), Found: m.found(p)})
			}
		}
		return out, nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the store's members that are not reached: %w", err)
	}
	return out, nil
}

// others are all members but this one, by name. It takes a lock of etcd's.
func (m *Member) others() []*membership.Member {
	self := m.etcd.Server.MemberID()
	all := slices.DeleteFunc(m.etcd.Server.Cluster().Members(), func(p *membership.Member) bool { return p.ID == self })
	slices.SortFunc(all, func(a, b *membership.Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Find looks for a member where the membership says that it is and at the
// addresses given, "IP:port", of which eight are tried at most, and has raft reach
// it where it proves to be: whoever is there must show the certificate of a master
// of this cluster that bears the member's own name. Where that comes from does not
// matter, so a rumour is good enough. It needs no quorum, and holds until this
// member stops or the membership is changed (Move), which somebody should see to.
//
// It returns the address, or ErrNotFound.
func (m *Member) Find(ctx context.Context, name string, addresses ...string) (string, error) {
	at, err := m.find(ctx, name, addresses)
	if err != nil {
		return "", fmt.Errorf("find store member %s: %w", name, err)
	}
	return at, nil
}

func (m *Member) find(ctx context.Context, name string, addresses []string) (string, error) {
	all, err := call(ctx, m, func(context.Context, *clientv3.Client) ([]*membership.Member, error) { return m.others(), nil })
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(all, func(p *membership.Member) bool { return p.Name == name })
	if i < 0 {
		return "", fmt.Errorf("it is no other member: %w", ErrNotFound)
	}
	p := all[i]
	at, err := m.search(ctx, name, m.candidates(addressOf(p), addresses))
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	m.overrideAddress(p, at)
	return at, nil
}

// candidates begins with the address that the membership names. This member's own
// is none.
func (m *Member) candidates(known string, rumoured []string) []string {
	out := []string{known}
	for _, a := range rumoured {
		if _, err := parseAddr(a); err == nil && a != m.opts.PeerAdvertise && !slices.Contains(out, a) && len(out) < maxAddresses {
			out = append(out, a)
		}
	}
	return out
}

// search asks all at once who they are. The first one that is the member ends it.
func (m *Member) search(ctx context.Context, name string, addresses []string) (at string, err error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	type answer struct {
		address string
		err     error
	}
	answers := make(chan answer, len(addresses))
	for _, a := range addresses {
		go func() { answers <- answer{a, m.identify(ctx, name, a)} }()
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

// identify returns nil if the member is at address. Without PeerTLS, which is for
// loopback addresses only, nobody can prove anything, and an answer must do.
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
	conf.VerifyConnection = func(s tls.ConnectionState) error { // after the chain and PeerName
		leaf = s.PeerCertificates[0]
		return nil
	}
	conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := leaf.VerifyHostname(m.opts.PeerTLS.nameOf(name)); err != nil {
		return fmt.Errorf("another master is there: %w", err)
	}
	return nil
}

// overrideAddress has raft reach a member at an address from now on; again, if it is not
// reached at the moment and the last attempt has had its time.
func (m *Member) overrideAddress(p *membership.Member, at string) {
	s, known := m.seen, addressOf(p)
	s.mu.Lock()
	before := s.at[p.ID]
	if at == known {
		delete(s.at, p.ID)
	} else {
		s.at[p.ID] = at
	}
	if at != before && (at != known || before != "") { // it has moved
		s.attempts[p.ID] = attempt{}.next(m.deafPatience())
		m.reconnect(p.ID, at)
	} else if last := s.attempts[p.ID]; m.transport.ActiveSince(p.ID).IsZero() && !last.pending() {
		s.attempts[p.ID] = last.next(m.deafPatience())
		m.reconnect(p.ID, at)
	}
	s.mu.Unlock()
	if before != at && at != known {
		m.opts.Logger.Info("a member of the store is not where its membership says", "member", p.Name, "membership", known, "reached at", at)
		wake(s.first)
	}
}

// saveOverrides tells the transport again what etcd makes it forget: whatever of
// raft's log or of a snapshot names a member brings the membership's address back.
// It rests while every member is where the membership says.
func (m *Member) saveOverrides() {
	for {
		select {
		case <-m.seen.first:
		case <-m.life.Done():
			return
		}
		tick := time.NewTicker(secondLook * m.opts.Heartbeat)
		for m.shareOverrides() {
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

// shareOverrides reports whether there is one still. Nothing is forgotten as long
// as nothing is applied.
func (m *Member) shareOverrides() bool {
	applied := m.etcd.Server.AppliedIndex()
	others := m.others()
	m.seen.mu.Lock()
	defer m.seen.mu.Unlock()
	news := applied != m.seen.told
	m.seen.told = applied
	left := make(map[types.ID]string, len(m.seen.at))
	for _, p := range others {
		at, ok := m.seen.at[p.ID]
		if !ok || at == addressOf(p) {
			continue
		}
		left[p.ID] = at
		if news {
			m.transport.UpdatePeer(p.ID, []string{m.opts.peerURL(at)})
		}
	}
	m.seen.at = left
	return len(left) > 0
}

// found is where a member has proven to be, if the membership names another
// address.
func (m *Member) found(p *membership.Member) string {
	at, known := m.seen.of(p.ID), addressOf(p)
	if at == known {
		return ""
	}
	return at
}
