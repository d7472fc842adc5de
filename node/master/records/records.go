package records

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Readable returns the readable records of a collection in key order, and the store's revision. It skips damaged records.
func Readable[T any](ctx context.Context, c *store.Collection[T]) ([]store.Record[T], int64, error) {
	rows, revision, err := c.List(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		err = nil
	}
	return rows, revision, err
}

// Values is like Readable but returns only the values.
func Values[T any](ctx context.Context, c *store.Collection[T]) ([]T, error) {
	rows, _, err := Readable(ctx, c)
	if err != nil {
		return nil, err
	}
	values := make([]T, len(rows))
	for i, r := range rows {
		values[i] = r.Value
	}
	return values, nil
}

// Kind describes a type of record.
type Kind struct {
	// Prefix and Tag are stored, and must never change. See [store.NewCollection].
	Prefix, Tag string
	// Noun names one record in error messages, and List is the command that lists the records.
	Noun, List string
	// Format is the format that introduced the kind. Nothing is stored while a master has an older one.
	Format int
	// Limit is the maximum number of records.
	Limit int
}

// Options configures a Set. All fields are required.
type Options struct {
	Store   *store.Member
	Masters func() []topology.Node
	// Changed is called on every master after a record has changed. It must not block.
	Changed func()
	Logger  *slog.Logger
}

// Set holds the records of one kind. The embedded mirror serves reads from memory, and the caller must run it. A Set is
// safe for concurrent use.
type Set[T any] struct {
	*mirror.Table[T]
	kind    Kind
	masters func() []topology.Node
	// turn has capacity 1. It serializes Save, so that only writers on different masters can conflict.
	turn chan struct{}
}

// New returns the Set of a kind.
func New[T any](o Options, k Kind) *Set[T] {
	table := mirror.New(o.Store, o.Logger, k.Prefix, k.Tag, func(string, *T, *T) { o.Changed() })
	return &Set[T]{Table: table, kind: k, masters: o.Masters, turn: make(chan struct{}, 1)}
}

// Save creates or replaces a record. If check is not nil, it is called with each record under another key, and an error
// from it cancels the write. The checks, the limit and the write are atomic.
func (s *Set[T]) Save(ctx context.Context, key string, value T, check func(other T) error) error {
	if err := topology.Understood(s.masters(), s.kind.Format, s.kind.Noun+"s"); err != nil {
		return err
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return loop.Retry(func() error {
		rows, revision, err := Readable(ctx, s.Collection)
		if err != nil {
			return err
		}
		others, replaces := len(rows), int64(0)
		for _, r := range rows {
			if r.Key == key {
				others, replaces = others-1, r.Revision
			} else if check != nil {
				if err := check(r.Value); err != nil {
					return err
				}
			}
		}
		if others >= s.kind.Limit {
			return s.kind.errorf(topology.ErrClusterFull, "too many %ss: the limit is %d", s.kind.Noun, s.kind.Limit)
		}
		return s.Commit(ctx, s.Collection.OpCheckAll(revision), s.OpPut(key, replaces, value))
	}, store.ErrConflict)
}

// Remove deletes a record, even a damaged one. If there is none, it returns the error of NotFound.
func (s *Set[T]) Remove(ctx context.Context, key string) error {
	err := s.Commit(ctx, s.Collection.OpDelete(key, store.AnyRevision))
	if errors.Is(err, store.ErrNotFound) {
		return s.NotFound(key)
	}
	return err
}

// NotFound returns the error for a record that does not exist or that the caller may not see. It wraps store.ErrNotFound.
func (s *Set[T]) NotFound(key string) error {
	return s.kind.errorf(store.ErrNotFound, "%s %q not found", s.kind.Noun, topology.Shorten(key))
}

func (k Kind) errorf(cause error, format string, args ...any) error {
	return &hintedError{cause, fmt.Sprintf(format, args...), fmt.Sprintf("run `%s` to list the %ss", k.List, k.Noun)}
}

// hintedError is a message and a hint for the user. The API derives the error's kind from the cause.
type hintedError struct {
	cause         error
	message, hint string
}

func (e *hintedError) Error() string { return e.message }
func (e *hintedError) Hint() string  { return e.hint }
func (e *hintedError) Unwrap() error { return e.cause }
