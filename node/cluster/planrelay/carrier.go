package planrelay

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

const (
	// askEvery is between two questions to the neighbours while no master is
	// reached; one may have got something newer meanwhile.
	askEvery = 15 * time.Second
	// askAgain is the shortest time between two, though more neighbours come.
	askAgain = time.Second
	// saveAfter is how long a change may wait for the disk.
	saveAfter = 10 * time.Minute
	// fetchTimeout bounds one call to a master, tellTimeout a message to a node.
	fetchTimeout = 5 * time.Second
	tellTimeout  = 3 * time.Second
	// maxHeard bounds the messages that wait; one more is dropped, and comes again.
	maxHeard = 32
	// maxMessage is a sealed plan and its frame.
	maxMessage = MaxSealedPlan + 16
)

// The first byte of a message between nodes.
const (
	kindWant = 'w' // a request follows
	kindPlan = 'l' // a sealed plan follows
)

// request asks for a newer plan than the sender's own.
type request struct {
	From     string `json:"from"`
	Epoch    uint64 `json:"epoch"`
	Revision int64  `json:"revision"`
}

// Options of a Carrier. All are needed but Written.
type Options struct {
	Identity *pki.Identity
	Cache    *cache.Cache
	// Fetch gets the sealed plans from a master that are other than these, and whether
	// there are more.
	Fetch func(ctx context.Context, have map[string]int64) (sealed [][]byte, more bool, err error)
	// Written is set on a master: it writes a sealed plan for a node from what it holds
	// itself, or nothing.
	Written func(node string) []byte
	// Own is what this node obeys, and the newest epoch that it has heard of.
	Own func() (epoch uint64, revision int64)
	// Alone reports whether no master is reached.
	Alone func() bool
	// Known reports whether the cluster has a node, as far as is known.
	Known func(node string) bool
	// Obey takes a plan that a neighbour has carried and a master signed at signed.
	Obey func(epoch workload.Epoch, p workload.Plan, signed time.Time) error
	// Neighbours are the nodes that are seen in the mesh, by their ids. Tell sends
	// one of them a message of at most MaxSealedPlan + 16 bytes.
	Neighbours func() []string
	Tell       func(ctx context.Context, node string, message []byte) error
	Logger     *slog.Logger
}

// Carrier carries the plans of other nodes, and asks for the own.
type Carrier struct {
	opts Options
	// heard are messages of other nodes; newest is what a master told last, told: it
	// has, capacity 1; looked: something has changed around this node, capacity 1.
	heard        chan []byte
	newest       atomic.Int64
	told, looked chan struct{}

	// carried is what Carried tells.
	carried atomic.Pointer[[2]int64]

	// Of the loop alone:
	cache   planCache
	fetched int64 // the newest revision that a master told of when it was asked
	asked   time.Time
	refused int64 // the newest plan of a neighbour's that was not obeyed, and said so
}

// New makes a Carrier; what it kept is read by Run.
func New(o Options) *Carrier {
	return &Carrier{opts: o, heard: make(chan []byte, maxHeard), told: make(chan struct{}, 1), looked: make(chan struct{}, 1)}
}

// Hear takes a message of another node. It does not block.
func (c *Carrier) Hear(message []byte) {
	if len(message) == 0 || len(message) > maxMessage {
		return
	}
	select {
	case c.heard <- message:
	default: // whoever asked asks again
	}
}

// Newest is told the newest revision of any other node's plan that the masters
// hold. It does not block.
func (c *Carrier) Newest(revision int64) {
	c.newest.Store(revision)
	wake.Up(c.told)
}

// Look is told that a node came, or that the masters did or went. It does not
// block.
func (c *Carrier) Look() { wake.Up(c.looked) }

// Carried is how many plans of other nodes this one carries, and the newest
// revision among them.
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

// Run works until ctx ends.
func (c *Carrier) Run(ctx context.Context) error {
	if err := c.cache.load(c.opts.Cache, c.opts.Identity.CA()); err != nil {
		c.opts.Logger.Warn("of the plans that were kept for other nodes, some cannot be used", "error", err)
	}
	c.count()
	ask, save := time.NewTimer(0), time.NewTimer(saveAfter)
	defer ask.Stop()
	defer save.Stop()
	for {
		dirty := c.cache.dirty
		select {
		case <-ctx.Done():
			c.save()
			return nil
		case <-c.told:
			c.fetch(ctx, c.newest.Load())
		case message := <-c.heard:
			c.handle(ctx, message)
		case <-save.C:
			c.save()
			dirty = false // it is tried again where that has failed
		case <-c.looked:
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
		c.opts.Logger.Warn("what this node carries for others is only in memory", "error", err)
	}
}

// fetch gets what the masters have and this node does not carry. What fails is
// asked for with the next heartbeat.
func (c *Carrier) fetch(ctx context.Context, newest int64) {
	if newest == c.fetched {
		return
	}
	c.cache.keepOnly(c.opts.Known)
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	sealed, more, err := c.opts.Fetch(ctx, c.cache.have())
	if err != nil {
		c.opts.Logger.Debug("plans of other nodes not fetched", "error", err)
		return
	}
	for _, raw := range sealed {
		l, err := Read(c.opts.Identity.CA(), raw)
		if err != nil {
			c.opts.Logger.Warn("a master gave a plan that cannot be carried", "node", l.Node, "error", err)
			continue
		}
		c.cache.put(l, raw)
	}
	if !more {
		c.fetched = newest
	}
	c.count()
}

// ask asks every neighbour for a newer plan for this node.
func (c *Carrier) ask(ctx context.Context) {
	c.asked = time.Now()
	w := request{From: c.opts.Identity.ID()}
	w.Epoch, w.Revision = c.opts.Own()
	body, _ := json.Marshal(w) // strings and numbers only: cannot fail
	for _, node := range c.opts.Neighbours() {
		c.send(ctx, node, append([]byte{kindWant}, body...))
	}
}

func (c *Carrier) send(ctx context.Context, node string, message []byte) {
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	if err := c.opts.Tell(ctx, node, message); err != nil {
		c.opts.Logger.Debug("neighbour not told", "neighbour", node, "error", err)
	}
}

// handle handles a message of another node.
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

// answer sends a node what is newer than its own plan.
func (c *Carrier) answer(ctx context.Context, w request) {
	if w.From == c.opts.Identity.ID() || !c.opts.Known(w.From) {
		return
	}
	l, ok := c.cache.plans[w.From]
	raw := l.raw
	if c.opts.Written != nil {
		if written := c.opts.Written(w.From); written != nil {
			if own, err := Read(c.opts.Identity.CA(), written); err == nil && (!ok || own.Newer(l.Epoch, l.Revision)) {
				l.SealedPlan, raw = own, written
			}
		}
	}
	if raw != nil && l.Newer(w.Epoch, w.Revision) {
		c.send(ctx, w.From, append([]byte{kindPlan}, raw...))
	}
}

// receive obeys a sealed plan for this node.
func (c *Carrier) receive(raw []byte) {
	if !c.opts.Alone() {
		return
	}
	epoch, revision := c.opts.Own()
	l, err := Read(c.opts.Identity.CA(), raw)
	if err == nil && (l.Node != c.opts.Identity.ID() || !l.Newer(epoch, revision)) {
		return // not for this node, or a repetition
	}
	var e workload.Epoch
	var p workload.Plan
	if err == nil {
		e, p, err = l.Open(c.opts.Identity)
	}
	if err == nil {
		err = c.opts.Obey(e, p, l.Signed)
	}
	if err != nil && l.Revision != c.refused {
		c.refused = l.Revision
		c.opts.Logger.Warn("a plan that a neighbour has sent is not obeyed", "revision", l.Revision, "error", err)
	}
}

const (
	// cacheName is what the sealed plans are called in the node's cache.
	cacheName = "letters"
	// maxCarried bounds what a node carries, in bytes.
	maxCarried = 2 << 20
)

// planCache is the sealed plans that a node carries. One goroutine uses it.
type planCache struct {
	plans map[string]carried
	// dirty: the disk does not have what is here.
	dirty bool
}

type carried struct {
	SealedPlan
	raw []byte
}

// load takes what an earlier run has left. What cannot be read, or is not genuine,
// is dropped: a master gives it again.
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
		b.plans[l.Node] = carried{l, raw}
	}
	return all
}

// put keeps a sealed plan in the place of its node's older one.
func (b *planCache) put(l SealedPlan, raw []byte) {
	b.plans[l.Node] = carried{l, slices.Clone(raw)}
	b.dirty = true
	b.bound()
}

// bound drops the oldest where there is too much.
func (b *planCache) bound() {
	all := b.sorted()
	total := 0
	for _, c := range all {
		if total += len(c.raw); total > maxCarried {
			delete(b.plans, c.Node)
		}
	}
}

// sorted has the newest first.
func (b *planCache) sorted() []carried {
	all := make([]carried, 0, len(b.plans))
	for _, c := range b.plans {
		all = append(all, c)
	}
	slices.SortFunc(all, func(x, y carried) int {
		return cmp.Or(cmp.Compare(y.Epoch, x.Epoch), cmp.Compare(y.Revision, x.Revision), cmp.Compare(x.Node, y.Node))
	})
	return all
}

// keepOnly drops the sealed plans of nodes that are no more.
func (b *planCache) keepOnly(known func(node string) bool) {
	for node := range b.plans {
		if !known(node) {
			delete(b.plans, node)
			b.dirty = true
		}
	}
}

// have is what a master need not give again.
func (b *planCache) have() map[string]int64 {
	out := make(map[string]int64, len(b.plans))
	for node, c := range b.plans {
		out[node] = c.Revision
	}
	return out
}

// save puts on the disk what is not there yet.
func (b *planCache) save(c *cache.Cache) error {
	if !b.dirty {
		return nil
	}
	var all [][]byte
	for _, l := range b.sorted() {
		all = append(all, l.raw)
	}
	if _, err := cache.Save(c, cacheName, all); err != nil {
		return fmt.Errorf("keep the plans of other nodes: %w", err)
	}
	b.dirty = false
	return nil
}
