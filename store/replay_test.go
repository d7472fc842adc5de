package store_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// What was acknowledged just before a kill is in the log only,
// and is there after a Replace.
func TestReplaceAfterKillKeepsAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	acknowledged := writeHistory(t, dir, 50, true)
	opts := storetest.Options(t)
	opts.Dir, opts.Sealer = filepath.Join(dir, "etcd"), must[*store.Sealer](t)(store.LoadKeyFile(filepath.Join(dir, "store.key")))
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Sealer: opts.Sealer})
	before := fingerprint(t, opts.Dir)
	r := must[store.Remedy](t)(store.FindRemedy(bg(), opts.Dir, snapshots))
	if r.Way != store.WayOwn || r.Lost != "nothing" || fingerprint(t, opts.Dir) != before {
		t.Fatalf("the remedy is %+v", r)
	}
	done, _, err := store.Replace(bg(), r.From, opts, time.Now())
	if err != nil || done.Behind != "" || done.Replayed == 0 {
		t.Fatalf("Replace = %+v, %v; want replayed entries and no loss", done, err)
	}
	m, stop := storetest.Start(t, opts)
	defer stop()
	list, rev, err := fruits(m).List(bg())
	if err != nil || rev != done.Revision {
		t.Fatalf("revision %d, %+v, %v", rev, done, err)
	}
	found := map[string]int{}
	for _, r := range list {
		found[r.Key] = r.Value.Count
	}
	if !maps.Equal(found, historyAfter(acknowledged)) && !maps.Equal(found, historyAfter(acknowledged+1)) {
		t.Errorf("after %d acknowledged writes there is %v", acknowledged, fmt.Sprint(found))
	}
}

// Replace succeeds without the log, and reports that the result may be outdated.
func TestReplaceWithoutLogReportsTheLoss(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	wal := must[[]string](t)(filepath.Glob(filepath.Join(l.opts.Dir, "member", "wal", "*.wal")))[0]
	edit(t, wal, func(b []byte) []byte { return lose(b, 300, 40) })
	done, _, err := store.Replace(bg(), store.RestoreFrom{Directory: l.opts.Dir}, l.opts, time.Now())
	if err != nil || done.Behind == "" || done.Replayed != 0 {
		t.Errorf("Replace = %+v, %v; want a reported loss and no replayed entries", done, err)
	}
}

// Writes acknowledged after the newest snapshot are in the log. A damaged log is replayed up to the damage, and
// the loss is reported.
func TestDamagedDatabaseIsRebuiltFromTheLog(t *testing.T) {
	runtest.Slow(t)
	const atSnapshot, writes = 100, 700 // etcd cuts the log after 250
	dir := t.TempDir()
	shelfOf := func(dir string) *store.SnapshotStore {
		sealer := must[*store.Sealer](t)(store.LoadKeyFile(filepath.Join(dir, "store.key")))
		return newSnapshotStore(t, store.SnapshotStoreOptions{Dir: filepath.Join(dir, "snapshots"), Sealer: sealer})
	}
	write := func(from, to int) {
		err := runMember(dir, func(m *store.Member) {
			for i := from; i < to; i++ {
				if _, _, err := fruits(m).Put(bg(), "last", fruit{"last", i}); err != nil {
					t.Error(err)
				}
			}
			if to < writes {
				must[store.StoredSnapshot](t)(shelfOf(dir).Save(bg(), m))
			}
		})
		check(t, err)
	}
	write(0, atSnapshot/2)
	write(atSnapshot/2, atSnapshot)
	write(atSnapshot, writes)
	snapshots := must[[]string](t)(filepath.Glob(filepath.Join(dir, "snapshots", "*.db")))
	if len(snapshots) != 2 {
		t.Fatal(snapshots)
	}
	for name, c := range map[string]struct {
		spoil    func(t *testing.T, dir string)
		min, max int // of the write that is there
		lost     string
	}{
		"whole log": {func(*testing.T, string) {}, writes, writes, "nothing"},
		"newest snapshot damaged": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "snapshots", filepath.Base(snapshots[1])), func(b []byte) []byte { b[9000] ^= 1; return b })
		}, writes, writes, "nothing"},
		"log damaged": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), flipBit)
		}, atSnapshot + 1, writes - 1, "cannot be read from the log"},
		"log without its beginning": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func(b []byte) []byte { clear(b[:4096]); return b })
		}, atSnapshot, atSnapshot, "cannot be read from the log"},
		"log missing": {func(t *testing.T, dir string) {
			check(t, os.Remove(walOf(t, dir)))
		}, atSnapshot, atSnapshot, "cannot be read from the log"},
		"log of another cluster": {func(t *testing.T, dir string) {
			other := goodDir(t)
			check(t, os.WriteFile(walOf(t, dir), must[[]byte](t)(os.ReadFile(walOf(t, other))), 0o600))
		}, atSnapshot, atSnapshot, "a different store"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copyDir(t, dir)
			c.spoil(t, dir)
			check(t, os.Truncate(dbOf(dir), 9000))
			opts := storetest.Options(t)
			opts.Dir, opts.Sealer = filepath.Join(dir, "etcd"), must[*store.Sealer](t)(store.LoadKeyFile(filepath.Join(dir, "store.key")))
			r := must[store.Remedy](t)(store.FindRemedy(bg(), opts.Dir, shelfOf(dir)))
			if r.Way != store.WaySnapshot || !strings.Contains(r.Lost, c.lost) || r.Complete != (c.min == writes) {
				t.Errorf("the remedy is %+v", r)
			}
			done, _, err := store.Replace(bg(), r.From, opts, time.Now())
			if err != nil || (done.Behind == "") != r.Complete {
				t.Fatalf("Replace = %+v, %v; want complete = %t", done, err, r.Complete)
			}
			m, stop := storetest.Start(t, opts)
			defer stop()
			last, err := fruits(m).Get(bg(), "last")
			if n := last.Value.Count + 1; err != nil || n < c.min || n > c.max {
				t.Errorf("write %d is the newest one, %v; want %d to %d", n, err, c.min, c.max)
			}
			if r.Complete && r.Revision != done.From {
				t.Errorf("revision %d was promised, and %d is there", r.Revision, done.From)
			}
		})
	}
}

func lose(b []byte, at, n int) []byte {
	clear(b[at:min(at+n, len(b))])
	return b
}
