package feature

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/store"
)

// Host is what a node gives a feature.
//
// Serve is called on subs too, so that they know the routes and can refer callers to a master. Handlers and loops do
// not run there, so Serve itself must only declare things: it must not read records or the cluster.
type Host struct {
	// Router takes the feature's operations. See [op.Handle].
	Router  *op.Router
	Cluster api.View
	// Store is for transactions across several records. It is nil on a sub.
	Store *store.Member
	// Hooks lets a feature take part in the master's own decisions, and APIHooks in the API's. A sub ignores both.
	Hooks    *master.Hooks
	APIHooks *api.Hooks
	// Now is the trusted clock.
	Now    func() time.Time
	Logger *slog.Logger
	// Backups makes the cluster's own backups, and Identity is this node's key and certificate.
	Backups  api.Backups
	Identity *pki.Identity
	// Blobs has the content of the images on this node.
	Blobs api.Blobs
	// DeriveKey returns a key for a purpose that all masters share: see [pki.CA.Derive]. It is nil on a sub.
	DeriveKey func(purpose string) ([]byte, error)
	// Node is the part of the features that works on this board.
	Node *Node
	// Uploads parses untrusted Compose files in a separate process. It may be nil.
	Uploads *deploy.Reader
	// AsParent returns this node's REST API for a user of the parent cluster. It is set once the master runs.
	AsParent func(user string) http.Handler
	// ReleaseKeys are the signing keys built into this binary, and Built is its commit time.
	ReleaseKeys []string
	Built       time.Time
	// Upgrading reports whether an upgrade is running, or a node is still installing a release. Package
	// upgrade sets it.
	Upgrading func() bool
	// InheritedRules returns the alert rules from the parent cluster. Package clusters sets it, and calls RulesChanged,
	// which package alerts sets.
	InheritedRules func() []alerting.Rule
	RulesChanged   func()
	// Forecast returns what the loss of each node would do, which must not be modified. Package forecast sets it. The
	// functions passed to Homes and Plan must not call it.
	Forecast func() (loss.Forecast, error)
	// DescribeData adds the disks and backups to the facts of a forecast, and ExpectedDisks returns the disks that an
	// app would have after its deploy. Package volume sets both.
	DescribeData  func(*loss.Cluster)
	ExpectedDisks func(workload.App) []loss.Disk
	// UnsyncedVolumes names the protected volumes that a node writes, and that it has not yet unmounted with all their
	// writes on the copies. Package volume sets it.
	UnsyncedVolumes func(node string) []string
	// Reauthenticate returns the principal of an earlier request with its present rights, or auth.ErrUnauthenticated if
	// its key or its user has been removed. Package users sets it.
	Reauthenticate func(context.Context, auth.Principal) (auth.Principal, error)
	// Operations belongs to package operation, whose function Of returns it.
	Operations any

	// These are nil on a sub.
	master    controlPlane
	apps      appManager
	appHooks  *apps.Hooks
	audit     auditLog
	addresses func() []workload.ClusterAddress

	streams api.Streams
	service *api.Service
}

// NewHost returns the Host of a node. m is nil on a sub, and otherwise must not be running yet.
func NewHost(s *api.Service, m *master.Master) *Host {
	h := &Host{
		Router:  s.Router,
		Cluster: api.ViewOf(s),
		Hooks:   &master.Hooks{},
		Now:     s.Now,
		Logger:  s.Logger,
		service: s,
	}
	h.Backups = s.Backups
	h.Blobs = s.Blobs
	h.streams = s.Streams
	h.APIHooks = &api.Hooks{}
	h.Upgrading = func() bool { return false }
	h.InheritedRules = func() []alerting.Rule { return nil }
	h.RulesChanged = func() {}
	h.Forecast = func() (loss.Forecast, error) { return loss.Forecast{}, nil }
	h.DescribeData = func(*loss.Cluster) {}
	h.ExpectedDisks = func(workload.App) []loss.Disk { return nil }
	h.UnsyncedVolumes = func(string) []string { return nil }
	h.Reauthenticate = func(_ context.Context, p auth.Principal) (auth.Principal, error) { return p, nil }
	if m != nil {
		h.master = m
		h.apps = m.Apps()
		h.appHooks = &m.Apps().Hooks
		h.audit = m.Audit()
		h.addresses = m.Apps().Addresses.Addresses
		h.Store = m.Store()
		h.Hooks = &m.Hooks
		h.APIHooks = &s.Hooks
	}
	return h
}

// Add adds a controller to the master. Most features need only Open and Reconcile.
func (h *Host) Add(c master.Controller) {
	if h.master != nil {
		h.master.Add(c)
	}
}

// Open returns the records of a kind, which every master mirrors in memory. It returns nil on a sub.
func Open[T any](h *Host, k records.Kind) *records.Set[T] {
	if h.master == nil {
		return nil
	}
	set, table := records.New[T](h.master.RecordOptions(), k)
	h.master.AddSet(k, set, table, set.Fence)
	return set
}

// OpenDirect is like Open for records that are always read from the store, such as credentials.
func OpenDirect[T any](h *Host, k records.Kind) *records.Direct[T] {
	if h.master == nil {
		return nil
	}
	return records.NewDirect[T](h.master.RecordOptions(), k)
}

// reconcilePause is the minimum interval between the steps of Reconcile, which coalesces bursts of changes.
const reconcilePause = 200 * time.Millisecond

// Reconcile calls step on the leader: when its term begins, after state of a kind in on or a record of inputs has
// changed, after Changed, and after the delay that step returned, unless that is 0. on and inputs must cover everything
// that step waits for. Its Writer adds the term to each write.
func (h *Host) Reconcile(
	step func(context.Context, records.Writer) (again time.Duration), on master.Change, inputs ...records.Input,
) {
	changed := make(chan struct{}, 1)
	h.Add(master.Controller{
		Wake: func() { wake.Up(changed) }, WakeOn: on | master.FeaturesChanged, Inputs: inputs,
		Lead: func(ctx context.Context, term store.Term) error {
			for h.master.Fresh(ctx) != nil { // a new leader's mirrors may lag
				if !wake.Sleep(ctx, time.Second) {
					return nil
				}
			}
			for loop.Wait(ctx, changed, step(ctx, records.Writer{Term: term})) && wake.Sleep(ctx, reconcilePause) {
			}
			return nil
		},
	})
}
