package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
)

// Options configures a Service. Knowledge and Self are required. Most other fields are nil on a sub, which rejects the
// operations that need them and refers the caller to a master.
type Options struct {
	Knowledge      Knowledge
	Freshness      Freshness
	Self           Self
	Figures        Figures
	Administration Administration
	Tokens         Tokens
	Enrolment      Enrolment
	Sessions       Sessions
	Plans          Plans
	// Streams is set on every node, StreamHub only on masters.
	Streams     Streams
	StreamHub   StreamHub
	Masters     Masters
	Recovery    Recovery
	HeldBundles HeldBundles
	AppRecords  Apps
	AppStatus   Work
	// LocalWork and Recorder are set only on subs.
	LocalWork  LocalWork
	Recorder   Recorder
	FileStore  Files
	Addresses  Addresses
	ImageIndex Images
	Blobs      Blobs
	// EventHistory is set on every node.
	EventHistory EventHistory
	// Backups is set on every node.
	Backups Backups
	// These fields are set only on masters.
	Audit        Audit
	HostVolumes  HostVolumes
	UsageHistory UsageHistory
	// Networking is nil if this node is not part of the cluster network.
	Networking Networking
	// Fingerprint is the fingerprint of the cluster CA, for join tokens.
	Fingerprint string
	// MasterAddress returns the host:port to put in a join command.
	MasterAddress func() string
	// Now is the trusted clock. It defaults to time.Now.
	Now    func() time.Time
	Logger *slog.Logger
}

// Hooks are the points at which the API consults a feature. They are nil on a sub.
type Hooks struct {
	// MarkSilenced sets the reason on each alert whose notifications are suppressed.
	MarkSilenced func([]workload.Alert)
	Children     Children
	SignOuts     SignOuts
	// OldCopies returns Status.OldCopies for all apps.
	OldCopies func() []string
	// BackupAdvice returns the advice on the cluster's own backup that the active alerts do not give.
	BackupAdvice func(active []workload.Alert) []string
	// Notice describes a state of the whole cluster that needs no action, or returns "".
	Notice func(auth.Principal) string
	// SwitchedOff returns the IDs of the nodes that a shutdown of the cluster has switched off, and that are not back.
	SwitchedOff func() []string
	// Forecast sets Status.Forecast and Status.Unprotected.
	Forecast func(auth.Principal, *Status)
	// ClosedPorts returns a problem for each service that does not listen on a published port.
	ClosedPorts func(context.Context, auth.Principal) []StatusProblem
	// DeployWarnings describes what the deploy of an app would make less safe.
	DeployWarnings func(auth.Principal, workload.App) []string
	// CheckRollback refuses a rollback to target that would fail, or lose data, once the services have stopped.
	CheckRollback func(ctx context.Context, target workload.App) error
	// StartEmpty gives up the volumes that an app had on removed nodes. The notes are for the user.
	StartEmpty func(context.Context, auth.Principal, StartRequest) (changed bool, notes []string, err error)
}

// WarningsFor calls DeployWarnings, if it is set. Call it before deploying app.
func (h *Hooks) WarningsFor(p auth.Principal, app workload.App) []string {
	if h.DeployWarnings == nil {
		return nil
	}
	return h.DeployWarnings(p, app)
}

// Service implements the API operations. It is safe for concurrent use.
type Service struct {
	Options
	// Router holds the service's operations. Features add theirs before the node starts to serve.
	Router *op.Router
	Hooks  Hooks
	// Quotas lets features refuse an app of a user who is limited to some apps.
	Quotas []func(workload.App) error
	// trying serializes dry runs, because each one holds a copy of all plans.
	trying sync.Mutex
	// moreVolumes is set by View.AlsoList.
	moreVolumes func() []workload.KeptVolume
}

// New validates the options and returns a Service.
func New(o Options) (*Service, error) {
	switch {
	case o.Knowledge == nil:
		return nil, errors.New("api: Knowledge is missing")
	case o.Self == nil:
		return nil, errors.New("api: Self is missing")
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	s := &Service{Options: o}
	s.Router = &op.Router{Gate: s.gate}
	op.Handle(s.Router, ListAlerts, s.listAlerts)
	s.serveApps()
	s.serveAudit()
	s.serveBackups()
	s.serveCommands()
	s.serveContainers()
	op.Handle(s.Router, ListEvents, s.listEvents)
	s.serveFiles()
	s.serveImages()
	s.serveMetrics()
	s.serveNetwork()
	s.serveNodes()
	s.serveSelf()
	s.serveTokens()
	s.serveTopology()
	return s, nil
}

// IsMaster reports whether this node can change the cluster.
func (s *Service) IsMaster() bool { return s.Administration != nil }

// authorizeOn authorizes an operation that only a master can perform. On a sub it refers the caller to a master,
// because "permission denied" would not help root.
func (s *Service) authorizeOn(p auth.Principal, action auth.Action, resource auth.Resource) error {
	err := auth.Authorize(p, action, resource)
	if !s.IsMaster() && (err == nil || p.Kind == auth.KindLocal) {
		return s.refusal(action)
	}
	if p.Kind == auth.KindParent && !p.Confined() && errors.Is(err, auth.ErrDenied) {
		return Classify(fmt.Errorf("%w: only the cluster's own administrators may %s",
			auth.ErrDenied, refusals()[action])).
			WithHint("log in to one of its masters with `piccolo login`")
	}
	if p.Kind == auth.KindAdmin && errors.Is(err, auth.ErrDenied) {
		return Classify(fmt.Errorf("%w: only root on a master may %s", auth.ErrDenied, refusals()[action])).
			WithHint("run the command as root on a master")
	}
	return classified(err)
}

// belongs reports whether the node is in the cluster and is not being removed.
func (s *Service) belongs(id string) bool { return s.RoleOf(id) != "" }

// RoleOf returns a node's current role, regardless of its certificate. It returns "" if the node is unknown or is being
// removed.
func (s *Service) RoleOf(id string) topology.Role {
	for _, n := range s.Knowledge.Nodes() {
		if n.ID == id && n.Status != topology.StatusTerminating {
			return n.Role
		}
	}
	return ""
}

// classified is like Classify but returns a plain error, so that a nil *Error does not become a non-nil error.
func classified(err error) error {
	if err == nil {
		return nil
	}
	return Classify(err)
}

// staleKey is the context key that allows stale reads.
type staleKey struct{}

// AllowStale returns a context whose reads are served immediately from this node's state, which may be out of date.
// Service.AsOf reports its age.
func AllowStale(ctx context.Context) context.Context {
	return context.WithValue(ctx, staleKey{}, true)
}

func allowsStale(ctx context.Context) bool { return ctx.Value(staleKey{}) != nil }

// AsOf returns the time at which this node's state was last known to be current, or nil if reads with ctx are live.
func (s *Service) AsOf(ctx context.Context) *time.Time {
	if s.Freshness != nil && !allowsStale(ctx) {
		return nil
	}
	return s.Knowledge.AsOf()
}

// fresh waits until this master has every write that any master has acknowledged. Call it before serving a read or
// deciding on a change. It does nothing on a sub, whose responses are marked as stale.
func (s *Service) fresh(ctx context.Context) error {
	if s.Freshness == nil || allowsStale(ctx) {
		return nil
	}
	err := s.Freshness.Fresh(ctx)
	if errors.Is(err, storeerr.ErrNoQuorum) {
		self := s.Self.Status()
		message := fmt.Sprintf("no quorum: %s cannot reach a majority of the masters", self.Name)
		if OneMaster(self.ID, s.Knowledge.Nodes()) {
			message = fmt.Sprintf("the store on %s did not respond in time: the node is starting, "+
				"or its disk or CPU is overloaded", self.Name)
		}
		return &Error{Kind: KindUnavailable, Message: message, Err: err,
			Hint: "run `piccolo status` to see the last known state"}
	}
	return classified(err)
}

// findFresh is like find but first waits until the state is current.
func (s *Service) findFresh(ctx context.Context, ref string) (topology.Node, error) {
	if err := s.fresh(ctx); err != nil {
		return topology.Node{}, err
	}
	return s.find(ref)
}

// find looks up a node by ID, then by name, then by a former name.
func (s *Service) find(ref string) (topology.Node, error) {
	nodes := s.Knowledge.Nodes()
	for _, matches := range []func(topology.Node) bool{
		func(n topology.Node) bool { return n.ID == ref },
		func(n topology.Node) bool { return n.Name == ref },
		func(n topology.Node) bool { return n.Called(ref) },
	} {
		if i := slices.IndexFunc(nodes, matches); i >= 0 {
			return nodes[i], nil
		}
	}
	return topology.Node{}, NotFoundf("node %q not found", topology.Shorten(ref)).
		WithHint("run `piccolo node ls` to list the nodes")
}
