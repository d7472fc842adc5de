package clusters

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Parents is a client for the masters of a parent cluster.
type Parents interface {
	// Register registers this cluster as a child with the given master (host:port). It also returns the parent's CA,
	// which the token pins.
	Register(ctx context.Context, master string, token auth.Token, r workload.ClusterRegistration) (a workload.ClusterAdmission, ca []byte, err error)
	// Open opens the connection over which the parent sends requests to the cluster id, and returns the parent's
	// current masters. It returns ErrRefused if the cluster is not registered with the parent.
	Open(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) (conn net.Conn, masters []string, err error)
	// Leave notifies the parent that this cluster is no longer its child.
	Leave(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) error
}

// Local is the interface that this cluster exposes to its parent.
type Local interface {
	// API returns a handler that serves requests on behalf of a user of the parent.
	API(user string) http.Handler
	// Apply deploys or removes an app for the parent with the given ID. It does not change an app that was stopped or
	// deployed locally.
	Apply(ctx context.Context, parent string, a workload.ClusterApp) error
}

// ErrRefused means that the parent has removed this cluster or never registered it.
var ErrRefused = errors.New("this cluster is no longer registered with its parent: run `piccolo cluster detach`, then join again")

// Options configures a Manager. All fields are required.
type Options struct {
	Store *store.Member
	// Cluster returns this cluster's record, or false if it is unreadable.
	Cluster func() (topology.ClusterTopology, bool)
	Masters func() []topology.Node
	// Fresh blocks until the mirrors reflect all earlier writes.
	Fresh func(context.Context) error
	// Epoch is the store's epoch number.
	Epoch   uint64
	Tokens  *store.Collection[auth.JoinRecord]
	Summary func() workload.ClusterSummary
	Parents Parents
	// Changed is called when the parent, the set of children or their connection state changes. It must not block.
	Changed func()
	// LogEvent records an event in the cluster's log and history.
	LogEvent func(workload.Event)
	Now      func() time.Time
	Logger   *slog.Logger
}

// child is the stored record of a child cluster, keyed by its ID.
type child struct {
	Name string `json:"name"`
	// Credential is the hash of the secret that the child authenticates with.
	Credential string            `json:"credential"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Epoch is the epoch in which the child last joined or was labeled.
	Epoch    uint64    `json:"epoch"`
	JoinedAt time.Time `json:"joined_at"`
	// HeardAt is the time of the last recorded contact, and Summary the child's summary at that time.
	HeardAt time.Time               `json:"heard_at,omitzero"`
	Summary workload.ClusterSummary `json:"summary,omitzero"`
}

// parent is the stored record of this cluster's parent.
type parent struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// As is this cluster's name on the parent.
	As string `json:"as"`
	// CA is the parent's CA in PEM. Masters are its masters as host:port, starting with the one the user specified.
	CA      []byte   `json:"ca"`
	Masters []string `json:"masters"`
	// Secret authenticates this cluster to the parent. It grants no permissions there.
	Secret   string    `json:"secret"`
	JoinedAt time.Time `json:"joined_at"`
	// Apps holds the applied revision of each app from the parent, by app name.
	Apps map[string]workload.ClusterRevision `json:"apps,omitempty"`
}

// parentKey is the key of the only record in the parent collection.
const parentKey = "parent"

// Manager manages this cluster's parent and children. It is safe for concurrent use.
type Manager struct {
	opts     Options
	children *mirror.Table[child]
	parent   *mirror.Table[parent]
	// apps are the apps deployed to children.
	apps *mirror.Table[workload.ClusterApp]
	// news signals that the summary may have changed, and moved that the parent has changed or was removed.
	news, moved chan struct{}

	mu    sync.Mutex
	local Local
	// sessions holds the children's sessions by ID. It is nil unless this master is the leader.
	sessions map[string]*session
	// given holds the latest attempt to send each app, keyed by child ID and app name.
	given map[[2]string]attempt
	link  link
}

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	m := &Manager{opts: o, news: make(chan struct{}, 1), moved: make(chan struct{}, 1)}
	m.children = mirror.New(o.Store, o.Logger, "clusters", "cluster-child", m.childChanged)
	m.parent = mirror.New(o.Store, o.Logger, "parent", "cluster-parent", func(_ string, old, new *parent) {
		m.Wake()
		if old == nil || new == nil || old.Secret != new.Secret { // otherwise only the masters or apps changed
			wake.Up(m.moved)
			o.Changed()
		}
	})
	m.apps = mirror.New(o.Store, o.Logger, "clusterapps", "cluster-app", m.appChanged)
	return m
}

// Mirrors returns the mirrors that the caller must keep in sync.
func (m *Manager) Mirrors() []mirror.Any { return []mirror.Any{m.children, m.parent, m.apps} }

// Serve sets the handler for the parent's requests. It must be called before Lead.
func (m *Manager) Serve(local Local) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.local = local
}

// Wake schedules an updated summary for the parent.
func (m *Manager) Wake() { wake.Up(m.news) }

// ParentID returns the parent's ID, or "" if there is no parent.
func (m *Manager) ParentID() string {
	p, _ := m.parent.Get(parentKey)
	return p.Value.ID
}

// Names returns the names of the parent ("" if there is none) and of the children.
func (m *Manager) Names() (parent string, children []string) {
	p, _ := m.parent.Get(parentKey)
	for _, c := range m.children.Values() {
		children = append(children, c.Name)
	}
	return p.Value.Name, children
}

// Lead accepts sessions from children and maintains the session with the parent until the term ends.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	m.mu.Lock()
	m.sessions, m.given = map[string]*session{}, map[[2]string]attempt{}
	m.mu.Unlock()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.keepParent(ctx) })
	g.Go(func() error {
		<-ctx.Done()
		m.endSessions()
		return nil
	})
	return g.Wait()
}
