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

// Cluster is what the rest of the control plane does for the masters' seats.
type Cluster interface {
	// ChangeNode writes a node's record and returns once the mirror has it.
	ChangeNode(ctx context.Context, id string, change func(*topology.Node) error, opts ...store.WriteOption) (topology.Node, error)
	// LastHeard is nil for a node that is heard of now.
	LastHeard(n topology.Node) *time.Time
	// HasBadLinks reports whether the alert of a node's links stands.
	HasBadLinks(node string) bool
	// MayHold says why a node's piccolo is too old for what masters hold.
	MayHold(n topology.Node) error
	// Raise keeps an alert until Clear takes it away.
	Raise(ctx context.Context, a workload.Alert) (stands bool)
	Clear(ctx context.Context, kind, node string) (gone bool)
}

// Options of a Manager. All fields without a stated default are needed.
type Options struct {
	Store *store.Member
	// Config is the cluster's, false where it cannot be read.
	Config  func() (config topology.Config, ok bool)
	Nodes   mirror.Nodes
	Cluster Cluster
	// Fresh returns when the mirrors hold everything that any master had acknowledged.
	Fresh func(ctx context.Context) error
	// Tell adds a line to the cluster's log and its history; node is a name.
	Tell func(kind, node, message string)
	// SeatLimit is how long a new master is waited for that does not take its seat.
	// Default 10 min.
	SeatLimit time.Duration
	// ReplaceAfter stands in the place of the topology's. Only in tests.
	ReplaceAfter time.Duration
	// PairPatience is how long two masters that vote stay so. Default 10 s. Only
	// in tests.
	PairPatience time.Duration
	Now          func() time.Time
	Logger       *slog.Logger
}

// Manager keeps the masters' seats. Its exported methods may be called by many
// goroutines at once.
type Manager struct {
	opts Options
	// wake asks for another look at the store's members.
	wake chan struct{}
}

// New starts nothing.
func New(o Options) *Manager {
	o.SeatLimit, o.PairPatience = cmp.Or(o.SeatLimit, seatLimit), cmp.Or(o.PairPatience, pairPatience)
	return &Manager{opts: o, wake: make(chan struct{}, 1)}
}

// Wake has the leader look at the store's members soon: a node or the cluster's
// configuration is another one.
func (m *Manager) Wake() { wake.Up(m.wake) }

// leaderTerm is one term of this master as the leader; see package master.
type leaderTerm struct {
	m    *Manager
	term store.Term
	// losses is this leader's clock of how long nodes are lost, joiners of how long
	// masters are waited for, and began when they were set to zero.
	losses  topology.Losses
	joiners topology.Joiners
	began   time.Time
	// pair is since when two masters vote and are all there are, zero if they are
	// not.
	pair time.Time
}
