package monitor

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Prober is the gossip mesh. package gossip has it.
type Prober interface {
	// Reach asks a node whether it lives; nil means that it answered just now.
	Reach(ctx context.Context, id string, addr netip.AddrPort) error
	// PingOnce is a light Reach, to be repeated; only nil means anything.
	PingOnce(ctx context.Context, id string, addr netip.AddrPort) error
	// Lives reports whether a node takes part in the mesh, which then tells of its loss.
	Lives(id string) bool
	// Links gives the pairs of living nodes that do not reach each other.
	Links() []gossip.Link
}

// Sessions of the nodes with the masters. package sessions has them.
type Sessions interface {
	// Attached reports whether a node has a session with any master.
	Attached(node string) bool
	// Here reports whether this master has that session.
	Here(node string) bool
	// Answers asks a node through its session, wherever that is.
	Answers(ctx context.Context, node string) bool
	// ForgetPresence forgets what a master has said that is not heard any more, and returns the
	// nodes that it had.
	ForgetPresence(master string) map[string]bool
}

// Cluster is what the rest of the control plane knows and does.
type Cluster interface {
	// Facts are those that the node itself has told.
	Facts(n topology.Node) topology.Facts
	// ChangeNode writes a node's record and returns once the mirror has it.
	ChangeNode(ctx context.Context, id string, change func(*topology.Node) error, opts ...store.WriteOption) (topology.Node, error)
	// End takes a node out that nobody has decided on in time, or that has let go.
	End(ctx context.Context, n topology.Node, fence store.Op) error
	// MayReturn reports whether a node that was lost may be back now: one that comes
	// and goes all the time must not wear out the disks.
	MayReturn(node string) bool
	// TunnelIP is a node's address on the cluster's network; empty while it gets one. may is false
	// if it cannot have any.
	TunnelIP(node string) (ip string, may bool)
	// LeaseTTL is how long a node may be silent.
	LeaseTTL() time.Duration
}

// Alerts that people see.
type Alerts interface {
	// Raise keeps an alert until Clear takes it away.
	Raise(ctx context.Context, a workload.Alert) (stands bool)
	Clear(ctx context.Context, kind, node string) (gone bool)
}

// Options of a Manager. All fields are needed.
type Options struct {
	// Self is the node that this master runs on.
	Self     string
	Nodes    mirror.Nodes
	Leases   mirror.Any
	Prober   Prober
	Sessions Sessions
	Cluster  Cluster
	Alerts   Alerts
	// Publish tells the watchers a node as it is now.
	Publish func(node string)
	Now     func() time.Time
	Logger  *slog.Logger
}

// Manager watches the nodes and judges their states. Its exported methods may be
// called by many goroutines at once, and never block; what only the leader does is
// nothing on the other masters.
type Manager struct {
	opts    Options
	links   *links
	suspend *suspendDetector
	since   time.Time
	// term is set while this master leads.
	term atomic.Pointer[leaderTerm]
}

// New starts nothing.
func New(o Options) *Manager {
	l := &links{wake: make(chan struct{}, 1), broken: map[string][]topology.Link{}, muted: map[string]time.Time{}}
	return &Manager{opts: o, links: l, suspend: newSuspendDetector(machine.Uptime)}
}

// Begin is called when the nodes can reach this master, before Run and Lead: they have
// the whole time of their heartbeats from now on.
func (m *Manager) Begin() {
	m.since = time.Now()
	m.suspend.begin()
}

// Run watches this master itself, and the links between the nodes, until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.suspend.run(ctx) })
	g.Go(func() error { return m.followLinks(ctx) })
	return g.Wait()
}

// leaderTerm is one term of this master as the leader; see package master.
type leaderTerm struct {
	m       *Manager
	term    store.Term
	judge   *stateJudge
	monitor *monitor
}

// Lead judges the nodes until ctx ends, or the term.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term}
	o.judge, o.monitor = newStateJudge(o), newMonitor(o)
	m.term.Store(o)
	defer m.term.Store(nil)
	m.Rewired() // the alerts are this master's now
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return o.judge.run(ctx) })
	g.Go(func() error { return o.monitor.run(ctx) })
	return g.Wait()
}

// leading calls f with the term, if this master leads now.
func (m *Manager) leading(f func(*leaderTerm)) {
	if o := m.term.Load(); o != nil {
		f(o)
	}
}

// Suspect takes a source's word that a node is lost. source is "session", "gossip",
// "goodbye", "lease", "plan" or "start".
func (m *Manager) Suspect(node, source string) {
	m.leading(func(o *leaderTerm) { o.monitor.suspect(node, source) })
}

// Reaches asks a node by the mesh, at the address of its record, whether it lives.
func (m *Manager) Reaches(ctx context.Context, n topology.Node) bool {
	err := m.opts.Prober.Reach(ctx, n.ID, n.GossipAddress())
	return err == nil || errors.Is(err, gossip.ErrDegraded)
}

// Alive takes a node's heartbeat.
func (m *Manager) Alive(node string) { m.leading(func(o *leaderTerm) { o.judge.alive(node) }) }

// JudgeSoon has a node judged soon: something that it has told is another.
func (m *Manager) JudgeSoon(node string) { m.leading(func(o *leaderTerm) { o.judge.dirty.Add(node) }) }

// Changed takes a node's new record.
func (m *Manager) Changed(n topology.Node) {
	m.leading(func(o *leaderTerm) {
		o.monitor.statusChanged(n)
		o.judge.dirty.Add(n.ID)
	})
}

// Forget drops a node that is gone.
func (m *Manager) Forget(node string) {
	m.leading(func(o *leaderTerm) {
		o.monitor.forget(node)
		o.judge.forget(node)
	})
}

// ForgetMaster forgets what a master has said that is not heard any more. Its nodes attach
// elsewhere, or are lost with it.
func (m *Manager) ForgetMaster(master string) {
	for node := range m.opts.Sessions.ForgetPresence(master) {
		m.Suspect(node, "session")
	}
}

// Expire ends the time that a node may spend in its state, as the state's timer does.
func (m *Manager) Expire(ctx context.Context, node string) {
	m.leading(func(o *leaderTerm) { o.monitor.expire(ctx, node) })
}
