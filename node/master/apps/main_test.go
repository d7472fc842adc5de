package apps

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) {
	storetest.VerifyMain(m, goleak.IgnoreTopFunction("github.com/letsencrypt/pebble/v2/va.VAImpl.processTasks")) // it never ends
}

// cluster is the apps of one that this master leads, over a real store.
type cluster struct {
	*Manager
	t      testing.TB
	self   string // the master itself, which runs nothing yet
	leases *mirror.Table[string]
	term   chan store.Term
	// damaged: the cluster's configuration cannot be read.
	damaged atomic.Bool
	// unreported means that no node has reported in its session.
	unreported atomic.Bool
	// changes counts the calls of Options.OnApps.
	changes atomic.Int32

	mu    sync.Mutex
	skip  time.Duration // of the clock
	lines []string      // what the watchers received
	// attached and leased are what other parts know of the nodes.
	attached map[string]bool
	leased   map[string]time.Time
}

func newCluster(t testing.TB, edit ...func(*Options)) *cluster {
	t.Helper()
	return startCluster(t, true, edit...)
}

// startCluster with lead false runs no scheduler, so that a test can write the scheduler's records itself.
func startCluster(t testing.TB, lead bool, edit ...func(*Options)) *cluster {
	t.Helper()
	return startClusterOn(t, storetest.New(t), lead, edit...)
}

func startClusterOn(t testing.TB, s *store.Member, lead bool, edit ...func(*Options)) *cluster {
	t.Helper()
	c := &cluster{t: t, self: "n-main", term: make(chan store.Term, 1), attached: map[string]bool{}, leased: map[string]time.Time{}}
	logger := slog.New(slog.NewTextHandler(t.Output(), nil))
	ready := make(chan struct{})
	c.leases = mirror.New(s, logger, "leases", "lease", func(string, *string, *string) { c.Replan() })
	nodes := mirror.Nodes{Table: mirror.New(s, logger, "nodes", "node", func(string, *topology.Node, *topology.Node) { c.Replan() })}
	plans := mirror.New(s, logger, "plans", "plan", func(string, *workload.Plan, *workload.Plan) { c.Replan() })
	reports := mirror.New(s, logger, "reports", "report", func(string, *workload.Report, *workload.Report) { c.Replan() })
	var fresh *mirror.Freshness
	o := Options{
		Store: s, Config: func() (topology.Config, bool) { return topology.DefaultConfig(), !c.damaged.Load() }, Nodes: nodes, Plans: plans, Reports: reports, Leases: c.leases,
		Sessions: c, Fresh: func(ctx context.Context) error { return fresh.Pass(ctx) }, Ready: ready, Watchers: c, LogEvent: c.Log, Now: c.now, Logger: logger,
		Contested: func(string) bool { return false }, OnApps: func() { c.changes.Add(1) }, OnImages: func() {},
		Registries: func(r imageref.Ref) []string { return []string{r.Host()} },
	}
	o.SignHost = func(string) ([]byte, error) { return nil, errors.New("no authority") }
	for _, f := range edit {
		f(&o)
	}
	c.Manager = New(o)
	fresh = mirror.NewFreshness(s, append(c.Mirrors(), nodes, plans, reports, c.leases)...)
	runtest.Run(t, "the apps", func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		if mirror.Follow(ctx, g, append(c.Mirrors(), nodes, plans, reports, c.leases)...) {
			close(ready)
			g.Go(func() error { return c.Run(ctx) })
			g.Go(func() error {
				if !lead {
					return nil
				}
				return s.Lead(ctx, func(ctx context.Context, term store.Term) error {
					c.term <- term
					return c.Lead(ctx, term)
				})
			})
		}
		return g.Wait()
	})
	select {
	case <-ready:
	case <-time.After(runtest.Patience):
		t.Fatalf("the store is not read after %s", runtest.Patience)
	}
	c.add(topology.Node{ID: c.self, Name: "main", Role: topology.RoleMaster, Status: topology.StatusInitializing})
	return c
}

// leading is the leader's term, with a scheduler that knows nothing yet.
func (c *cluster) leading() *leaderTerm {
	c.t.Helper()
	select {
	case term := <-c.term:
		c.term <- term
		return &leaderTerm{m: c.Manager, term: term, scheduler: newScheduler(c.Manager)}
	case <-time.After(runtest.Patience):
		c.t.Fatalf("no leader after %s", runtest.Patience)
		return nil
	}
}

func (c *cluster) add(n topology.Node) {
	c.t.Helper()
	putRow(c.t, c.opts.Nodes.Table, n.ID, n)
}

// putRow writes a row and waits until the mirror has it.
func putRow[T any](t testing.TB, table *mirror.Table[T], key string, value T) {
	t.Helper()
	revision, _, err := table.Collection.Put(t.Context(), key, value)
	runtest.OK(t, err)
	runtest.OK(t, table.Wait(t.Context(), revision))
}

func (c *cluster) mustPutApp(app workload.App) {
	c.t.Helper()
	_, _, err := c.PutApp(c.t.Context(), app, Change{By: "admin", Reason: "deploy"})
	runtest.OK(c.t, err)
}

func (c *cluster) mustPutImage(i workload.Image) {
	c.t.Helper()
	_, _, err := c.PutImage(c.t.Context(), i)
	runtest.OK(c.t, err)
}

func (c *cluster) mustPutFile(kind workload.FileKind, name, content string) {
	c.t.Helper()
	_, _, err := c.PutFile(c.t.Context(), kind, name, []byte(content), "admin")
	runtest.OK(c.t, err)
}

// change edits a node's record.
func (c *cluster) change(id string, edit func(*topology.Node)) {
	c.t.Helper()
	revision, _, err := c.opts.Nodes.Collection.Modify(c.t.Context(), id, func(n *topology.Node) error {
		edit(n)
		return nil
	})
	runtest.OK(c.t, err)
	runtest.OK(c.t, c.opts.Nodes.Wait(c.t.Context(), revision))
}

// ready adds a node that is Ready, attached and has reported.
func (c *cluster) ready(name string) topology.Node {
	c.t.Helper()
	n := topology.Node{ID: "n-" + name, Name: name, Role: topology.RoleSub, Status: topology.StatusReady}
	c.attach(n)
	putRow(c.t, c.opts.Reports, n.ID, workload.Report{Node: n.ID, Complete: true})
	c.add(n)
	return n
}

// attach gives a node a session and a lease.
func (c *cluster) attach(n topology.Node) {
	c.t.Helper()
	putRow(c.t, c.leases, n.ID, c.self)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attached[n.ID], c.leased[n.ID] = true, time.Now()
}

// advance sets the masters' clock forward.
func (c *cluster) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skip += d
}

func (c *cluster) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Add(c.skip)
}

// Publish is a watcher's, as Log.
func (c *cluster) Publish(string, string, any) {}

func (c *cluster) Log(e workload.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines = append(c.lines, e.Kind+" "+e.Node+" "+e.Message)
}

func (c *cluster) receivedEvent(part string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Contains(strings.Join(c.lines, "\n"), part)
}

// CheckConnection is of Sessions, as what follows.
func (c *cluster) CheckConnection(_ context.Context, _, node string) error {
	if !c.Attached(node) {
		return topology.ErrUnknownNode
	}
	return nil
}

func (c *cluster) Attached(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attached[node]
}

func (c *cluster) Reported(string) bool { return !c.unreported.Load() }

func (c *cluster) ConfirmReported(_ context.Context, node string) bool { return c.Reported(node) }

func (c *cluster) Leased(node string) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leased[node]
}

func (c *cluster) LeaseTTL() time.Duration { return 31 * time.Second }

func (c *cluster) Applied(node string) int64 {
	plan, _ := c.opts.Plans.Get(node)
	return plan.Revision
}

func (c *cluster) Restarting(string) (restarting, attached bool) { return false, false }

func (c *cluster) LastHeard(topology.Node) *time.Time { return nil }
