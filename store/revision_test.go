package store_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// comesUp asks for progress until the follower has come up to a revision.
func comesUp(t *testing.T, c *store.Collection[fruit], seen *atomic.Int64, rev int64) {
	t.Helper()
	eventually(t, fmt.Sprintf("the follower knows of revision %d", rev), func() bool {
		check(t, c.TellProgress(bg()))
		return seen.Load() >= rev
	})
}

// TestProgressIsDeliveredOnceOnRequest checks that a follower of unchanged records receives the newest revision on request, and only once,
// even while another follower starts.
func TestProgressIsDeliveredOnceOnRequest(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	ctx, cancel := context.WithCancel(bg())
	t.Cleanup(cancel)
	quiet, other := store.NewCollection[fruit](m, "quiet", "fruit"), fruits(m)
	must[int64](t)(quiet.Create(bg(), "a", fruit{"a", 1}))

	follow := func(c *store.Collection[fruit]) (seen *atomic.Int64, batches *atomic.Int64) {
		seen, batches = new(atomic.Int64), new(atomic.Int64)
		go func() {
			_ = c.Follow(ctx, func(b store.Batch[fruit]) error {
				if b.Revision <= seen.Load() {
					t.Errorf("from revision %d to %d", seen.Load(), b.Revision)
				}
				seen.Store(b.Revision)
				batches.Add(1)
				return nil
			})
		}()
		eventually(t, "the list", func() bool { return batches.Load() == 1 })
		return seen, batches
	}
	seen, batches := follow(quiet)
	for i := range 5 {
		rev := must[int64](t)(other.Create(bg(), fmt.Sprint("k", i), fruit{"k", i}))
		late, _ := follow(other) // its list is the newest revision there is
		// After the first round, the answer to a repeated request may still be on its way.
		if i == 0 && batches.Load() != 1 {
			t.Fatalf("%d batches up to revision %d of %d, without being asked", batches.Load(), seen.Load(), rev)
		}
		comesUp(t, quiet, seen, rev)
		comesUp(t, other, late, rev)
		if newest := must[int64](t)(m.NewestRevision(bg())); newest != rev {
			t.Errorf("the newest revision is %d, want %d", newest, rev)
		}
	}
	rev := must[int64](t)(quiet.Update(bg(), "a", store.AnyRevision, fruit{"a", 2}))
	eventually(t, "a change", func() bool { return seen.Load() == rev })
}
