package feature_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

func probes(format, limit int) records.Kind {
	return records.Kind{Prefix: "probes", Tag: "probe", Noun: "probe", Format: format, Limit: limit}
}

func increment(n *int) error { *n++; return nil }

func TestOnlyNewRecordsNeedTheirFormat(t *testing.T) {
	t.Parallel()
	var set *records.Set[int]
	c, ctx := featuretest.Start(t, func(h *feature.Host) { set = feature.Open[int](h, probes(99, 1)) }), t.Context()
	_, err := records.Writer{}.Ops(ctx, set.Put("a", 0, 1))
	for _, err := range []error{err, set.Save(ctx, "a", 1, nil), records.Commit(ctx, set.Put("a", 0, 1))} {
		c.WantError(err, api.KindConflict, "piccolo on main is too old for probes")
	}
	if _, err := set.Update(ctx, records.Writer{}, "a", increment); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("Update of a missing record: %v, want ErrNotFound", err)
	}

	raw := store.NewCollection[int](c.Master.Store(), "probes", "probe")
	revision, err := c.Master.Store().Commit(ctx, raw.OpCreate("a", 1), raw.OpCreate("b", 1)) // also beyond the limit
	c.Must(err)
	c.Must(records.Commit(ctx, set.Put("a", revision, 2)))
	c.Must(set.Save(ctx, "b", 3, nil))
	_, err = set.Update(ctx, records.Writer{}, "b", increment)
	if got := fmt.Sprint(set.Values()); err != nil || got != "[2 4]" {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestLimitHoldsForConcurrentCommits(t *testing.T) {
	t.Parallel()
	var set *records.Direct[int]
	c, ctx := featuretest.Start(t, func(h *feature.Host) { set = feature.OpenDirect[int](h, probes(1, 2)) }), t.Context()
	c.WantError(records.Commit(ctx, set.Put("a", 0, 0), set.Put("b", 0, 0), set.Put("c", 0, 0)), api.KindConflict, "the limit is 2")
	var writers sync.WaitGroup
	for i := range 6 {
		writers.Go(func() {
			if err := records.Commit(ctx, set.Put(fmt.Sprint(i), 0, i)); err != nil {
				c.WantError(err, api.KindConflict, "the limit is 2")
			}
		})
	}
	writers.Wait()
	rows, _, err := set.List(ctx)
	if len(rows) != 2 {
		t.Fatalf("got %v, %v", rows, err)
	}
	c.Must(records.Commit(ctx, set.Delete(rows[0].Key, rows[0].Revision), set.Put("other", 0, 0)))
}

func TestInputWakesItsLoop(t *testing.T) {
	t.Parallel()
	var set *records.Set[int]
	var seen atomic.Int32
	c := featuretest.Start(t, func(h *feature.Host) {
		set = feature.Open[int](h, probes(1, 2))
		h.Reconcile(func(context.Context, records.Writer) time.Duration {
			seen.Store(int32(len(set.All())))
			return 0
		}, 0, set)
	})
	for i := range int32(2) {
		c.Must(set.Save(t.Context(), fmt.Sprint(i), 0, nil))
		runtest.Until(t, "the loop sees the record", func() bool { return seen.Load() == i+1 })
	}
}
