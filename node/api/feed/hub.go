package feed

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/api"
)

// Errors that end or reject a subscription.
var (
	// ErrSlow means that the subscriber did not keep up with the changes.
	ErrSlow = errors.New("the reader is too slow")
	// ErrFull means that the hub has reached Options.MaxSubscribers.
	ErrFull = errors.New("too many watchers")
	// ErrClosed means that the hub was closed.
	ErrClosed = errors.New("the feed is closed")
	// ErrKind means that a kind is not in Kinds.
	ErrKind = errors.New("unknown kind")
)

// Options configures a Hub.
type Options struct {
	// History is the number of recent changes kept for readers that resume. The default is 1024.
	History int
	// Events is the number of log events kept. The default is 500.
	Events int
	// Queue is the number of changes that may be queued for a subscriber before it is disconnected. The default is 256.
	Queue int
	// MaxSubscribers limits concurrent subscribers. The default is 64.
	MaxSubscribers int
	Logger         *slog.Logger
}

const defaultSubscribers = 64

func (o Options) withDefaults() Options {
	o.History = cmp.Or(o.History, 1024)
	o.Events = cmp.Or(o.Events, 500)
	o.Queue = cmp.Or(o.Queue, 256)
	o.MaxSubscribers = cmp.Or(o.MaxSubscribers, defaultSubscribers)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return o
}

func (o Options) validate() error {
	for _, f := range []struct {
		name  string
		value int
	}{{"History", o.History}, {"Events", o.Events}, {"Queue", o.Queue}, {"MaxSubscribers", o.MaxSubscribers}} {
		if f.value < 0 {
			return fmt.Errorf("feed: %s %d is negative", f.name, f.value)
		}
	}
	return nil
}

// Hub holds the latest state and sends every change to the subscribers. It is safe for concurrent use and never blocks
// on a subscriber.
type Hub struct {
	opts  Options
	epoch string

	mu sync.Mutex
	// seq is the sequence number of the latest change, or 0 before the first.
	seq uint64
	// objects is indexed by kind and key. Events are stored in log instead.
	objects map[string]map[string]json.RawMessage
	log     ring[Change]
	changes ring[Change]
	subs    map[*Subscription]struct{}
	closed  bool
}

// New validates the options and returns a Hub.
func New(o Options) (*Hub, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	o = o.withDefaults()
	var epoch [8]byte
	_, _ = rand.Read(epoch[:]) // never fails
	return &Hub{
		opts:    o,
		epoch:   hex.EncodeToString(epoch[:]),
		objects: map[string]map[string]json.RawMessage{},
		log:     newRing[Change](o.Events),
		changes: newRing[Change](o.History),
		subs:    map[*Subscription]struct{}{},
	}, nil
}

// Publish sets the value of kind and key, or removes it if value is nil. It emits no change if the JSON is unchanged.
// It fails for an unknown kind, for KindEvent (use Log) and for a value that cannot be encoded.
func (h *Hub) Publish(kind, key string, value any) error {
	if !ValidKind(kind) || kind == KindEvent {
		return fmt.Errorf("publish %s %s: %w", kind, key, ErrKind)
	}
	object, err := encode(value)
	if err != nil {
		return fmt.Errorf("publish %s %s: %w", kind, key, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.set(kind, key, object)
	return nil
}

// Replace replaces all objects of kind whose key starts with prefix by values. All keys in values must start with
// prefix. On error, nothing is published.
func (h *Hub) Replace(kind, prefix string, values map[string]any) error {
	if !ValidKind(kind) || kind == KindEvent {
		return fmt.Errorf("replace %s %s: %w", kind, prefix, ErrKind)
	}
	objects := make(map[string]json.RawMessage, len(values))
	for key, value := range values {
		if !strings.HasPrefix(key, prefix) {
			return fmt.Errorf("replace %s %s: key %q does not start with the prefix", kind, prefix, key)
		}
		object, err := encode(value)
		if err != nil {
			return fmt.Errorf("replace %s %s: %w", kind, key, err)
		}
		objects[key] = object
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(h.objects[kind])) {
		if _, stays := objects[key]; strings.HasPrefix(key, prefix) && !stays {
			h.set(kind, key, nil)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		h.set(kind, key, objects[key])
	}
	return nil
}

// Log appends an event to the event log, which retains the newest Options.Events events.
func (h *Hub) Log(event any) error {
	object, err := encode(event)
	if err != nil {
		return fmt.Errorf("log event: %w", err)
	}
	if object == nil {
		return errors.New("log event: event is nil")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// Zero padding makes the keys sort by age.
	key := fmt.Sprintf("%s-%020d", h.epoch, h.seq+1)
	h.log.push(h.emit(Change{Type: TypePut, Kind: KindEvent, Key: key, Object: object}))
	return nil
}

// Events returns the event log, oldest first.
func (h *Hub) Events() []json.RawMessage {
	h.mu.Lock()
	defer h.mu.Unlock()
	lines := h.log.last(h.log.len())
	out := make([]json.RawMessage, len(lines))
	for i, c := range lines {
		out[i] = c.Object
	}
	return out
}

// Subscribe subscribes to the given kinds, or to all kinds if none are given, until ctx is done, the subscriber falls
// behind or Close is called.
//
// If lastID is still in the hub's history, the subscriber receives the changes that it missed; otherwise it receives a
// snapshot. Resume with the same kinds as before, because the hub does not track which kinds a reader skipped.
func (h *Hub) Subscribe(ctx context.Context, kinds []string, lastID string) (*Subscription, error) {
	for _, k := range kinds {
		if !ValidKind(k) {
			return nil, fmt.Errorf("watch %q: %w", k, ErrKind)
		}
	}
	if len(kinds) == 0 {
		kinds = Kinds()
	}
	s := &Subscription{hub: h, kinds: slices.Clone(kinds), queue: make(chan Change, h.opts.Queue)}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.closed:
		return nil, fmt.Errorf("watch: %w", ErrClosed)
	case len(h.subs) >= h.opts.MaxSubscribers:
		return nil, fmt.Errorf("watch: %w: at most %d at a time", ErrFull, h.opts.MaxSubscribers)
	}
	s.backlog = h.missed(s.kinds, lastID)
	h.subs[s] = struct{}{}
	s.stop = context.AfterFunc(ctx, func() { s.end(context.Cause(ctx)) })
	return s, nil
}

// Close ends all subscriptions with ErrClosed and rejects new ones. Publishing still succeeds but reaches no
// subscriber.
func (h *Hub) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	for s := range h.subs {
		h.cut(s, ErrClosed)
	}
}

// encode returns nil for a value whose JSON is null.
func encode(value any) (json.RawMessage, error) {
	object, err := api.JSON(value)
	if err != nil || string(object) == "null" {
		return nil, err
	}
	return object, nil
}

// set applies one change to the state. The caller holds the lock.
func (h *Hub) set(kind, key string, object json.RawMessage) {
	old, was := h.objects[kind][key]
	switch {
	case object == nil && was:
		delete(h.objects[kind], key)
		h.emit(Change{Type: TypeDelete, Kind: kind, Key: key})
	case object != nil && !bytes.Equal(old, object):
		if h.objects[kind] == nil {
			h.objects[kind] = map[string]json.RawMessage{}
		}
		h.objects[kind][key] = object
		h.emit(Change{Type: TypePut, Kind: kind, Key: key, Object: object})
	}
}

// emit numbers a change, adds it to the history and sends it to the subscribers. The caller holds the lock.
func (h *Hub) emit(c Change) Change {
	h.seq++
	c.ID = h.now().String()
	h.changes.push(c)
	for s := range h.subs {
		if !slices.Contains(s.kinds, c.Kind) {
			continue
		}
		select {
		case s.queue <- c:
		default:
			h.opts.Logger.Info("disconnecting slow watcher", "waiting", len(s.queue))
			h.cut(s, fmt.Errorf("%w: %d events queued", ErrSlow, len(s.queue)))
		}
	}
	return c
}

func (h *Hub) now() position { return position{epoch: h.epoch, seq: h.seq} }

// cut ends a subscription. The caller holds the lock.
func (h *Hub) cut(s *Subscription, reason error) {
	if _, there := h.subs[s]; !there {
		return
	}
	delete(h.subs, s)
	s.err = reason
	close(s.queue)
}

// missed returns the backlog for a new subscriber. The caller holds the lock.
func (h *Hub) missed(kinds []string, lastID string) []Change {
	synced := Change{Type: TypeSynced, ID: h.now().String()}
	p, err := parseID(lastID)
	behind := h.seq - p.seq
	if err == nil && p.epoch == h.epoch && p.seq <= h.seq && behind <= uint64(h.changes.len()) {
		unwanted := func(c Change) bool { return !slices.Contains(kinds, c.Kind) }
		out := slices.DeleteFunc(h.changes.last(int(behind)), unwanted)
		return append(out, synced)
	}
	out := []Change{{Type: TypeReset}}
	for _, kind := range Kinds() {
		switch {
		case !slices.Contains(kinds, kind):
		case kind == KindEvent:
			for _, c := range h.log.last(h.log.len()) {
				c.ID = ""
				out = append(out, c)
			}
		default:
			for _, key := range slices.Sorted(maps.Keys(h.objects[kind])) {
				out = append(out, Change{Type: TypePut, Kind: kind, Key: key, Object: h.objects[kind][key]})
			}
		}
	}
	return append(out, synced)
}

// Subscription is one reader of a Hub. It is not safe for concurrent use.
type Subscription struct {
	hub     *Hub
	kinds   []string
	backlog []Change
	queue   chan Change
	stop    func() bool
	// err is written once, before queue is closed.
	err error
}

// Backlog returns the messages that precede Changes: a reset and a snapshot, or the missed changes, followed by synced.
// Later calls return nil.
func (s *Subscription) Backlog() []Change {
	b := s.backlog
	s.backlog = nil
	return b
}

// Changes returns the channel of changes after the backlog. Once it is closed, Err returns the reason.
func (s *Subscription) Changes() <-chan Change { return s.queue }

// Err returns ErrSlow, ErrClosed or the context's cause. It is valid once Changes is closed.
func (s *Subscription) Err() error { return s.err }

// Close ends the subscription. It may be called more than once.
func (s *Subscription) Close() {
	s.stop()
	s.end(context.Canceled)
}

func (s *Subscription) end(reason error) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.hub.cut(s, reason)
}

// ring keeps the newest n values. It allocates on demand.
type ring[T any] struct {
	n     int
	items []T
	// next is the index to overwrite once items is full.
	next int
}

func newRing[T any](n int) ring[T] { return ring[T]{n: n} }

func (r *ring[T]) len() int { return len(r.items) }

func (r *ring[T]) push(v T) {
	if len(r.items) < r.n {
		r.items = append(r.items, v)
		return
	}
	r.items[r.next] = v
	r.next = (r.next + 1) % r.n
}

// last returns a copy of the newest k values, oldest first; k is at most len.
func (r *ring[T]) last(k int) []T {
	out := make([]T, 0, k+1)
	for i := len(r.items) - k; i < len(r.items); i++ {
		out = append(out, r.items[(r.next+i)%len(r.items)])
	}
	return out
}
