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

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// MaxElsewhere bounds how many masters are tried that the view does not name:
// each one that does not answer delays the next attempt at those that it names.
const MaxElsewhere = 8

const (
	// seekPatience is how long no master was attached to before the network is
	// asked: one that restarts is back sooner.
	seekPatience = 3 * time.Second
	// seekForgets: after so long without being sought, masters are not missing.
	seekForgets = 15 * time.Second
	// browseTime is how long the network is asked, and verifyTime how long a
	// machine may take to prove that it is a master.
	browseTime = 2500 * time.Millisecond
	verifyTime = 3 * time.Second
)

// Options say where to look for masters.
type Options struct {
	Mesh interface{ Members() []gossip.Member }
	// Fingerprint of the cluster's CA.
	Fingerprint string
	// Browse is mdns.Browse, or nil on a machine that is its own network.
	Browse func(ctx context.Context, found func(mdns.Master)) error
	Logger *slog.Logger
}

// Finder tells the agent where masters are that have moved, as the mesh and the
// network say. Whoever has the mesh's keys, or is on the network, may lie there;
// a master is one by its certificate alone.
type Finder struct {
	opts   Options
	verify func(ctx context.Context, address string) error
	found  func()
	sought chan struct{} // capacity 1

	mu sync.Mutex
	// near are the masters on this network that have proven to be such.
	near []string
}

// NewFinder makes a Finder. verify dials an address and returns nil if a master
// of this cluster is there; found is called when one is.
func NewFinder(o Options, verify func(ctx context.Context, address string) error, found func()) *Finder {
	return &Finder{opts: o, verify: verify, found: found, sought: make(chan struct{}, 1)}
}

// Found lists the masters that the mesh sees alive, then those of the network.
func (f *Finder) Found() []string {
	var out []string
	add := func(s string) {
		if len(out) < MaxElsewhere && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	for _, m := range f.opts.Mesh.Members() {
		if m.State != gossip.Alive || m.Meta.Role != string(topology.RoleMaster) || m.Meta.API.Port() == 0 || !m.Meta.API.IsValid() {
			continue
		}
		add(m.Meta.API.String())
		// What it says of its API may be older than its address.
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

// Seek asks for a look around on this network. The mesh tells by itself when it
// sees a master.
func (f *Finder) Seek() { wake.Up(f.sought) }

// Run looks around on this network as long as masters are sought, more rarely
// the longer it takes, until ctx ends.
func (f *Finder) Run(ctx context.Context) error {
	pause := &backoff.ExponentialBackOff{InitialInterval: 2 * time.Second, RandomizationFactor: 0.5, Multiplier: 1.6, MaxInterval: time.Minute}
	var first, last time.Time
	for {
		select {
		case <-f.sought:
		case <-ctx.Done():
			return nil
		}
		now := time.Now()
		if now.Sub(last) > seekForgets {
			first = now
			pause.Reset()
		}
		if last = now; now.Sub(first) < seekPatience {
			continue
		}
		f.search(ctx)
		select {
		case <-time.After(pause.NextBackOff()):
			last = time.Now()
			select {
			case <-f.sought: // who still seeks says so again
			default:
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// search asks the network once, and whoever it names. The first one that proves to
// be a master is told of at once.
func (f *Finder) search(ctx context.Context) {
	if f.opts.Browse == nil {
		return
	}
	browsing, cancel := context.WithTimeout(ctx, browseTime)
	defer cancel()
	var named, proven []string // proven is guarded by mu
	var all sync.WaitGroup
	err := f.opts.Browse(browsing, func(m mdns.Master) {
		s := m.API.String()
		if !m.Of(f.opts.Fingerprint) || slices.Contains(named, s) || len(named) == MaxElsewhere {
			return
		}
		named = append(named, s)
		all.Go(func() {
			ctx, stop := context.WithTimeout(ctx, verifyTime)
			defer stop()
			if err := f.verify(ctx, s); err != nil {
				f.opts.Logger.Debug("what announces itself as a master is none of this cluster", "address", s, "error", err)
				return
			}
			f.mu.Lock()
			proven = append(proven, s)
			if !slices.Contains(f.near, s) {
				f.near = append(f.near, s)
				f.opts.Logger.Info("a master was found on this network", "address", s)
			}
			f.mu.Unlock()
			f.found()
			time.AfterFunc(lingerTime, cancel)
		})
	})
	if err != nil {
		f.opts.Logger.Debug("no masters found on this network", "error", err)
	}
	all.Wait()
	f.mu.Lock()
	f.near = proven
	f.mu.Unlock()
}

// unreachedEvery is how often a master looks whether its store reaches the other
// masters' members. It asks its own memory.
const unreachedEvery = 500 * time.Millisecond

// Members of the store, as far as a Seeker needs them.
type Members interface {
	// Unreached are the other members that this one does not reach.
	Unreached(ctx context.Context) ([]store.Peer, error)
	// Find looks for a member at these addresses too, and returns where it is. It
	// must prove who it is.
	Find(ctx context.Context, name string, addresses ...string) (string, error)
}

// Seeker finds the other masters when they have moved, and tells this master's
// store where they are. The store's membership can be changed by a majority only,
// and where most masters have moved, as after a new router, there is none before
// they have found each other. What the mesh and the network say is rumour; the
// store has whoever is named there prove who he is.
type Seeker struct {
	opts  Options
	store Members
	view  func() workload.View
	met   func()
	moved chan struct{} // somebody may be elsewhere; capacity 1

	mu sync.Mutex
	// near are the API addresses of masters that the network named and the store
	// has found there, by node id.
	near map[string]string
}

// NewSeeker makes a Seeker. view is what this node knows of the cluster; met is
// called when a master was found that announces itself on the network.
func NewSeeker(o Options, members Members, view func() workload.View, met func()) *Seeker {
	return &Seeker{opts: o, store: members, view: view, met: met, moved: make(chan struct{}, 1)}
}

// Moved has the Seeker look at once: somebody may be elsewhere.
func (s *Seeker) Moved() { wake.Up(s.moved) }

// Run looks around as long as a master is not reached, more rarely the longer it
// takes, until ctx ends.
func (s *Seeker) Run(ctx context.Context) error {
	pause := &backoff.ExponentialBackOff{InitialInterval: time.Second, RandomizationFactor: 0.5, Multiplier: 1.6, MaxInterval: time.Minute}
	tick := time.NewTicker(unreachedEvery)
	defer tick.Stop()
	var next time.Time
	missed := map[string]time.Time{} // when a member was not reached last
	for {
		select {
		case <-tick.C:
		case <-s.moved:
			next = time.Time{}
		case <-ctx.Done():
			return nil
		}
		away, err := s.store.Unreached(ctx)
		if err != nil || len(away) == 0 {
			continue // it has not started yet, or ends
		}
		now := time.Now()
		for _, p := range away {
			if now.Sub(missed[p.Name]) > seekForgets {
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

// search asks the network once for these members, and has the store try what it
// names and what else is known.
func (s *Seeker) search(ctx context.Context, away []store.Peer) {
	ctx, cancel := context.WithTimeout(ctx, browseTime)
	defer cancel()
	l := &looking{Seeker: s, end: cancel, away: map[string]store.Peer{}}
	for _, p := range away {
		l.away[p.Name] = p
	}
	var all sync.WaitGroup
	for _, p := range away {
		all.Go(func() { l.try(ctx, p, s.rumours(p), "") })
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

// looking is one look around.
type looking struct {
	*Seeker
	end func()

	mu   sync.Mutex
	away map[string]store.Peer
}

func (l *looking) wanted(id string) (store.Peer, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.away[id]
	return p, ok
}

// try has the store look for a member at these addresses, at the port that it has.
// api is what the network said of it.
func (l *looking) try(ctx context.Context, p store.Peer, at []netip.Addr, api string) {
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
			l.opts.Logger.Debug("another master is not found", "master", p.Name, "tried", addresses, "error", err)
		}
		return
	}
	l.opts.Logger.Debug("another master is found", "master", p.Name, "address", found)
	if api != "" {
		l.recordAPI(p.Name, api)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if delete(l.away, p.Name); len(l.away) == 0 {
		l.end()
	}
}

// rumours are the addresses that the mesh and the view have for a member.
func (s *Seeker) rumours(p store.Peer) (out []netip.Addr) {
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

// recordAPI keeps where a master's API is, for whoever wants to ask it something.
func (s *Seeker) recordAPI(id, api string) {
	s.mu.Lock()
	news := s.near[id] != api
	if s.near == nil {
		s.near = map[string]string{}
	}
	s.near[id] = api
	s.mu.Unlock()
	if news {
		s.met()
	}
}

// Found are the API addresses of the masters that were found on the network.
func (s *Seeker) Found() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Values(s.near))
}
