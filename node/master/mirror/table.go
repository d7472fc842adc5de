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

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Table mirrors one collection in memory, so that reads cost nothing and
// every change is seen once. Its rows are never modified in place.
type Table[T any] struct {
	// Collection is what all masters share: writes go there.
	Collection *store.Collection[T]
	store      *store.Member
	// changed is called after each change, outside the lock, in the order of
	// the store: old or new is nil for a row that came or went.
	changed func(key string, old, new *T)
	// damaged is told of a record that is there and cannot be read. Its row
	// stays as it was: a damaged record is not a removed one.
	damaged func(key string, err error)

	mu       sync.RWMutex
	rows     map[string]store.Record[T]
	revision int64
	advanced chan struct{} // closed and replaced when revision rises
	listed   chan struct{} // closed after the first full list
}

// New mirrors the prefix; kind marks its values on disk. changed is called after
// each change, in the order of the store: old or new is nil for a row that came or
// went.
func New[T any](s *store.Member, logger *slog.Logger, prefix, kind string, changed func(key string, old, new *T)) *Table[T] {
	return &Table[T]{
		Collection: store.NewCollection[T](s, prefix, kind), store: s, changed: changed, rows: map[string]store.Record[T]{},
		damaged: func(key string, err error) {
			logger.Error("a record cannot be read; what was known of it stays", "record", prefix+"/"+key, "error", err)
		},
		advanced: make(chan struct{}), listed: make(chan struct{}),
	}
}

// filled is closed after the first full list.
func (t *Table[T]) filled() <-chan struct{} { return t.listed }

// run follows the collection until ctx ends.
func (t *Table[T]) run(ctx context.Context) error { return t.Collection.Follow(ctx, t.apply) }

// requestProgress has the mirror learn soon that it has seen everything.
func (t *Table[T]) requestProgress(ctx context.Context) error { return t.Collection.TellProgress(ctx) }

func (t *Table[T]) apply(b store.Batch[T]) error {
	if !b.Reset && len(b.Puts)+len(b.Deletes)+len(b.Unreadable) == 0 {
		t.advance(b.Revision)
		return nil
	}
	type change struct {
		key      string
		old, new *T
	}
	var changes []change
	t.mu.Lock()
	before := t.rows
	t.rows = maps.Clone(t.rows)
	if b.Reset {
		t.rows = map[string]store.Record[T]{}
	}
	for _, u := range b.Unreadable {
		if o, ok := before[u.Key]; ok {
			t.rows[u.Key] = o
		}
	}
	for _, r := range b.Puts {
		t.rows[r.Key] = r
		c := change{key: r.Key, new: &r.Value}
		if o, ok := before[r.Key]; ok {
			if o.Revision == r.Revision {
				continue
			}
			c.old = &o.Value
		}
		changes = append(changes, c)
	}
	for _, key := range b.Deletes {
		delete(t.rows, key)
	}
	for key, o := range before {
		if _, ok := t.rows[key]; !ok {
			changes = append(changes, change{key: key, old: &o.Value})
		}
	}
	t.revision = max(t.revision, b.Revision)
	close(t.advanced)
	t.advanced = make(chan struct{})
	if b.Reset && !Closed(t.listed) {
		close(t.listed)
	}
	t.mu.Unlock()
	for _, u := range b.Unreadable {
		t.damaged(u.Key, u.Err)
	}
	for _, c := range changes {
		t.changed(c.key, c.old, c.new)
	}
	return nil
}

// advance notes that nothing has changed up to a revision.
func (t *Table[T]) advance(revision int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.revision = max(t.revision, revision)
	close(t.advanced)
	t.advanced = make(chan struct{})
}

// Seen is the revision of the store that the mirror holds.
func (t *Table[T]) Seen() int64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.revision
}

// Get returns a row as the mirror has it.
func (t *Table[T]) Get(key string) (store.Record[T], bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	r, ok := t.rows[key]
	return r, ok
}

// Has reports whether the mirror has a row.
func (t *Table[T]) Has(key string) bool {
	_, ok := t.Get(key)
	return ok
}

// OpCheck is the collection's.
func (t *Table[T]) OpCheck(key string, revision int64) store.Op {
	return t.Collection.OpCheck(key, revision)
}

// OpPut replaces the row that was read at a revision, and makes one where that is 0.
func (t *Table[T]) OpPut(key string, revision int64, value T, opts ...store.WriteOption) store.Op {
	if revision == 0 {
		return t.Collection.OpCreate(key, value, opts...)
	}
	return t.Collection.OpUpdate(key, revision, value, opts...)
}

// Commit is the store's, and returns once the mirror has seen what was written.
func (t *Table[T]) Commit(ctx context.Context, ops ...store.Op) error {
	revision, err := t.store.Commit(ctx, ops...)
	if err != nil {
		return err
	}
	return t.Wait(ctx, revision)
}

// Values are those of all rows, in the order of their keys.
func (t *Table[T]) Values() []T {
	rows := t.All()
	out := make([]T, len(rows))
	for i, r := range rows {
		out[i] = r.Value
	}
	return out
}

// All returns the rows in the order of their keys.
func (t *Table[T]) All() []store.Record[T] {
	t.mu.RLock()
	defer t.mu.RUnlock()
	out := make([]store.Record[T], 0, len(t.rows))
	for _, key := range slices.Sorted(maps.Keys(t.rows)) {
		out = append(out, t.rows[key])
	}
	return out
}

// Wait returns when the mirror has seen the revision, so that whoever wrote
// something can read it back.
func (t *Table[T]) Wait(ctx context.Context, revision int64) error {
	for {
		t.mu.RLock()
		seen, advanced := t.revision >= revision, t.advanced
		t.mu.RUnlock()
		if seen {
			return nil
		}
		if !loop.Wait(ctx, advanced, 0) {
			return ctx.Err()
		}
	}
}

// putTries bounds the attempts to write a row that somebody else writes too.
const putTries = 3

// Put writes what follows from a row as it is, unless it is there already, and only
// while the fences hold: what keeps something of a node asks there for the node's
// record, so that a removal that comes first leaves nothing behind. A row that
// cannot be read is replaced. It returns the row's revision, which the mirror has
// seen then, and whether it was written.
func (t *Table[T]) Put(ctx context.Context, key string, next func(have T) T, fences []store.Op, opts ...store.WriteOption) (int64, bool, error) {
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
		revision, err := t.store.Commit(ctx, append(slices.Clone(fences), t.OpPut(key, have.Revision, value, opts...))...)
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

// Any is a table of any type.
type Any interface {
	// Has reports whether the mirror has a row.
	Has(key string) bool
	// OpCheck makes a transaction fail unless a row has that revision; see
	// [store.Collection.OpCheck].
	OpCheck(key string, revision int64) store.Op
	run(ctx context.Context) error
	filled() <-chan struct{}
	requestProgress(ctx context.Context) error
	Seen() int64
	Wait(ctx context.Context, revision int64) error
}

// Closed reports whether a channel is, on which nothing is ever sent.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Follow starts the mirrors, which work until ctx ends, and waits until each has its
// first full list; false when ctx has ended before.
func Follow(ctx context.Context, g *errgroup.Group, mirrors ...Any) bool {
	for _, t := range mirrors {
		g.Go(func() error { return t.run(ctx) })
	}
	for _, t := range mirrors {
		if !loop.Wait(ctx, t.filled(), 0) {
			return false
		}
	}
	return true
}

// Nodes are the records of the nodes.
type Nodes struct{ *Table[topology.Node] }

// NameOf is a node's name, or its id where it has none here.
func (n Nodes) NameOf(id string) string {
	if r, ok := n.Get(id); ok {
		return r.Value.Name
	}
	return id
}

// Masters are the nodes that are to be masters, whatever their state.
func (n Nodes) Masters() []topology.Node {
	return slices.DeleteFunc(n.Values(), func(n topology.Node) bool { return n.Role != topology.RoleMaster })
}
