package master

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/clusters"
	"piccolo.io/piccolo/node/master/figures"
	"piccolo.io/piccolo/node/master/history"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/membership"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/master/notifier"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/master/upgrades"
	"piccolo.io/piccolo/node/master/users"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Prober is the gossip mesh as a master uses it. package gossip has it.
type Prober interface {
	monitor.Prober
	// Profile of a node's link, empty where it is not known.
	Profile(id string) gossip.Profile
}

// Publisher tells the watchers of the API what changed.
type Publisher interface {
	// Publish announces the new value of a key, nil when it is gone.
	Publish(kind, key string, value any)
	// Log adds one line to the cluster's log; node is a name.
	Log(kind, node, message string)
	// Past adds what a node remembers; late: it happened before the node was
	// attached.
	Past(node string, e workload.Past, late bool)
}

// Options of a Master. All fields without a stated default are needed.
type Options struct {
	Store *store.Member
	CA    *pki.CA
	// Self is the id of the node that this master runs on, and ClusterID that
	// of its cluster.
	Self      string
	ClusterID string
	Prober    Prober
	Publisher Publisher
	// Parents is the way to the masters of a parent cluster.
	Parents clusters.Parents
	// Peers asks the other masters; nil where there are none.
	Peers sessions.Peers
	// Epoch that the store is of, as this node knows it. Zero is the first.
	Epoch workload.Epoch
	// Doubt is told when somebody knows a newer epoch. It must not block, nor may those
	// that follow.
	Doubt func()
	// Outrun is told of each node of the cluster whose session is refused because it
	// knows a newer epoch.
	Outrun func(node string, knows workload.Epoch)
	// Inherit is told that the only master that votes, which it names, has lost
	// data that this one has.
	Inherit func(from string)
	// OnImages, Origin, Registries, Network, Range and OwnPorts are those of [apps.Options].
	OnImages   func()
	Origin     func(ctx context.Context, r workload.ImageRef) (workload.Image, error)
	Registries func(workload.ImageRef) []string
	Network    bool
	Range      topology.NetworkRange
	OwnPorts   []workload.PublishedPort
	// Secrets reads what a new master is given.
	Secrets func() (workload.Secrets, error)
	// Seal makes a sealed plan of a plan, to the key of its node.
	Seal func(key []byte, epoch workload.Epoch, p workload.Plan) ([]byte, error)
	// KeyringStep is how long the nodes have to hear of each step of a
	// replacement of the gossip keys. Default 30 s.
	KeyringStep time.Duration
	// SeatLimit, ReplaceAfter and PairPatience are those of [membership.Options].
	SeatLimit, ReplaceAfter, PairPatience time.Duration
	// CertificateLifetime of node certificates; pki's default where 0.
	CertificateLifetime time.Duration
	// HistoryLinger is the Linger of [history.Options].
	HistoryLinger time.Duration
	// Clock is compared with the other masters'. Nil: it is not.
	Clock *pki.Clock
	// Now is the trusted clock.
	Now    func() time.Time
	Logger *slog.Logger
	// ReleaseKeys and Built are the Keys and Built of [upgrades.Options].
	ReleaseKeys []string
	Built       time.Time
	// Seed of a new cluster; nil once it has been planted.
	Seed *Seed
}

// Master is the control plane on one master. Its exported methods may be
// called by many goroutines at once.
type Master struct {
	opts Options

	cluster  *mirror.Table[topology.ClusterTopology]
	nodes    mirror.Nodes
	plans    *mirror.Table[workload.Plan]
	reports  *mirror.Table[workload.Report]
	leases   *mirror.Table[attachment]
	alerts   *mirror.Table[workload.Alert]
	keyrings *mirror.Table[meshKeyring]
	recovery *mirror.Table[workload.RecoveryKey]
	epochs   *mirror.Table[workload.Epoch]
	sealed   sealedPlans
	began    time.Time // monotonic
	tokens   *store.Collection[auth.JoinRecord]
	expected *store.Collection[topology.ExpectedNode]
	admins   *store.Collection[auth.APIRecord]
	revoked  *store.Collection[revocation]

	monitor  *monitor.Manager
	apps     *apps.Manager
	clusters *clusters.Manager
	seats    *membership.Manager
	audit    *history.Audit
	history  *history.History
	users    *users.Manager
	notifier *notifier.Manager
	upgrades *upgrades.Manager
	stats    *runtimeStats
	figures  figures.History
	// first and then are all mirrors, in the order in which they are filled.
	first, then []mirror.Any
	// fresh makes reads see what other masters have written.
	fresh *mirror.Freshness
	// publishing is held from reading what is told to telling it.
	publishing sync.Mutex
	sessions   *sessions.Sessions
	// registering has one place: registrations go one after the other, so
	// that a name is taken once.
	registering chan struct{}
	// term is set while this master leads.
	term atomic.Pointer[leaderTerm]
	// snapshot is the newest on this master's disk; heldAtLeast is the constant
	// of that name, shorter in tests; handOut asks for another look at who is to
	// hold a backup.
	snapshot    atomic.Pointer[Snapshot]
	heldAtLeast time.Duration
	handOut     chan struct{}
	// rotate asks for another look at the gossip keys.
	rotate chan struct{}
	// announce asks for a new view to be sent to all nodes.
	announce chan struct{}
	// returning has the nodes that have announced an orderly stop of their daemon, by id, with the
	// time at which they attached again; zero until then.
	returning sync.Map
	// trouble asks for another look at which nodes are lost and which apps are down.
	trouble chan struct{}
	ready   chan struct{}
}

// clusterKey is the key of the one record under cluster.
const clusterKey = "topology"

// New checks the options and starts nothing.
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
		opts:        o,
		tokens:      store.NewCollection[auth.JoinRecord](o.Store, "tokens", "token"),
		expected:    store.NewCollection[topology.ExpectedNode](o.Store, "expected", "expected-node"),
		admins:      store.NewCollection[auth.APIRecord](o.Store, "users", "user"),
		revoked:     store.NewCollection[revocation](o.Store, "revoked", "revocation"),
		stats:       newRuntimeStats(),
		began:       time.Now(),
		rotate:      make(chan struct{}, 1),
		handOut:     make(chan struct{}, 1),
		heldAtLeast: heldAtLeast,
		announce:    make(chan struct{}, 1),
		trouble:     make(chan struct{}, 1),
		registering: make(chan struct{}, 1),
		ready:       make(chan struct{}),
		sealed:      sealedPlans{written: map[string]sealedPlan{}},
	}
	m.cluster = mirror.New(o.Store, o.Logger, "cluster", "cluster", m.clusterChanged)
	m.nodes = mirror.Nodes{Table: mirror.New(o.Store, o.Logger, "nodes", "node", m.nodeChanged)}
	m.plans = mirror.New(o.Store, o.Logger, "plans", "plan", m.planChanged)
	m.reports = mirror.New(o.Store, o.Logger, "reports", "report", m.reportChanged)
	m.leases = mirror.New(o.Store, o.Logger, "leases", "lease", m.leaseChanged)
	m.alerts = mirror.New(o.Store, o.Logger, "alerts", "alert", m.alertChanged)
	m.keyrings = mirror.New(o.Store, o.Logger, "mesh", "keyring", m.keyringChanged)
	m.epochs = mirror.New(o.Store, o.Logger, "epoch", "epoch", func(string, *workload.Epoch, *workload.Epoch) { wake.Up(m.announce) })
	m.recovery = mirror.New(o.Store, o.Logger, "recovery", "recovery-key", func(string, *workload.RecoveryKey, *workload.RecoveryKey) { wake.Up(m.handOut) })
	m.users = users.New(users.Options{Store: o.Store, Masters: m.nodes.Masters, Now: o.Now, Logger: o.Logger})
	m.notifier = notifier.New(notifier.Options{Store: o.Store, Nodes: m.nodes, Cluster: adapters{m}, Now: o.Now, Logger: o.Logger})
	m.upgrades = m.newUpgrades()
	m.apps, m.seats, m.clusters = m.newApps(), m.newSeats(), m.newClusters()
	m.audit = history.NewAudit(o.Store, o.Now, o.Logger)
	m.history = history.New(history.Options{
		Store: o.Store, Nodes: m.nodes, Leading: m.fence, Ready: m.ready, Watchers: o.Publisher, Audit: m.audit, Linger: o.HistoryLinger, Now: o.Now, Logger: o.Logger,
	})
	m.sessions = sessions.New(o.Peers, func(node string) time.Duration { return o.Prober.Profile(node).AnswerTime() })
	m.monitor = m.newMonitor()
	// Whatever speaks of a node is read after the nodes.
	m.first = []mirror.Any{m.nodes, m.cluster, m.epochs}
	m.then = append(slices.Concat(m.apps.Mirrors(), m.clusters.Mirrors(), m.notifier.Mirrors()), m.plans, m.reports, m.leases, m.alerts, m.keyrings, m.recovery, m.history.Mirror(), m.upgrades.Mirror())
	m.fresh = mirror.NewFreshness(o.Store, slices.Concat(m.first, m.then)...)
	return m, nil
}

// Ready is closed when the mirror is filled and calls can be answered.
func (m *Master) Ready() <-chan struct{} { return m.ready }

// Run works until ctx ends. It waits for the store itself.
func (m *Master) Run(ctx context.Context) error {
	outer := ctx
	if !loop.Wait(ctx, m.opts.Store.Ready(), 0) {
		return nil
	}
	if err := m.writeSeed(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	if mirror.Follow(ctx, g, m.first...) && mirror.Follow(ctx, g, m.then...) {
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

// serve starts the loops and opens the door.
func (m *Master) serve(ctx context.Context, g *errgroup.Group) {
	m.monitor.Begin()
	close(m.ready)
	for _, run := range []func(context.Context) error{m.announceViews, m.apps.Run, m.assignBackups, m.audit.Run, m.history.Run, m.monitor.Run, m.users.Run} {
		g.Go(func() error { return run(ctx) })
	}
	g.Go(func() error { return m.opts.Store.Lead(ctx, m.lead) })
}

// checkCluster refuses a store that is empty or another cluster's: its nodes
// would find themselves unknown. A record that cannot be read is no such thing.
// Without a majority, as when all boards come back from a power cut and this one is
// the first, what this member knows by itself will do.
func (m *Master) checkCluster(ctx context.Context) error {
	c, ok := m.cluster.Get(clusterKey)
	var err error
	for !ok { // unreadable, or not there: the mirror does not tell
		if c, err = m.cluster.Collection.Get(ctx, clusterKey); !errors.Is(err, store.ErrNoQuorum) || ctx.Err() != nil {
			break
		}
		if c, err = m.cluster.Collection.GetStale(ctx, clusterKey); !errors.Is(err, store.ErrNotFound) {
			break // else it has not caught up yet
		}
	}
	switch {
	case errors.Is(err, store.ErrUnreadable):
		return nil
	case errors.Is(err, store.ErrNotFound):
		return fmt.Errorf("the store is empty, but this node is a master of cluster %s: put the data directory's etcd/ back from a copy; `piccolo reset` gives the cluster up", m.opts.ClusterID)
	case err != nil:
		return fmt.Errorf("read the cluster's record: %w", err)
	case c.Value.ID != m.opts.ClusterID:
		return fmt.Errorf("the store belongs to cluster %s (%s), but this node is a master of %s: put the data directory's own etcd/ back", c.Value.Name, c.Value.ID, m.opts.ClusterID)
	}
	return nil
}

func (m *Master) clusterChanged(string, *topology.ClusterTopology, *topology.ClusterTopology) {
	m.publishTopology()
	m.apps.Replan()
	wake.Up(m.announce)
	wake.Up(m.trouble)
	m.seats.Wake()
}

func (m *Master) nodeChanged(id string, old, new *topology.Node) {
	m.apps.Replan()
	m.apps.Changed() // a loss changes the state of its instances even if no plan changes
	wake.Up(m.announce)
	m.seats.Wake()
	wake.Up(m.handOut)
	wake.Up(m.trouble)
	m.clusters.Wake()
	m.notifier.Wake()
	m.upgrades.Wake()
	defer m.publishTopology()
	if new == nil {
		m.publishNode(id)
		m.opts.Logger.Info("node is removed", "node", old.Name)
		m.log("NodeRemoved", old.Name, "removed from the cluster")
		m.history.Wake() // its history goes, too
		m.stats.forget(id)
		m.figures.Forget(id)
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
		return // known from an earlier run, and no news
	}
	if old == nil || old.Status != new.Status || old.Reasons.String() != new.Reasons.String() {
		message := new.Status.Word()
		if len(new.Reasons) > 0 {
			message += ": " + new.Reasons.String()
		}
		m.opts.Logger.Info("node has another state", "node", new.Name, "state", message)
		m.log("NodeStatus", new.Name, message)
	}
	if old != nil {
		if r, ok := m.reports.Get(id); ok && old.Lost() != new.Lost() {
			if new.Lost() {
				m.publishAlerts(id, &r.Value, nil)
			} else {
				m.publishAlerts(id, nil, &r.Value)
			}
		}
		m.seats.PublishRole(*old, *new)
		if old.MachineID != "" && old.MachineID != new.MachineID {
			m.log("BoardReplaced", new.Name, "runs on another board now")
		}
	}
}

func (m *Master) publishTopology() {
	m.publishing.Lock()
	defer m.publishing.Unlock()
	m.opts.Publisher.Publish("topology", "cluster", m.Topology())
}

// publishNode tells the watchers a node as it is now.
func (m *Master) publishNode(id string) {
	m.publishing.Lock() // the last one to tell has read last
	defer m.publishing.Unlock()
	if r, ok := m.nodes.Get(id); ok {
		m.opts.Publisher.Publish("node", id, m.withLive(r.Value))
	} else {
		m.opts.Publisher.Publish("node", id, nil)
	}
}

func (m *Master) planChanged(id string, _, _ *workload.Plan) {
	m.apps.Replan() // whoever wrote it may have read an older record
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
		new = nil // it was written while the node was being removed
	}
	m.publishContainers(id, old, new)
	m.publishAlerts(id, old, new)
	if old != nil || new != nil {
		m.apps.Replan()
		m.apps.Changed()
		wake.Up(m.trouble)
		m.clusters.Wake()
		m.notifier.Wake()
		m.upgrades.Wake()
	}
}

// leaderTerm is one term of this master as the leader. The loops that only a
// leader may run live in it, and what they write carries its term, but for alerts:
// the store refuses the late write of one that was deposed without noticing.
type leaderTerm struct {
	m    *Master
	term store.Term
	// seen is since when conditions hold that have no time of their own, by their alerts' ids; watchTrouble's.
	seen map[string]time.Time
	// restarts is watchTrouble's too.
	restarts restartHistory
}

// lead works until ctx ends, which is the end of the term or of the master.
func (m *Master) lead(ctx context.Context, term store.Term) error {
	o := &leaderTerm{m: m, term: term}
	g, ctx := errgroup.WithContext(ctx)
	m.term.Store(o)
	defer m.term.Store(nil)
	m.opts.Logger.Info("this master leads", "term", term.Number)
	for _, run := range []func(context.Context) error{o.keepEpoch, o.rotateKeys, o.watchTrouble} {
		g.Go(func() error { return run(ctx) })
	}
	for _, lead := range []func(context.Context, store.Term) error{m.monitor.Lead, m.apps.Lead, m.seats.Lead, m.clusters.Lead, m.notifier.Lead, m.upgrades.Lead} {
		g.Go(func() error { return lead(ctx, term) })
	}
	err := g.Wait()
	m.opts.Logger.Info("this master leads no longer", "term", term.Number)
	return err
}

// fence is that of this master's term, false where another one leads.
func (m *Master) fence() (store.Op, bool) {
	if o := m.term.Load(); o != nil {
		return o.term.Fence(), true
	}
	return store.Op{}, false
}
