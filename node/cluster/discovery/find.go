package discovery

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// MaxElsewhere limits how many masters outside the view are tried. Each unresponsive one delays the next attempt at the
// masters in the view.
const MaxElsewhere = 8

const (
	// seekDelay is how long a node must be without a master before it queries the network. A restarting master
	// returns sooner.
	seekDelay = 3 * time.Second
	// seekReset is the idle time after which a search counts as finished and its backoff is reset.
	seekReset = 15 * time.Second
	// browseTime is the duration of an mDNS query. verifyTime is the timeout for authenticating a master.
	browseTime = 2500 * time.Millisecond
	verifyTime = 3 * time.Second
)

// Options specifies where to search for masters.
type Options struct {
	Mesh interface{ Members() []gossip.Member }
	// Fingerprint is the fingerprint of the cluster's CA.
	Fingerprint string
	// Browse is mdns.Browse, or nil to skip mDNS.
	Browse func(ctx context.Context, found func(mdns.Master)) error
	// Candidates, if set, returns more API addresses for a Finder to verify.
	Candidates func() []string
	Logger     *slog.Logger
}

// Finder gives the agent the addresses of masters that have moved, taken from gossip and mDNS. Both sources can be
// forged, so only a certificate identifies a master.
type Finder struct {
	opts      Options
	verify    func(ctx context.Context, address string) error
	found     func()
	requested chan struct{} // capacity 1

	mu sync.Mutex
	// near holds the masters that the last search has verified.
	near []string
}

// NewFinder returns a Finder. verify dials an address and returns nil if a master of this cluster responds. found is
// called for each verified master.
func NewFinder(o Options, verify func(ctx context.Context, address string) error, found func()) *Finder {
	return &Finder{opts: o, verify: verify, found: found, requested: make(chan struct{}, 1)}
}

// Found returns the addresses of the masters that are alive in gossip, followed by those found by a search.
func (f *Finder) Found() []string {
	var out []string
	add := func(s string) {
		if len(out) < MaxElsewhere && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	for _, m := range f.opts.Mesh.Members() {
		liveMaster := m.State == gossip.Alive && m.Meta.Role == string(topology.RoleMaster)
		hasAPI := m.Meta.API.Port() != 0 && m.Meta.API.IsValid()
		if !liveMaster || !hasAPI {
			continue
		}
		add(m.Meta.API.String())
		// The API address in the metadata may be older than the gossip address.
		if m.Addr.IsValid() {
			add(netip.AddrPortFrom(m.Addr.Addr(), m.Meta.API.Port()).String())
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.near {
		add(s)
	}
	return out
}

// Seek requests an mDNS search. Masters seen in gossip need no search.
func (f *Finder) Seek() { wake.Up(f.requested) }

// Run searches the local network, with backoff, for as long as Seek keeps being called. It returns when ctx is done.
func (f *Finder) Run(ctx context.Context) error {
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     2 * time.Second,
		RandomizationFactor: 0.5,
		Multiplier:          1.6,
		MaxInterval:         time.Minute,
	}
	var first, last time.Time
	for {
		select {
		case <-f.requested:
		case <-ctx.Done():
			return nil
		}
		now := time.Now()
		if now.Sub(last) > seekReset {
			first = now
			pause.Reset()
		}
		last = now
		if now.Sub(first) < seekDelay {
			continue
		}
		f.search(ctx)
		if !wake.Sleep(ctx, pause.NextBackOff()) {
			return nil
		}
		last = time.Now()
		select {
		case <-f.requested: // drop the stale request; the agent repeats it if needed
		default:
		}
	}
}

// search verifies the candidates and the results of one mDNS query. It reports each master as soon as it is verified.
func (f *Finder) search(ctx context.Context) {
	browsing, cancel := context.WithTimeout(ctx, browseTime)
	defer cancel()
	var proven []string // guarded by mu
	var all sync.WaitGroup
	check := func(s string) {
		all.Go(func() {
			ctx, stop := context.WithTimeout(ctx, verifyTime)
			defer stop()
			if err := f.verify(ctx, s); err != nil {
				f.opts.Logger.Debug("announced master failed verification", "address", s, "error", err)
				return
			}
			f.mu.Lock()
			proven = append(proven, s)
			if !slices.Contains(f.near, s) {
				f.near = append(f.near, s)
				f.opts.Logger.Info("found a master on this network", "address", s)
			}
			f.mu.Unlock()
			f.found()
			time.AfterFunc(lingerTime, cancel)
		})
	}
	if f.opts.Candidates != nil {
		for _, address := range f.opts.Candidates() {
			check(address)
		}
	}
	f.browse(browsing, check)
	all.Wait()
	f.mu.Lock()
	f.near = proven
	f.mu.Unlock()
}

// browse runs one mDNS query, and calls found with each API address that is announced for this cluster.
func (f *Finder) browse(ctx context.Context, found func(address string)) {
	if f.opts.Browse == nil {
		return
	}
	var named []string
	err := f.opts.Browse(ctx, func(m mdns.Master) {
		address := m.API.String()
		if !m.Of(f.opts.Fingerprint) || slices.Contains(named, address) || len(named) == MaxElsewhere {
			return
		}
		named = append(named, address)
		found(address)
	})
	if err != nil {
		f.opts.Logger.Debug("no masters found on this network", "error", err)
	}
}

// unreachedEvery is how often a master checks for unreachable store members. The check only reads memory.
// aloneEvery replaces it while the cluster has one master.
const unreachedEvery, aloneEvery = 500 * time.Millisecond, 5 * time.Second

// Members is the part of the store that a Seeker uses.
type Members interface {
	// Unreached returns the members that this member cannot reach.
	Unreached(ctx context.Context) ([]store.Peer, error)
	// Find tries additional addresses for a member and returns the address at which it authenticated.
	Find(ctx context.Context, name string, addresses ...string) (string, error)
}

// Seeker finds masters that have changed address and passes their addresses to the store. Changing the store's
// membership needs a quorum, so if most masters have moved (for example, after a router is replaced) they must first
// find each other. Addresses from gossip and mDNS are untrusted; the store authenticates them.
type Seeker struct {
	opts  Options
	store Members
	view  func() workload.View
	met   func()
	moved chan struct{} // signals a possible address change; capacity 1

	mu sync.Mutex
	// near maps node IDs to the API addresses found by mDNS and verified by the store.
	near map[string]string
}

// NewSeeker returns a Seeker. view returns this node's view of the cluster. met is called when mDNS finds a master at a
// new address.
func NewSeeker(o Options, members Members, view func() workload.View, met func()) *Seeker {
	return &Seeker{
		opts:  o,
		store: members,
		view:  view,
		met:   met,
		moved: make(chan struct{}, 1),
		near:  map[string]string{},
	}
}

// Moved triggers an immediate search because a master may have changed address.
func (s *Seeker) Moved() { wake.Up(s.moved) }

// Run searches, with backoff, while any master is unreachable. It returns when ctx is done.
func (s *Seeker) Run(ctx context.Context) error {
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     time.Second,
		RandomizationFactor: 0.5,
		Multiplier:          1.6,
		MaxInterval:         time.Minute,
	}
	tick := time.NewTicker(unreachedEvery)
	defer tick.Stop()
	var next time.Time
	missed := map[string]time.Time{} // when each member was last unreachable
	for {
		select {
		case <-tick.C:
		case <-s.moved:
			next = time.Time{}
		case <-ctx.Done():
			return nil
		}
		away, err := s.store.Unreached(ctx)
		every := unreachedEvery
		if err == nil && len(away) == 0 && len(s.view().Masters()) == 1 {
			every = aloneEvery
		}
		tick.Reset(every)
		if err != nil || len(away) == 0 {
			continue // all are reachable, or the store is not running
		}
		now := time.Now()
		for _, p := range away {
			if now.Sub(missed[p.Name]) > seekReset {
				next = time.Time{}
				pause.Reset()
			}
			missed[p.Name] = now
		}
		if now.Before(next) {
			continue
		}
		s.search(ctx, away)
		next = time.Now().Add(pause.NextBackOff())
	}
}

// search makes the store try the addresses of the given members from gossip, the view and one mDNS query.
func (s *Seeker) search(ctx context.Context, away []store.Peer) {
	ctx, cancel := context.WithTimeout(ctx, browseTime)
	defer cancel()
	l := &peerSearch{Seeker: s, end: cancel, away: map[string]store.Peer{}}
	for _, p := range away {
		l.away[p.Name] = p
	}
	var all sync.WaitGroup
	for _, p := range away {
		all.Go(func() { l.try(ctx, p, s.candidates(p), "") })
	}
	if s.opts.Browse != nil {
		var tried int
		err := s.opts.Browse(ctx, func(m mdns.Master) {
			if p, ok := l.wanted(m.ID); ok && m.Of(s.opts.Fingerprint) && tried < MaxElsewhere {
				tried++
				all.Go(func() { l.try(ctx, p, []netip.Addr{m.API.Addr()}, m.API.String()) })
			}
		})
		if err != nil {
			s.opts.Logger.Debug("no masters found on this network", "error", err)
		}
	}
	all.Wait()
}

// peerSearch is the state of one search.
type peerSearch struct {
	*Seeker
	end func()

	mu   sync.Mutex
	away map[string]store.Peer
}

func (l *peerSearch) wanted(id string) (store.Peer, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.away[id]
	return p, ok
}

// try makes the store try the addresses at for a member, with the member's existing port. api is the API address from
// mDNS, if any.
func (l *peerSearch) try(ctx context.Context, p store.Peer, at []netip.Addr, api string) {
	_, port, err := net.SplitHostPort(p.Address)
	if err != nil {
		return
	}
	var addresses []string
	for _, a := range at {
		addresses = append(addresses, net.JoinHostPort(a.String(), port))
	}
	found, err := l.store.Find(ctx, p.Name, addresses...)
	if err != nil {
		if !errors.Is(err, context.Canceled) {
			l.opts.Logger.Debug("master not found", "master", p.Name, "tried", addresses, "error", err)
		}
		return
	}
	l.opts.Logger.Debug("master found", "master", p.Name, "address", found)
	if api != "" {
		l.recordAPI(p.Name, api)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.away, p.Name)
	if len(l.away) == 0 {
		l.end()
	}
}

// candidates returns a member's addresses according to gossip and the view.
func (s *Seeker) candidates(p store.Peer) (out []netip.Addr) {
	add := func(a netip.Addr) {
		if a.IsValid() && !slices.Contains(out, a.Unmap()) {
			out = append(out, a.Unmap())
		}
	}
	for _, m := range s.opts.Mesh.Members() {
		if m.ID == p.Name {
			add(m.Addr.Addr())
			add(m.Meta.API.Addr())
		}
	}
	for _, n := range s.view().Nodes {
		if a, err := netip.ParseAddr(n.IP); err == nil && n.ID == p.Name && n.Role == topology.RoleMaster {
			add(a)
		}
	}
	return out
}

// recordAPI saves a master's API address for Found.
func (s *Seeker) recordAPI(id, api string) {
	s.mu.Lock()
	isNew := s.near[id] != api
	s.near[id] = api
	s.mu.Unlock()
	if isNew {
		s.met()
	}
}

// Found returns the API addresses of the masters found by mDNS.
func (s *Seeker) Found() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Values(s.near))
}
