package records

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// core is the part of a Direct that does not depend on the type of the values, and so is compiled only once.
type core struct {
	opts Options
	kind Kind
	keys interface {
		OpDelete(key string, revision int64, opts ...store.WriteOption) store.Op
		OpCheck(key string, revision int64) store.Op
		OpCheckAll(revision int64) store.Op
	}
	// revision and list are quorum reads.
	revision func(ctx context.Context, key string) (int64, error)
	list     func(context.Context) ([]store.Record[any], int64, error)
	// mirror is nil unless the records are a Set.
	mirror mirror.Any
	// turn has capacity 1. It serializes Save, so that only writers on different masters can conflict.
	turn chan struct{}
}

func (c *core) put(revision int64, op store.Op) Write {
	if revision == 0 {
		return Write{of: c, effect: creates, op: op}
	}
	return Write{of: c, effect: replaces, op: op}
}

// Delete returns a write that deletes the record read at revision.
func (c *core) Delete(key string, revision int64) Write {
	return Write{of: c, effect: deletes, op: c.keys.OpDelete(key, revision)}
}

// Check returns the condition that a record is at revision. See [store.Collection.OpCheck].
func (c *core) Check(key string, revision int64) Write {
	return Write{of: c, effect: checks, op: c.keys.OpCheck(key, revision)}
}

// Unchanged returns the condition that no record has been created or replaced after revision.
func (c *core) Unchanged(revision int64) Write {
	return Write{of: c, effect: checksAll, op: c.keys.OpCheckAll(revision)}
}

func (c *core) save(ctx context.Context, key string, check func(any) error, put func(revision int64) Write) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return loop.Retry(func() error {
		revision, err := c.revision(ctx, key)
		if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrUnreadable) {
			return err
		}
		if check == nil {
			return Commit(ctx, put(revision))
		}
		rows, listed, err := c.list(ctx)
		for _, r := range rows {
			if err == nil && r.Key != key {
				err = check(r.Value)
			}
		}
		if err != nil {
			return err
		}
		return Commit(ctx, put(revision), c.Unchanged(listed))
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
}

// Remove deletes a record for a request, even a damaged one. If there is none, it returns the error of NotFound.
func (c *core) Remove(ctx context.Context, key string) error {
	err := Commit(ctx, c.Delete(key, store.AnyRevision))
	if errors.Is(err, store.ErrNotFound) {
		return c.NotFound(key)
	}
	return err
}

// NotFound returns the error for a record that does not exist or that the caller may not see. It wraps
// store.ErrNotFound.
func (c *core) NotFound(key string) error { return c.kind.notFound(key) }

// admit checks a transaction against the kind, and returns the conditions under which the result holds. Only new
// records are checked, so that neither an old master nor a reached limit blocks a failover.
func (c *core) admit(ctx context.Context, writes []Write) ([]store.Op, error) {
	count := map[effect]int{}
	for _, w := range writes {
		if w.of == c {
			count[w.effect]++
		}
	}
	if count[creates] == 0 {
		return nil, nil
	}
	if err := topology.Understood(c.opts.Masters(), c.kind.Format, c.kind.Noun+"s"); err != nil || c.kind.Limit == 0 {
		return nil, err
	}
	rows, revision, err := c.list(ctx)
	switch {
	case err != nil:
		return nil, err
	case len(rows)+count[creates]-count[deletes] > c.kind.Limit:
		return nil, c.kind.full()
	case count[checksAll] > 0: // the caller's condition is older, so it implies this one
		return nil, nil
	}
	return []store.Op{c.keys.OpCheckAll(revision)}, nil
}

func (c *core) await(ctx context.Context, revision int64) error {
	if c.mirror == nil {
		return nil
	}
	return c.mirror.Wait(ctx, revision)
}
