package apps

import (
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Sessions is what the masters know of the nodes beside their records.
type Sessions interface {
	// Attends refuses a call that does not come over the connection of the node's
	// session.
	Attends(ctx context.Context, connection, node string) error
	// Attached reports whether a node has a session with any master.
	Attached(node string) bool
	// Leased is when this master has known last that a node holds a lease, zero for
	// never; LeaseTTL is how long one lasts.
	Leased(node string) time.Time
	LeaseTTL() time.Duration
	// Applied is the revision of the plan that a node obeys, as far as this master knows.
	Applied(node string) int64
	// Restarting reports whether a node has announced an orderly stop of its daemon, and has not
	// been back for long.
	Restarting(node string) bool
	// LastHeard is nil for a node that is heard of now.
	LastHeard(n topology.Node) *time.Time
}

// Watchers are those of the API.
type Watchers interface {
	Publish(kind, key string, value any)
	Log(kind, node, message string)
}

// Options of a Manager. All fields without a stated default are needed.
type Options struct {
	Store *store.Member
	// Config is the cluster's, false where it cannot be read.
	Config func() (config topology.Config, ok bool)
	Nodes  mirror.Nodes
	// Plans are written here, but for the first one of a node.
	Plans    *mirror.Table[workload.Plan]
	Reports  *mirror.Table[workload.Report]
	Leases   mirror.Any
	Sessions Sessions
	// Contested reports whether a node keeps a plan that the masters have lost.
	Contested func(node string) bool
	// Fresh returns when the mirrors hold everything that any master had acknowledged.
	Fresh func(ctx context.Context) error
	// Ready is closed when all mirrors are filled with what was there before.
	Ready    <-chan struct{}
	Watchers Watchers
	// Tell adds a line to the cluster's log and its history; node is a name.
	Tell func(kind, node, message string)
	// AlertsUse reports whether a channel for alerts needs a secret; nil for none.
	AlertsUse func(secret string) bool
	// Upgrade is a node's part in the cluster's upgrade, for its plan; nil for none.
	Upgrade func(topology.Node) *workload.UpgradeOrder
	// OnApps is told that what people want is something else, and OnImages that the images
	// of the cluster are others. They must not block.
	OnApps, OnImages func()
	// Origin asks an image's registry what content a name means now, and for which
	// platforms it is; within seconds. Nil: nobody is asked.
	Origin func(ctx context.Context, r workload.ImageRef) (workload.Image, error)
	// Registries are the hosts that an image is pulled from, whose credentials its nodes
	// are given.
	Registries func(workload.ImageRef) []string
	// Network: nodes join their containers on a network of the cluster. Range is what it is to
	// have; default: one that no master's board knows otherwise. OwnPorts are those that piccolo
	// uses on each node, beside those in a node's record.
	Network  bool
	Range    topology.NetworkRange
	OwnPorts []workload.PublishedPort
	// Wired reports whether a node is known to be on a cable; nil for none.
	Wired func(node string) bool
	// SignHost makes a certificate of the cluster's authority for a host, with its key, in PEM.
	SignHost func(host string) ([]byte, error)
	// Account is the cluster's key with ACME directories, and ACMEClient reaches those; default:
	// http.DefaultClient.
	Account    func() (crypto.Signer, error)
	ACMEClient *http.Client
	Now        func() time.Time
	Logger     *slog.Logger
}

// Manager keeps what people want to run, and has it run. Its exported methods may be
// called by many goroutines at once.
type Manager struct {
	opts Options
	// apps and revisions are what people want; rollouts how far the scheduler is.
	apps      *mirror.Table[workload.AppRecord]
	revisions *mirror.Table[workload.App]
	rollouts  *mirror.Table[workload.Rollout]
	// secrets and configs with their content.
	secrets, configs *mirror.Table[workload.File]
	// left is what apps had on nodes that were removed, by their ids.
	left *mirror.Table[workload.LeftData]
	// hostVolumes are the names of volumes that were made with a driver or options.
	hostVolumes *store.Collection[bool]
	// images that are in the cluster itself.
	images *mirror.Table[workload.Image]
	// numbers on the cluster's network: one record.
	numbers *mirror.Table[addressing.Record]
	// certificates of hosts, by their names.
	certificates *mirror.Table[workload.Certificate]
	// addresses by which people reach the cluster.
	addresses *mirror.Table[workload.ClusterAddress]
	// order: a host may need a certificate from the ACME directory; capacity 1.
	order chan struct{}
	// replan asks the planner to look at all plans again.
	replan chan struct{}
	// imagesUsed: other images are used than before, or there are others.
	imagesUsed chan struct{}
	// connect: nodes need the cluster's network, though no app does.
	connect atomic.Bool
	// stopped has the results of the leader's probes, nil on other masters.
	stopped atomic.Pointer[stoppedNodes]
	// tellApps asks for the watchers to be told of the apps.
	tellApps chan struct{}
}

// New starts nothing.
func New(o Options) *Manager {
	m := &Manager{opts: o, replan: make(chan struct{}, 1), order: make(chan struct{}, 1), imagesUsed: make(chan struct{}, 1), tellApps: make(chan struct{}, 1)}
	m.apps = mirror.New(o.Store, o.Logger, "apps", "app", func(string, *workload.AppRecord, *workload.AppRecord) { m.workChanged() })
	m.revisions = mirror.New(o.Store, o.Logger, "revisions", "revision", func(string, *workload.App, *workload.App) { m.workChanged() })
	m.secrets = mirror.New(o.Store, o.Logger, "secrets", "secret", func(string, *workload.File, *workload.File) { m.workChanged() })
	m.configs = mirror.New(o.Store, o.Logger, "configs", "config", func(string, *workload.File, *workload.File) { m.workChanged() })
	m.hostVolumes = store.NewCollection[bool](o.Store, "host-volumes", "host-volume")
	m.left = mirror.New(o.Store, o.Logger, "leftdata", "left-data", func(string, *workload.LeftData, *workload.LeftData) { m.workChanged() })
	m.numbers = mirror.New(o.Store, o.Logger, "network", "network-numbers", func(string, *addressing.Record, *addressing.Record) { m.workChanged() })
	m.certificates = mirror.New(o.Store, o.Logger, "certificates", "certificate", func(string, *workload.Certificate, *workload.Certificate) {
		m.workChanged()
		m.opts.OnApps()
	})
	m.addresses = mirror.New(o.Store, o.Logger, "addresses", "address", func(string, *workload.ClusterAddress, *workload.ClusterAddress) { m.workChanged() })
	m.images = mirror.New(o.Store, o.Logger, "images", "image", func(string, *workload.Image, *workload.Image) { m.imagesChanged() })
	m.rollouts = mirror.New(o.Store, o.Logger, "rollouts", "rollout", m.rolloutChanged)
	return m
}

// Ready is closed when calls can be answered.
func (m *Manager) Ready() <-chan struct{} { return m.opts.Ready }

// Mirrors are what this master has to follow for it.
func (m *Manager) Mirrors() []mirror.Any {
	return []mirror.Any{m.apps, m.revisions, m.rollouts, m.secrets, m.configs, m.images, m.left, m.numbers, m.certificates, m.addresses}
}

// workChanged: the scheduler has something to look at.
func (m *Manager) workChanged() {
	wake.Up(m.replan)
	wake.Up(m.imagesUsed)
	m.Changed()
	m.opts.OnApps()
}

// Replan has the plans looked at again: a node, its lease, a report or the cluster's
// configuration is another one.
func (m *Manager) Replan() { wake.Up(m.replan) }

// Changed asks for the watchers to be told how the apps and their instances
// are now.
func (m *Manager) Changed() {
	if mirror.Closed(m.opts.Ready) {
		wake.Up(m.tellApps)
	}
}

// Run tells the watchers of apps and instances each time that something about them
// has changed, until ctx ends. The feed passes on only what differs.
func (m *Manager) Run(ctx context.Context) error {
	told := map[[2]string]bool{}
	for {
		now := map[[2]string]bool{}
		tell := func(kind, key string, value any) {
			now[[2]string{kind, key}] = true
			m.opts.Watchers.Publish(kind, key, value)
		}
		instances := m.Instances("")
		for _, a := range m.describeAll(instances) {
			tell("app", a.Name, a)
		}
		for _, i := range instances {
			tell("instance", i.Node+"/"+i.ID, i)
		}
		for key := range told {
			if !now[key] {
				m.opts.Watchers.Publish(key[0], key[1], nil)
			}
		}
		told = now
		if !loop.Wait(ctx, m.tellApps, 0) {
			return nil
		}
	}
}

// publishWork says that an instance was placed, moved or taken away.
func (m *Manager) publishWork(move placement.Move) {
	move = m.named(move)
	m.opts.Logger.Info("instance assignment changed", "app", move.App, "instance", move.Instance, "from", move.FromName, "to", move.ToName, "why", move.Why)
	m.opts.Tell("Placed", move.ToName, moveWords(move))
}

// moveWords is a move that has its nodes' names, in words.
func moveWords(move placement.Move) string {
	switch {
	case move.From == "":
		return fmt.Sprintf("%s goes to %s: %s", move.Instance, move.ToName, move.Why)
	case move.To == "":
		return fmt.Sprintf("%s leaves %s: %s", move.Instance, move.FromName, move.Why)
	case move.From == move.To:
		return fmt.Sprintf("%s replaces another one on %s: %s", move.Instance, move.ToName, move.Why)
	}
	return fmt.Sprintf("%s moves from %s to %s: %s", move.Instance, move.FromName, move.ToName, move.Why)
}

// named is a move with the names of its nodes, as far as they are known.
func (m *Manager) named(move placement.Move) placement.Move {
	if move.From != "" {
		move.FromName = m.opts.Nodes.NameOf(move.From)
	}
	if move.To != "" {
		move.ToName = m.opts.Nodes.NameOf(move.To)
	}
	return move
}

// rolloutChanged puts into the events how far an app is, on whichever master they are read.
func (m *Manager) rolloutChanged(_ string, _, new *workload.Rollout) {
	m.workChanged()
	if new == nil || !mirror.Closed(m.opts.Ready) {
		return
	}
	message := fmt.Sprintf("app %s: revision %d is %s", new.App, new.Revision, new.State)
	if new.Reason != "" {
		message += ": " + new.Reason
	}
	m.opts.Tell("App", "", message)
	for _, line := range new.Log {
		m.opts.Tell("App", "", "app "+new.App+" said: "+line)
	}
}
