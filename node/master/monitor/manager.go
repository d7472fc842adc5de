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

// Prober probes nodes over the gossip mesh. Package gossip implements it.
type Prober interface {
	// Reach probes a node and returns nil if it responded.
	Reach(ctx context.Context, id string, addr netip.AddrPort) error
	// PingOnce is a cheaper Reach for repeated use. An error is inconclusive.
	PingOnce(ctx context.Context, id string, addr netip.AddrPort) error
	// Lives reports whether a node is a live member of the mesh, in which case gossip will report its failure.
	Lives(id string) bool
	// Links returns the pairs of live nodes that cannot reach each other.
	Links() []gossip.Link
}

// Sessions gives access to the nodes' sessions with the masters. Package sessions implements it.
type Sessions interface {
	// Attached reports whether a node has a session with any master.
	Attached(node string) bool
	// Here reports whether a node has a session with this master.
	Here(node string) bool
	// Answers reports whether a node responds to a ping over its session with any master.
	Answers(ctx context.Context, node string) bool
	// ForgetPresence discards the sessions reported by an unreachable master and returns their nodes.
	ForgetPresence(master string) map[string]bool
}

// Cluster is the part of the control plane that a Manager depends on.
type Cluster interface {
	// Facts returns the facts that the node itself has reported.
	Facts(n topology.Node) topology.Facts
	// ChangeNode updates a node's record and waits until the mirror reflects the change.
	ChangeNode(
		ctx context.Context,
		id string,
		change func(*topology.Node) error,
		opts ...store.WriteOption,
	) (topology.Node, error)
	// End removes a node whose approval timed out or that has finished terminating.
	End(ctx context.Context, n topology.Node, fence store.Op) error
	// MayReturn reports whether a lost node may be marked as recovered now. It rate-limits flapping nodes to reduce
	// disk wear.
	MayReturn(node string) bool
	// TunnelIP returns a node's address on the cluster network, or "" while one is being assigned. may is false if the
	// node cannot have one.
	TunnelIP(node string) (ip string, may bool)
	// LeaseTTL returns how long a node may go without a heartbeat.
	LeaseTTL() time.Duration
	// Raise activates an alert until Clear is called.
	Raise(ctx context.Context, a workload.Alert) (active bool)
	Clear(ctx context.Context, kind, node string) (gone bool)
}

// Options configures a Manager. All fields are required.
type Options struct {
	// Self is the ID of the node that this master runs on.
	Self     string
	Nodes    mirror.Nodes
	Leases   mirror.Any
	Prober   Prober
	Sessions Sessions
	Cluster  Cluster
	// Publish sends a node's current state to watchers.
	Publish func(node string)
	Now     func() time.Time
	Logger  *slog.Logger
}

// Manager monitors the nodes and updates their states. It is safe for concurrent use, and its notification methods
// never block. Leader-only methods do nothing on other masters.
type Manager struct {
	opts    Options
	links   *links
	suspend *suspendDetector
	since   time.Time
	// term is non-nil while this master is the leader.
	term atomic.Pointer[leaderTerm]
}

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	l := &links{wake: make(chan struct{}, 1), broken: map[string][]topology.Link{}, muted: map[string]time.Time{}}
	return &Manager{opts: o, links: l, suspend: newSuspendDetector(machine.Uptime)}
}

// Begin starts a full heartbeat timeout for every node. Call it once nodes can reach this master, before Run and Lead.
func (m *Manager) Begin() {
	m.since = time.Now()
	m.suspend.begin()
}

// Run detects suspensions of this master and tracks broken links until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.suspend.run(ctx) })
	g.Go(func() error { return m.followLinks(ctx) })
	return g.Wait()
}

// leaderTerm holds the state of one term as leader; see package master.
type leaderTerm struct {
	m       *Manager
	term    store.Term
	judge   *stateJudge
	monitor *monitor
}

// Lead updates node states until ctx is done or the term ends.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term}
	o.judge = newStateJudge(o)
	o.monitor = newMonitor(o)
	m.term.Store(o)
	defer m.term.Store(nil)
	m.Rewired() // this master now owns the link alerts
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return o.judge.run(ctx) })
	g.Go(func() error { return o.monitor.run(ctx) })
	return g.Wait()
}

// leading calls f with the current term if this master is the leader.
func (m *Manager) leading(f func(*leaderTerm)) {
	if o := m.term.Load(); o != nil {
		f(o)
	}
}

// Suspect reports that a node may be lost. source is "session", "gossip", "goodbye", "lease", "plan" or "start".
func (m *Manager) Suspect(node, source string) {
	m.leading(func(o *leaderTerm) { o.monitor.suspect(node, source) })
}

// Reaches reports whether a node responds to a gossip probe at its recorded address.
func (m *Manager) Reaches(ctx context.Context, n topology.Node) bool {
	err := m.opts.Prober.Reach(ctx, n.ID, n.GossipAddress())
	return err == nil || errors.Is(err, gossip.ErrDegraded)
}

// Alive records a heartbeat from a node.
func (m *Manager) Alive(node string) { m.leading(func(o *leaderTerm) { o.judge.alive(node) }) }

// JudgeSoon schedules the evaluation of a node whose reported facts have changed.
func (m *Manager) JudgeSoon(node string) { m.leading(func(o *leaderTerm) { o.judge.dirty.Add(node) }) }

// Changed handles an update to a node's record.
func (m *Manager) Changed(n topology.Node) {
	m.leading(func(o *leaderTerm) {
		o.monitor.statusChanged(n)
		o.judge.dirty.Add(n.ID)
	})
}

// Forget discards the state of a removed node.
func (m *Manager) Forget(node string) {
	m.links.setMute(node, false)
	m.leading(func(o *leaderTerm) {
		o.monitor.forget(node)
		o.judge.forget(node)
	})
}

// ForgetMaster discards the sessions reported by an unreachable master and suspects their nodes, which either attach to
// another master or are lost too.
func (m *Manager) ForgetMaster(master string) {
	for node := range m.opts.Sessions.ForgetPresence(master) {
		m.Suspect(node, "session")
	}
}

// Expire acts as if the timeout of the node's current state had elapsed.
func (m *Manager) Expire(ctx context.Context, node string) {
	m.leading(func(o *leaderTerm) { o.monitor.expire(ctx, node) })
}
