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

// ErrRestart ends the parts of a node so that it restarts: in another role, or with another store.
var ErrRestart = errors.New("this node restarts")

// Options of a Controller. Sealer and Snapshots are a master's; all others are needed.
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

// Node is what a Controller asks of the node's other parts. Only Address, RenewCertificate and CompareClocks
// are called before the parts run.
type Node interface {
	// Address is where others reach this node.
	Address() netip.Addr
	// RenewCertificate gives this master a new certificate if its own has run out, and reports whether it did.
	RenewCertificate() (bool, error)
	// CompareClocks takes what the master at the other end of link says of its clock.
	CompareClocks(link *client.Agent, s workload.Standing)
	// View is the cluster as this node knows it, Epoch the one that its agent follows, and MastersSeen are
	// the addresses of masters that its networks tell of.
	View() workload.View
	Epoch() workload.Epoch
	MastersSeen() []string
	// LastHeard is when another master was heard last, zero for never, and whether it is heard now.
	LastHeard(master string) (at time.Time, now bool)
	// Leaving: this node is about to leave the cluster.
	Leaving() bool
	// Log tells watchers of an event.
	Log(kind, message string)
}

// ControlPlane is a master's, on top of its store.
type ControlPlane interface {
	// Ready is closed when it has been filled from the store.
	Ready() <-chan struct{}
	// Quorum returns nil if a majority of the masters answers.
	Quorum(ctx context.Context) error
	// Epoch that this master leads in.
	Epoch() workload.Epoch
	// Nodes as this master's store has them.
	Nodes() []topology.Node
	// Stopped is when this process was stopped as a whole last.
	Stopped() time.Time
	Record(auth.AuditEntry)
	// StoreBack raises an alert with what has happened to the store.
	StoreBack(ctx context.Context, what string) error
}

// Controller decides for one node whether it uses its store, and in which role it works. Its methods may be called
// by many goroutines at once once ChooseStore has returned.
type Controller struct {
	opts   Options
	logger *slog.Logger
	m      datadir.Membership

	// role that the newest plan asks for; capacity 1. unseated is closed when the
	// store has removed this master.
	role     chan topology.Role
	unseated chan struct{}
	// restart asks for a new start of all parts, checkEpochs for a look at the other
	// masters' epochs; capacity 1.
	restart, checkEpochs chan struct{}
	// newestEpoch is one that was heard of since the start; nil for none. See epoch.
	newestEpoch atomic.Pointer[workload.Epoch]

	// On a master:
	health health
	outage outage
	// reportedEpoch is what a node has told last of a newer epoch than this master leads in.
	reportedEpoch atomic.Pointer[newerEpochReport]
	// rejoin is set while the master must not use its store.
	rejoin *rejoin
	// failed says why a new epoch that was ordered was not begun.
	failed string
	// member and master are nil while rejoin is set.
	member *store.Member
	master ControlPlane
	// started is this node's start, by the wall clock.
	started time.Time
}

// New decides nothing yet: Start does.
func New(o Options) *Controller {
	return &Controller{
		opts: o, logger: o.Config.Logger, m: o.Membership, started: time.Now(),
		role: make(chan topology.Role, 1), unseated: make(chan struct{}), restart: make(chan struct{}, 1), checkEpochs: make(chan struct{}, 1),
	}
}

// ChooseStore decides whether this node may use its store. A master that was ordered to makes a new one first. One
// that a newer epoch has superseded, or whose files are damaged, stays without until it has found its way back.
// It returns the membership, which may be another one then.
func (c *Controller) ChooseStore(ctx context.Context) (datadir.Membership, error) {
	if c.m.Role != topology.RoleMaster {
		return c.m, nil
	}
	if err := c.dropStaleOrder(ctx); err != nil {
		return c.m, err
	}
	othersAsked := c.m.Begin != nil // before that was ordered
	if othersAsked {
		if err := c.rebuildStore(ctx); err != nil {
			return c.m, err
		}
		othersAsked = c.failed == ""
	}
	c.health.began(c.opts.Dir.Join(datadir.EtcdDir))
	var answers []masterStatus
	if !othersAsked && c.m.Damage == "" && !c.outdated() {
		answers = c.askAllMasters(ctx)
		if len(answers) == 0 { // the others may not know it by a certificate that has run out; their clocks came first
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

// UsesStore reports whether this node works as a master: it is one, and may use its store.
func (c *Controller) UsesStore() bool { return c.m.Role == topology.RoleMaster && c.rejoin == nil }

// Away reports whether this node is a master that does not use its store.
func (c *Controller) Away() bool { return c.rejoin != nil }

// Serve tells of the store and the control plane of a master that uses its store, before they run.
func (c *Controller) Serve(member *store.Member, master ControlPlane) {
	c.member, c.master = member, master
}

// StoreOptions are those of this master's member of the store.
func (c *Controller) StoreOptions() store.Options {
	return config.StoreOptions(c.opts.Dir, c.m, c.opts.Sealer, c.logger)
}

// Unseated is closed when the store has removed this master.
func (c *Controller) Unseated() <-chan struct{} { return c.unseated }

// RunStore runs this master's member of the store. One that the others have
// removed asks them: it follows again, or goes on as a sub, and hears then whether
// it is that, or nothing at all. One whose files are damaged looks for its way back.
func (c *Controller) RunStore(ctx context.Context) error {
	err := c.member.Run(ctx)
	switch {
	case errors.Is(err, store.ErrRemoved):
		c.logger.Warn("the store has removed this master", "reason", err)
		close(c.unseated)
		<-ctx.Done()
		return nil
	case (errors.Is(err, store.ErrDamaged) || errors.Is(err, store.ErrNotJoined)) && !c.storeWasReady():
		c.logger.Error("this master's store cannot be used; another way back is looked for", "error", err)
		if _, keepErr := c.opts.Dir.Change(func(m *datadir.Membership) { m.Damage, m.Joining = err.Error(), errors.Is(err, store.ErrNotJoined) }); keepErr != nil {
			return fmt.Errorf("note that the store is damaged: %w", keepErr)
		}
		return ErrRestart
	}
	return err
}

// storeWasReady reports whether the store has been ready: what fails after that may be
// repaired by a new start of the process, which looks at the files again.
func (c *Controller) storeWasReady() bool { return isClosed(c.member.Ready()) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
