package history

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// A master restored from an older copy reports its position, and accepts each lost entry once.
func TestRestoredMasterAcceptsLostEntriesOnce(t *testing.T) {
	t.Parallel()
	o := storetest.Options(t)
	member, _ := storetest.Start(t, o)
	c := &cluster{t: t}
	c.start(member)
	b := c.join("kitchen")
	b.send("log", false, pasts(1, 30, 0)...)
	snapshot, err := os.Create(filepath.Join(t.TempDir(), "snapshot"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := member.Snapshot(t.Context(), snapshot); err != nil {
		t.Fatal(err)
	}
	b.send("log", false, pasts(31, 50, 0)...)
	c.stop()
	o.Dir, o.PeerListen = filepath.Join(t.TempDir(), "etcd"), storetest.FreeAddr()
	if _, err := store.Restore(t.Context(), store.RestoreFrom{Snapshot: snapshot.Name()}, o); errors.Join(err, snapshot.Close()) != nil {
		t.Fatal(err)
	}
	member, _ = storetest.Start(t, o)
	c.start(member)
	if r := b.send("log", false); r.Received != 30 || r.Acknowledged != 30 {
		t.Fatalf("after the restore: %+v", r)
	}
	again := pasts(35, 50, 0)
	again[0].Kind, again[0].Gap = workload.PastMissing, &workload.PastGap{From: 31, To: 35, Count: 5}
	for range 2 { // the first answer is lost
		b.send("log", false, again...)
	}
	if got := c.remembered("kitchen"); len(got) != 46 || got[29] != 30 || got[30] != 35 || got[45] != 50 {
		t.Errorf("%d entries: %v", len(got), got)
	}
}
