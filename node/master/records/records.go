package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Readable returns the readable records of a collection in key order, and the store's revision. It skips damaged
// records.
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

// DeleteAll deletes the readable records of a collection, in as many transactions as there are records.
func DeleteAll[T any](ctx context.Context, c *store.Collection[T]) error {
	rows, _, err := Readable(ctx, c)
	for i := 0; err == nil && i < len(rows); i++ {
		err = c.Delete(ctx, rows[i].Key, rows[i].Revision)
	}
	return err
}

// Kind describes a type of record.
type Kind struct {
	// Prefix and Tag are stored, and must never change. See [store.NewCollection].
	Prefix, Tag string
	// Noun names one record in error messages, and List is the command that lists the records.
	Noun, List string
	// Format is the format that introduced the kind, if that is later than topology.OldestFormat. No record is created
	// while a master has an older one.
	Format int
	// Limit is the maximum number of records. It may be 0, for no limit, only if each record is deleted with something
	// else that is limited. Full is the hint for a reached limit, and defaults to List.
	Limit int
	Full  string
	// Unplanned declares that no plan depends on the records. Otherwise each change of a Set causes a schedule, and
	// rejects the plans that were computed before it.
	Unplanned bool
}

func (k Kind) notFound(key string) error {
	return &hintedError{
		cause:   store.ErrNotFound,
		message: fmt.Sprintf("%s %q not found", k.Noun, topology.Shorten(key)),
		hint:    k.listHint(),
	}
}

func (k Kind) full() error {
	return &hintedError{
		cause:   topology.ErrClusterFull,
		message: fmt.Sprintf("too many %ss: the limit is %d", k.Noun, k.Limit),
		hint:    cmp.Or(k.Full, k.listHint()),
	}
}

func (k Kind) listHint() string { return fmt.Sprintf("run `%s` to list the %ss", k.List, k.Noun) }

// hintedError is a message and a hint for the user. The API derives the error's kind from the cause.
type hintedError struct {
	cause         error
	message, hint string
}

// Refusef formats an error that has a hint for the user.
func Refusef(hint, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	return &hintedError{cause: err, message: err.Error(), hint: hint}
}

func (e *hintedError) Error() string { return e.message }
func (e *hintedError) Hint() string  { return e.hint }
func (e *hintedError) Unwrap() error { return e.cause }
