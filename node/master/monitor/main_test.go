package monitor

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { storetest.VerifyMain(m) }

// cluster is one whose nodes this master judges, over a real store. It is also the
// mesh, and what the rest of the control plane would say.
type cluster struct {
	*Manager
	t      testing.TB
	store  *store.Member
	leases *mirror.Table[string]
	ttl    time.Duration // of a lease

	mu      sync.Mutex
	lost    map[string]error
	asked   map[string]int
	outside map[string]bool // of the mesh
	strange map[string]bool // another node answers at its address
	// silentSession nodes have a session that delivers no messages.
	silentSession map[string]bool
	broken        []gossip.Link
	attached      map[string]bool
	alerts        map[string]bool
	tunnels       map[string]string // addresses on the cluster's network
}

func newCluster(t testing.TB, ttl time.Duration) *cluster {
	t.Helper()
	c := &cluster{t: t, store: storetest.New(t), ttl: ttl, lost: map[string]error{}, asked: map[string]int{}, outside: map[string]bool{}, silentSession: map[string]bool{}, strange: map[string]bool{}, attached: map[string]bool{}, alerts: map[string]bool{}, tunnels: map[string]string{}}
	logger := slog.New(slog.NewTextHandler(t.Output(), nil))
	c.leases = mirror.New(c.store, logger, "leases", "lease", func(id string, _, now *string) {
		if now == nil {
			c.Suspect(id, "lease")
		}
	})
	nodes := mirror.Nodes{Table: mirror.New(c.store, logger, "nodes", "node", func(_ string, _, n *topology.Node) {
		if n != nil {
			c.Changed(*n)
		}
	})}
	c.Manager = New(Options{
		Self: "n-main", Nodes: nodes, Leases: c.leases, Prober: c, Sessions: c, Cluster: c, Publish: func(string) {}, Now: time.Now, Logger: logger,
	})
	runtest.Run(t, "the monitor", func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		if mirror.Follow(ctx, g, nodes, c.leases) {
			c.Begin()
			g.Go(func() error { return c.Run(ctx) })
			g.Go(func() error { return c.store.Lead(ctx, c.Lead) })
		}
		return g.Wait()
	})
	c.leads()
	c.add(topology.Node{ID: c.opts.Self, Name: "main", Role: topology.RoleMaster, Status: topology.StatusReady})
	return c
}

// leads waits until this master leads.
func (c *cluster) leads() *leaderTerm {
	c.t.Helper()
	runtest.Eventually(c.t, "this master leads", func() string {
		if c.term.Load() == nil {
			return "it does not"
		}
		return ""
	})
	return c.term.Load()
}

func (c *cluster) add(n topology.Node) {
	c.t.Helper()
	n.IP, n.GossipPort = "10.0.0.2", 7946
	revision, err := c.opts.Nodes.Collection.Create(c.t.Context(), n.ID, n)
	if err := errors.Join(err, c.opts.Nodes.Wait(c.t.Context(), revision)); err != nil {
		c.t.Fatal(err)
	}
}

// ready adds a node that is Ready, attached and holds a lease.
func (c *cluster) ready(name string) (id string) {
	c.t.Helper()
	id = "n-" + name
	c.mu.Lock()
	c.attached[id] = true
	c.mu.Unlock()
	revision, err := c.leases.Collection.Create(c.t.Context(), id, c.opts.Self)
	if err := errors.Join(err, c.leases.Wait(c.t.Context(), revision)); err != nil {
		c.t.Fatal(err)
	}
	c.add(topology.Node{ID: id, Name: name, Role: topology.RoleSub, Status: topology.StatusReady})
	return id
}

// loseLease ends a node's session and lease.
func (c *cluster) loseLease(id string) {
	c.t.Helper()
	c.mu.Lock()
	c.attached[id] = false
	c.mu.Unlock()
	if err := c.leases.Collection.Delete(c.t.Context(), id, store.AnyRevision); err != nil {
		c.t.Fatal(err)
	}
	runtest.Eventually(c.t, "the lease's end", func() string {
		if c.leases.Has(id) {
			return "it is there"
		}
		return ""
	})
}

func (c *cluster) node(id string) topology.Node {
	n, _ := c.opts.Nodes.Get(id)
	return n.Value
}

// waitStatus waits until a node is in a state for these reasons.
func (c *cluster) waitStatus(id string, status topology.NodeStatus, reasons ...topology.Reason) {
	c.t.Helper()
	want := string(status) + " " + topology.Reasons{}.With(reasons...).String()
	runtest.Eventually(c.t, "state of node "+id, func() string {
		n := c.node(id)
		if got := string(n.Status) + " " + n.Reasons.String(); got != want {
			return "it is " + got + ", not " + want
		}
		return ""
	})
}

// revision of the whole store: it grows with every write.
func (c *cluster) revision() int64 {
	c.t.Helper()
	newest, err := c.store.Revision(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	for _, n := range c.opts.Nodes.All() { // etcd notifies its watchers of a write a moment before it counts it
		newest = max(newest, n.Revision)
	}
	return newest
}

// lose makes the mesh answer with err about a node; nil: it is there.
func (c *cluster) lose(id string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost[id] = err
}

// cut makes these links broken.
func (c *cluster) cut(links ...gossip.Link) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.broken = links
}

func (c *cluster) questions(id string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asked[id]
}

// alerted reports whether any alert is active.
func (c *cluster) alerted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.alerts) > 0
}

// Reach is of the mesh, as PingOnce and Links.
func (c *cluster) Reach(ctx context.Context, id string, at netip.AddrPort) error {
	c.mu.Lock()
	c.asked[id]++
	c.mu.Unlock()
	return c.PingOnce(ctx, id, at)
}

func (c *cluster) PingOnce(_ context.Context, id string, at netip.AddrPort) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.Addr().String() == c.tunnels[id] {
		return nil
	}
	return c.lost[id]
}

func (c *cluster) Lives(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.outside[id]
}

func (c *cluster) Links() []gossip.Link {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.broken
}

// Attached is of the sessions, as Answers and Lose.
func (c *cluster) Attached(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attached[id]
}

func (c *cluster) Answers(_ context.Context, id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attached[id] && !c.silentSession[id] && (c.strange[id] || !errors.Is(c.lost[id], gossip.ErrRefused))
}

func (c *cluster) ForgetPresence(string) map[string]bool { return nil }

// Facts is of the control plane, as what follows.
func (c *cluster) Facts(topology.Node) topology.Facts {
	return topology.Facts{Reported: true, Configured: true}
}

func (c *cluster) ChangeNode(ctx context.Context, id string, change func(*topology.Node) error, opts ...store.WriteOption) (topology.Node, error) {
	revision, _, err := c.opts.Nodes.Collection.Modify(ctx, id, change, opts...)
	if err != nil {
		return topology.Node{}, err
	}
	return c.node(id), c.opts.Nodes.Wait(ctx, revision)
}

func (c *cluster) End(ctx context.Context, n topology.Node, _ store.Op) error {
	return c.opts.Nodes.Collection.Delete(ctx, n.ID, store.AnyRevision)
}

func (c *cluster) MayReturn(string) bool { return true }

func (c *cluster) TunnelIP(id string) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tunnels[id], c.tunnels[id] != ""
}

func (c *cluster) Here(id string) bool { return c.Attached(id) }

func (c *cluster) LeaseTTL() time.Duration { return c.ttl }

func (c *cluster) Raise(_ context.Context, a workload.Alert) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alerts[a.Kind+a.Node] = true
	return true
}

func (c *cluster) Clear(_ context.Context, kind, node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.alerts, kind+node)
	return true
}
