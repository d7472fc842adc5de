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

// Parents is the way to another cluster's masters.
type Parents interface {
	// Register asks one of them, as host:port, to be the parent. It also returns the parent's CA, which the token pins.
	Register(ctx context.Context, master string, token auth.Token, r workload.ClusterRegistration) (a workload.ClusterAdmission, ca []byte, err error)
	// Open makes the connection over which the parent asks this cluster, by its id, and tells which masters the
	// parent has now. ErrRefused: the parent does not have this cluster.
	Open(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) (conn net.Conn, masters []string, err error)
	// Leave tells the parent that this cluster is no child of it any more.
	Leave(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) error
}

// Local is this cluster, as its parent's people may use it.
type Local interface {
	// API answers as to a user there.
	API(user string) http.Handler
	// Obey runs an app of the parent, which has this id, or removes it. It changes nothing of one that is stopped here, or
	// is this cluster's own.
	Obey(ctx context.Context, parent string, a workload.ClusterApp) error
}

// ErrRefused: the parent has removed this cluster, or has never had it.
var ErrRefused = errors.New("the parent does not know this cluster any more: `piccolo cluster detach`, then join it again")

// Options of a Manager. All fields are needed.
type Options struct {
	Store *store.Member
	// Cluster is the record of this one, false where it cannot be read.
	Cluster func() (topology.ClusterTopology, bool)
	Masters func() []topology.Node
	// Fresh returns when the mirrors hold all that was written before.
	Fresh func(context.Context) error
	// Epoch is the number of the one that the store is of.
	Epoch uint64
	// Tokens are the join tokens.
	Tokens  *store.Collection[auth.JoinRecord]
	Summary func() workload.ClusterSummary
	Parents Parents
	// Changed is told that the cluster has another parent, or other children. It must not block.
	Changed func()
	// Tell adds a line to the cluster's log and its history.
	Tell   func(kind, node, message string)
	Now    func() time.Time
	Logger *slog.Logger
}

// child is the record of a cluster of which this one is the parent, by its id.
type child struct {
	Name string `json:"name"`
	// Credential is the hash of the secret with which the cluster calls.
	Credential string            `json:"credential"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Epoch in which it has joined, or was given labels, last.
	Epoch    uint64    `json:"epoch"`
	JoinedAt time.Time `json:"joined_at"`
	// HeardAt is the end of its last session, and Summary what it had told then.
	HeardAt time.Time               `json:"heard_at,omitzero"`
	Summary workload.ClusterSummary `json:"summary,omitzero"`
}

// parent is the one record of the cluster that is this one's parent.
type parent struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// As is what the parent calls this cluster.
	As string `json:"as"`
	// CA of the parent in PEM, and its Masters as host:port, the one that a person named first.
	CA      []byte   `json:"ca"`
	Masters []string `json:"masters"`
	// Secret with which this cluster calls. It lets nobody do anything at the parent.
	Secret   string    `json:"secret"`
	JoinedAt time.Time `json:"joined_at"`
	// Apps that the parent has given to this cluster, by name.
	Apps map[string]workload.ClusterRevision `json:"apps,omitempty"`
}

// parentKey is the key of the one record under parent.
const parentKey = "parent"

// Manager keeps this cluster's parent and children. Its exported methods may be called by many goroutines at
// once.
type Manager struct {
	opts     Options
	children *mirror.Table[child]
	parent   *mirror.Table[parent]
	// apps are those that children are to run.
	apps *mirror.Table[workload.ClusterApp]
	// news: the summary may be another one. moved: there is another parent, or none.
	news, moved chan struct{}

	mu    sync.Mutex
	local Local
	// sessions of the children, by id, while this master leads; else nil.
	sessions map[string]*session
	// given is how the newest revisions of apps were taken, by the child's id and the app's name.
	given map[[2]string]attempt
	// link is how this leader stands with the parent.
	link link
}

// New starts nothing.
func New(o Options) *Manager {
	m := &Manager{opts: o, news: make(chan struct{}, 1), moved: make(chan struct{}, 1)}
	m.children = mirror.New(o.Store, o.Logger, "clusters", "cluster-child", m.childChanged)
	m.parent = mirror.New(o.Store, o.Logger, "parent", "cluster-parent", func(_ string, old, new *parent) {
		m.Wake()
		if old == nil || new == nil || old.Secret != new.Secret { // else only its masters or apps are others
			wake.Up(m.moved)
			o.Changed()
		}
	})
	m.apps = mirror.New(o.Store, o.Logger, "clusterapps", "cluster-app", m.appChanged)
	return m
}

// Mirrors are what this master has to follow for it.
func (m *Manager) Mirrors() []mirror.Any { return []mirror.Any{m.children, m.parent, m.apps} }

// Serve tells what answers the parent. It comes before the first Lead.
func (m *Manager) Serve(local Local) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.local = local
}

// Wake has the parent told what is new.
func (m *Manager) Wake() { wake.Up(m.news) }

// ParentID is that of the parent, empty for none.
func (m *Manager) ParentID() string {
	p, _ := m.parent.Get(parentKey)
	return p.Value.ID
}

// Names are those of the parent, empty for none, and of the children.
func (m *Manager) Names() (parent string, children []string) {
	if p, ok := m.parent.Get(parentKey); ok {
		parent = p.Value.Name
	}
	for _, c := range m.children.Values() {
		children = append(children, c.Name)
	}
	return parent, children
}

// Lead takes the children's sessions, and keeps the one with the parent, until the term ends.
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
