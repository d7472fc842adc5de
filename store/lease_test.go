package store_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestExpiredLeaseDeletesOnlyItsKeys(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	c := fruits(m)
	lease := must[store.LeaseID](t)(m.Grant(bg(), time.Second))
	must[int64](t)(c.Create(bg(), "a", fruit{"a", 1}, store.WithLease(lease)))
	must[int64](t)(c.Create(bg(), "b", fruit{"b", 1}, store.WithLease(lease)))
	must[int64](t)(c.Create(bg(), "c", fruit{"c", 1}))
	// A change keeps the lease, unless it says otherwise.
	must[int64](t)(c.Update(bg(), "a", store.AnyRevision, fruit{"a", 2}))
	if r := must[store.Record[fruit]](t)(c.Get(bg(), "a")); r.Lease != lease {
		t.Errorf("lease %x after Update, want %x", r.Lease, lease)
	}
	if _, written, err := c.Put(bg(), "b", fruit{"b", 1}, store.WithLease(store.NoLease)); err != nil || !written {
		t.Fatal(written, err)
	}
	gone := make(chan []string, 1)
	stop := follow(t, c, func(b store.Batch[fruit]) {
		if len(b.Deletes) > 0 {
			gone <- b.Deletes
		}
	})
	defer stop()
	if keys := <-gone; len(keys) != 1 || keys[0] != "a" {
		t.Errorf("deleted: %v", keys)
	}
	wantErr(t, "KeepAlive of an expired lease", m.KeepAlive(bg(), lease), store.ErrNotFound)
	_, err := c.Create(bg(), "d", fruit{}, store.WithLease(lease))
	wantErr(t, "Create with an expired lease", err, store.ErrNotFound)
}

// logSyncs is how often etcd has synced its log in this process.
func logSyncs(t *testing.T) uint64 {
	t.Helper()
	for _, f := range must[[]*dto.MetricFamily](t)(prometheus.DefaultGatherer.Gather()) {
		if f.GetName() == "etcd_disk_wal_fsync_duration_seconds" {
			return f.GetMetric()[0].GetHistogram().GetSampleCount()
		}
	}
	t.Fatal("etcd does not count its syncs")
	return 0
}

// Not parallel: logSyncs counts the syncs of every member in the process.
func TestLeaseKeptAlive(t *testing.T) {
	m := storetest.New(t)
	c := fruits(m)
	lease := must[store.LeaseID](t)(m.Grant(bg(), time.Minute))
	must[int64](t)(c.Create(bg(), "a", fruit{"a", 1}, store.WithLease(lease)))
	before, synced := revision(t, m), logSyncs(t)
	for range 100 {
		check(t, m.KeepAlive(bg(), lease))
	}
	// No raft entry, no fsync.
	if after := revision(t, m); after != before || logSyncs(t) != synced {
		t.Errorf("keepalives have written: revision %d, then %d", before, after)
	}
	_, err := m.Grant(bg(), time.Millisecond)
	wantErr(t, "short lease", err, store.ErrInvalid)
}

// follow runs c.Follow until stop is called or the test ends.
func follow(t testing.TB, c *store.Collection[fruit], fn func(store.Batch[fruit])) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(bg())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := c.Follow(ctx, func(b store.Batch[fruit]) error { fn(b); return nil }); err != nil {
			t.Errorf("Follow: %v", err)
		}
	})
	return func() { cancel(); wg.Wait() }
}
