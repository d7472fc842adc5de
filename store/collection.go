package store

import (
	"context"
	"fmt"
	"strings"
)

// modifyTries limits the read-modify-write rounds of Modify and Put. Each record should have one writer, so needing
// more than two rounds suggests a second writer.
const modifyTries = 8

// Record is a stored value.
type Record[T any] struct {
	Key      string // without the collection's prefix
	Value    T
	Revision int64   // revision of the last change; never 0
	Lease    LeaseID // NoLease if not attached to a lease
}

// Collection is a typed view of the records under one prefix. It is stateless and safe for concurrent use.
type Collection[T any] struct{ raw *untyped }

//go:noinline
func typed[T any](r Record[any], err error) (Record[T], error) {
	out := Record[T]{Key: r.Key, Revision: r.Revision, Lease: r.Lease}
	if r.Value != nil {
		out.Value = *r.Value.(*T)
	}
	return out, err
}

//go:noinline
func allTyped[T any](records []Record[any]) []Record[T] {
	if records == nil {
		return nil
	}
	out := make([]Record[T], len(records))
	for i, r := range records {
		out[i], _ = typed[T](r, nil)
	}
	return out
}

// NewCollection returns a view of prefix (such as "nodes") whose values have type T and are tagged on disk with kind
// (such as "node"). All users of a prefix must pass the same kind. It panics if ValidateKey rejects prefix or kind.
func NewCollection[T any](m *Member, prefix, kind string) *Collection[T] {
	return &Collection[T]{newUntyped(m, prefix, kind, func() any { return new(T) })}
}

// Get reads a record with a quorum read. It fails with ErrNotFound or ErrUnreadable.
//
//go:noinline
func (c *Collection[T]) Get(ctx context.Context, key string) (Record[T], error) {
	return typed[T](c.raw.getCurrent(ctx, key))
}

// GetStale reads a record from this member's local copy, which may be out of date, and works without a quorum. It fails
// with ErrNotFound or ErrUnreadable.
//
//go:noinline
func (c *Collection[T]) GetStale(ctx context.Context, key string) (Record[T], error) {
	return typed[T](c.raw.getStale(ctx, key))
}

// List returns all records in key order, and the store's revision. If some records are unreadable, it returns the rest
// along with an error that wraps ErrUnreadable and names each of them.
//
//go:noinline
func (c *Collection[T]) List(ctx context.Context) ([]Record[T], int64, error) {
	records, rev, err := c.raw.all(ctx)
	return allTyped[T](records), rev, err
}

// Create writes a new record and returns its revision. It fails with ErrExists if the key is taken.
//
//go:noinline
func (c *Collection[T]) Create(ctx context.Context, key string, value T, opts ...WriteOption) (int64, error) {
	return c.raw.commitCreate(ctx, key, value, opts)
}

// Update replaces the record that the caller read at revision rev and returns the new revision. It fails with
// ErrConflict if the record has changed since, or with ErrNotFound.
//
//go:noinline
func (c *Collection[T]) Update(
	ctx context.Context, key string, rev int64, value T, opts ...WriteOption,
) (int64, error) {
	return c.raw.commitUpdate(ctx, key, rev, value, opts)
}

// Delete removes the record if it is still at revision rev, which may be AnyRevision. It fails with ErrNotFound or
// ErrConflict.
//
//go:noinline
func (c *Collection[T]) Delete(ctx context.Context, key string, rev int64, opts ...WriteOption) error {
	return c.raw.commitDelete(ctx, key, rev, opts)
}

// Modify reads a record, calls change on its value, and writes the value back if it differs. It returns the record's
// revision and whether it was written. An error from change aborts the call.
//
// Modify retries a few times on conflict, so change may be called more than once and must not retain the pointer.
// Top-level fields that T lacks because a newer release wrote them are preserved; unknown nested fields are not.
//
//go:noinline
func (c *Collection[T]) Modify(
	ctx context.Context, key string, change func(*T) error, opts ...WriteOption,
) (int64, bool, error) {
	return c.raw.readModifyWrite(ctx, key, false, func(v any) error { return change(v.(*T)) }, opts)
}

// Put creates or replaces a record, and skips the write if the value is unchanged. It returns the record's revision and
// whether it was written. Use it only for records with a single writer.
//
//go:noinline
func (c *Collection[T]) Put(ctx context.Context, key string, value T, opts ...WriteOption) (int64, bool, error) {
	return c.raw.readModifyWrite(ctx, key, true, func(v any) error { *v.(*T) = value; return nil }, opts)
}

// OpCreate returns the Commit operation equivalent to Create.
//
//go:noinline
func (c *Collection[T]) OpCreate(key string, value T, opts ...WriteOption) Op {
	return c.raw.put("create", key, 0, value, opts)
}

// OpUpdate returns the Commit operation equivalent to Update. rev may be AnyRevision.
//
//go:noinline
func (c *Collection[T]) OpUpdate(key string, rev int64, value T, opts ...WriteOption) Op {
	return c.raw.update(key, rev, value, opts)
}

// OpDelete returns the Commit operation equivalent to Delete.
//
//go:noinline
func (c *Collection[T]) OpDelete(key string, rev int64, opts ...WriteOption) Op {
	return c.raw.delete(key, rev, opts)
}

// OpCheck returns an operation that writes nothing and fails the Commit unless the record is at revision rev.
// AnyRevision requires that the record exists, and 0 that it does not.
//
//go:noinline
func (c *Collection[T]) OpCheck(key string, rev int64) Op { return c.raw.op("check", key, rev) }

// OpCheckAll returns an operation that writes nothing and fails the Commit with ErrConflict if any record in the
// collection was written after revision rev. Records deleted since then are ignored.
//
//go:noinline
func (c *Collection[T]) OpCheckAll(rev int64) Op {
	return Op{key: c.raw.prefix, verb: "check all of", rev: rev, all: true}
}

// Storage limits.
const (
	// MaxKeyBytes is the maximum length of a key, excluding the collection's prefix.
	MaxKeyBytes = 256
	// MaxValueBytes is the maximum size of a value as JSON: 1 MiB.
	MaxValueBytes = 1 << 20
	// MaxTxnOps is the maximum number of operations in a Commit.
	MaxTxnOps = 100
	// MaxTxnBytes is the maximum total size of the values in a Commit: 4 MiB.
	MaxTxnBytes = 4 << 20
)

// root is the prefix of everything that Piccolo stores in etcd.
const root = "/piccolo/"

// ValidateKey returns an error unless key is a valid record key: one or more segments joined by "/", at most
// MaxKeyBytes in total. A segment consists of letters, digits and ". _ : @ + -", and must not be "." or "..". A valid
// key can neither escape its collection nor collide with another key.
func ValidateKey(key string) error {
	if key == "" {
		return fmt.Errorf("key is empty: %w", ErrInvalid)
	}
	if len(key) > MaxKeyBytes {
		return fmt.Errorf("key %.32q… is %d bytes long, the limit is %d: %w", key, len(key), MaxKeyBytes, ErrInvalid)
	}
	for segment := range strings.SplitSeq(key, "/") {
		if segment == "" || segment == "." || segment == ".." {
			return fmt.Errorf("key %q contains the segment %q: %w", key, segment, ErrInvalid)
		}
		if strings.ContainsFunc(segment, notInKey) {
			return fmt.Errorf("key %q: only letters, digits and . _ : @ + - are allowed in a segment: %w",
				key, ErrInvalid)
		}
	}
	return nil
}

func notInKey(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
	digit := r >= '0' && r <= '9'
	return !letter && !digit && !strings.ContainsRune("._:@+-", r)
}
