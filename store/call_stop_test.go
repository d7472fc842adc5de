package store_test

import (
	"testing"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// A read of the closed database would panic with a lock held, and the next one would wait forever.
func TestLateReadsDoNotReachTheClosedDatabase(t *testing.T) {
	t.Parallel()
	m, stop := storetest.Start(t, storetest.Options(t))
	if _, err := fruits(m).Create(t.Context(), "a", fruit{}); err != nil {
		t.Fatal(err)
	}
	stop()

	first := store.LateRead(t.Context(), m)
	second := store.LateRead(t.Context(), m)

	wantErr(t, "the first read", first, etcderrors.ErrStopped)
	wantErr(t, "the second read", second, etcderrors.ErrStopped)
}
