package records

import (
	"context"
	"log/slog"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Options configures the records of a kind. All fields are required.
type Options struct {
	Store   *store.Member
	Masters func() []topology.Node
	Logger  *slog.Logger
}

// Direct holds the records of one kind, and reads them from the store. It is safe for concurrent use.
type Direct[T any] struct {
	*core
	typed *store.Collection[T]
}

// NewDirect returns the records of a kind without a mirror.
func NewDirect[T any](o Options, k Kind) *Direct[T] {
	c := store.NewCollection[T](o.Store, k.Prefix, k.Tag)
	return &Direct[T]{typed: c, core: &core{
		opts: o, kind: k, keys: c, turn: make(chan struct{}, 1),
		revision: func(ctx context.Context, key string) (int64, error) {
			r, err := c.Get(ctx, key)
			return r.Revision, err
		},
		list: func(ctx context.Context) ([]store.Record[any], int64, error) {
			rows, revision, err := Readable(ctx, c)
			out := make([]store.Record[any], len(rows))
			for i, r := range rows {
				out[i] = store.Record[any]{Key: r.Key, Value: r.Value}
			}
			return out, revision, err
		},
	}}
}

// Read reads a record with a quorum read. See [store.Collection.Get].
func (d *Direct[T]) Read(ctx context.Context, key string) (store.Record[T], error) {
	return d.typed.Get(ctx, key)
}

// Credential reads a record, if need be without a quorum. See [Credential].
func (d *Direct[T]) Credential(ctx context.Context, key string) (T, error) {
	return Credential(ctx, d.typed, key)
}

// List reads all records with a quorum read. See [Readable].
func (d *Direct[T]) List(ctx context.Context) ([]store.Record[T], int64, error) {
	return Readable(ctx, d.typed)
}

// ListValues is like List, but returns only the values.
func (d *Direct[T]) ListValues(ctx context.Context) ([]T, error) { return Values(ctx, d.typed) }

// Put returns a write that replaces the record read at revision, or creates the record if revision is 0.
func (d *Direct[T]) Put(key string, revision int64, value T, opts ...store.WriteOption) Write {
	return d.put(revision, mirror.OpPut(d.typed, key, revision, value, opts...))
}

// Save creates or replaces a record for a request. If check is not nil, it is called with each record under another
// key, and an error from it cancels the write. The checks and the write are atomic.
func (d *Direct[T]) Save(
	ctx context.Context,
	key string,
	value T,
	check func(other T) error,
	opts ...store.WriteOption,
) error {
	var untyped func(any) error
	if check != nil {
		untyped = func(other any) error { return check(other.(T)) }
	}
	return d.save(ctx, key, untyped, func(revision int64) Write { return d.Put(key, revision, value, opts...) })
}

// Update changes an existing record, and reports whether it differed. After a conflict it calls change again with the
// newest value. See [store.Collection.Modify].
func (d *Direct[T]) Update(
	ctx context.Context,
	w Writer,
	key string,
	change func(*T) error,
	opts ...store.WriteOption,
) (bool, error) {
	revision, changed, err := d.typed.Modify(ctx, key, change, w.Options(opts...)...)
	if err != nil {
		return false, err
	}
	return changed, d.await(ctx, revision)
}

// Set is a Direct with a mirror, which serves reads from memory. The values that those reads return are shared, and
// must not be modified.
type Set[T any] struct {
	*Direct[T]
	table    *mirror.Table[T]
	watchers []func(key string, old, new *T)
}

// New returns the Set of a kind and its mirror, which the caller must run.
func New[T any](o Options, k Kind) (*Set[T], mirror.Any) {
	s := &Set[T]{Direct: NewDirect[T](o, k)}
	s.table = mirror.New(o.Store, o.Logger, k.Prefix, k.Tag, func(key string, old, new *T) {
		for _, changed := range s.watchers {
			changed(key, old, new)
		}
	})
	s.mirror = s.table
	return s, s.table
}

// Input is a Set of any type, as the input of a controller.
type Input interface{ Watch(changed func()) }

// Watch is like OnChange for callers that need no details.
func (s *Set[T]) Watch(changed func()) { s.OnChange(func(string, *T, *T) { changed() }) }

// OnChange registers a function that is called after each change, and must not block; see [mirror.New]. It must be
// called before the mirror runs. It does nothing for a nil Set, which is what a sub has.
func (s *Set[T]) OnChange(changed func(key string, old, new *T)) {
	if s != nil {
		s.watchers = append(s.watchers, changed)
	}
}

// Get returns a record.
func (s *Set[T]) Get(key string) (store.Record[T], bool) { return s.table.Get(key) }

// Has reports whether a record exists.
func (s *Set[T]) Has(key string) bool { return s.mirror.Has(key) }

// All returns all records, sorted by key.
func (s *Set[T]) All() []store.Record[T] { return s.table.All() }

// Values returns the values of all records, sorted by key.
func (s *Set[T]) Values() []T { return s.table.Values() }

// Seen returns the store revision that the mirror has reached.
func (s *Set[T]) Seen() int64 { return s.mirror.Seen() }

// Wait blocks until the mirror has reached revision.
func (s *Set[T]) Wait(ctx context.Context, revision int64) error { return s.await(ctx, revision) }

// Fence returns an operation that fails if a record has been written that the mirror does not have now.
func (s *Set[T]) Fence() store.Op { return s.keys.OpCheckAll(s.Seen()) }
