package apps

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/addresses"
	"piccolo.io/piccolo/node/master/certs"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Sessions provides the state of nodes that is not in their records.
type Sessions interface {
	// CheckConnection returns an error unless the call uses the connection of the node's session.
	CheckConnection(ctx context.Context, connection, node string) error
	// Attached reports whether a node has a session with any master.
	Attached(node string) bool
	// Reported reports whether a node has a session, and the first report of each of its sessions is stored.
	Reported(node string) bool
	// ConfirmReported reports whether a node responds to a ping over a session whose first report is stored.
	ConfirmReported(ctx context.Context, node string) bool
	// Leased returns when this master last knew the node to hold a lease, or the zero time. LeaseTTL returns the
	// duration of a lease.
	Leased(node string) time.Time
	LeaseTTL() time.Duration
	// Applied returns the last known plan revision that a node has applied.
	Applied(node string) int64
	// Restarting reports whether a node announced a graceful daemon stop and has not returned, or returned only
	// recently. attached is true in the second case.
	Restarting(node string) (restarting, attached bool)
	// LastHeard returns the time of a lost node's last heartbeat, or nil if the node is not lost.
	LastHeard(n topology.Node) *time.Time
}

// Watchers sends changes and log lines to API watchers.
type Watchers interface {
	Publish(kind, key string, value any)
	Log(e workload.Event)
}

// Options configures a Manager. Fields without a stated default are required.
type Options struct {
	Store *store.Member
	// Config returns the cluster configuration, or false if it is unreadable.
	Config func() (config topology.Config, ok bool)
	Nodes  mirror.Nodes
	// Plans holds the nodes' plans. This package writes all but a node's first plan.
	Plans    *mirror.Table[workload.Plan]
	Reports  *mirror.Table[workload.Report]
	Leases   mirror.Any
	Sessions Sessions
	// Contested reports whether a node keeps a plan that the masters have lost.
	Contested func(node string) bool
	// Rekeyed is set if the cluster's keys were ever replaced. OldKeys then reports whether a node has yet to get them.
	Rekeyed bool
	OldKeys func(node string) bool
	// Fresh blocks until the mirrors contain every write that any master has acknowledged.
	Fresh func(ctx context.Context) error
	// Ready is closed once all mirrors are filled.
	Ready    <-chan struct{}
	Watchers Watchers
	// LogEvent adds a line to the cluster log and history.
	LogEvent func(workload.Event)
	// Failing reports whether an app has an alert for failing instances. Call Changed when that changes. It may be nil.
	Failing func(app string) bool
	// AlertsUse reports whether a notification channel uses a secret. It may be nil.
	AlertsUse func(secret string) bool
	// Upgrade returns the upgrade order for a node's plan. It may be nil.
	Upgrade func(topology.Node) *upgradeplan.UpgradeOrder
	// OnApps is called when the desired state of apps changes, and OnImages when the cluster's images change. They must
	// not block.
	OnApps, OnImages func()
	// Origin asks a registry for an image's current digest and platforms. It must return within seconds. If it is nil,
	// no registry is queried.
	Origin func(ctx context.Context, r imageref.Ref) (workload.Image, error)
	// Registries returns the hosts that an image is pulled from. Nodes that run the image receive the credentials for
	// these hosts.
	Registries func(imageref.Ref) []string
	// Network enables the cluster network. Range is its address range; the default is one that overlaps no master's
	// subnets. OwnPorts lists the ports that piccolo uses on every node, in addition to those in the node's record.
	Network  bool
	Range    topology.NetworkRange
	OwnPorts []workload.PublishedPort
	// Wired reports whether a node is known to have a wired link. It may be nil.
	Wired func(node string) bool
	certs.Issuers
	Now    func() time.Time
	Logger *slog.Logger
}

// Manager stores apps and schedules them. Its exported methods are safe for concurrent use.
type Manager struct {
	Hooks Hooks
	// Certs and Addresses each add their part to a schedule.
	Certs     *certs.Manager
	Addresses *addresses.Manager

	opts Options
	// apps and revisions hold the desired state, and rollouts holds the scheduler's progress.
	apps             *mirror.Table[workload.AppRecord]
	revisions        *mirror.Table[workload.App]
	rollouts         *mirror.Table[workload.Rollout]
	secrets, configs *mirror.Table[workload.File]
	removals         atomic.Uint64
	// left holds the app data left on removed nodes, by node ID.
	left *mirror.Table[workload.LeftData]
	// paths holds the host paths that have data, by node ID.
	paths *mirror.Table[workload.KeptPaths]
	// hostVolumes holds the names of volumes created with a driver or options.
	hostVolumes *store.Collection[bool]
	images      *mirror.Table[workload.Image]
	// numbers has one record, the address allocations on the cluster network.
	numbers *mirror.Table[addressing.Record]
	// originals holds the users' Compose files, by app. They are rarely read, so they are not mirrored.
	originals *store.Collection[string]
	// projects holds the files that revisions were deployed from, by projectKey. They are not mirrored either.
	projects *store.Collection[keptproject.Project]
	// replaced holds the earlier versions of secrets and configs, by replacedKey.
	replaced *mirror.Table[workload.File]
	// replan wakes the planner.
	replan chan struct{}
	// imagesUsed wakes pruneImages.
	imagesUsed chan struct{}
	// connect is set when nodes need the cluster network even if no app does.
	connect atomic.Bool
	// stopped has the results of the leader's probes, nil on other masters.
	stopped atomic.Pointer[stoppedNodes]
	// unplaced caches the instances that cannot be placed.
	unplaced atomic.Pointer[unplacedCache]
	// statusChanged wakes Run.
	statusChanged chan struct{}
}

// New returns a Manager without starting it.
func New(o Options) *Manager {
	m := &Manager{
		opts:          o,
		replan:        make(chan struct{}, 1),
		imagesUsed:    make(chan struct{}, 1),
		statusChanged: make(chan struct{}, 1),
	}
	m.Hooks.Plans = map[string]PlanHook{}
	m.Hooks.Suspension = func() Suspension { return Suspension{} }
	m.apps = mirror.New(o.Store, o.Logger, "apps", "app", m.appChanged)
	m.revisions = mirror.New(o.Store, o.Logger, "revisions", "revision", func(string, *workload.App, *workload.App) {
		m.workChanged()
	})
	// Otherwise an app would seem removed for a moment during each deploy, and features would delete its records.
	mirror.Refers(m.apps, m.revisions, func(r *workload.AppRecord) string { return revisionKey(r.Name, r.Revision) })
	m.secrets = mirror.New(o.Store, o.Logger, "secrets", "secret", func(string, *workload.File, *workload.File) {
		m.workChanged()
	})
	m.configs = mirror.New(o.Store, o.Logger, "configs", "config", func(string, *workload.File, *workload.File) {
		m.workChanged()
	})
	onReplaced := func(string, *workload.File, *workload.File) { m.opts.OnApps() }
	m.replaced = mirror.New(o.Store, o.Logger, "replaced-files", "replaced-file", onReplaced)
	m.hostVolumes = store.NewCollection[bool](o.Store, "host-volumes", "host-volume")
	m.originals = store.NewCollection[string](o.Store, "compose-files", "compose-file")
	m.projects = store.NewCollection[keptproject.Project](o.Store, "projects", "project")
	onLeftData := func(string, *workload.LeftData, *workload.LeftData) { m.workChanged() }
	m.left = mirror.New(o.Store, o.Logger, "leftdata", "left-data", onLeftData)
	onPaths := func(string, *workload.KeptPaths, *workload.KeptPaths) { m.Replan() }
	m.paths = mirror.New(o.Store, o.Logger, "hostpaths", "host-paths", onPaths)
	onNumbers := func(string, *addressing.Record, *addressing.Record) { m.workChanged() }
	m.numbers = mirror.New(o.Store, o.Logger, "network", "network-numbers", onNumbers)
	m.Certs = certs.New(certs.Options{
		Issuers:  o.Issuers,
		Store:    o.Store,
		Config:   o.Config,
		Nodes:    o.Nodes,
		Plans:    o.Plans,
		Secrets:  m.secrets,
		Fresh:    o.Fresh,
		Applied:  func(node string) int64 { return o.Sessions.Applied(node) },
		Restarts: m.restartsOf,
		OnChange: m.workChanged,
		LogEvent: o.LogEvent,
		Now:      o.Now,
		Logger:   o.Logger,
	})
	m.Addresses = addresses.New(addresses.Options{
		Store:      o.Store,
		Nodes:      o.Nodes,
		Plans:      o.Plans,
		Reports:    o.Reports,
		Fresh:      o.Fresh,
		Network:    o.Network,
		Wired:      o.Wired,
		HasService: m.hasService,
		OnChange:   m.workChanged,
		Now:        o.Now,
		Logger:     o.Logger,
	})
	m.images = mirror.New(o.Store, o.Logger, "images", "image", func(string, *workload.Image, *workload.Image) {
		m.imagesChanged()
	})
	m.rollouts = mirror.New(o.Store, o.Logger, "rollouts", "rollout", m.rolloutChanged)
	return m
}

// Ready returns a channel that is closed once the Manager can serve calls.
func (m *Manager) Ready() <-chan struct{} { return m.opts.Ready }

// Mirrors returns the mirrors that the caller must run for the Manager.
func (m *Manager) Mirrors() []mirror.Any {
	return []mirror.Any{
		m.apps, m.revisions, m.rollouts, m.secrets, m.configs, m.replaced, m.images, m.left, m.paths, m.numbers,
		m.Certs.Mirror(), m.Addresses.Mirror(),
	}
}

func (m *Manager) workChanged() {
	wake.Up(m.replan)
	wake.Up(m.imagesUsed)
	m.Changed()
	m.opts.OnApps()
}

// Replan wakes the planner after a node, lease, report or the cluster configuration has changed.
func (m *Manager) Replan() { wake.Up(m.replan) }

// Changed requests that the status of apps and instances be published again.
func (m *Manager) Changed() {
	if mirror.Closed(m.opts.Ready) {
		wake.Up(m.statusChanged)
	}
}

// Run publishes the status of apps and instances after each change, until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	published := map[[2]string]any{}
	var before []workload.AppStatus
	for {
		now := make(map[[2]string]any, len(published))
		publish := func(kind, key string, value any) {
			at := [2]string{kind, key}
			now[at] = value
			if !reflect.DeepEqual(published[at], value) { // much cheaper than the feed's comparison
				m.opts.Watchers.Publish(kind, key, value)
			}
		}
		publishRemovals := func(kind string) {
			for key := range published {
				if key[0] == kind && now[key] == nil {
					m.opts.Watchers.Publish(kind, key[1], nil)
				}
			}
		}
		at := m.opts.Now()
		apps, instances := m.confirmedOverview(ctx, before)
		before = apps
		// The instances come first: a watcher that stops at an app's verdict must have seen what led to it.
		for _, i := range instances {
			publish("instance", i.Node+"/"+i.ID, i)
		}
		publishRemovals("instance")
		again := time.Duration(0)
		for _, a := range apps {
			publish("app", a.Name, a)
			_, left := a.Judge(instances, at)
			again = loop.Earlier(again, left)
			again = loop.Earlier(again, returnWait(a, at))
		}
		publishRemovals("app")
		published = now
		if !loop.Wait(ctx, m.statusChanged, again) {
			return nil
		}
	}
}

// publishWork logs that an instance was placed, moved or removed.
func (m *Manager) publishWork(move placement.Move) {
	move = m.named(move)
	m.opts.Logger.Info("instance assignment changed",
		"app", move.App, "instance", move.Instance, "from", move.FromName, "to", move.ToName, "why", move.Why)
	event := workload.Event{Kind: "Placed", Node: move.ToName, Message: describeMove(move)}
	if move.From != "" && move.To != "" && move.From != move.To {
		event.MovedInstance = move.Instance
		event.MovedFrom = move.From
	}
	m.opts.LogEvent(event)
}

// describeMove describes a move whose node names are filled in.
func describeMove(move placement.Move) string {
	switch {
	case move.From == "":
		return fmt.Sprintf("%s assigned to %s: %s", move.Instance, move.ToName, move.Why)
	case move.To == "":
		return fmt.Sprintf("%s removed from %s: %s", move.Instance, move.FromName, move.Why)
	case move.From == move.To:
		return fmt.Sprintf("%s replaces an instance on %s: %s", move.Instance, move.ToName, move.Why)
	}
	return fmt.Sprintf("%s moved from %s to %s: %s", move.Instance, move.FromName, move.ToName, move.Why)
}

// named fills in the node names of a move.
func (m *Manager) named(move placement.Move) placement.Move {
	if move.From != "" {
		move.FromName = m.opts.Nodes.NameOf(move.From)
	}
	if move.To != "" {
		move.ToName = m.opts.Nodes.NameOf(move.To)
	}
	return move
}

// rolloutChanged logs a rollout's progress as events on every master.
func (m *Manager) rolloutChanged(_ string, _, new *workload.Rollout) {
	m.workChanged()
	if new == nil || !mirror.Closed(m.opts.Ready) {
		return
	}
	if new.Stalled != "" {
		m.opts.LogEvent(workload.Event{
			Kind: "App", App: new.App, Severity: workload.SeverityError,
			Message: fmt.Sprintf("app %s: %s failed: %s", new.App, new.Undoing(), new.Stalled),
		})
		return
	}
	subject := "revision "
	if new.Good == new.Revision && new.State != workload.RolloutUpdating && new.State != workload.RolloutDone {
		subject = "the restart of revision "
	}
	message := workload.Say("app ", new.App, ": ", subject, new.Revision, " is ", new.State)
	if new.Reason != "" {
		message = workload.Say(message, ": ", new.Why())
	}
	event := workload.Event{Kind: "App", App: new.App, Message: message.Plain, Marks: message.Marks}
	if new.State != workload.RolloutUpdating && new.State != workload.RolloutDone {
		event.Severity = workload.SeverityError
	}
	m.opts.LogEvent(event)
	for _, line := range new.Log {
		m.opts.LogEvent(workload.Event{
			Kind:    "App",
			App:     new.App,
			Message: "app " + new.App + " said: " + line,
			Output:  true,
		})
	}
}

func (m *Manager) appChanged(_ string, _, record *workload.AppRecord) {
	if record == nil {
		m.removals.Add(1)
	}
	m.workChanged()
}

// Removals returns the number of apps that were removed since this master started.
func (m *Manager) Removals() uint64 { return m.removals.Load() }
