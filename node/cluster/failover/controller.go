package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// ErrRestart stops the node's components so that they restart with a different role or store.
var ErrRestart = errors.New("node is restarting")

// Options configures a Controller. Sealer and Snapshots are set only on a master; all other fields are required.
type Options struct {
	Config     config.Options
	Dir        *datadir.Dir
	Membership datadir.Membership
	Identity   *pki.Identity
	Source     *pki.Source
	Clock      *pki.Clock
	Links      *masterconn.Links
	Node       Node
	Sealer     *store.Sealer
	Snapshots  *store.SnapshotStore
}

// Node gives a Controller access to the node's other components. Only Address, RenewCertificate and CompareClocks are
// called before the components run.
type Node interface {
	// Address returns the node's advertised address.
	Address() netip.Addr
	// RenewCertificate renews this master's certificate if it has expired, and reports whether it did.
	RenewCertificate() (bool, error)
	// CompareClocks processes the clock reading of the master at the other end of link.
	CompareClocks(link *client.Agent, s workload.Standing)
	// View returns this node's view of the cluster, Epoch the epoch that its agent follows, and MastersSeen the
	// addresses of discovered masters.
	View() workload.View
	Epoch() workload.Epoch
	MastersSeen() []string
	// LastHeard returns the time of the last contact with another master (zero if none) and whether it is responding
	// now.
	LastHeard(master string) (at time.Time, now bool)
	// Leaving reports whether this node is leaving the cluster.
	Leaving() bool
	// Log publishes an event.
	Log(kind string, severity workload.Severity, message string)
}

// ControlPlane is a master's control plane, built on its store.
type ControlPlane interface {
	// Ready returns a channel that is closed once the state is loaded from the store.
	Ready() <-chan struct{}
	// Quorum returns nil if a majority of the masters responds.
	Quorum(ctx context.Context) error
	// Epoch returns the epoch in which this master leads.
	Epoch() workload.Epoch
	// Nodes returns the nodes in this master's store.
	Nodes() []topology.Node
	// Stopped returns when this process was last suspended.
	Stopped() time.Time
	Record(auth.AuditEntry)
	// StoreBack raises an alert that describes what happened to the store.
	StoreBack(ctx context.Context, what string) error
}

// Controller decides whether a node uses its store and which role it runs in. It is safe for concurrent use after
// ChooseStore returns.
type Controller struct {
	opts   Options
	logger *slog.Logger
	m      datadir.Membership

	// role holds the role requested by the newest plan (capacity 1). removed is closed when this master is removed
	// from the store.
	role    chan topology.Role
	removed chan struct{}
	// restart requests a restart of all components, and checkEpochs a check of the other masters' epochs. Both have
	// capacity 1.
	restart, checkEpochs chan struct{}
	// newestEpoch is the newest epoch learned since startup, or nil. See epoch.
	newestEpoch atomic.Pointer[workload.Epoch]

	// The remaining fields are used only on a master.
	health health
	outage outage
	// reportedEpoch is the latest report from a node that follows a newer epoch than this master.
	reportedEpoch atomic.Pointer[newerEpochReport]
	// rejoin is set while the master must not use its store.
	rejoin *rejoin
	// failed is the reason a requested epoch could not be started.
	failed string
	// member and master are nil while rejoin is set.
	member *store.Member
	master ControlPlane
	// started is the wall-clock time at which the node started.
	started time.Time
}

// New returns a Controller. Call ChooseStore before any other method.
func New(o Options) *Controller {
	return &Controller{
		opts:        o,
		logger:      o.Config.Logger,
		m:           o.Membership,
		started:     time.Now(),
		role:        make(chan topology.Role, 1),
		removed:     make(chan struct{}),
		restart:     make(chan struct{}, 1),
		checkEpochs: make(chan struct{}, 1),
	}
}

// ChooseStore decides whether this node may use its store, and returns the updated membership. It first performs any
// pending rebuild. A master with a superseded or damaged store runs without it until it has recovered.
func (c *Controller) ChooseStore(ctx context.Context) (datadir.Membership, error) {
	if c.m.Role != topology.RoleMaster {
		return c.m, nil
	}
	if len(masterconn.Known(c.opts.Dir, c.m)) > 0 {
		c.opts.Clock.ExpectPeers()
	}
	if err := c.dropStaleRequest(ctx); err != nil {
		return c.m, err
	}
	othersAsked := c.m.Begin != nil // they were queried before the rebuild was requested
	if othersAsked {
		if err := c.rebuildStore(ctx); err != nil {
			return c.m, err
		}
		othersAsked = c.failed == ""
	}
	c.health.revisionAt = newestLog(c.opts.Dir.Join(datadir.EtcdDir))
	var answers []masterStatus
	if !othersAsked && c.m.Damage == "" && !c.outdated() {
		answers = c.askAllMasters(ctx)
		if len(answers) == 0 { // the others may have rejected an expired certificate; their clocks were compared first
			if renewed, err := c.opts.Node.RenewCertificate(); err != nil {
				return c.m, err
			} else if renewed {
				answers = c.askAllMasters(ctx)
			}
		}
		c.saveNewestEpoch(answers)
	}
	if why := c.facts(answers).Obstacle(); why != "" {
		c.rejoin = newRejoin(c, why)
	}
	return c.m, nil
}

// UsesStore reports whether this node is a master that may use its store.
func (c *Controller) UsesStore() bool { return c.m.Role == topology.RoleMaster && c.rejoin == nil }

// Away reports whether this node is a master that does not use its store.
func (c *Controller) Away() bool { return c.rejoin != nil }

// Serve sets the store member and control plane of a master that uses its store. Call it before they run.
func (c *Controller) Serve(member *store.Member, master ControlPlane) {
	c.member = member
	c.master = master
}

// StoreOptions returns the options for this master's store member.
func (c *Controller) StoreOptions() store.Options {
	return StoreOptions(c.opts.Dir, c.m, c.opts.Sealer, c.logger)
}

// Unseated returns a channel that is closed when this master is removed from the store.
func (c *Controller) Unseated() <-chan struct{} { return c.removed }

// RunStore runs this master's store member. If the member is removed, ChangeRole makes the node rejoin or become a sub,
// which then learns whether it is still in the cluster. If the files are damaged, RunStore returns ErrRestart to start
// recovery.
func (c *Controller) RunStore(ctx context.Context) error {
	err := c.member.Run(ctx)
	switch {
	case errors.Is(err, store.ErrRemoved):
		c.logger.Warn("this master was removed from the store", "reason", err)
		close(c.removed)
		<-ctx.Done()
		return nil
	case (errors.Is(err, store.ErrDamaged) || errors.Is(err, store.ErrNotJoined)) && !c.storeWasReady():
		c.logger.Error("this master's store is unusable; starting recovery", "error", err)
		recordDamage := func(m *datadir.Membership) {
			m.Damage = err.Error()
			m.Joining = errors.Is(err, store.ErrNotJoined)
		}
		if _, keepErr := c.opts.Dir.Change(recordDamage); keepErr != nil {
			return fmt.Errorf("record that the store is damaged: %w", keepErr)
		}
		return ErrRestart
	}
	return err
}

// storeWasReady reports whether the store ever became ready. A later failure may be fixed by restarting the process,
// which checks the files again.
func (c *Controller) storeWasReady() bool { return isClosed(c.member.Ready()) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
