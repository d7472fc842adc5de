package history

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { storetest.VerifyMain(m) }

// cluster is the history of one that this master leads, over a real store.
type cluster struct {
	*History
	t    testing.TB
	stop func()

	mu    sync.Mutex
	lines []string // what the watchers received
}

func newCluster(t testing.TB) *cluster {
	t.Helper()
	c := &cluster{t: t}
	c.start(storetest.New(t))
	return c
}

// start makes a master over a store and waits until it has read it.
func (c *cluster) start(s *store.Member) {
	c.t.Helper()
	logger := slog.New(slog.NewTextHandler(c.t.Output(), nil))
	var h *History
	nodes := mirror.Nodes{Table: mirror.New(s, logger, "nodes", "node", func(string, *topology.Node, *topology.Node) { h.Wake() })}
	ready := make(chan struct{})
	h = New(Options{
		Store: s, Nodes: nodes, Watchers: c, Audit: NewAudit(s, time.Now, logger), Linger: time.Hour, Now: time.Now, Logger: logger, // tests count writes
		Leading: func() (store.Op, bool) { return nodes.Collection.OpCheck("nobody", 0), true },
		Ready:   ready,
	})
	c.History = h
	c.stop = runtest.Run(c.t, "the history", func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		if mirror.Follow(ctx, g, nodes, h.Mirror()) {
			close(ready)
			g.Go(func() error { return h.opts.Audit.Run(ctx) })
			g.Go(func() error { return h.Run(ctx) })
		}
		return g.Wait()
	})
	select {
	case <-ready:
	case <-time.After(runtest.Patience):
		c.t.Fatalf("the store is not read after %s", runtest.Patience)
	}
}

// restart ends the master and starts another over the same store.
func (c *cluster) restart() {
	c.t.Helper()
	c.stop()
	c.start(c.opts.Store)
}

// Past is a watcher's.
func (c *cluster) Past(node string, e workload.Past, late bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	line := fmt.Sprintf("%s %s %d %s", e.Topic, node, e.Sequence, e.Message)
	if late {
		line += " (late)"
	}
	c.lines = append(c.lines, line)
}

func (c *cluster) receivedEvent(part string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Contains(strings.Join(c.lines, "\n"), part)
}

// revision of the whole store: it grows with every write.
func (c *cluster) revision() int64 {
	c.t.Helper()
	newest, err := c.opts.Store.Revision(c.t.Context())
	runtest.OK(c.t, err)
	return newest
}

// board is a node of the cluster.
type board struct {
	c *cluster
	n topology.Node
}

// join adds a node and waits until it is known.
func (c *cluster) join(name string) board {
	c.t.Helper()
	b := board{c, topology.Node{ID: "n-" + name, Name: name}}
	revision, err := c.opts.Nodes.Collection.Create(c.t.Context(), b.n.ID, b.n)
	runtest.OK(c.t, err)
	runtest.OK(c.t, c.opts.Nodes.Wait(c.t.Context(), revision))
	return b
}

func (b board) send(log string, live bool, entries ...workload.Past) workload.HistoryReply {
	b.c.t.Helper()
	reply, err := b.c.Keep(b.c.t.Context(), b.n, workload.History{Node: b.n.ID, Log: log, Live: live, Entries: entries})
	runtest.OK(b.c.t, err)
	return reply
}
