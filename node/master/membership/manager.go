package membership

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Cluster is the part of the control plane that a Manager depends on.
type Cluster interface {
	// ChangeNode updates a node's record and waits until the mirror reflects the change.
	ChangeNode(
		ctx context.Context,
		id string,
		change func(*topology.Node) error,
		opts ...store.WriteOption,
	) (topology.Node, error)
	// LastHeard returns when a node was last seen, or nil if it is currently in contact.
	LastHeard(n topology.Node) *time.Time
	// HasBadLinks reports whether the node has an active degraded-link alert.
	HasBadLinks(node string) bool
	// Attached reports whether the node has a session with any master.
	Attached(node string) bool
	// CheckMasterFormat returns an error if a node's version is too old for the data that masters store.
	CheckMasterFormat(n topology.Node) error
	// Raise activates an alert until Clear is called.
	Raise(ctx context.Context, a workload.Alert) (active bool)
	Clear(ctx context.Context, kind, node string) (gone bool)
}

// Options configures a Manager. Fields without a stated default are required.
type Options struct {
	Store *store.Member
	// Config returns the cluster configuration, or false if it is unreadable.
	Config  func() (config topology.Config, ok bool)
	Nodes   mirror.Nodes
	Cluster Cluster
	// Fresh blocks until the mirrors reflect every write that any master has acknowledged.
	Fresh func(ctx context.Context) error
	// LogEvent records an event in the cluster's log and history.
	LogEvent func(workload.Event)
	// Suspended reports whether lost masters are expected back from a shutdown of the cluster. It may be nil.
	Suspended func() bool
	// SeatLimit is how long a new master may take to join the store. The default is 10 min.
	SeatLimit time.Duration
	// ReplaceAfter overrides the topology's setting in tests.
	ReplaceAfter time.Duration
	// PairPatience is how long a two-master cluster keeps two voters. The default is 10 s; only tests change it.
	PairPatience time.Duration
	Now          func() time.Time
	Logger       *slog.Logger
}

// Manager manages the membership of the store. It is safe for concurrent use.
type Manager struct {
	opts Options
	// wake triggers a reconciliation.
	wake chan struct{}
}

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	o.SeatLimit = cmp.Or(o.SeatLimit, seatLimit)
	o.PairPatience = cmp.Or(o.PairPatience, pairTimeout)
	return &Manager{opts: o, wake: make(chan struct{}, 1)}
}

// Wake schedules a reconciliation after a node or the cluster configuration has changed.
func (m *Manager) Wake() { wake.Up(m.wake) }

// leaderTerm holds the state of one term as leader; see package master.
type leaderTerm struct {
	m    *Manager
	term store.Term
	// losses tracks how long nodes have been lost, and joiners how long new masters have been joining. Both measure
	// from began.
	losses  topology.Losses
	joiners topology.Joiners
	began   time.Time
	// pair is the time since which the cluster has had exactly two masters, both voting, or zero.
	pair time.Time
}
