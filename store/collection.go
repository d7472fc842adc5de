package store

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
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
type Collection[T any] struct {
	m      *Member
	prefix string // full prefix, with a trailing slash
	kind   string
}

// NewCollection returns a view of prefix (such as "nodes") whose values have type T and are tagged on disk with kind
// (such as "node"). All users of a prefix must pass the same kind. It panics if ValidateKey rejects prefix or kind.
func NewCollection[T any](m *Member, prefix, kind string) *Collection[T] {
	for _, s := range []string{prefix, kind} {
		if err := ValidateKey(s); err != nil {
			panic(fmt.Sprintf("store.NewCollection(%q, %q): %v", prefix, kind, err))
		}
	}
	return &Collection[T]{m: m, prefix: root + prefix + "/", kind: kind}
}

// Get reads a record with a quorum read. It fails with ErrNotFound or ErrUnreadable.
func (c *Collection[T]) Get(ctx context.Context, key string) (Record[T], error) {
	r, _, err := c.get(ctx, key)
	return r, err
}

// GetStale reads a record from this member's local copy, which may be out of date, and works without a quorum. It fails
// with ErrNotFound or ErrUnreadable.
func (c *Collection[T]) GetStale(ctx context.Context, key string) (Record[T], error) {
	r, _, err := c.get(ctx, key, clientv3.WithSerializable())
	return r, err
}

// get also returns the value's JSON.
func (c *Collection[T]) get(ctx context.Context, key string, opts ...clientv3.OpOption) (Record[T], []byte, error) {
	if err := ValidateKey(key); err != nil {
		return Record[T]{}, nil, fmt.Errorf("get from %s: %w", c.prefix, err)
	}
	full := c.prefix + key
	resp, err := c.m.get(ctx, full, opts...)
	if err == nil && len(resp.Kvs) == 0 {
		err = ErrNotFound
	}
	if err != nil {
		return Record[T]{}, nil, fmt.Errorf("get %s: %w", full, err)
	}
	return c.open(resp.Kvs[0])
}

// open decodes an etcd record and also returns the value's JSON. On error, all fields but Value are still set.
func (c *Collection[T]) open(kv *mvccpb.KeyValue) (Record[T], []byte, error) {
	value, data, err := decodeRecord[T](c.m.opts.Sealer, string(kv.Key), c.kind, kv.Value)
	key := strings.TrimPrefix(string(kv.Key), c.prefix)
	return Record[T]{Key: key, Value: value, Revision: kv.ModRevision, Lease: LeaseID(kv.Lease)}, data, err
}

// List returns all records in key order, and the store's revision. If some records are unreadable, it returns the rest
// along with an error that wraps ErrUnreadable and names each of them.
func (c *Collection[T]) List(ctx context.Context) ([]Record[T], int64, error) {
	records, unreadable, rev, err := c.list(ctx)
	if err != nil {
		return nil, 0, err
	}
	errs := make([]error, 0, len(unreadable))
	for _, u := range unreadable {
		errs = append(errs, u.Err)
	}
	return records, rev, errors.Join(errs...)
}

func (c *Collection[T]) list(ctx context.Context, opts ...clientv3.OpOption) ([]Record[T], []Unreadable, int64, error) {
	resp, err := c.m.get(ctx, c.prefix, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		return nil, nil, 0, fmt.Errorf("list %s: %w", c.prefix, err)
	}
	records := make([]Record[T], 0, len(resp.Kvs))
	var unreadable []Unreadable
	for _, kv := range resp.Kvs {
		r, _, err := c.open(kv)
		if err != nil {
			unreadable = append(unreadable, Unreadable{Key: r.Key, Err: err})
			continue
		}
		records = append(records, r)
	}
	return records, unreadable, resp.Header.Revision, nil
}

// Create writes a new record and returns its revision. It fails with ErrExists if the key is taken.
func (c *Collection[T]) Create(ctx context.Context, key string, value T, opts ...WriteOption) (int64, error) {
	return c.m.Commit(ctx, c.OpCreate(key, value, opts...))
}

// Update replaces the record that the caller read at revision rev and returns the new revision. It fails with
// ErrConflict if the record has changed since, or with ErrNotFound.
func (c *Collection[T]) Update(ctx context.Context, key string, rev int64, value T, opts ...WriteOption) (int64, error) {
	return c.m.Commit(ctx, c.OpUpdate(key, rev, value, opts...))
}

// Delete removes the record if it is still at revision rev, which may be AnyRevision. It fails with ErrNotFound or
// ErrConflict.
func (c *Collection[T]) Delete(ctx context.Context, key string, rev int64, opts ...WriteOption) error {
	_, err := c.m.Commit(ctx, c.OpDelete(key, rev, opts...))
	return err
}

// Modify reads a record, calls change on its value, and writes the value back if it differs. It returns the record's
// revision and whether it was written. An error from change aborts the call.
//
// Modify retries a few times on conflict, so change may be called more than once and must not retain the pointer.
// Top-level fields that T lacks because a newer release wrote them are preserved; unknown nested fields are not.
func (c *Collection[T]) Modify(ctx context.Context, key string, change func(*T) error, opts ...WriteOption) (int64, bool, error) {
	return c.readModifyWrite(ctx, key, false, change, opts)
}

// Put creates or replaces a record, and skips the write if the value is unchanged. It returns the record's revision and
// whether it was written. Use it only for records with a single writer.
func (c *Collection[T]) Put(ctx context.Context, key string, value T, opts ...WriteOption) (int64, bool, error) {
	return c.readModifyWrite(ctx, key, true, func(v *T) error { *v = value; return nil }, opts)
}

func (c *Collection[T]) readModifyWrite(ctx context.Context, key string, create bool, change func(*T) error, opts []WriteOption) (int64, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.m.opts.RequestTimeout)
	defer cancel()
	var lost error
	for range modifyTries {
		r, before, err := c.get(ctx, key)
		missing := errors.Is(err, ErrNotFound)
		// Put also replaces an unreadable record, since its revision is known.
		if err != nil && !(create && (missing || errors.Is(err, ErrUnreadable))) {
			return 0, false, err
		}
		known := before
		if !create {
			if known, err = json.Marshal(r.Value); err != nil {
				return 0, false, fmt.Errorf("modify %s%s: %w: %w", c.prefix, key, err, ErrInvalid)
			}
		}
		if err := change(&r.Value); err != nil {
			return 0, false, err
		}
		var value any = r.Value
		if after, invalid := encodeData(value); err == nil && invalid == nil {
			if o := collectOptions(opts); bytes.Equal(known, after) && (!o.setLease || o.lease == r.Lease) {
				return r.Revision, false, nil
			}
			value = keepUnknown(before, known, after)
		}
		verb := "update"
		if missing {
			verb = "create"
		}
		rev, err := c.m.Commit(ctx, c.put(verb, key, r.Revision, value, opts))
		if err == nil {
			return rev, true, nil
		}
		lost = err
		if !errors.Is(err, ErrConflict) && !errors.Is(err, ErrExists) && !(create && errors.Is(err, ErrNotFound)) {
			return 0, false, err
		}
	}
	return 0, false, fmt.Errorf("%w (after %d attempts; the record may have two writers)", lost, modifyTries)
}

// OpCreate returns the Commit operation equivalent to Create.
func (c *Collection[T]) OpCreate(key string, value T, opts ...WriteOption) Op {
	return c.put("create", key, 0, value, opts)
}

// OpUpdate returns the Commit operation equivalent to Update. rev may be AnyRevision.
func (c *Collection[T]) OpUpdate(key string, rev int64, value T, opts ...WriteOption) Op {
	op := c.put("update", key, rev, value, opts)
	if rev == 0 && op.err == nil {
		op.err = fmt.Errorf("revision 0: cannot update a record that does not exist: %w", ErrInvalid)
	}
	return op
}

// OpDelete returns the Commit operation equivalent to Delete.
func (c *Collection[T]) OpDelete(key string, rev int64, opts ...WriteOption) Op {
	op := c.op("delete", key, rev).with(collectOptions(opts))
	if rev == 0 && op.err == nil {
		op.err = fmt.Errorf("revision 0: cannot delete a record that does not exist: %w", ErrInvalid)
	}
	op.act, op.acts = clientv3.OpDelete(op.key), true
	return op
}

// OpCheck returns an operation that writes nothing and fails the Commit unless the record is at revision rev.
// AnyRevision requires that the record exists, and 0 that it does not.
func (c *Collection[T]) OpCheck(key string, rev int64) Op { return c.op("check", key, rev) }

// OpCheckAll returns an operation that writes nothing and fails the Commit with ErrConflict if any record in the
// collection was written after revision rev. Records deleted since then are ignored.
func (c *Collection[T]) OpCheckAll(rev int64) Op {
	return Op{key: c.prefix, verb: "check all of", rev: rev, all: true}
}

func (c *Collection[T]) op(verb, key string, rev int64) Op {
	op := Op{key: c.prefix + key, verb: verb, rev: rev, err: ValidateKey(key)}
	if op.err != nil {
		op.key = c.prefix // the error already quotes the truncated key
	} else if rev < AnyRevision {
		op.err = fmt.Errorf("revision %d: %w", rev, ErrInvalid)
	}
	return op
}

func (c *Collection[T]) put(verb, key string, rev int64, value any, opts []WriteOption) Op {
	o := collectOptions(opts)
	op := c.op(verb, key, rev).with(o)
	if op.err != nil {
		return op
	}
	data, err := encodeData(value)
	if err == nil {
		op.sealed = sealData(c.m.opts.Sealer, op.key, c.kind, data)
	}
	op.size, op.err, op.acts = len(data), err, true
	var etcdOpts []clientv3.OpOption
	if o.setLease {
		etcdOpts = append(etcdOpts, clientv3.WithLease(clientv3.LeaseID(o.lease)))
	} else if rev != 0 {
		etcdOpts = append(etcdOpts, clientv3.WithIgnoreLease())
	}
	op.act = clientv3.OpPut(op.key, string(op.sealed), etcdOpts...)
	return op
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
			return fmt.Errorf("key %q: only letters, digits and . _ : @ + - are allowed in a segment: %w", key, ErrInvalid)
		}
	}
	return nil
}

func notInKey(r rune) bool {
	return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._:@+-", r))
}
