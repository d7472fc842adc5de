package history

import (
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
	// clusterPast stands for a node's id: what the leader has to say.
	clusterPast = "cluster"
	// historyLinger is how long what happens now waits for more that goes to the
	// store with it: a put costs 35–40 KB of flash on every master, whatever is in
	// it. historyBurst such puts go after so long, and then one in historyEvery.
	historyLinger = 2 * time.Second
	historyBurst  = 30
	historyEvery  = time.Minute
	// auditBurst and auditEvery bound the audit entries of one node.
	auditBurst = 100
	auditEvery = 10 * time.Minute
	// historyWait bounds what of one node waits for the store, in bytes.
	historyWait = 256 << 10
	// historyTurns is how many nodes' backlogs are written at the same time: ten
	// nodes that return together must not disturb the leader.
	historyTurns = 2
	// historyAgain is the pause after a write that failed.
	historyAgain = 5 * time.Second
	// historyDrain is how long the end may take to keep what waits.
	historyDrain = time.Second
)

// Watchers are those of the API.
type Watchers interface {
	// Past adds what a node remembers; late: it happened before the node was
	// attached.
	Past(node string, e workload.Past, late bool)
}

// Options of a History. All fields without a stated default are needed.
type Options struct {
	Store *store.Member
	// Nodes that belong to the cluster: only theirs is kept.
	Nodes mirror.Nodes
	// Leading gives the fence of this master's term, false where another one leads.
	Leading func() (fence store.Op, ok bool)
	// Ready is closed when all mirrors are filled with what was there before.
	Ready    <-chan struct{}
	Watchers Watchers
	// Audit gets what was done on a node itself.
	Audit *Audit
	// Linger is how long what happens waits for more that goes to the store with it.
	// Default 2 s.
	Linger time.Duration
	Now    func() time.Time
	Logger *slog.Logger
}

// History keeps what has happened on the nodes and in the cluster.
type History struct {
	opts    Options
	batches *store.Collection[pastBatch]
	cursors *mirror.Table[pastCursor]
	// important has what outlives the batches of a node; kept is historyKept, less in tests.
	important *store.Collection[pastBatch]
	kept      int
	// turns has a place for each backlog that is being written; writing is held by
	// who writes a node's history.
	turns   chan struct{}
	writing sync.Mutex
	closing bool   // writing's
	run     string // random for each start
	wake    chan struct{}
	pace    *rate.Limiter

	mu    sync.Mutex
	nodes map[string]*pastNode
	// news are the nodes of whom other masters have written.
	news map[string]bool
	// auditing has a limit for each node.
	auditing map[string]*rate.Limiter
}

// pastNode is what this master has of one node and the store may not have yet.
type pastNode struct {
	log string
	// received is the newest entry, and told the newest that the watchers here know.
	received, told uint64
	pending        []workload.Past
	bytes          int
	// doubt is how far the store was before a write that has failed and may be in it all
	// the same; nil if there was none.
	doubt *uint64
}

// New starts nothing.
func New(o Options) *History {
	if o.Linger == 0 {
		o.Linger = historyLinger
	}
	h := &History{
		opts: o, run: rand.Text(), batches: store.NewCollection[pastBatch](o.Store, "history", "history"), turns: make(chan struct{}, historyTurns),
		important: store.NewCollection[pastBatch](o.Store, "history-important", "history"), kept: historyKept,
		wake: make(chan struct{}, 1), pace: rate.NewLimiter(rate.Every(historyEvery), historyBurst),
		nodes: map[string]*pastNode{}, news: map[string]bool{}, auditing: map[string]*rate.Limiter{},
	}
	h.cursors = mirror.New(o.Store, o.Logger, "cursors", "cursor", h.moved)
	return h
}

// Mirror is what this master has to follow for it.
func (h *History) Mirror() mirror.Any { return h.cursors }

// Wake has what is kept looked at soon: a node may be gone.
func (h *History) Wake() { wake.Up(h.wake) }

// of is a node's; the caller holds mu.
func (h *History) of(id, log string) *pastNode {
	n := h.nodes[id]
	if n == nil || n.log != log {
		n = &pastNode{log: log}
		h.nodes[id] = n
	}
	return n
}

// Keep takes what has happened on a node. The watchers are told at once. What is
// live goes to the store with others soon; a backlog before the answer.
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
		return workload.HistoryReply{}, fmt.Errorf("keep history of node %s: %w", n.Name, err)
	}
	return h.reply(in.Node, in.Log), nil
}

// resume tells a node where to go on, as the majority knows it.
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
	r.Boots = workload.AddBoots(r.Boots, slices.DeleteFunc(slices.Clone(n.pending), func(e workload.Past) bool { return e.Sequence <= at }))
	return r, nil
}

func (h *History) reply(id, log string) workload.HistoryReply {
	c, _ := h.cursors.Get(id)
	at := c.Value.of(log)
	h.mu.Lock()
	defer h.mu.Unlock()
	return workload.HistoryReply{Received: max(h.of(id, log).received, at), Acknowledged: at}
}

// Heard is how far this node's history is in the store, for the answer to a
// heartbeat.
func (h *History) Heard(id string) workload.HistoryReply {
	h.mu.Lock()
	n := h.nodes[id]
	h.mu.Unlock()
	if n == nil {
		return workload.HistoryReply{}
	}
	return h.reply(id, n.log)
}

// receive adds what is new to what waits, and tells the watchers. full: no more may
// wait.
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
	tell := fresh
	for len(tell) > 0 && tell[0].Sequence <= p.told {
		tell = tell[1:]
	}
	p.told = max(p.told, p.received)
	h.mu.Unlock()
	h.publish(n.Name, tell, !in.Live)
	wake.Up(h.wake)
	return full
}

// publish tells the watchers; late: of what happened before the node was attached.
func (h *History) publish(name string, entries []workload.Past, late bool) {
	for _, e := range entries {
		h.opts.Watchers.Past(name, e, late)
	}
}

// Tell adds a line to the cluster's own history if this master leads; node is a name.
func (h *History) Tell(kind, node, message string) {
	if _, leads := h.opts.Leading(); !leads {
		return
	}
	h.mu.Lock()
	p := h.of(clusterPast, clusterPast)
	if len(p.pending) < 1000 { // else the store takes nothing, and that is what should be mended
		e := workload.Past{At: h.opts.Now().Round(0).UTC(), Trusted: true, Kind: workload.PastEvent, Topic: kind, Message: validate.Message(message), Data: map[string]string{"node": node}}
		p.pending = append(p.pending, e)
		p.bytes += sizeOf(e)
	}
	h.mu.Unlock()
	wake.Up(h.wake)
}

// Run writes what waits until ctx ends, and reads what other masters have written.
func (h *History) Run(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-h.wake:
		case <-due:
			due = nil
			if err := h.commit(ctx, h.waiting()...); err != nil && ctx.Err() == nil {
				h.opts.Logger.Debug("history waits", "error", err)
				due = time.After(historyAgain)
			}
		case <-ctx.Done():
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyDrain)
			defer cancel()
			h.writing.Lock()
			h.closing = true
			h.writing.Unlock()
			if err := h.commit(ctx, h.waiting()...); err != nil {
				h.opts.Logger.Debug("history not kept; the nodes send theirs again", "error", err)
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

// waiting are the nodes of whom something waits for the store.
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

// moved is told of a cursor that has changed, by whichever master.
func (h *History) moved(id string, _, c *pastCursor) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c == nil {
		delete(h.nodes, id)
		return
	}
	n := h.of(id, c.Log)
	if !mirror.Closed(h.opts.Ready) { // it was there before
		n.told = c.Sequence
	}
	if id != clusterPast && c.Sequence > n.told {
		h.news[id] = true
		wake.Up(h.wake)
	}
}

// readNews tells the watchers here what came to other masters.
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
		// A watcher hears of a write a moment before this member can read it. Asking the
		// majority waits for that.
		c, ok, err := h.cursor(ctx, id)
		if err != nil {
			h.opts.Logger.Debug("what happened on a node is told here later", "node", n.Value.Name, "error", err)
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
		after := p.told
		p.told = max(p.told, c.Value.Sequence)
		h.mu.Unlock()
		entries, err := h.present(ctx, c, after)
		if err != nil {
			h.opts.Logger.Debug("what happened on a node is not told here", "node", n.Value.Name, "error", err)
		}
		h.publish(n.Value.Name, entries, false)
	}
}

// audits bounds what one node can bring into the cluster's audit, which keeps only so
// many entries. The rest stays in the node's own history.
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

// recordAudit gives the cluster's audit what was done on a node itself.
func (h *History) recordAudit(id string, entries []workload.Past) {
	n, _ := h.opts.Nodes.Get(id)
	for _, e := range entries {
		if e.Kind == workload.PastAudit && h.audits(id).Allow() {
			h.opts.Audit.put(auth.AuditEntry{
				At: e.At, Principal: e.Data["principal"] + " on " + n.Value.Name, Action: e.Data["action"], Resource: e.Data["resource"], Outcome: e.Data["outcome"],
				User: "root", From: n.Value.Name, Operation: e.Data["operation"], App: e.Data["app"],
			})
		}
	}
}
