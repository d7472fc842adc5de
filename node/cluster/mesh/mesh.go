package mesh

import (
	"context"
	"fmt"
	"net/netip"
	"sync"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/wake"
)

// Mesh is this node's place in gossip. memberlist keeps one address for life,
// so a node that moves puts another gossip.Mesh in the place of the one that it
// has: the same member with the same keys and peers. The old one says goodbye
// first, and whoever hears that takes the new address at once instead of
// suspecting two machines of one identity.
type Mesh struct {
	make func(netip.Addr) (*gossip.Mesh, error)
	// moved: another mesh is to take over; capacity 1.
	moved chan struct{}

	mu sync.Mutex
	at netip.Addr
	// now is the mesh that runs, or ran last; next is the one that takes over,
	// nil for none.
	now, next *gossip.Mesh
	// replaced ends when now is another one, by replace.
	replaced context.Context
	replace  context.CancelFunc
	// said is what a mesh was told last, by the name of the setting.
	said map[string]func(*gossip.Mesh) error
}

// New makes the first gossip.Mesh, which advertises the address at, with create.
// Each one that takes its place is made so too.
func New(at netip.Addr, create func(netip.Addr) (*gossip.Mesh, error)) (*Mesh, error) {
	g, err := create(at)
	if err != nil {
		return nil, err
	}
	m := &Mesh{make: create, moved: make(chan struct{}, 1), at: at, now: g, said: map[string]func(*gossip.Mesh) error{}}
	m.replaced, m.replace = context.WithCancel(context.Background())
	return m, nil
}

// current is the mesh to ask.
func (m *Mesh) current() *gossip.Mesh {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.now
}

// Move has the mesh advertise another address from now on.
func (m *Mesh) Move(to netip.Addr) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if to == m.at {
		return nil
	}
	next, err := m.make(to)
	if err != nil {
		return fmt.Errorf("take gossip to %s: %w", to, err)
	}
	for what, say := range m.said {
		if err := say(next); err != nil {
			return fmt.Errorf("take gossip's %s to %s: %w", what, to, err)
		}
	}
	m.at, m.next = to, next
	wake.Up(m.moved)
	return nil
}

// Run works until ctx ends, at one address after the other.
func (m *Mesh) Run(ctx context.Context) error {
	for {
		once, cancel := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- m.current().Run(once) }()
		for moved := false; !moved; {
			select {
			case err := <-ended:
				cancel()
				return err
			case <-m.moved:
				moved = m.moves()
			}
		}
		cancel()
		if err := <-ended; err != nil || ctx.Err() != nil {
			return err
		}
		m.switchOver()
	}
}

// moves reports whether another mesh is to take over still: the last one may have
// done so for two moves in quick succession.
func (m *Mesh) moves() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.next != nil
}

func (m *Mesh) switchOver() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next != nil {
		m.now, m.next = m.next, nil
		m.replace()
		m.replaced, m.replace = context.WithCancel(context.Background())
	}
}

// Follow is gossip.Mesh's: every member is told again after a move.
func (m *Mesh) Follow(ctx context.Context, f func(gossip.Event)) error {
	for ctx.Err() == nil {
		m.mu.Lock()
		now, replaced := m.now, m.replaced
		m.mu.Unlock()
		once, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(replaced, cancel)
		_ = now.Follow(once, f) // its error is the context's
		stop()
		cancel()
	}
	return ctx.Err()
}

// say tells the mesh, and each one that takes its place, a setting.
func (m *Mesh) say(what string, say func(*gossip.Mesh) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := say(m.now); err != nil {
		return err
	}
	m.said[what] = say
	if m.next != nil {
		return say(m.next)
	}
	return nil
}

// SetPeers is gossip.Mesh's.
func (m *Mesh) SetPeers(peers []netip.AddrPort) error {
	return m.say("peers", func(g *gossip.Mesh) error { return g.SetPeers(peers) })
}

// SetObservers is gossip.Mesh's.
func (m *Mesh) SetObservers(ids []string) error {
	return m.say("observers", func(g *gossip.Mesh) error { return g.SetObservers(ids) })
}

// SetKeys is gossip.Mesh's.
func (m *Mesh) SetKeys(k gossip.Keyring) error {
	return m.say("keys", func(g *gossip.Mesh) error { return g.SetKeys(k) })
}

// SetPlan has the mesh say which plan this node obeys.
func (m *Mesh) SetPlan(revision int64) error {
	return m.say("plan", func(g *gossip.Mesh) error {
		meta := g.Meta()
		meta.Plan = revision
		return g.SetMeta(meta)
	})
}

// Tell is gossip.Mesh's.
func (m *Mesh) Tell(ctx context.Context, id string, word []byte) error {
	return m.current().Tell(ctx, id, word)
}

// Instance is what the other nodes know this run of the mesh by.
func (m *Mesh) Instance() string { return m.current().Meta().Instance }

// Keys are gossip.Mesh's.
func (m *Mesh) Keys() gossip.Keyring { return m.current().Keys() }

// Members are gossip.Mesh's.
func (m *Mesh) Members() []gossip.Member { return m.current().Members() }

// Stats are gossip.Mesh's.
func (m *Mesh) Stats() gossip.Stats { return m.current().Stats() }

// PingOnce is gossip.Mesh's.
func (m *Mesh) PingOnce(ctx context.Context, id string, addr netip.AddrPort) error {
	return m.current().PingOnce(ctx, id, addr)
}

// CheckMembers is gossip.Mesh's.
func (m *Mesh) CheckMembers() { m.current().CheckMembers() }

// Profile is gossip.Mesh's.
func (m *Mesh) Profile(id string) gossip.Profile { return m.current().Profile(id) }

// Lives is gossip.Mesh's.
func (m *Mesh) Lives(id string) bool { return m.current().Lives(id) }

// Hears is gossip.Mesh's.
func (m *Mesh) Hears(id string) bool { return m.current().Hears(id) }

// Links are gossip.Mesh's.
func (m *Mesh) Links() []gossip.Link { return m.current().Links() }

// Reach is gossip.Mesh's. While the node moves it is gossip.ErrNotRunning.
func (m *Mesh) Reach(ctx context.Context, id string, addr netip.AddrPort) error {
	return m.current().Reach(ctx, id, addr)
}
