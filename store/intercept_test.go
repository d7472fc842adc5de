package store_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// The interceptor's operations fit beside the largest Commit, and its conflicts are distinct from the caller's.
func TestInterceptorAddsToTheSameCommit(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	things, log := store.NewCollection[int](m, "things", "thing"), store.NewCollection[int](m, "log", "line")
	ctx := store.WithInterceptor(t.Context(), func(_ context.Context, commit func(...store.Op) (int64, error)) (int64, error) {
		return commit(log.OpCreate("a", 1), log.OpCreate("b", 1))
	})
	var create, remove []store.Op
	for i := range store.MaxTxnOps {
		create, remove = append(create, things.OpCreate(fmt.Sprint(i), i)), append(remove, things.OpDelete(fmt.Sprint(i), store.AnyRevision))
	}
	if _, err := m.Commit(t.Context(), create...); err != nil {
		t.Fatal(err)
	}
	revision, err := m.Commit(ctx, remove...)
	if line, _ := log.Get(t.Context(), "b"); err != nil || line.Revision != revision {
		t.Fatalf("the commit is at %d, what was added at %d: %v", revision, line.Revision, err)
	}
	if _, err := things.Create(ctx, "x", 1); !errors.Is(err, store.ErrExtraConflict) || errors.Is(err, store.ErrExists) {
		t.Errorf("conflict of an added operation = %v, want ErrExtraConflict and not ErrExists", err)
	}
	if err := things.Delete(ctx, "x", store.AnyRevision); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("the caller's own condition fails too: %v, want ErrNotFound", err)
	}
}
