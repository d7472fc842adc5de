package mesh

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/wake"
)

// Mesh wraps a gossip.Mesh and replaces it when the node's address changes, because memberlist cannot change its
// address. The replacement has the same identity, keys and peers. The old mesh leaves first, so that peers accept the
// new address immediately instead of suspecting a duplicate identity.
type Mesh struct {
	make func(netip.Addr) (*gossip.Mesh, error)
	// moved signals that next is set. Capacity 1.
	moved chan struct{}

	mu sync.Mutex
	at netip.Addr
	// now is the running or most recent mesh; next is its pending replacement, or nil.
	now, next *gossip.Mesh
	// replaced is canceled, through replace, when now changes.
	replaced context.Context
	replace  context.CancelFunc
	// settings holds the latest value of each setting, to replay on a replacement.
	settings map[string]func(*gossip.Mesh) error
}

// New returns a Mesh that advertises the address at. It calls create for the first gossip.Mesh and for each
// replacement.
func New(at netip.Addr, create func(netip.Addr) (*gossip.Mesh, error)) (*Mesh, error) {
	g, err := create(at)
	if err != nil {
		return nil, err
	}
	m := &Mesh{
		make:     create,
		moved:    make(chan struct{}, 1),
		at:       at,
		now:      g,
		settings: map[string]func(*gossip.Mesh) error{},
	}
	m.replaced, m.replace = context.WithCancel(context.Background())
	return m, nil
}

func (m *Mesh) current() *gossip.Mesh {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.now
}

// Move changes the advertised address.
func (m *Mesh) Move(to netip.Addr) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if to == m.at {
		return nil
	}
	next, err := m.make(to)
	if err != nil {
		return fmt.Errorf("move gossip to %s: %w", to, err)
	}
	for what, set := range m.settings {
		if err := set(next); err != nil {
			return fmt.Errorf("move gossip %s to %s: %w", what, to, err)
		}
	}
	m.at = to
	m.next = next
	wake.Up(m.moved)
	return nil
}

// Run runs the mesh and each replacement until ctx is done.
func (m *Mesh) Run(ctx context.Context) error {
	for wait := time.Duration(0); ; wait = portTimeout {
		once, cancel := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- run(once, m.current(), wait) }()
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

// portTimeout is how long a replacement waits for the port. It outlasts a stalled card, which delays exec.
const portTimeout = 30 * time.Second

// run runs g, and waits up to wait for its port. A child process shares the daemon's sockets from fork until exec, so
// the port can stay in use after the previous mesh has closed it.
func run(ctx context.Context, g *gossip.Mesh, wait time.Duration) error {
	deadline := time.Now().Add(wait)
	for {
		if err := g.Run(ctx); !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(deadline) {
			return err
		}
		if !wake.Sleep(ctx, 10*time.Millisecond) {
			return nil
		}
	}
}

// moves reports whether a replacement is still pending. One switch can cover two moves in quick succession.
func (m *Mesh) moves() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.next != nil
}

func (m *Mesh) switchOver() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next != nil {
		m.now = m.next
		m.next = nil
		m.replace()
		m.replaced, m.replace = context.WithCancel(context.Background())
	}
}

// Follow calls [gossip.Mesh.Follow]. After a move, f receives an event for every member again.
func (m *Mesh) Follow(ctx context.Context, f func(gossip.Event)) error {
	for ctx.Err() == nil {
		m.mu.Lock()
		now := m.now
		replaced := m.replaced
		m.mu.Unlock()
		once, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(replaced, cancel)
		_ = now.Follow(once, f) // only returns the context's error
		stop()
		cancel()
	}
	return ctx.Err()
}

// set applies a setting to the current mesh and to every replacement.
func (m *Mesh) set(what string, set func(*gossip.Mesh) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := set(m.now); err != nil {
		return err
	}
	m.settings[what] = set
	if m.next != nil {
		return set(m.next)
	}
	return nil
}

// SetPeers calls [gossip.Mesh.SetPeers]. The setting survives a move.
func (m *Mesh) SetPeers(peers []netip.AddrPort) error {
	return m.set("peers", func(g *gossip.Mesh) error { return g.SetPeers(peers) })
}

// SetObservers calls [gossip.Mesh.SetObservers]. The setting survives a move.
func (m *Mesh) SetObservers(ids []string) error {
	return m.set("observers", func(g *gossip.Mesh) error { return g.SetObservers(ids) })
}

// SetKeys calls [gossip.Mesh.SetKeys]. The setting survives a move.
func (m *Mesh) SetKeys(k gossip.Keyring) error {
	return m.set("keys", func(g *gossip.Mesh) error { return g.SetKeys(k) })
}

// SetPlan advertises the revision of the plan that this node has applied.
func (m *Mesh) SetPlan(revision int64) error {
	return m.set("plan", func(g *gossip.Mesh) error {
		meta := g.Meta()
		meta.Plan = revision
		return g.SetMeta(meta)
	})
}

// Tell calls [gossip.Mesh.Tell] on the current mesh.
func (m *Mesh) Tell(ctx context.Context, id string, message []byte) error {
	return m.current().Tell(ctx, id, message)
}

// Instance returns the ID by which other nodes identify this run of the mesh.
func (m *Mesh) Instance() string { return m.current().Meta().Instance }

// Keys calls [gossip.Mesh.Keys] on the current mesh.
func (m *Mesh) Keys() gossip.Keyring { return m.current().Keys() }

// Members calls [gossip.Mesh.Members] on the current mesh.
func (m *Mesh) Members() []gossip.Member { return m.current().Members() }

// UnknownCallers calls [gossip.Mesh.UnknownCallers] on the current mesh.
func (m *Mesh) UnknownCallers() []netip.Addr { return m.current().UnknownCallers() }

// Stats calls [gossip.Mesh.Stats] on the current mesh.
func (m *Mesh) Stats() gossip.Stats { return m.current().Stats() }

// PingOnce calls [gossip.Mesh.PingOnce] on the current mesh.
func (m *Mesh) PingOnce(ctx context.Context, id string, addr netip.AddrPort) error {
	return m.current().PingOnce(ctx, id, addr)
}

// CheckMembers calls [gossip.Mesh.CheckMembers] on the current mesh.
func (m *Mesh) CheckMembers() { m.current().CheckMembers() }

// Profile calls [gossip.Mesh.Profile] on the current mesh.
func (m *Mesh) Profile(id string) gossip.Profile { return m.current().Profile(id) }

// Lives calls [gossip.Mesh.Lives] on the current mesh.
func (m *Mesh) Lives(id string) bool { return m.current().Lives(id) }

// Hears calls [gossip.Mesh.Hears] on the current mesh.
func (m *Mesh) Hears(id string) bool { return m.current().Hears(id) }

// Links calls [gossip.Mesh.Links] on the current mesh.
func (m *Mesh) Links() []gossip.Link { return m.current().Links() }

// Reach calls [gossip.Mesh.Reach] on the current mesh. During a move it returns gossip.ErrNotRunning.
func (m *Mesh) Reach(ctx context.Context, id string, addr netip.AddrPort) error {
	return m.current().Reach(ctx, id, addr)
}
