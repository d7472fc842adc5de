package store_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// canned is a Source that needs no etcd.
type canned struct {
	mu    sync.Mutex
	files map[int64][]byte // by revision
	rev   int64
	err   error
	taken int
}

func (c *canned) set(rev int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rev, c.err = rev, err
}

func (c *canned) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.taken
}

func (c *canned) Revision(context.Context) (int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rev, nil
}

func (c *canned) Size(context.Context) (int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.files[c.rev])), nil
}

func (c *canned) Snapshot(_ context.Context, w io.Writer) (store.SnapshotInfo, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.taken++
	_, err := w.Write(c.files[c.rev])
	return store.SnapshotInfo{Revision: c.rev}, errors.Join(err, c.err)
}

// can returns a source with n states of a store, and what opens them.
func can(t *testing.T, n int) (*canned, []int64, *store.Sealer) {
	t.Helper()
	opts := storetest.Options(t)
	m, stop := storetest.Start(t, opts)
	defer stop()
	c := &canned{files: map[int64][]byte{}}
	for i := range n {
		rev, _, err := fruits(m).Put(bg(), "a", fruit{"a", i})
		check(t, err)
		var b bytes.Buffer
		must[store.SnapshotInfo](t)(m.Snapshot(bg(), &b))
		c.files[rev], c.rev = b.Bytes(), rev
	}
	var revs []int64
	for rev := range c.files {
		revs = append(revs, rev)
	}
	slices.Sort(revs)
	return c, revs, opts.Sealer
}

func newSnapshotStore(t testing.TB, o store.SnapshotStoreOptions) *store.SnapshotStore {
	t.Helper()
	if o.Dir == "" {
		o.Dir = filepath.Join(t.TempDir(), "snapshots")
	}
	return must[*store.SnapshotStore](t)(store.NewSnapshotStore(o))
}

func revisions(list []store.StoredSnapshot) (revs []int64) {
	for _, one := range list {
		revs = append(revs, one.Revision)
	}
	return revs
}

func TestSnapshotStoreKeepsTheNewest(t *testing.T) {
	source, revs, sealer := can(t, 5)
	dir := filepath.Join(t.TempDir(), "snapshots")
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Dir: dir, Sealer: sealer, Keep: 3, Now: func() time.Time { return now }})
	_, err := snapshots.Newest(bg())
	wantErr(t, "Newest of an empty snapshots", err, store.ErrNotFound)

	for _, rev := range revs {
		source.set(rev, nil)
		now = now.Add(-time.Hour) // a clock that goes back changes nothing
		taken := must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
		info := must[os.FileInfo](t)(os.Stat(taken.Path))
		if info.Mode() != 0o600 || info.Size() != taken.Bytes || taken.Revision != rev || taken.Records != 1 || !taken.Time.Equal(now) {
			t.Errorf("%+v is a file of %d bytes, mode %v", taken, info.Size(), info.Mode())
		}
	}
	list := must[[]store.StoredSnapshot](t)(snapshots.Files())
	if want := []int64{revs[4], revs[3], revs[2]}; !slices.Equal(revisions(list), want) {
		t.Errorf("kept %v, want %v", revisions(list), want)
	}
	for _, one := range list {
		if info := must[store.SnapshotInfo](t)(store.VerifySnapshot(bg(), one.Path, sealer)); info.Revision != one.Revision || info.Records != 1 {
			t.Errorf("%+v is %+v", one, info)
		}
	}

	// What is damaged, or not what it is called, is passed over.
	edit(t, list[0].Path, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	edit(t, list[1].Path, func([]byte) []byte { return source.files[revs[0]] })
	newest := must[store.StoredSnapshot](t)(snapshots.Newest(bg()))
	if newest.Revision != revs[2] {
		t.Errorf("newest good is %v, want revision %d", newest, revs[2])
	}
}

func TestSnapshotStoreLimitsItsSize(t *testing.T) {
	source, revs, sealer := can(t, 3)
	each := int64(len(source.files[revs[2]])) // the newest, which is saved
	for limit, want := range map[int64]int{1: 1, 2*each + 10: 2} {
		snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Sealer: sealer, MaxBytes: limit})
		for range 4 {
			must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
		}
		if list := must[[]store.StoredSnapshot](t)(snapshots.Files()); len(list) != want {
			t.Errorf("%d snapshots of %d bytes with a limit of %d, want %d", len(list), each, limit, want)
		}
	}
}

// Old snapshots go where the disk becomes full, before the store
// refuses writes for them; what cannot be written is not begun.
func TestOldSnapshotsAreDeletedToFreeSpace(t *testing.T) {
	source, _, sealer := can(t, 1)
	dir := filepath.Join(t.TempDir(), "snapshots")
	const reserve = 32 << 20
	each := must[int64](t)(source.Size(bg()))
	free := reserve + 8*each // with no snapshot there
	o := store.SnapshotStoreOptions{Dir: dir, Sealer: sealer, FreeSpace: func(string) (uint64, error) {
		left := free
		for _, file := range must[[]os.DirEntry](t)(os.ReadDir(dir)) {
			left -= must[os.FileInfo](t)(file.Info()).Size()
		}
		return uint64(max(0, left)), nil
	}}
	snapshots := newSnapshotStore(t, o)
	left := func(what string, want int) {
		t.Helper()
		if files := must[[]os.DirEntry](t)(os.ReadDir(dir)); len(files) != want {
			t.Errorf("%s: %d snapshots are left, want %d", what, len(files), want)
		}
	}
	for range 7 {
		must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
	}
	left("with space", 7)
	free -= 3 * each
	must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
	left("with less space", 5)

	synctest.Test(t, func(t *testing.T) { // nothing is written, and no snapshot is due
		ctx, cancel := context.WithCancel(bg())
		snapshots := newSnapshotStore(t, o)
		free -= 2 * each
		go func() {
			if err := snapshots.Run(ctx, source); err != nil {
				t.Error(err)
			}
		}()
		time.Sleep(time.Minute + time.Second)
		cancel()
		synctest.Wait()
	})
	left("when the disk has become full", 3)

	begun := source.count()
	free = reserve
	_, err := snapshots.Save(bg(), source)
	wantErr(t, "Save", err, store.ErrDiskFull)
	left("where no more would help", 3)
	if source.count() != begun {
		t.Error("a snapshot was begun for which there is no space")
	}
}

// Nothing is left under a good name, and what was there stays.
func TestFailedSnapshotLeavesTheOthers(t *testing.T) {
	source, revs, sealer := can(t, 2)
	dir := filepath.Join(t.TempDir(), "snapshots")
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Dir: dir, Sealer: sealer, Keep: 1})
	source.set(revs[0], nil)
	must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))

	broken := errors.New("broken")
	source.set(revs[1], broken)
	_, err := snapshots.Save(bg(), source)
	wantErr(t, "Save", err, broken)
	source.files[revs[1]][9000] ^= 1
	source.set(revs[1], nil)
	_, err = snapshots.Save(bg(), source)
	wantErr(t, "Save", err, store.ErrBadSnapshot)

	// A power cut leaves an unfinished file; the next Save takes it away.
	check(t, os.WriteFile(filepath.Join(dir, "unfinished-1"), []byte("x"), 0o600))
	source.set(revs[0], nil)
	must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
	if files := must[[]os.DirEntry](t)(os.ReadDir(dir)); len(files) != 1 {
		t.Errorf("files after Save = %v, want one", files)
	}
}

func TestSnapshotStoreRunsOnSchedule(t *testing.T) {
	source, revs, sealer := can(t, 3)
	dir := filepath.Join(t.TempDir(), "snapshots")
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(bg())
		run := func() {
			snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Dir: dir, Sealer: sealer})
			go func() {
				if err := snapshots.Run(ctx, source); err != nil {
					t.Error(err)
				}
			}()
		}
		after := func(d time.Duration, want int, what string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := source.count(); got != want {
				t.Fatalf("%s: %d snapshots were begun, want %d", what, got, want)
			}
		}
		source.set(revs[0], nil)
		run()
		after(4*time.Second, 0, "just started")
		after(2*time.Second, 1, "there was none")
		after(55*time.Second, 1, "nothing was written")
		after(10*time.Hour, 1, "nothing was written")
		source.set(revs[1], nil)
		after(time.Hour, 2, "something was written")
		source.set(revs[2], errors.New("broken"))
		after(time.Hour, 3, "broken")
		begun := 3
		for _, pause := range []time.Duration{5, 10, 20, 40, 60, 60} {
			after(pause*time.Minute-2*time.Second, begun, "not yet")
			begun++
			after(2*time.Second, begun, "tried again")
		}
		source.set(revs[2], nil)
		after(time.Hour, 10, "tried again")
		after(time.Hour, 10, "nothing was written")
		source.set(revs[1], errors.New("broken"))
		after(time.Hour, 11, "broken again")
		source.set(revs[1], nil)
		after(5*time.Minute, 12, "tried again soon")
		after(time.Hour, 12, "nothing was written")

		// A board that is started again and again still has its snapshot each hour.
		for i, want := range []int{13, 13, 13, 14} {
			source.set(revs[i%2], nil)
			cancel()
			ctx, cancel = context.WithCancel(bg())
			run()
			after(20*time.Minute, want, "started again")
		}
		cancel()
		synctest.Wait()
	})
}

// The log of a store that was restored does not reach back to the
// snapshots from before, so it has one of its own soon.
func TestRestoredStoreSoonTakesASnapshot(t *testing.T) {
	l := loseCluster(t)
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Sealer: l.opts.Sealer})
	before := &canned{files: map[int64][]byte{l.taken.Revision: must[[]byte](t)(os.ReadFile(l.snapshot))}, rev: l.taken.Revision}
	must[store.StoredSnapshot](t)(snapshots.Save(bg(), before))
	done, _, err := store.Replace(bg(), store.RestoreFrom{Snapshot: l.snapshot}, l.opts, time.Now())
	check(t, err)
	m, stop := storetest.Start(t, l.opts)
	var b bytes.Buffer
	must[store.SnapshotInfo](t)(m.Snapshot(bg(), &b))
	stop()
	source := &canned{files: map[int64][]byte{done.Revision: b.Bytes()}, rev: done.Revision}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(bg())
		go func() {
			if err := snapshots.Run(ctx, source); err != nil {
				t.Error(err)
			}
		}()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if got := source.count(); got != 1 {
			t.Errorf("%d snapshots were taken, want 1", got)
		}
		cancel()
		synctest.Wait()
	})
}

// What a member knew that does not run any more can be restored
// from a snapshot; nothing is taken of one that runs, or of nothing.
func TestSnapshotOfAStoppedMemberIsRestorable(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	o := storetest.Options(t)
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Sealer: o.Sealer})
	if _, err := snapshots.Save(ctx, store.Stopped(o.Dir, o.Sealer)); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("a snapshot of nothing: %v, want ErrNotFound", err)
	}
	m, stop := storetest.Start(t, o)
	rev, _, err := fruits(m).Put(bg(), "a", fruit{"a", 1})
	check(t, err)
	if _, err := snapshots.Save(ctx, store.Stopped(o.Dir, o.Sealer)); !errors.Is(err, store.ErrInUse) {
		t.Errorf("a snapshot of a member that runs: %v, want ErrInUse", err)
	}
	stop()
	taken, err := snapshots.Save(ctx, store.Stopped(o.Dir, o.Sealer))
	if err != nil || taken.Revision != rev {
		t.Fatalf("revision %d of %d: %v", taken.Revision, rev, err)
	}
	if newest, err := snapshots.Newest(ctx); err != nil || newest.Path != taken.Path {
		t.Errorf("the newest is %v: %v", newest, err)
	}
}

// Frequent snapshots do not evict those of earlier hours.
func TestFrequentSnapshotsKeepEarlierHours(t *testing.T) {
	source, _, sealer := can(t, 1)
	now := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	snapshots := newSnapshotStore(t, store.SnapshotStoreOptions{Sealer: sealer, Keep: 5, Now: func() time.Time { return now }})
	for range 6 * 6 { // six hours, every ten minutes
		must[store.StoredSnapshot](t)(snapshots.Save(bg(), source))
		now = now.Add(10 * time.Minute)
	}
	list := must[[]store.StoredSnapshot](t)(snapshots.Files())
	if len(list) != 5 || list[0].Time != now.Add(-10*time.Minute) || list[0].Time.Sub(list[4].Time) < 3*time.Hour {
		t.Errorf("%d are left, from %v to %v", len(list), list[len(list)-1].Time, list[0].Time)
	}
}
