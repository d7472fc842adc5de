package master

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/history"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/membership"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Prober is the master's interface to the gossip mesh.
type Prober interface {
	monitor.Prober
	// Profile returns the link profile of a node, or "" if it is unknown.
	Profile(id string) gossip.Profile
}

// Publisher sends changes to API watchers.
type Publisher interface {
	// Publish announces the new value of a key. A nil value means that the key was deleted.
	Publish(kind, key string, value any)
	// Log adds a line to the cluster log.
	Log(e workload.Event)
	// Past adds an entry from a node's history. late is true if it happened before the node attached.
	Past(node string, e workload.Past, late bool)
}

// Options configures a Master. Fields without a stated default are required.
type Options struct {
	Store *store.Member
	CA    *pki.CA
	// Self is the ID of this master's node, and ClusterID is the ID of its cluster.
	Self      string
	ClusterID string
	// Rekeyed is set if the cluster's keys were ever replaced. See Rekey.
	Rekeyed   bool
	Prober    Prober
	Publisher Publisher
	// Peers calls the other masters. It is nil if there are none.
	Peers sessions.Peers
	// Epoch is the store's epoch as known to this node. The zero value is the first epoch.
	Epoch workload.Epoch
	// OnNewerEpoch is called when another node knows a newer epoch. It must not block, nor must the next two.
	OnNewerEpoch func()
	// OnNodeAhead is called for each member whose session is refused because it knows a newer epoch.
	OnNodeAhead func(node string, knows workload.Epoch)
	// TakeOver is called with the name of the only voter when that voter has lost data that this master has.
	TakeOver func(from string)
	// OnImages, Origin, Registries, Network, Range and OwnPorts are passed to [apps.Options].
	OnImages   func()
	Origin     func(ctx context.Context, r imageref.Ref) (workload.Image, error)
	Registries func(imageref.Ref) []string
	Network    bool
	Range      topology.NetworkRange
	OwnPorts   []workload.PublishedPort
	// Secrets returns the secrets that a new master receives.
	Secrets func() (workload.Secrets, error)
	// Seal encrypts a plan to its node's key.
	Seal func(key []byte, epoch workload.Epoch, p workload.Plan) ([]byte, error)
	// KeyringStep is the time that nodes get to receive each step of a gossip key rotation. The default is 30 s.
	KeyringStep time.Duration
	// SeatLimit, ReplaceAfter and PairPatience are passed to [membership.Options].
	SeatLimit, ReplaceAfter, PairPatience time.Duration
	// CertificateLifetime is the lifetime of node certificates. Zero selects the default of package pki.
	CertificateLifetime time.Duration
	// HistoryLinger is passed to [history.Options] as Linger.
	HistoryLinger time.Duration
	// Clock is compared with the clocks of the other masters. Nil disables the comparison.
	Clock *pki.Clock
	// Now returns the trusted time.
	Now    func() time.Time
	Logger *slog.Logger
	// Seed is the initial data of a new cluster. It is nil once that data has been written.
	Seed *Seed
}

// Master is the control plane of one master. Its exported methods are safe for concurrent use.
type Master struct {
	// Hooks may be set before Run is called.
	Hooks Hooks
	opts  Options

	cluster  *mirror.Table[topology.ClusterTopology]
	nodes    mirror.Nodes
	plans    *mirror.Table[workload.Plan]
	reports  *mirror.Table[workload.Report]
	leases   *mirror.Table[attachment]
	alerts   *mirror.Table[workload.Alert]
	keyrings *mirror.Table[meshKeyring]
	recovery *mirror.Table[backuprecord.RecoveryKey]
	epochs   *mirror.Table[workload.Epoch]
	oldKeys  *mirror.Table[bool]
	sealed   sealedPlans
	began    time.Time // monotonic
	tokens   *store.Collection[auth.JoinRecord]
	admins   *store.Collection[auth.APIRecord]
	revoked  *store.Collection[revocation]

	monitor *monitor.Manager
	apps    *apps.Manager
	members *membership.Manager
	audit   *history.Audit
	history *history.History
	stats   *runtimeStats
	usage   *usage.History
	// controllers does not change after Run is called.
	controllers []Controller
	// fresh lets reads see the writes of other masters.
	fresh *mirror.Freshness
	// publishing makes reading a value and publishing it atomic.
	publishing sync.Mutex
	sessions   *sessions.Sessions
	// registering has capacity 1. It serializes registrations so that node names stay unique.
	registering chan struct{}
	// term is set while this master is the leader.
	term atomic.Pointer[leaderTerm]
	// snapshot is the newest snapshot on this master's disk. heldAtLeast overrides the constant in tests.
	snapshot    atomic.Pointer[Snapshot]
	heldAtLeast time.Duration
	// reassignBackups wakes assignBackups.
	reassignBackups chan struct{}
	// rotate wakes rotateKeys.
	rotate chan struct{}
	// announce wakes announceViews.
	announce chan struct{}
	// returning maps the ID of each node that announced a graceful daemon stop to the time it reattached, or to the
	// zero time until then.
	returning sync.Map
	// trouble wakes watchTrouble.
	trouble chan struct{}
	ready   chan struct{}
}

// clusterKey is the only key in the cluster collection.
const clusterKey = "topology"

// New validates the options and returns a Master. Call Run to start it.
func New(o Options) (*Master, error) {
	switch {
	case o.Store == nil:
		return nil, errors.New("master: Store is missing")
	case o.CA == nil:
		return nil, errors.New("master: CA is missing")
	case o.Self == "":
		return nil, errors.New("master: Self is missing")
	case o.Secrets == nil:
		return nil, errors.New("master: Secrets is missing")
	case o.ClusterID == "":
		return nil, errors.New("master: ClusterID is missing")
	case o.Prober == nil:
		return nil, errors.New("master: Prober is missing")
	case o.Publisher == nil:
		return nil, errors.New("master: Publisher is missing")
	}
	o.KeyringStep = cmp.Or(o.KeyringStep, 30*time.Second)
	m := &Master{
		Hooks:           defaultHooks(),
		opts:            o,
		tokens:          store.NewCollection[auth.JoinRecord](o.Store, "tokens", "token"),
		admins:          store.NewCollection[auth.APIRecord](o.Store, "users", "user"),
		revoked:         store.NewCollection[revocation](o.Store, "revoked", "revocation"),
		stats:           newRuntimeStats(),
		began:           time.Now(),
		usage:           usage.New(time.Now()),
		rotate:          make(chan struct{}, 1),
		reassignBackups: make(chan struct{}, 1),
		heldAtLeast:     heldAtLeast,
		announce:        make(chan struct{}, 1),
		trouble:         make(chan struct{}, 1),
		registering:     make(chan struct{}, 1),
		ready:           make(chan struct{}),
		sealed:          sealedPlans{written: map[string]sealedPlan{}},
	}
	m.cluster = mirror.New(o.Store, o.Logger, "cluster", "cluster", m.clusterChanged)
	m.nodes = mirror.Nodes{Table: mirror.New(o.Store, o.Logger, "nodes", "node", m.nodeChanged)}
	m.plans = mirror.New(o.Store, o.Logger, "plans", "plan", m.planChanged)
	m.reports = mirror.New(o.Store, o.Logger, "reports", "report", m.reportChanged)
	m.leases = mirror.New(o.Store, o.Logger, "leases", "lease", m.leaseChanged)
	m.alerts = mirror.New(o.Store, o.Logger, "alerts", "alert", m.alertChanged)
	m.keyrings = mirror.New(o.Store, o.Logger, "mesh", "keyring", m.keyringChanged)
	m.epochs = mirror.New(o.Store, o.Logger, "epoch", "epoch", func(string, *workload.Epoch, *workload.Epoch) {
		m.Notify(EpochChanged)
	})
	onRecoveryKey := func(string, *backuprecord.RecoveryKey, *backuprecord.RecoveryKey) { wake.Up(m.reassignBackups) }
	m.recovery = mirror.New(o.Store, o.Logger, "recovery", "recovery-key", onRecoveryKey)
	m.oldKeys = mirror.New(o.Store, o.Logger, oldKeysPrefix, oldKeysKind, func(string, *bool, *bool) {
		m.Notify(NodesChanged)
	})
	m.apps = m.newApps()
	m.members = m.newMembers()
	m.audit = history.NewAudit(o.Store, o.Now, o.Logger)
	m.history = history.New(history.Options{
		Store:    o.Store,
		Nodes:    m.nodes,
		Leading:  m.fence,
		Ready:    m.ready,
		Watchers: o.Publisher,
		Audit:    m.audit,
		Linger:   o.HistoryLinger,
		Now:      o.Now,
		Logger:   o.Logger,
	})
	pingTimeout := func(node string) time.Duration { return o.Prober.Profile(node).AnswerTime() }
	// Exclusive instances wait for the end of their node's lease and of its session. Either may come last.
	m.sessions = sessions.New(o.Peers, pingTimeout, m.apps.Replan)
	m.monitor = m.newMonitor()
	first, _ := m.mirrors()
	m.fresh = mirror.NewFreshness(o.Store, first...)
	for _, c := range m.builtinControllers() {
		m.Add(c)
	}
	return m, nil
}

// Ready returns a channel that is closed once the mirrors are filled and the master can serve calls.
func (m *Master) Ready() <-chan struct{} { return m.ready }

// Run waits for the store and then runs the control plane until ctx is done.
func (m *Master) Run(ctx context.Context) error {
	outer := ctx
	if !loop.Wait(ctx, m.opts.Store.Ready(), 0) {
		return nil
	}
	if err := m.writeSeed(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	if first, then := m.mirrors(); mirror.Follow(ctx, g, first...) && mirror.Follow(ctx, g, then...) {
		if err := m.checkCluster(ctx); err != nil {
			g.Go(func() error { return err })
		} else {
			m.serve(ctx, g)
		}
	}
	if err := g.Wait(); err != nil && outer.Err() == nil {
		return fmt.Errorf("run control plane: %w", err)
	}
	return nil
}

// serve marks the master ready and starts its loops.
func (m *Master) serve(ctx context.Context, g *errgroup.Group) {
	m.monitor.Begin()
	close(m.ready)
	for _, c := range m.controllers {
		if c.Run != nil {
			g.Go(func() error { return c.Run(ctx) })
		}
	}
	g.Go(func() error { return m.opts.Store.Lead(ctx, m.lead) })
}

// checkCluster rejects a store that is empty or belongs to another cluster, because it would not know this cluster's
// nodes. An unreadable record is accepted. Without a quorum, as when this node boots first after a power cut, the local
// copy is checked.
func (m *Master) checkCluster(ctx context.Context) error {
	c, ok := m.cluster.Get(clusterKey)
	var err error
	for !ok { // the mirror cannot distinguish unreadable from missing
		if c, err = m.cluster.Collection.Get(ctx, clusterKey); !errors.Is(err, store.ErrNoQuorum) || ctx.Err() != nil {
			break
		}
		if c, err = m.cluster.Collection.GetStale(ctx, clusterKey); !errors.Is(err, store.ErrNotFound) {
			break // not found may mean that this member has not caught up yet
		}
	}
	switch {
	case errors.Is(err, store.ErrUnreadable):
		return nil
	case errors.Is(err, store.ErrNotFound):
		return fmt.Errorf("the store is empty, but this node is a master of cluster %s: "+
			"restore etcd/ in the data directory from a copy, or run `piccolo reset` to abandon the cluster",
			m.opts.ClusterID)
	case err != nil:
		return fmt.Errorf("read cluster record: %w", err)
	case c.Value.ID != m.opts.ClusterID:
		return fmt.Errorf("the store belongs to cluster %s (%s), but this node is a master of %s: "+
			"restore this node's own etcd/ in the data directory",
			c.Value.Name, c.Value.ID, m.opts.ClusterID)
	}
	return nil
}

func (m *Master) clusterChanged(string, *topology.ClusterTopology, *topology.ClusterTopology) {
	m.publishTopology()
	m.Notify(ConfigChanged)
}

func (m *Master) nodeChanged(id string, old, new *topology.Node) {
	m.Notify(NodesChanged)
	defer m.publishTopology()
	if new == nil {
		m.publishNode(id)
		m.opts.Logger.Info("node removed", "node", old.Name)
		m.log(workload.Event{Kind: "NodeRemoved", Node: old.Name, Message: "removed from the cluster"})
		m.history.Wake() // deletes the node's history
		m.stats.forget(id)
		m.sealed.forget(id)
		m.returning.Delete(id)
		m.monitor.Forget(id)
		if s := m.sessions.Get(id); s != nil {
			s.End(topology.ErrRemoved)
		}
		return
	}
	m.publishNode(id)
	m.monitor.Changed(*new)
	if old == nil && !mirror.Closed(m.ready) {
		return // loaded at startup, not a change
	}
	if old == nil || old.Status != new.Status || old.Reasons.String() != new.Reasons.String() {
		message := new.Status.Word()
		if len(new.Reasons) > 0 {
			message += ": " + new.Reasons.String()
		}
		m.opts.Logger.Info("node state changed", "node", new.Name, "state", message)
		event := workload.Event{Kind: "NodeStatus", Node: new.Name, Message: message}
		if new.Status == topology.StatusNotReady {
			event.Severity = workload.SeverityError
		}
		m.log(event)
	}
	if old != nil {
		if r, ok := m.reports.Get(id); ok && old.Lost() != new.Lost() {
			if new.Lost() {
				m.publishAlerts(id, &r.Value, nil)
			} else {
				m.publishAlerts(id, nil, &r.Value)
			}
		}
		m.members.PublishRole(*old, *new)
		if old.MachineID != "" && old.MachineID != new.MachineID {
			m.log(workload.Event{Kind: "BoardReplaced", Node: new.Name, Message: "moved to a different board"})
		}
	}
}

func (m *Master) publishTopology() {
	m.publishing.Lock()
	defer m.publishing.Unlock()
	m.opts.Publisher.Publish("topology", "cluster", m.Topology())
}

func (m *Master) publishNode(id string) {
	m.publishing.Lock() // ensures that the newest value is published last
	defer m.publishing.Unlock()
	if r, ok := m.nodes.Get(id); ok {
		m.opts.Publisher.Publish("node", id, m.withLive(r.Value))
	} else {
		m.opts.Publisher.Publish("node", id, nil)
	}
}

func (m *Master) planChanged(id string, _, _ *workload.Plan) {
	m.apps.Replan() // the writer may have read a stale record
	m.Notify(PlansChanged)
	m.monitor.JudgeSoon(id)
	if n, ok := m.nodes.Get(id); ok && n.Value.Status == topology.StatusTerminating {
		m.monitor.Suspect(id, "plan")
	}
	m.publishNode(id)
	m.apps.Changed()
	r, ok := m.plans.Get(id)
	if s := m.sessions.Get(id); ok && s != nil {
		s.Post(workload.Notice{PlanRevision: r.Revision})
	}
}

func (m *Master) reportChanged(id string, old, new *workload.Report) {
	m.monitor.JudgeSoon(id)
	if _, ok := m.nodes.Get(id); !ok {
		new = nil // written while the node was being removed
	}
	m.publishContainers(id, old, new)
	m.publishAlerts(id, old, new)
	if old != nil || new != nil {
		m.Notify(ReportsChanged)
	}
}

// leaderTerm is one term of this master as leader. The leader-only loops run in it. Their writes, except alerts, carry
// the term, so the store rejects late writes from a deposed leader.
type leaderTerm struct {
	m    *Master
	term store.Term
	// seen maps alert IDs to the time each condition was first observed. Only watchTrouble uses seen and restarts.
	seen     map[string]time.Time
	restarts restartHistory
}

// lead runs the leader's loops until the term ends or the master stops.
func (m *Master) lead(ctx context.Context, term store.Term) error {
	g, ctx := errgroup.WithContext(ctx)
	m.term.Store(&leaderTerm{m: m, term: term})
	defer m.term.Store(nil)
	m.opts.Logger.Info("became leader", "term", term.Number)
	for _, c := range m.controllers {
		if c.Lead != nil {
			g.Go(func() error { return c.Lead(ctx, term) })
		}
	}
	err := g.Wait()
	m.opts.Logger.Info("stopped being leader", "term", term.Number)
	return err
}

// fence returns the fence of the current term, or false if this master is not the leader.
func (m *Master) fence() (store.Op, bool) {
	if o := m.term.Load(); o != nil {
		return o.term.Fence(), true
	}
	return store.Op{}, false
}
