package history

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// clusterPast is the pseudo node ID under which the leader's events are stored.
	clusterPast = "cluster"
	// historyLinger is how long live events are buffered, because each put writes 35–40 KB to every master's flash
	// regardless of its size. Puts are also limited to a burst of historyBurst, then one per historyEvery.
	historyLinger = 2 * time.Second
	historyBurst  = 30
	historyEvery  = time.Minute
	// auditBurst and auditEvery rate-limit the audit entries from one node.
	auditBurst = 100
	auditEvery = 10 * time.Minute
	// historyWait is the maximum number of bytes buffered per node.
	historyWait = 256 << 10
	// historyTurns limits concurrent backlog writes, so that many nodes reconnecting at once do not overload the
	// leader.
	historyTurns = 2
	// historyAgain is the retry delay after a failed write.
	historyAgain = 5 * time.Second
	// historyDrain limits the time spent flushing buffered entries at shutdown.
	historyDrain = time.Second
)

// Watchers publishes events to API clients.
type Watchers interface {
	// Past publishes a node's history entry. late means that the event occurred before the node attached.
	Past(node string, e workload.Past, late bool)
}

// Options configures a History. Fields without a stated default are required.
type Options struct {
	Store *store.Member
	// Nodes are the cluster's members. History is stored only for them.
	Nodes mirror.Nodes
	// Leading returns the fence of this master's term, or false if it is not the leader.
	Leading func() (fence store.Op, ok bool)
	// Ready is closed once all mirrors have completed their initial sync.
	Ready    <-chan struct{}
	Watchers Watchers
	// Audit receives the operations that were performed locally on a node.
	Audit *Audit
	// Linger is how long events are buffered before they are written. The default is 2 s.
	Linger time.Duration
	Now    func() time.Time
	Logger *slog.Logger
}

// History stores node and cluster events.
type History struct {
	opts    Options
	batches *store.Collection[pastBatch]
	cursors *mirror.Table[pastCursor]
	// important holds the entries that outlive a node's batches. kept is historyKept, except in tests.
	important *store.Collection[pastBatch]
	kept      int
	// turns is a semaphore for backlog writes. writing is held during each commit.
	turns   chan struct{}
	writing sync.Mutex
	closing bool   // guarded by writing
	run     string // random ID of this run
	wake    chan struct{}
	pace    *rate.Limiter

	mu    sync.Mutex
	nodes map[string]*pastNode
	// news holds the nodes whose history other masters have written.
	news map[string]bool
	// auditing holds the audit rate limiter of each node.
	auditing map[string]*rate.Limiter
}

// pastNode is this master's buffered history for one node.
type pastNode struct {
	log string
	// received is the latest sequence number received, and published the latest one sent to local watchers.
	received, published uint64
	pending             []workload.Past
	bytes               int
	// uncertain is the stored sequence number before a failed write that may still have been committed, or nil.
	uncertain *uint64
}

// New returns a History. It starts no goroutines.
func New(o Options) *History {
	o.Linger = cmp.Or(o.Linger, historyLinger)
	h := &History{
		opts:      o,
		run:       rand.Text(),
		batches:   store.NewCollection[pastBatch](o.Store, "history", "history"),
		turns:     make(chan struct{}, historyTurns),
		important: store.NewCollection[pastBatch](o.Store, "history-important", "history"),
		kept:      historyKept,
		wake:      make(chan struct{}, 1),
		pace:      rate.NewLimiter(rate.Every(historyEvery), historyBurst),
		nodes:     map[string]*pastNode{},
		news:      map[string]bool{},
		auditing:  map[string]*rate.Limiter{},
	}
	h.cursors = mirror.New(o.Store, o.Logger, "cursors", "cursor", h.moved)
	return h
}

// Mirror returns the mirror that the caller must keep in sync.
func (h *History) Mirror() mirror.Any { return h.cursors }

// Wake schedules a check for the history of removed nodes.
func (h *History) Wake() { wake.Up(h.wake) }

// of returns the buffer for a node's log, creating it if needed. The caller must hold mu.
func (h *History) of(id, log string) *pastNode {
	n := h.nodes[id]
	if n == nil || n.log != log {
		n = &pastNode{log: log}
		h.nodes[id] = n
	}
	return n
}

// Keep accepts history entries from a node and publishes them to watchers immediately. Live entries are buffered; a
// backlog is written to the store before Keep returns.
func (h *History) Keep(ctx context.Context, n topology.Node, in workload.History) (workload.HistoryReply, error) {
	if err := tidyHistory(&in); err != nil {
		return workload.HistoryReply{}, fmt.Errorf("history of node %s: %w", n.Name, err)
	}
	if len(in.Entries) == 0 {
		return h.resume(ctx, in)
	}
	full := h.receive(n, in)
	if in.Live && !full {
		return h.reply(in.Node, in.Log), nil
	}
	select {
	case h.turns <- struct{}{}:
		defer func() { <-h.turns }()
	case <-ctx.Done():
		return workload.HistoryReply{}, ctx.Err()
	}
	if err := h.commit(ctx, in.Node); err != nil {
		return workload.HistoryReply{}, fmt.Errorf("store history of node %s: %w", n.Name, err)
	}
	return h.reply(in.Node, in.Log), nil
}

// resume returns the position from which a node should continue sending, based on a quorum read.
func (h *History) resume(ctx context.Context, in workload.History) (workload.HistoryReply, error) {
	c, _, err := h.cursor(ctx, in.Node)
	if err != nil {
		return workload.HistoryReply{}, err
	}
	at := c.Value.of(in.Log)
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.of(in.Node, in.Log)
	n.received = max(n.received, at)
	r := workload.HistoryReply{Received: n.received, Acknowledged: at}
	if c.Value.Log == in.Log {
		r.Boots = c.Value.Boots
	}
	stored := func(e workload.Past) bool { return e.Sequence <= at }
	r.Boots = workload.AddBoots(r.Boots, slices.DeleteFunc(slices.Clone(n.pending), stored))
	return r, nil
}

func (h *History) reply(id, log string) workload.HistoryReply {
	c, _ := h.cursors.Get(id)
	at := c.Value.of(log)
	h.mu.Lock()
	defer h.mu.Unlock()
	return workload.HistoryReply{Received: max(h.of(id, log).received, at), Acknowledged: at}
}

// Heard returns how much of a node's history has been received and stored, for the heartbeat reply.
func (h *History) Heard(id string) workload.HistoryReply {
	h.mu.Lock()
	n := h.nodes[id]
	h.mu.Unlock()
	if n == nil {
		return workload.HistoryReply{}
	}
	return h.reply(id, n.log)
}

// receive buffers new entries and publishes them to watchers. full means that the buffer must be flushed.
func (h *History) receive(n topology.Node, in workload.History) (full bool) {
	c, _ := h.cursors.Get(in.Node)
	h.mu.Lock()
	p := h.of(in.Node, in.Log)
	p.received = max(p.received, c.Value.of(in.Log))
	var fresh []workload.Past
	for _, e := range in.Entries {
		if e.Sequence > p.received && p.bytes <= historyWait {
			fresh = append(fresh, e)
			p.received = e.Sequence
			p.bytes += sizeOf(e)
		}
	}
	p.pending = append(p.pending, fresh...)
	full = p.bytes > historyWait/4
	unpublished := fresh
	for len(unpublished) > 0 && unpublished[0].Sequence <= p.published {
		unpublished = unpublished[1:]
	}
	p.published = max(p.published, p.received)
	h.mu.Unlock()
	h.publish(n.Name, unpublished, !in.Live)
	wake.Up(h.wake)
	return full
}

// publish sends entries to watchers. late means that they predate the node's session.
func (h *History) publish(name string, entries []workload.Past, late bool) {
	for _, e := range entries {
		h.opts.Watchers.Past(name, e, late)
	}
}

// LogEvent records a cluster event if this master is the leader.
func (h *History) LogEvent(event workload.Event) {
	if _, leads := h.opts.Leading(); !leads {
		return
	}
	h.mu.Lock()
	p := h.of(clusterPast, clusterPast)
	if len(p.pending) < 1000 { // a longer queue means that the store is failing
		e := workload.Past{
			At:       h.opts.Now().Round(0).UTC(),
			Trusted:  true,
			Kind:     workload.PastEvent,
			Topic:    event.Kind,
			Severity: event.Level(),
			Message:  validate.Message(event.Message),
			Data:     event.Data(),
		}
		e.Data["node"] = event.Node
		p.pending = append(p.pending, e)
		p.bytes += sizeOf(e)
	}
	h.mu.Unlock()
	wake.Up(h.wake)
}

// Run flushes buffered entries and publishes those written by other masters until ctx is done.
func (h *History) Run(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-h.wake:
		case <-due:
			due = nil
			if err := h.commit(ctx, h.waiting()...); err != nil && ctx.Err() == nil {
				h.opts.Logger.Debug("cannot store history, retrying", "error", err)
				due = time.After(historyAgain)
			}
		case <-ctx.Done():
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyDrain)
			defer cancel()
			h.writing.Lock()
			h.closing = true
			h.writing.Unlock()
			if err := h.commit(ctx, h.waiting()...); err != nil {
				h.opts.Logger.Debug("cannot flush history; nodes will resend their entries", "error", err)
			}
			return nil
		}
		h.readNews(ctx)
		if fence, leads := h.opts.Leading(); leads {
			h.forget(ctx, fence)
		}
		if due == nil && len(h.waiting()) > 0 {
			due = time.After(max(h.opts.Linger, h.pace.Reserve().Delay()))
		}
	}
}

// waiting returns the IDs of the nodes that have buffered entries.
func (h *History) waiting() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []string
	for id, n := range h.nodes {
		if len(n.pending) > 0 {
			out = append(out, id)
		}
	}
	return out
}

// moved is called when any master changes a cursor.
func (h *History) moved(id string, _, c *pastCursor) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c == nil {
		delete(h.nodes, id)
		return
	}
	n := h.of(id, c.Log)
	if !mirror.Closed(h.opts.Ready) { // initial sync, not new entries
		n.published = c.Sequence
	}
	if id != clusterPast && c.Sequence > n.published {
		h.news[id] = true
		wake.Up(h.wake)
	}
}

// readNews publishes the entries that other masters wrote to local watchers.
func (h *History) readNews(ctx context.Context) {
	h.mu.Lock()
	news := h.news
	h.news = map[string]bool{}
	h.mu.Unlock()
	for id := range news {
		n, known := h.opts.Nodes.Get(id)
		if !known {
			continue
		}
		// A watch event arrives slightly before the write is readable on this member. A quorum read waits for the
		// write.
		c, ok, err := h.cursor(ctx, id)
		if err != nil {
			h.opts.Logger.Debug("cannot read node history cursor, retrying", "node", n.Value.Name, "error", err)
			h.mu.Lock()
			h.news[id] = true
			h.mu.Unlock()
			time.AfterFunc(historyAgain, h.Wake)
		}
		if !ok {
			continue
		}
		h.mu.Lock()
		p := h.of(id, c.Value.Log)
		after := p.published
		p.published = max(p.published, c.Value.Sequence)
		h.mu.Unlock()
		entries, err := h.present(ctx, c, after)
		if err != nil {
			h.opts.Logger.Debug("cannot read node history for watchers", "node", n.Value.Name, "error", err)
		}
		h.publish(n.Value.Name, entries, false)
	}
}

// audits returns the limiter that keeps one node from flooding the size-limited audit log. Excess entries remain in the
// node's own history.
func (h *History) audits(id string) *rate.Limiter {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.auditing[id]
	if l == nil {
		l = rate.NewLimiter(rate.Every(auditEvery), auditBurst)
		h.auditing[id] = l
	}
	return l
}

// recordAudit copies a node's local audit entries to the cluster's audit log.
func (h *History) recordAudit(id string, entries []workload.Past) {
	n, _ := h.opts.Nodes.Get(id)
	for _, e := range entries {
		if e.Kind == workload.PastAudit && h.audits(id).Allow() {
			h.opts.Audit.put(auth.AuditEntry{
				At:        e.At,
				Principal: e.Data["principal"] + " on " + n.Value.Name,
				Action:    e.Data["action"],
				Resource:  e.Data["resource"],
				Outcome:   e.Data["outcome"],
				User:      "root",
				From:      n.Value.Name,
				Operation: e.Data["operation"],
				App:       e.Data["app"],
			})
		}
	}
}
