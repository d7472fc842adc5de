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

// untyped implements Collection[T] on values of type *T. Go compiles a generic method for every T, in every package
// that can reach the type, so Collection's own methods only convert. The noinline directives keep them short.
type untyped struct {
	m        *Member
	prefix   string // full prefix, with a trailing slash
	kind     string
	newValue func() any
}

func newUntyped(m *Member, prefix, kind string, newValue func() any) *untyped {
	for _, s := range []string{prefix, kind} {
		if err := ValidateKey(s); err != nil {
			panic(fmt.Sprintf("store.NewCollection(%q, %q): %v", prefix, kind, err))
		}
	}
	return &untyped{m: m, prefix: root + prefix + "/", kind: kind, newValue: newValue}
}

//go:noinline
func (c *untyped) getCurrent(ctx context.Context, key string) (Record[any], error) {
	r, _, err := c.get(ctx, key)
	return r, err
}

//go:noinline
func (c *untyped) getStale(ctx context.Context, key string) (Record[any], error) {
	r, _, err := c.get(ctx, key, clientv3.WithSerializable())
	return r, err
}

//go:noinline
func (c *untyped) commitCreate(ctx context.Context, key string, value any, opts []WriteOption) (int64, error) {
	return c.m.Commit(ctx, c.put("create", key, 0, value, opts))
}

//go:noinline
func (c *untyped) commitUpdate(
	ctx context.Context, key string, rev int64, value any, opts []WriteOption,
) (int64, error) {
	return c.m.Commit(ctx, c.update(key, rev, value, opts))
}

//go:noinline
func (c *untyped) commitDelete(ctx context.Context, key string, rev int64, opts []WriteOption) error {
	_, err := c.m.Commit(ctx, c.delete(key, rev, opts))
	return err
}

// get also returns the value's JSON.
func (c *untyped) get(ctx context.Context, key string, opts ...clientv3.OpOption) (Record[any], []byte, error) {
	if err := ValidateKey(key); err != nil {
		return Record[any]{}, nil, fmt.Errorf("get from %s: %w", c.prefix, err)
	}
	full := c.prefix + key
	resp, err := c.m.get(ctx, full, opts...)
	if err == nil && len(resp.Kvs) == 0 {
		err = ErrNotFound
	}
	if err != nil {
		return Record[any]{}, nil, fmt.Errorf("get %s: %w", full, err)
	}
	return c.open(resp.Kvs[0])
}

// open decodes an etcd record and also returns the value's JSON. On error, all fields but Value are still set.
func (c *untyped) open(kv *mvccpb.KeyValue) (Record[any], []byte, error) {
	value := c.newValue()
	data, err := decodeInto(value, c.m.opts.Sealer, string(kv.Key), c.kind, kv.Value)
	if err != nil {
		value = nil
	}
	key := strings.TrimPrefix(string(kv.Key), c.prefix)
	return Record[any]{
		Key:      key,
		Value:    value,
		Revision: kv.ModRevision,
		Lease:    LeaseID(kv.Lease),
	}, data, err
}

func (c *untyped) list(ctx context.Context, opts ...clientv3.OpOption) ([]Record[any], []Unreadable, int64, error) {
	resp, err := c.m.get(ctx, c.prefix, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		return nil, nil, 0, fmt.Errorf("list %s: %w", c.prefix, err)
	}
	records := make([]Record[any], 0, len(resp.Kvs))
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

func (c *untyped) readModifyWrite(
	ctx context.Context, key string, create bool, change func(any) error, opts []WriteOption,
) (int64, bool, error) {
	ctx, cancel := c.m.WithTimeout(ctx, c.m.opts.RequestTimeout)
	defer cancel()
	var lost error
	for range modifyTries {
		r, before, err := c.get(ctx, key)
		missing := errors.Is(err, ErrNotFound)
		// Put also replaces an unreadable record, since its revision is known.
		if err != nil && !(create && (missing || errors.Is(err, ErrUnreadable))) {
			return 0, false, err
		}
		if r.Value == nil {
			r.Value = c.newValue()
		}
		known := before
		if !create {
			if known, err = json.Marshal(r.Value); err != nil {
				return 0, false, fmt.Errorf("modify %s%s: %w: %w", c.prefix, key, err, ErrInvalid)
			}
		}
		if err := change(r.Value); err != nil {
			return 0, false, err
		}
		value := r.Value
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

func (c *untyped) op(verb, key string, rev int64) Op {
	op := Op{key: c.prefix + key, verb: verb, rev: rev, err: ValidateKey(key)}
	if op.err != nil {
		op.key = c.prefix // the error already quotes the truncated key
	} else if rev < AnyRevision {
		op.err = fmt.Errorf("revision %d: %w", rev, ErrInvalid)
	}
	return op
}

func (c *untyped) put(verb, key string, rev int64, value any, opts []WriteOption) Op {
	o := collectOptions(opts)
	op := c.op(verb, key, rev).with(o)
	if op.err != nil {
		return op
	}
	data := encodeCompressed(value, o.split)
	if data == nil {
		data, op.err = encodeData(value)
	}
	if op.err == nil {
		op.sealed = sealData(c.m.opts.Sealer, op.key, c.kind, data)
	}
	op.size = len(data)
	op.acts = true
	var etcdOpts []clientv3.OpOption
	if o.setLease {
		etcdOpts = append(etcdOpts, clientv3.WithLease(clientv3.LeaseID(o.lease)))
	} else if rev != 0 {
		etcdOpts = append(etcdOpts, clientv3.WithIgnoreLease())
	}
	op.act = clientv3.OpPut(op.key, string(op.sealed), etcdOpts...)
	return op
}

// all is like list, but reports unreadable records in the error.
func (c *untyped) all(ctx context.Context) ([]Record[any], int64, error) {
	records, unreadable, rev, err := c.list(ctx)
	for _, u := range unreadable {
		err = errors.Join(err, u.Err)
	}
	return records, rev, err
}

func (c *untyped) update(key string, rev int64, value any, opts []WriteOption) Op {
	op := c.put("update", key, rev, value, opts)
	if rev == 0 && op.err == nil {
		op.err = fmt.Errorf("revision 0: cannot update a record that does not exist: %w", ErrInvalid)
	}
	return op
}

func (c *untyped) delete(key string, rev int64, opts []WriteOption) Op {
	op := c.op("delete", key, rev).with(collectOptions(opts))
	if rev == 0 && op.err == nil {
		op.err = fmt.Errorf("revision 0: cannot delete a record that does not exist: %w", ErrInvalid)
	}
	op.act = clientv3.OpDelete(op.key)
	op.acts = true
	return op
}
