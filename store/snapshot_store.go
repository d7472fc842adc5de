package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/store/cache"
)

const (
	// firstSnapshotAfter: how long after its start Run looks for the first time, if a
	// snapshot is due already. A board has more urgent things to do then.
	firstSnapshotAfter = time.Minute
	// newSnapshotAfter is the same for a store of which there is no snapshot yet, because it is
	// new or was restored: its log does not reach back to what was before.
	newSnapshotAfter = 5 * time.Second
	// snapshotRetry: how long after a failure. It doubles with each further one, up to
	// SnapshotStoreOptions.Every: a failure can cost the card a whole snapshot.
	snapshotRetry = 5 * time.Minute
	// snapshotCheck lies between two looks at the free space.
	snapshotCheck = time.Minute

	snapshotTime = "20060102T150405Z"
	snapshotTemp = "unfinished-*"
)

// SnapshotStoreOptions are the options of a SnapshotStore.
type SnapshotStoreOptions struct {
	// Dir holds the snapshots and nothing else; it is made (0700) if it is
	// missing. Outside etcd's directory. Required.
	Dir string
	// Sealer opens the records of a snapshot when it is verified. Required.
	Sealer *Sealer
	// Keep is how many snapshots stay; of those that are too many the ones that
	// were taken less than Every after another go first. Default 24.
	Keep int
	// MaxBytes is how much they may take together; the newest one stays in any
	// case. Default 512 MiB.
	MaxBytes int64
	// Every is how often Run looks for a change. Default 1 h.
	Every time.Duration
	// FreeSpace tells how much space there is for a directory's files. Default: what
	// the file system says.
	FreeSpace func(dir string) (uint64, error)
	// Now is the time that a snapshot is marked with. Their order does not
	// depend on it. Default time.Now.
	Now func() time.Time
	// Saved is told of every snapshot that was taken. It must not block. Default:
	// nothing.
	Saved func(StoredSnapshot)
	// Logger is told of every snapshot and failure of Run. Default: discard.
	Logger *slog.Logger
}

// Source is what snapshots are taken of: a Member.
type Source interface {
	Snapshot(context.Context, io.Writer) (SnapshotInfo, error)
	Revision(context.Context) (int64, error)
	// Size is about what a snapshot takes on the disk, in bytes.
	Size(context.Context) (int64, error)
}

// SnapshotStore keeps snapshots on the local disk, for the case that a master that is
// alone loses its data directory. Methods are safe for concurrent use within one
// process.
type SnapshotStore struct {
	opts SnapshotStoreOptions
	mu   sync.Mutex // one Save at a time
}

// StoredSnapshot is a snapshot in a SnapshotStore.
type StoredSnapshot struct {
	SnapshotInfo
	Path string
	Time time.Time // when it was taken, by the clock of that time

	number int // grows with each snapshot
}

// NewSnapshotStore checks the options. It touches no disk.
func NewSnapshotStore(opts SnapshotStoreOptions) (*SnapshotStore, error) {
	opts.Keep = cmp.Or(opts.Keep, 24)
	opts.MaxBytes = cmp.Or(opts.MaxBytes, 512<<20)
	opts.Every = cmp.Or(opts.Every, time.Hour)
	if opts.FreeSpace == nil {
		opts.FreeSpace = freeBytes
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.Saved == nil {
		opts.Saved = func(StoredSnapshot) {}
	}
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	var err error
	switch {
	case !filepath.IsAbs(opts.Dir):
		err = fmt.Errorf("option Dir %q: want an absolute path", opts.Dir)
	case opts.Sealer == nil:
		err = errors.New("option Sealer: missing")
	case opts.Keep < 1 || opts.Keep > 10_000:
		err = fmt.Errorf("option Keep %d: want 1 to 10000", opts.Keep)
	case opts.MaxBytes < 0:
		err = fmt.Errorf("option MaxBytes %d: want more than 0", opts.MaxBytes)
	case opts.Every < time.Second:
		err = fmt.Errorf("option Every %v: want 1s at least", opts.Every)
	}
	if err != nil {
		return nil, fmt.Errorf("open the store of snapshots: %w: %w", err, ErrInvalid)
	}
	return &SnapshotStore{opts: opts}, nil
}

// Run takes a snapshot every Options.Every, if there was a write since the newest
// one, and returns nil when ctx ends. Without writes it writes nothing. Failures
// are logged and tried again. On a disk that becomes full old snapshots go, all but
// the newest two, before the store has to refuse writes. Of a store that is
// new or was restored the first one is taken at once.
func (s *SnapshotStore) Run(ctx context.Context, source Source) error {
	due, early, look := time.NewTimer(s.firstWait()), time.NewTimer(newSnapshotAfter), time.NewTicker(snapshotCheck)
	defer due.Stop()
	defer early.Stop()
	defer look.Stop()
	first := min(snapshotRetry, s.opts.Every)
	for again := first; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
			s.evictOldest()
			continue
		case <-early.C:
			if err := s.saveFirst(ctx, source); err != nil {
				due.Reset(min(firstSnapshotAfter, s.opts.Every))
			}
			continue
		case <-due.C:
		}
		wait := s.opts.Every
		if err := s.saveChange(ctx, source); err == nil {
			again = first
		} else if ctx.Err() == nil {
			wait, again = again, min(2*again, s.opts.Every)
			s.opts.Logger.Warn("cannot take a snapshot of the store; it is tried again", "in", wait, "err", err)
		}
		due.Reset(wait)
	}
}

func (s *SnapshotStore) firstWait() time.Duration {
	first := min(firstSnapshotAfter, s.opts.Every)
	list, err := s.names()
	if err != nil || len(list) == 0 {
		return first
	}
	age := s.opts.Now().Sub(list[0].Time)
	if age < 0 { // the clock was set back, or was wrong then
		return first
	}
	return max(first, s.opts.Every-age)
}

// saveFirst takes a snapshot if there is none of this store.
func (s *SnapshotStore) saveFirst(ctx context.Context, source Source) error {
	revision, err := source.Revision(ctx)
	if err != nil {
		return err
	}
	list, err := s.names()
	if err != nil || len(list) > 0 && revision-list[0].Revision < RevisionBump {
		return err
	}
	return s.saveChange(ctx, source)
}

// saveChange takes a snapshot if there was a write since the newest one.
func (s *SnapshotStore) saveChange(ctx context.Context, source Source) error {
	rev, err := source.Revision(ctx)
	if err != nil {
		return err
	}
	list, err := s.names()
	if err != nil {
		return err
	}
	if len(list) > 0 && list[0].Revision == rev {
		return nil
	}
	taken, err := s.Save(ctx, source)
	debug.FreeOSMemory() // verifying has left what is not needed for an hour
	if err != nil {
		return err
	}
	s.opts.Logger.Info("snapshot of the store taken", "path", taken.Path, "revision", taken.Revision, "bytes", taken.Bytes, "records", taken.Records)
	return nil
}

// Save takes a snapshot, reads it back from the disk and verifies it, and then
// removes those that are too many. Nothing half done is left under a good name.
// Where it lacks space old ones go first, all but the newest two; ErrDiskFull if that
// is not enough, and then nothing was written.
func (s *SnapshotStore) Save(ctx context.Context, source Source) (StoredSnapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken, err := s.save(ctx, source)
	if err == nil {
		err = s.prune()
	}
	if err != nil {
		return taken, fmt.Errorf("put a snapshot into %s: %w", s.opts.Dir, explain(err, nil))
	}
	s.opts.Saved(taken)
	return taken, nil
}

func (s *SnapshotStore) save(ctx context.Context, source Source) (StoredSnapshot, error) {
	if err := os.MkdirAll(s.opts.Dir, 0o700); err != nil {
		return StoredSnapshot{}, err
	}
	if err := s.sweep(); err != nil {
		return StoredSnapshot{}, err
	}
	size, err := source.Size(ctx)
	if err != nil {
		return StoredSnapshot{}, err
	}
	if err := s.makeRoom(size); err != nil {
		return StoredSnapshot{}, err
	}
	list, err := s.names()
	if err != nil {
		return StoredSnapshot{}, err
	}
	temp, err := s.write(ctx, source)
	if err != nil {
		return StoredSnapshot{}, err
	}
	defer os.Remove(temp) // fails if it has its name
	taken := StoredSnapshot{Time: s.opts.Now().UTC(), number: 1}
	if taken.SnapshotInfo, err = verifySnapshot(ctx, temp, s.opts.Sealer); err != nil {
		return StoredSnapshot{}, err
	}
	if len(list) > 0 {
		taken.number = list[0].number + 1
	}
	taken.Path = filepath.Join(s.opts.Dir, fmt.Sprintf("%08d-%s-%d.db", taken.number, taken.Time.Format(snapshotTime), taken.Revision))
	if err := os.Rename(temp, taken.Path); err != nil {
		return StoredSnapshot{}, err
	}
	return taken, cache.SyncDir(s.opts.Dir)
}

// sweep removes what a power cut has left.
func (s *SnapshotStore) sweep() error {
	old, err := filepath.Glob(filepath.Join(s.opts.Dir, snapshotTemp))
	for _, path := range old {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// write makes a file that is on the disk, and out of the memory.
func (s *SnapshotStore) write(ctx context.Context, source Source) (path string, err error) {
	f, err := os.CreateTemp(s.opts.Dir, snapshotTemp) // 0600
	if err != nil {
		return "", err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			os.Remove(f.Name())
		}
	}()
	if _, err := source.Snapshot(ctx, &sparingWriter{f: f, free: s.opts.FreeSpace}); err != nil {
		return "", err
	}
	if err := f.Sync(); err != nil {
		return "", err
	}
	dropCache(f) // so that verifying reads the disk
	return f.Name(), nil
}

// names lists what there is, the newest first, without looking into it.
func (s *SnapshotStore) names() ([]StoredSnapshot, error) {
	entries, err := os.ReadDir(s.opts.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var list []StoredSnapshot
	for _, e := range entries {
		one := StoredSnapshot{Path: filepath.Join(s.opts.Dir, e.Name())}
		var at string
		if n, _ := fmt.Sscanf(e.Name(), "%d-%16s-%d.db", &one.number, &at, &one.Revision); n != 3 {
			continue // not ours, or unfinished
		}
		info, err := e.Info()
		if one.Time, _ = time.Parse(snapshotTime, at); err != nil || one.Time.IsZero() {
			continue
		}
		one.Bytes = info.Size()
		list = append(list, one)
	}
	slices.SortFunc(list, func(a, b StoredSnapshot) int { return b.number - a.number })
	return list, nil
}

// Newest is the newest snapshot that can be used, verified. ErrNotFound.
func (s *SnapshotStore) Newest(ctx context.Context) (StoredSnapshot, error) {
	list, err := s.names()
	for _, one := range list {
		info, bad := verifySnapshot(ctx, one.Path, s.opts.Sealer)
		if bad == nil && info.Revision != one.Revision {
			bad = fmt.Errorf("it is at revision %d, its name says %d: %w", info.Revision, one.Revision, ErrBadSnapshot)
		}
		switch {
		case ctx.Err() != nil:
			return StoredSnapshot{}, fmt.Errorf("find a good snapshot in %s: %w", s.opts.Dir, ctx.Err())
		case bad == nil:
			one.SnapshotInfo = info
			return one, nil
		}
		s.opts.Logger.Warn("snapshot of the store passed over", "path", one.Path, "err", bad)
	}
	if err == nil {
		err = fmt.Errorf("%d are there, none of them good: %w", len(list), ErrNotFound)
	}
	return StoredSnapshot{}, fmt.Errorf("find a good snapshot in %s: %w", s.opts.Dir, err)
}

// Files lists the snapshots in the snapshot store, the newest first, by what their names
// say: nothing is read, so Records means nothing.
func (s *SnapshotStore) Files() ([]StoredSnapshot, error) {
	list, err := s.names()
	if err != nil {
		return nil, fmt.Errorf("list snapshots in %s: %w", s.opts.Dir, err)
	}
	return list, nil
}

// snapshotReserveBytes stay free: snapshots must not be what stops the writes.
const snapshotReserveBytes = 2 * writeReserveBytes

// sparingWriter fails before the disk is full: others write to it, too.
type sparingWriter struct {
	f    *os.File
	free func(dir string) (uint64, error)
}

func (w *sparingWriter) Write(b []byte) (int, error) {
	free, err := w.free(filepath.Dir(w.f.Name()))
	if err == nil {
		err = spare(free, int64(len(b)))
	}
	if err != nil {
		return 0, err
	}
	return w.f.Write(b)
}

// spare is ErrDiskFull if so many bytes more would take the store's reserve.
func spare(free uint64, bytes int64) error {
	if free >= snapshotReserveBytes+uint64(bytes) {
		return nil
	}
	return fmt.Errorf("%d KiB are free, %d KiB are to be written, and %d KiB are not touched: %w", free>>10, bytes>>10, snapshotReserveBytes>>10, ErrDiskFull)
}

// evictOldest keeps old snapshots from being what the store refuses writes for.
func (s *SnapshotStore) evictOldest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.makeRoom(0); err != nil && !errors.Is(err, ErrDiskFull) && !errors.Is(err, fs.ErrNotExist) {
		s.opts.Logger.Warn("cannot look after the space that snapshots take", "dir", s.opts.Dir, "err", err)
	}
}

// makeRoom removes snapshots, in the order in which they can go, until so many bytes
// can be written. The newest two stay: the card may have damaged one. Where all the
// others would not be enough, they stay too: something else fills the disk. ErrDiskFull.
func (s *SnapshotStore) makeRoom(bytes int64) error {
	list, err := s.names()
	if err != nil {
		return err
	}
	old := s.expendable(list[min(1, len(list)):])
	var most uint64
	for _, one := range old {
		most += uint64(one.Bytes)
	}
	for {
		free, err := s.opts.FreeSpace(s.opts.Dir)
		if err != nil {
			return err
		}
		full := spare(free, bytes)
		helps := spare(free+most, bytes) == nil || bytes == 0 && free+most >= writeReserveBytes // which the store itself needs
		if full == nil || len(old) == 0 || !helps {
			return full
		}
		most -= uint64(old[0].Bytes)
		if err := os.Remove(old[0].Path); err != nil {
			return err
		}
		s.opts.Logger.Info("an old snapshot of the store was removed: the disk is nearly full", "path", old[0].Path, "bytes", old[0].Bytes)
		old = old[1:]
	}
}

// prune removes snapshots until neither Keep nor MaxBytes is exceeded: first those
// that were taken between the regular ones, so that many of them cost no history,
// then the oldest. The newest stays.
func (s *SnapshotStore) prune() error {
	list, err := s.names()
	if err != nil {
		return err
	}
	var total int64
	for _, one := range list {
		total += one.Bytes
	}
	left := len(list)
	for _, one := range s.expendable(list) {
		if left <= s.opts.Keep && total <= s.opts.MaxBytes {
			break
		}
		err = errors.Join(err, os.Remove(one.Path))
		left, total = left-1, total-one.Bytes
	}
	return err
}

// expendable are all but the newest of a list, in the order in which they can go.
func (s *SnapshotStore) expendable(list []StoredSnapshot) []StoredSnapshot {
	var between, regular []StoredSnapshot
	for i := len(list) - 1; i > 0; i-- { // the oldest first
		n := len(regular)
		if n > 0 && list[i].Time.Sub(regular[n-1].Time).Abs() < s.opts.Every*9/10 {
			between = append(between, list[i])
		} else {
			regular = append(regular, list[i])
		}
	}
	return append(between, regular...)
}
