package planrelay

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// askEvery is how often a node without a master asks its neighbors for a newer plan.
	askEvery = 15 * time.Second
	// askAgain is the minimum interval between requests, even if new neighbors appear.
	askAgain = time.Second
	// saveAfter is the maximum delay before a change is written to disk.
	saveAfter = 10 * time.Minute
	// fetchTimeout is the timeout for a call to a master, and sendTimeout for a message to a node.
	fetchTimeout = 5 * time.Second
	sendTimeout  = 3 * time.Second
	// maxInbox limits the queue of incoming messages. Excess messages are dropped; requests are repeated.
	maxInbox = 32
	// maxMessage is the maximum size of a sealed plan with its framing.
	maxMessage = MaxSealedPlan + 16
)

// Message kinds, sent as the first byte.
const (
	kindWant = 'w' // a request follows
	kindPlan = 'l' // a sealed plan follows
)

// request asks for a plan newer than the sender's.
type request struct {
	From     string `json:"from"`
	Epoch    uint64 `json:"epoch"`
	Revision int64  `json:"revision"`
}

// Options configures a Carrier. All fields except Written are required.
type Options struct {
	Identity *pki.Identity
	Cache    *cache.Cache
	// Fetch returns from a master the sealed plans that differ from the revisions in have, and whether more remain.
	Fetch func(ctx context.Context, have map[string]int64) (sealed [][]byte, more bool, err error)
	// Written is set only on a master. It seals a node's plan from the master's own state, or returns nil.
	Written func(node string) []byte
	// Own returns the newest known epoch and the revision of the applied plan.
	Own func() (epoch uint64, revision int64)
	// Alone reports whether no master is reachable.
	Alone func() bool
	// Known reports whether a node is a known cluster member.
	Known func(node string) bool
	// Apply applies a plan relayed by a neighbor. signed is when a master signed it.
	Apply func(epoch workload.Epoch, p workload.Plan, signed time.Time) error
	// Neighbors returns the IDs of the nodes visible in gossip. Send sends one of them a message of at most
	// MaxSealedPlan + 16 bytes.
	Neighbors func() []string
	Send      func(ctx context.Context, node string, message []byte) error
	Logger    *slog.Logger
}

// Carrier stores and relays the plans of other nodes, and requests this node's plan from them.
type Carrier struct {
	opts Options
	// inbox queues messages from other nodes. newest is the last revision passed to Newest. updated and woken signal
	// calls to Newest and Wake, and have capacity 1.
	inbox          chan []byte
	newest         atomic.Int64
	updated, woken chan struct{}

	// carried holds the results of Carried.
	carried atomic.Pointer[[2]int64]

	// The remaining fields are owned by Run.
	cache   planCache
	fetched int64 // value of newest at the last complete fetch
	asked   time.Time
	refused int64 // last rejected revision, to log each only once
}

// New returns a Carrier. Run loads its saved plans.
func New(o Options) *Carrier {
	return &Carrier{
		opts:    o,
		inbox:   make(chan []byte, maxInbox),
		updated: make(chan struct{}, 1),
		woken:   make(chan struct{}, 1),
	}
}

// Receive queues a message from another node. It does not block.
func (c *Carrier) Receive(message []byte) {
	if len(message) == 0 || len(message) > maxMessage {
		return
	}
	select {
	case c.inbox <- message:
	default: // dropped; requests are repeated
	}
}

// Newest sets the newest revision that the masters hold of any other node's plan. It does not block.
func (c *Carrier) Newest(revision int64) {
	c.newest.Store(revision)
	wake.Up(c.updated)
}

// Wake signals that a node appeared or that the masters became reachable or unreachable. It does not block.
func (c *Carrier) Wake() { wake.Up(c.woken) }

// Carried returns the number of plans stored for other nodes and their newest revision.
func (c *Carrier) Carried() (plans int, newest int64) {
	if t := c.carried.Load(); t != nil {
		return int(t[0]), t[1]
	}
	return 0, 0
}

func (c *Carrier) count() {
	t := [2]int64{int64(len(c.cache.plans))}
	for _, l := range c.cache.plans {
		t[1] = max(t[1], l.Revision)
	}
	c.carried.Store(&t)
}

// Run fetches and relays plans until ctx is done.
func (c *Carrier) Run(ctx context.Context) error {
	if err := c.cache.load(c.opts.Cache, c.opts.Identity.CA()); err != nil {
		c.opts.Logger.Warn("cannot load some of the plans cached for other nodes", "error", err)
	}
	c.count()
	ask := time.NewTimer(0)
	save := time.NewTimer(saveAfter)
	defer ask.Stop()
	defer save.Stop()
	for {
		dirty := c.cache.dirty
		select {
		case <-ctx.Done():
			c.save()
			return nil
		case <-c.updated:
			c.fetch(ctx, c.newest.Load())
		case message := <-c.inbox:
			c.handle(ctx, message)
		case <-save.C:
			c.save()
			dirty = false // rearms the timer below if the save failed
		case <-c.woken:
			ask.Reset(max(0, askAgain-time.Since(c.asked)))
		case <-ask.C:
			ask.Reset(askEvery)
			if c.opts.Alone() {
				c.save()
				c.ask(ctx)
			}
		}
		if c.cache.dirty && !dirty {
			save.Reset(saveAfter)
		}
	}
}

func (c *Carrier) save() {
	if err := c.cache.save(c.opts.Cache); err != nil {
		c.opts.Logger.Warn("plans cached for other nodes are kept only in memory", "error", err)
	}
}

// fetch downloads new plans from a master. After a failure, the next heartbeat triggers a retry.
func (c *Carrier) fetch(ctx context.Context, newest int64) {
	if newest == c.fetched {
		return
	}
	c.cache.keepOnly(c.opts.Known)
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	sealed, more, err := c.opts.Fetch(ctx, c.cache.have())
	if err != nil {
		c.opts.Logger.Debug("cannot fetch the plans of other nodes", "error", err)
		return
	}
	for _, raw := range sealed {
		l, err := Read(c.opts.Identity.CA(), raw)
		if err != nil {
			c.opts.Logger.Warn("received an invalid sealed plan from a master", "node", l.Node, "error", err)
			continue
		}
		c.cache.put(l, raw)
	}
	if !more {
		c.fetched = newest
	}
	c.count()
}

// ask requests a newer plan for this node from every neighbor.
func (c *Carrier) ask(ctx context.Context) {
	c.asked = time.Now()
	w := request{From: c.opts.Identity.ID()}
	w.Epoch, w.Revision = c.opts.Own()
	body, _ := json.Marshal(w) // strings and numbers only: cannot fail
	for _, node := range c.opts.Neighbors() {
		c.send(ctx, node, append([]byte{kindWant}, body...))
	}
}

func (c *Carrier) send(ctx context.Context, node string, message []byte) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	if err := c.opts.Send(ctx, node, message); err != nil {
		c.opts.Logger.Debug("cannot send a message to a neighbor", "neighbour", node, "error", err)
	}
}

func (c *Carrier) handle(ctx context.Context, message []byte) {
	body := message[1:]
	switch message[0] {
	case kindWant:
		var w request
		if json.Unmarshal(body, &w) == nil {
			c.answer(ctx, w)
		}
	case kindPlan:
		c.receive(body)
	}
}

// answer sends the requesting node its plan if a newer one is available.
func (c *Carrier) answer(ctx context.Context, w request) {
	if w.From == c.opts.Identity.ID() || !c.opts.Known(w.From) {
		return
	}
	l, ok := c.cache.plans[w.From]
	raw := l.raw
	if c.opts.Written != nil {
		if written := c.opts.Written(w.From); written != nil {
			if own, err := Read(c.opts.Identity.CA(), written); err == nil && (!ok || own.Newer(l.Epoch, l.Revision)) {
				l.SealedPlan = own
				raw = written
			}
		}
	}
	if raw != nil && l.Newer(w.Epoch, w.Revision) {
		c.send(ctx, w.From, append([]byte{kindPlan}, raw...))
	}
}

// receive applies a sealed plan addressed to this node.
func (c *Carrier) receive(raw []byte) {
	if !c.opts.Alone() {
		return
	}
	epoch, revision := c.opts.Own()
	l, err := Read(c.opts.Identity.CA(), raw)
	if err == nil && (l.Node != c.opts.Identity.ID() || !l.Newer(epoch, revision)) {
		return // for another node, or a duplicate
	}
	var e workload.Epoch
	var p workload.Plan
	if err == nil {
		e, p, err = l.Open(c.opts.Identity)
	}
	if err == nil {
		err = c.opts.Apply(e, p, l.Signed)
	}
	if err != nil && l.Revision != c.refused {
		c.refused = l.Revision
		c.opts.Logger.Warn("rejected a plan relayed by a neighbor", "revision", l.Revision, "error", err)
	}
}

const (
	// cacheName is the key of the sealed plans in the node's cache.
	cacheName = "letters"
	// maxCarried limits the total size of the stored plans, in bytes.
	maxCarried = 2 << 20
)

// planCache holds the sealed plans of other nodes. It is not safe for concurrent use.
type planCache struct {
	plans map[string]carried
	// dirty is true if there are unsaved changes.
	dirty bool
}

type carried struct {
	SealedPlan
	raw []byte
}

// load reads the saved plans. It drops those that fail to parse or verify; they are fetched again from a master.
func (b *planCache) load(c *cache.Cache, ca *x509.Certificate) error {
	b.plans = map[string]carried{}
	kept, err := cache.Load[[][]byte](c, cacheName)
	if errors.Is(err, cache.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	var all error
	for _, raw := range kept.Value {
		l, err := Read(ca, raw)
		if err != nil {
			all = errors.Join(all, err)
			continue
		}
		b.plans[l.Node] = carried{SealedPlan: l, raw: raw}
	}
	return all
}

// put replaces a node's sealed plan, and evicts the oldest plans that exceed maxCarried.
func (b *planCache) put(l SealedPlan, raw []byte) {
	b.plans[l.Node] = carried{SealedPlan: l, raw: slices.Clone(raw)}
	b.dirty = true
	total := 0
	for _, c := range b.sorted() {
		total += len(c.raw)
		if total > maxCarried {
			delete(b.plans, c.Node)
		}
	}
}

// sorted returns the plans, newest first.
func (b *planCache) sorted() []carried {
	return lean.SortedFunc(maps.Values(b.plans), func(x, y carried) int {
		return cmp.Or(cmp.Compare(y.Epoch, x.Epoch), cmp.Compare(y.Revision, x.Revision), cmp.Compare(x.Node, y.Node))
	})
}

// keepOnly drops the plans of removed nodes.
func (b *planCache) keepOnly(known func(node string) bool) {
	for node := range b.plans {
		if !known(node) {
			delete(b.plans, node)
			b.dirty = true
		}
	}
}

// have returns the stored revision for each node.
func (b *planCache) have() map[string]int64 {
	out := make(map[string]int64, len(b.plans))
	for node, c := range b.plans {
		out[node] = c.Revision
	}
	return out
}

func (b *planCache) save(c *cache.Cache) error {
	if !b.dirty {
		return nil
	}
	var all [][]byte
	for _, l := range b.sorted() {
		all = append(all, l.raw)
	}
	if _, err := cache.Save(c, cacheName, all); err != nil {
		return fmt.Errorf("save the plans of other nodes: %w", err)
	}
	b.dirty = false
	return nil
}
