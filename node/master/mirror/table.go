package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Table mirrors one collection in memory and reports each change once. Its rows are never modified in place.
type Table[T any] struct {
	// Collection is the underlying store collection, which takes the writes.
	Collection *store.Collection[T]
	store      *store.Member
	at         *position
}

// row is a record whose value is a *T.
type row = store.Record[any]

// position is the part of a Table that does not depend on T. Go compiles each generic method in every package that can
// reach the type, so Table has few, and they are short.
type position struct {
	run func(context.Context) error
	// requestProgress asks the store for a progress notification, which advances an idle mirror's revision.
	requestProgress func(context.Context) error
	// changed is called after each change, in store order and outside the lock. Each value is a *T or nil.
	changed func(key string, old, new any)
	// damaged is called for an unreadable record. The row keeps its previous value, because the record was not deleted.
	damaged func(key string, err error)
	// referred and keyIn are the arguments of Refers, or nil.
	referred Any
	keyIn    func(value any) string

	mu       sync.RWMutex
	rows     map[string]row
	revision int64
	advanced chan struct{} // closed and replaced when revision rises
	listed   chan struct{} // closed after the first full list
}

// New returns a mirror of the collection at prefix. kind tags its values on disk. changed is called after each change,
// in store order. old is nil for a created row and new is nil for a deleted one.
func New[T any](
	s *store.Member,
	logger *slog.Logger,
	prefix, kind string,
	changed func(key string, old, new *T),
) *Table[T] {
	c := store.NewCollection[T](s, prefix, kind)
	at := newPosition(logger, prefix)
	at.requestProgress = c.TellProgress
	at.changed = func(key string, old, new any) { changed(key, copyOf[T](old), copyOf[T](new)) }
	at.run = func(ctx context.Context) error {
		return c.Follow(ctx, func(b store.Batch[T]) error {
			puts := make([]row, len(b.Puts))
			for i := range b.Puts {
				r := &b.Puts[i]
				puts[i] = row{
					Key:      r.Key,
					Value:    copyOf[T](&r.Value),
					Revision: r.Revision,
					Lease:    r.Lease,
				}
			}
			if at.awaitReferred(ctx, puts) != nil {
				return nil // ctx is done
			}
			at.apply(store.Batch[any]{
				Reset:      b.Reset,
				Puts:       puts,
				Deletes:    b.Deletes,
				Unreadable: b.Unreadable,
				Revision:   b.Revision,
			})
			return nil
		})
	}
	return &Table[T]{Collection: c, store: s, at: at}
}

// Refers declares that each row of t names a row of other. Mirrors advance independently, so t then holds a row back
// until other has caught up with it. It must be called before Follow, and both tables must be followed together.
func Refers[T any](t *Table[T], other Any, key func(*T) string) {
	t.at.referred = other
	t.at.keyIn = func(value any) string { return key(value.(*T)) }
}

func (p *position) awaitReferred(ctx context.Context, puts []row) error {
	for _, r := range puts {
		if p.referred != nil && !p.referred.Has(p.keyIn(r.Value)) {
			if err := p.referred.Wait(ctx, r.Revision); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyOf returns a shallow copy of value, which is a *T, or nil for nil.
func copyOf[T any](value any) *T {
	if value == nil {
		return nil
	}
	v := *value.(*T)
	return &v
}

func newPosition(logger *slog.Logger, prefix string) *position {
	return &position{
		damaged: func(key string, err error) {
			logger.Error("cannot read record; keeping its last known value", "record", prefix+"/"+key, "error", err)
		},
		rows: map[string]row{}, advanced: make(chan struct{}), listed: make(chan struct{}),
	}
}

func (t *Table[T]) position() *position { return t.at }

func (p *position) apply(b store.Batch[any]) {
	if !b.Reset && len(b.Puts)+len(b.Deletes)+len(b.Unreadable) == 0 {
		p.advance(b.Revision)
		return
	}
	type change struct {
		key      string
		old, new any
	}
	var changes []change
	p.mu.Lock()
	before := p.rows
	p.rows = maps.Clone(p.rows)
	if b.Reset {
		p.rows = map[string]row{}
	}
	for _, u := range b.Unreadable {
		if o, ok := before[u.Key]; ok {
			p.rows[u.Key] = o
		}
	}
	for _, r := range b.Puts {
		p.rows[r.Key] = r
		if o := before[r.Key]; o.Revision != r.Revision {
			changes = append(changes, change{key: r.Key, old: o.Value, new: r.Value})
		}
	}
	for _, key := range b.Deletes {
		delete(p.rows, key)
	}
	for key, o := range before {
		if _, ok := p.rows[key]; !ok {
			changes = append(changes, change{key: key, old: o.Value})
		}
	}
	p.revision = max(p.revision, b.Revision)
	close(p.advanced)
	p.advanced = make(chan struct{})
	if b.Reset && !Closed(p.listed) {
		close(p.listed)
	}
	p.mu.Unlock()
	for _, u := range b.Unreadable {
		p.damaged(u.Key, u.Err)
	}
	for _, c := range changes {
		p.changed(c.key, c.old, c.new)
	}
}

// advance records that nothing has changed up to revision.
func (p *position) advance(revision int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revision = max(p.revision, revision)
	close(p.advanced)
	p.advanced = make(chan struct{})
}

// Seen returns the store revision that the mirror has reached.
func (t *Table[T]) Seen() int64 { return t.at.seen() }

func (p *position) seen() int64 {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.revision
}

// Get returns the mirrored row for key.
func (t *Table[T]) Get(key string) (store.Record[T], bool) {
	r, ok := t.at.get(key)
	if !ok {
		return store.Record[T]{}, false
	}
	return store.Record[T]{
		Key:      r.Key,
		Value:    *r.Value.(*T),
		Revision: r.Revision,
		Lease:    r.Lease,
	}, true
}

func (p *position) get(key string) (row, bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	r, ok := p.rows[key]
	return r, ok
}

// Has reports whether the mirror has a row.
func (t *Table[T]) Has(key string) bool {
	_, ok := t.at.get(key)
	return ok
}

// OpCheck calls [store.Collection.OpCheck].
func (t *Table[T]) OpCheck(key string, revision int64) store.Op {
	return t.Collection.OpCheck(key, revision)
}

// OpPut returns an operation that updates the row read at revision, or creates the row if revision is 0.
func (t *Table[T]) OpPut(key string, revision int64, value T, opts ...store.WriteOption) store.Op {
	return OpPut(t.Collection, key, revision, value, opts...)
}

// OpPut is like [Table.OpPut] for a collection without a mirror.
func OpPut[T any](c *store.Collection[T], key string, revision int64, value T, opts ...store.WriteOption) store.Op {
	if revision == 0 {
		return c.OpCreate(key, value, opts...)
	}
	return c.OpUpdate(key, revision, value, opts...)
}

// Commit commits ops and waits until the mirror has seen the write.
func (t *Table[T]) Commit(ctx context.Context, ops ...store.Op) error {
	revision, err := t.store.Commit(ctx, ops...)
	if err != nil {
		return err
	}
	return t.Wait(ctx, revision)
}

// Values returns the values of all rows, sorted by key.
func (t *Table[T]) Values() []T {
	rows := t.at.all()
	out := make([]T, len(rows))
	for i, r := range rows {
		out[i] = *r.Value.(*T)
	}
	return out
}

// All returns all rows, sorted by key.
func (t *Table[T]) All() []store.Record[T] {
	rows := t.at.all()
	out := make([]store.Record[T], len(rows))
	for i, r := range rows {
		out[i] = store.Record[T]{
			Key:      r.Key,
			Value:    *r.Value.(*T),
			Revision: r.Revision,
			Lease:    r.Lease,
		}
	}
	return out
}

func (p *position) all() []row {
	p.mu.RLock()
	defer p.mu.RUnlock()
	out := make([]row, 0, len(p.rows))
	for _, key := range slices.Sorted(maps.Keys(p.rows)) {
		out = append(out, p.rows[key])
	}
	return out
}

// Wait blocks until the mirror has seen revision, so that a writer can read its own write.
func (t *Table[T]) Wait(ctx context.Context, revision int64) error { return t.at.wait(ctx, revision) }

// idleAfter is the time after which wait assumes that the revision did not change this collection.
const idleAfter = 500 * time.Millisecond

func (p *position) wait(ctx context.Context, revision int64) error {
	for {
		p.mu.RLock()
		seen := p.revision >= revision
		advanced := p.advanced
		p.mu.RUnlock()
		if seen {
			return nil
		}
		if !loop.Wait(ctx, advanced, idleAfter) {
			return ctx.Err()
		}
		if !Closed(advanced) {
			_ = p.requestProgress(ctx) // repeated until ctx is done
		}
	}
}

// putTries limits the attempts to write a row that has concurrent writers.
const putTries = 3

// Put writes the value that next computes from the current row, unless it is unchanged. It replaces an unreadable row.
// The write succeeds only if the fences hold: callers that store per-node data fence on the node's record, so that a
// concurrent removal leaves no orphan. Put waits for the mirror, then returns the row's revision and whether it wrote.
func Put[T any](
	ctx context.Context,
	t *Table[T],
	key string,
	next func(have T) T,
	fences []store.Op,
	opts ...store.WriteOption,
) (int64, bool, error) {
	have, ok := t.Get(key)
	for try := 1; ; try++ {
		value := next(have.Value)
		want, err := json.Marshal(value)
		if err != nil {
			return 0, false, err
		}
		if same, err := json.Marshal(have.Value); ok && err == nil && bytes.Equal(same, want) {
			return have.Revision, false, t.Wait(ctx, have.Revision)
		}
		put := t.OpPut(key, have.Revision, value, opts...)
		revision, err := t.store.Commit(ctx, append(slices.Clone(fences), put)...)
		if err == nil {
			return revision, true, t.Wait(ctx, revision)
		}
		if try == putTries || !errors.Is(err, store.ErrExists) && !errors.Is(err, store.ErrConflict) {
			return 0, false, err
		}
		have, err = t.Collection.Get(ctx, key)
		ok = err == nil || errors.Is(err, store.ErrUnreadable)
	}
}

// Any is a Table of any value type.
type Any interface {
	// Has reports whether the mirror has a row.
	Has(key string) bool
	// OpCheck makes a transaction fail unless a row has that revision; see
	// [store.Collection.OpCheck].
	OpCheck(key string, revision int64) store.Op
	position() *position
	Seen() int64
	Wait(ctx context.Context, revision int64) error
}

// Closed reports whether c is closed. Nothing may ever be sent on c.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Follow runs the mirrors until ctx is done and waits for each to be filled. It returns false if ctx is done first.
func Follow(ctx context.Context, g *errgroup.Group, mirrors ...Any) bool {
	for _, t := range mirrors {
		g.Go(func() error { return t.position().run(ctx) })
	}
	for _, t := range mirrors {
		if !loop.Wait(ctx, t.position().listed, 0) {
			return false
		}
	}
	return true
}

// Nodes is the mirror of the node records.
type Nodes struct{ *Table[topology.Node] }

// NameOf returns a node's name, or its ID if the node is unknown.
func (n Nodes) NameOf(id string) string {
	if r, ok := n.Get(id); ok {
		return r.Value.Name
	}
	return id
}

// Masters returns the nodes with the master role, regardless of their status.
func (n Nodes) Masters() []topology.Node {
	return slices.DeleteFunc(n.Values(), func(n topology.Node) bool { return n.Role != topology.RoleMaster })
}
