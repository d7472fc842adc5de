package store_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// lostCluster is what is left of a cluster: a snapshot, a stopped directory that
// knows more, and what was remembered of it.
type lostCluster struct {
	opts     store.Options
	snapshot string
	taken    store.SnapshotInfo
	newest   int64 // revision of all
	lease    store.LeaseID
}

func loseCluster(t *testing.T) lostCluster {
	t.Helper()
	l := lostCluster{opts: storetest.Options(t), snapshot: filepath.Join(t.TempDir(), "snapshot")}
	m, stop := storetest.Start(t, l.opts)
	for i := range 50 {
		must[int64](t)(fruits(m).Create(bg(), fmt.Sprint("k", i), fruit{strings.Repeat("x", 100), i}))
	}
	for i := range 10 {
		check(t, fruits(m).Delete(bg(), fmt.Sprint("k", i), store.AnyRevision))
	}
	l.lease = must[store.LeaseID](t)(m.Grant(bg(), time.Hour))
	must[int64](t)(fruits(m).Create(bg(), "leased", fruit{"leased", 1}, store.WithLease(l.lease)))
	l.taken = snapshotTo(t, m, l.snapshot)
	for i := range 20 { // the snapshot does not know these
		l.newest, _, _ = fruits(m).Put(bg(), "k20", fruit{"later", i})
	}
	stop()
	return l
}

// wantRestored checks a store that was restored, with the number of k20.
func wantRestored(t *testing.T, l lostCluster, opts store.Options, done store.Restored, k20 int) {
	t.Helper()
	m, stop := storetest.Start(t, opts)
	defer stop()
	list, rev, err := fruits(m).List(bg())
	if err != nil || len(list) != 40 || done.Records != 40 || done.Leased != 1 || rev != done.Revision {
		t.Fatalf("%d records at revision %d, restored %+v, %v", len(list), rev, done, err)
	}
	for _, r := range list {
		if r.Revision != done.Revision || r.Revision <= l.newest || r.Lease != store.NoLease {
			t.Errorf("%s is at revision %d, lease %x; revision %d was seen before", r.Key, r.Revision, r.Lease, l.newest)
		}
	}
	if r := must[store.Record[fruit]](t)(fruits(m).Get(bg(), "k20")); r.Value.Count != k20 {
		t.Errorf("%+v, want %d", r, k20)
	}
	if _, err := fruits(m).Get(bg(), "k5"); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("a deleted record: %v, want ErrNotFound", err)
	}
	_, err = fruits(m).Update(bg(), "k20", l.newest, fruit{})
	wantErr(t, "Update at a revision of the old cluster", err, store.ErrConflict)
	wantErr(t, "KeepAlive of an old lease", m.KeepAlive(bg(), l.lease), store.ErrNotFound)
	must[store.LeaseID](t)(m.Grant(bg(), time.Minute))
	if peers := must[[]store.Peer](t)(m.Peers(bg())); len(peers) != 1 || !peers[0].Leader || revision(t, m) != done.Revision || store.History(m) != 0 {
		t.Errorf("%+v at revision %d, with %d before", peers, revision(t, m), store.History(m))
	}

	ctx, cancel := context.WithCancel(bg())
	defer cancel()
	batches := make(chan store.Batch[fruit], 2)
	followed := make(chan error, 1)
	go func() {
		followed <- fruits(m).Follow(ctx, func(b store.Batch[fruit]) error { batches <- b; return nil })
	}()
	if b := <-batches; !b.Reset || len(b.Puts) != 40 || b.Revision != done.Revision {
		t.Errorf("follow begins with %d records at revision %d, reset %t", len(b.Puts), b.Revision, b.Reset)
	}
	next := must[int64](t)(fruits(m).Create(bg(), "new", fruit{"new", 1}))
	if b := <-batches; b.Reset || len(b.Puts) != 1 || b.Revision != next || next != done.Revision+1 {
		t.Errorf("follow goes on with %+v, the write was %d", b, next)
	}
	cancel()
	if err := <-followed; err != nil {
		t.Error(err)
	}
}

func TestRestoreKeepsRecordsAndRaisesRevision(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	opts := l.opts
	opts.Name, opts.Dir, opts.PeerListen = "n-new", filepath.Join(t.TempDir(), "etcd"), storetest.FreeAddr()
	for _, how := range []string{"into nothing", "into an empty directory"} {
		if how == "into an empty directory" {
			opts.Dir = t.TempDir()
		}
		done := must[store.Restored](t)(store.Restore(bg(), store.RestoreFrom{Snapshot: l.snapshot}, opts))
		if done.From != l.taken.Revision || done.Revision != done.From+store.RevisionBump {
			t.Errorf("%s: Restore = %+v, want revision %d raised by RevisionBump", how, done, l.taken.Revision)
		}
		wantRestored(t, l, opts, done, 20)
		// It is a directory like any other: it starts again, and again.
		m, stop := storetest.Start(t, opts)
		if list, _, err := fruits(m).List(bg()); err != nil || len(list) != 41 {
			t.Errorf("%s, started again: %d records, %v", how, len(list), err)
		}
		stop()
		_, err := store.Restore(bg(), store.RestoreFrom{Snapshot: l.snapshot}, opts)
		wantErr(t, "Restore into a directory with something in it", err, store.ErrExists)
	}
}

func TestStoppedMembersDatabaseIsRestorable(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	opts := l.opts
	opts.Dir = filepath.Join(t.TempDir(), "etcd")
	done := must[store.Restored](t)(store.Restore(bg(), store.RestoreFrom{Directory: l.opts.Dir}, opts))
	if done.From != l.newest {
		t.Errorf("%+v, the newest write was %d", done, l.newest)
	}
	wantRestored(t, l, opts, done, 19)
}

// TestRestoredClusterIsAnother: a member of the old cluster cannot join in.
func TestRestoredClusterIsAnother(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	seen := map[uint64]bool{}
	for range 3 {
		opts := l.opts
		opts.Dir = filepath.Join(t.TempDir(), "etcd")
		done := must[store.Restored](t)(store.Restore(bg(), store.RestoreFrom{Snapshot: l.snapshot}, opts))
		if seen[done.ClusterID] || done.ClusterID == 0 {
			t.Errorf("cluster id %x again", done.ClusterID)
		}
		seen[done.ClusterID] = true
	}
}

func TestEachRestoreRaisesTheRevision(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	for i := range int64(2) {
		opts := l.opts
		opts.Dir = filepath.Join(t.TempDir(), "etcd")
		done := must[store.Restored](t)(store.Restore(bg(), store.RestoreFrom{Snapshot: l.snapshot}, opts))
		if want := l.taken.Revision + (i+1)*store.RevisionBump; done.Revision != want {
			t.Errorf("%+v, want revision %d", done, want)
		}
		m, stop := storetest.Start(t, opts)
		if l := m.Leader(); l.Term <= uint64(i+1)*1_000_000 {
			t.Errorf("term %d", l.Term)
		}
		snapshotTo(t, m, l.snapshot)
		stop()
	}
	opts := l.opts
	opts.Dir = filepath.Join(t.TempDir(), "etcd")
	const least = 7 * store.RevisionBump
	if done := must[store.Restored](t)(store.Restore(bg(), store.RestoreFrom{Snapshot: l.snapshot, MinRevision: least}, opts)); done.Revision != least {
		t.Errorf("%+v, want revision %d", done, int64(least))
	}
	if m, _ := storetest.Start(t, opts); must[int64](t)(m.Revision(bg())) < least {
		t.Error("the store itself is below that")
	}
}

func TestRestoreRefusesMissingOrDamagedSource(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	opts := l.opts
	opts.Dir = filepath.Join(t.TempDir(), "etcd")
	bad := filepath.Join(t.TempDir(), "bad")
	check(t, os.WriteFile(bad, must[[]byte](t)(os.ReadFile(l.snapshot)), 0o600))
	edit(t, bad, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	cut := copyDir(t, filepath.Dir(l.opts.Dir))
	edit(t, dbOf(cut), func(b []byte) []byte { return b[:10_000] })
	for what, c := range map[string]struct {
		from store.RestoreFrom
		want error
	}{
		"nothing":                  {store.RestoreFrom{}, store.ErrInvalid},
		"a damaged snapshot":       {store.RestoreFrom{Snapshot: bad}, store.ErrBadSnapshot},
		"no snapshot":              {store.RestoreFrom{Snapshot: bad + "?"}, store.ErrNotFound},
		"a damaged database":       {store.RestoreFrom{Directory: filepath.Join(cut, "etcd")}, store.ErrDamaged},
		"a directory of no member": {store.RestoreFrom{Directory: t.TempDir()}, store.ErrDamaged},
	} {
		_, err := store.Restore(bg(), c.from, opts)
		wantErr(t, "Restore of "+what, err, c.want)
	}
	if left := must[[]os.DirEntry](t)(os.ReadDir(filepath.Dir(opts.Dir))); len(left) != 0 {
		t.Errorf("%v is left", left)
	}
	ctx, cancel := context.WithCancel(bg())
	cancel()
	_, err := store.Restore(ctx, store.RestoreFrom{Snapshot: l.snapshot}, opts)
	wantErr(t, "Restore", err, context.Canceled)
}

// TestDamagedRecordsAreReplacedOrReported: one record of the database is damaged, an older one is in the
// snapshot, a newer record is only in the database.
func TestDamagedRecordsAreReplacedOrReported(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	m, stop := storetest.Start(t, l.opts)
	must[int64](t)(fruits(m).Create(bg(), "extra", fruit{"damaged, and in no snapshot", 1}))
	stop()
	for _, key := range []string{"/piccolo/fruits/k20", "/piccolo/fruits/extra"} {
		spoilRecord(t, filepath.Join(l.opts.Dir, "member/snap/db"), key)
	}
	other := must[*store.Member](t)(store.New(l.opts))
	err := other.Run(bg())
	wantErr(t, "Run", err, store.ErrDamaged)

	done, aside, err := store.Replace(bg(), store.RestoreFrom{Directory: l.opts.Dir, Snapshot: l.snapshot}, l.opts, time.Now())
	check(t, err)
	if got := fmt.Sprint(done.Replaced, done.Lost); got != "[/piccolo/fruits/k20] [/piccolo/fruits/extra]" {
		t.Errorf("replaced and lost: %s", got)
	}
	if !strings.HasPrefix(aside.Path, l.opts.Dir+".aside-0001-") || aside.Bytes < 8<<20 {
		t.Errorf("quarantined directory = %+v, want number 1 with at least 8 MiB", aside)
	}
	wantRestored(t, l, l.opts, done, 20)
}

// TestFailedReplaceKeepsTheOldStore: where the old store cannot be set aside, because its path would be too long with
// that name, it stays as it was, and nothing is left beside it.
func TestFailedReplaceKeepsTheOldStore(t *testing.T) {
	t.Parallel()
	l := loseCluster(t)
	opts := l.opts
	opts.Dir = filepath.Join(filepath.Dir(l.opts.Dir), strings.Repeat("e", 230))
	check(t, os.Rename(l.opts.Dir, opts.Dir))
	before := fingerprint(t, opts.Dir)
	_, _, err := store.Replace(bg(), store.RestoreFrom{Directory: opts.Dir}, opts, time.Now())
	wantErr(t, "Replace", err, syscall.ENAMETOOLONG)
	if fingerprint(t, opts.Dir) != before {
		t.Error("the old store has changed")
	}
	if left := must[[]os.DirEntry](t)(os.ReadDir(filepath.Dir(opts.Dir))); len(left) != 2 {
		t.Errorf("remaining files = %v, want only the directory and the key file", left)
	}
}

// TestReplacedButNotTidyAsRoot: once the stores have changed places it is done, even if an
// older one that was set aside cannot be removed: something is mounted there.
func TestReplacedButNotTidyAsRoot(t *testing.T) {
	t.Parallel()
	dir := snapshotDir(t)
	cmd := childCommand(t, "untidy", dir)
	cmd.SysProcAttr = ownMounts(t)
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "replaced: <nil>, trouble: true") {
		t.Fatalf("child process returned %v, want a successful Replace that reports a cleanup error:\n%s", err, out)
	}
	wantSnapshot(t, dir)
}

// runUntidy is a child that replaces a directory of which others were set aside.
func runUntidy(dir string) int {
	opts, from, err := restoring(dir, dir)
	for _, older := range []string{"1", "2"} {
		err = errors.Join(err, os.Mkdir(opts.Dir+".aside-"+older+"-", 0o700))
	}
	if err = errors.Join(err, syscall.Mount("tmpfs", opts.Dir+".aside-1-", "tmpfs", 0, "size=1m")); err != nil {
		fmt.Println(err)
		return 1
	}
	_, err = store.Restore(bg(), from, opts)
	fmt.Println("restored:", err)
	_, aside, err := store.Replace(bg(), from, opts, time.Now())
	fmt.Printf("replaced: %v, trouble: %t\n", err, errors.Is(aside.Trouble, syscall.EBUSY))
	return 0
}

// spoilRecord flips a bit in the newest value of a record in a database.
func spoilRecord(t *testing.T, db, key string) {
	t.Helper()
	edit(t, db, func(b []byte) []byte {
		for at := 0; ; {
			i := strings.Index(string(b[at:]), key)
			if i < 0 {
				return b
			}
			at += i + len(key)
			if v := strings.Index(string(b[at:min(at+40, len(b))]), "PS\x01"); v >= 0 {
				b[at+v+30] ^= 1
			}
		}
	})
}
