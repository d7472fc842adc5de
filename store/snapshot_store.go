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
	"sync"
	"time"

	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology/doubling"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// firstSnapshotAfter is the minimum delay before Run's first snapshot. A starting node has more urgent work.
	firstSnapshotAfter = time.Minute
	// newSnapshotAfter is that delay for a new or restored store, which has no snapshot yet and whose log does not
	// cover its earlier contents.
	newSnapshotAfter = 5 * time.Second
	// snapshotRetry is the initial backoff after a failure. It doubles up to SnapshotStoreOptions.Every, because each
	// failure can write a whole snapshot to the SD card.
	snapshotRetry = 5 * time.Minute
	// snapshotCheck is the interval between free space checks.
	snapshotCheck = time.Minute

	snapshotTime = "20060102T150405Z"
	snapshotTemp = "unfinished-*"
)

// SnapshotStoreOptions configures a SnapshotStore.
type SnapshotStoreOptions struct {
	// Dir is a directory outside etcd's that is used only for snapshots. It is created with mode 0700 if missing.
	// Required.
	Dir string
	// Sealer decrypts a snapshot's records during verification. Required.
	Sealer *Sealer
	// Keep is the maximum number of snapshots. Those taken less than Every after another are deleted first. Default 24.
	Keep int
	// MaxBytes limits the total size of the snapshots. The newest is always kept. Default 512 MiB.
	MaxBytes int64
	// Every is how often Run checks for changes. Default 1 h.
	Every time.Duration
	// FreeSpace returns the bytes available in a directory. Default: query the file system.
	FreeSpace func(dir string) (uint64, error)
	// Now returns the timestamp for a snapshot. It does not affect their order. Default time.Now.
	Now func() time.Time
	// Saved is called after each snapshot. It must not block. Optional.
	Saved func(StoredSnapshot)
	// Logger receives Run's snapshots and failures. Default: discard.
	Logger *slog.Logger
}

// Source provides snapshots. Member implements it.
type Source interface {
	Snapshot(context.Context, io.Writer) (SnapshotInfo, error)
	Revision(context.Context) (int64, error)
	// Size returns the approximate size of a snapshot in bytes.
	Size(context.Context) (int64, error)
}

// SnapshotStore keeps snapshots on the local disk, so that a single master can recover from losing its data directory.
// It is safe for concurrent use within one process.
type SnapshotStore struct {
	opts SnapshotStoreOptions
	mu   sync.Mutex // serializes Save
}

// StoredSnapshot is a snapshot in a SnapshotStore.
type StoredSnapshot struct {
	SnapshotInfo
	Path string
	Time time.Time // wall-clock time when it was taken
	// Err is why the snapshot is invalid. Only List sets it.
	Err error

	number int // increases with each snapshot
}

// NewSnapshotStore validates the options and returns a SnapshotStore. It does not access the disk.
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
		err = fmt.Errorf("option Dir %q: must be an absolute path", opts.Dir)
	case opts.Sealer == nil:
		err = errors.New("option Sealer: missing")
	case opts.Keep < 1 || opts.Keep > 10_000:
		err = fmt.Errorf("option Keep %d: must be between 1 and 10000", opts.Keep)
	case opts.MaxBytes < 0:
		err = fmt.Errorf("option MaxBytes %d: must be greater than 0", opts.MaxBytes)
	case opts.Every < time.Second:
		err = fmt.Errorf("option Every %v: must be at least 1s", opts.Every)
	}
	if err != nil {
		return nil, fmt.Errorf("open snapshot store: %w: %w", err, ErrInvalid)
	}
	return &SnapshotStore{opts: opts}, nil
}

// Run takes a snapshot at each interval of Every if the store has changed, and returns nil when ctx is done. A new or
// restored store gets its first snapshot right away. Failures are logged and retried. When the disk fills up, Run
// deletes old snapshots, except the newest two, before the store has to reject writes.
func (s *SnapshotStore) Run(ctx context.Context, source Source) error {
	due := time.NewTimer(s.firstWait())
	early := time.NewTimer(newSnapshotAfter)
	check := time.NewTicker(snapshotCheck)
	defer due.Stop()
	defer early.Stop()
	defer check.Stop()
	again := doubling.New(snapshotRetry, s.opts.Every)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-check.C:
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
			again.Reset()
		} else if ctx.Err() == nil {
			wait = again.NextBackOff()
			s.opts.Logger.Warn("cannot take a snapshot of the store; will retry", "in", wait, "err", err)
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
	if age < 0 { // the clock was set back, or was wrong at the time
		return first
	}
	return max(first, s.opts.Every-age)
}

// saveFirst takes a snapshot if there is none since the store was created or restored.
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

// saveChange takes a snapshot if the store has changed since the last one.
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
	debug.FreeOSMemory() // verification leaves garbage that would stay allocated for an hour
	if err != nil {
		return err
	}
	s.opts.Logger.Info("snapshot of the store taken",
		"path", taken.Path, "revision", taken.Revision, "bytes", taken.Bytes, "records", taken.Records)
	return nil
}

// Save takes a snapshot, verifies it by reading it back from disk, and then prunes old snapshots. An incomplete
// snapshot never gets a valid name. If space is short, Save first deletes old snapshots except the newest two. If that
// is not enough, it returns ErrDiskFull without writing.
func (s *SnapshotStore) Save(ctx context.Context, source Source) (StoredSnapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken, err := s.save(ctx, source)
	if err == nil {
		err = s.prune()
	}
	if err != nil {
		return taken, fmt.Errorf("save snapshot in %s: %w", s.opts.Dir, explain(err, nil))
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
	defer os.Remove(temp) // no effect after the rename
	taken := StoredSnapshot{Time: s.opts.Now().UTC(), number: 1}
	if taken.SnapshotInfo, err = verifySnapshot(ctx, temp, s.opts.Sealer); err != nil {
		return StoredSnapshot{}, err
	}
	if len(list) > 0 {
		taken.number = list[0].number + 1
	}
	fileName := fmt.Sprintf("%08d-%s-%d.db", taken.number, taken.Time.Format(snapshotTime), taken.Revision)
	taken.Path = filepath.Join(s.opts.Dir, fileName)
	if err := os.Rename(temp, taken.Path); err != nil {
		return StoredSnapshot{}, err
	}
	return taken, cache.SyncDir(s.opts.Dir)
}

// sweep removes temporary files left by a power loss.
func (s *SnapshotStore) sweep() error {
	old, err := filepath.Glob(filepath.Join(s.opts.Dir, snapshotTemp))
	for _, path := range old {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// write writes a snapshot to a temporary file, syncs it and evicts it from the page cache.
func (s *SnapshotStore) write(ctx context.Context, source Source) (path string, err error) {
	f, err := os.CreateTemp(s.opts.Dir, snapshotTemp) // mode 0600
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
	dropCache(f) // so that verification reads from the disk
	return f.Name(), nil
}

// names lists the snapshots, newest first, without reading them.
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
			continue // unrelated or incomplete file
		}
		info, err := e.Info()
		if one.Time, _ = time.Parse(snapshotTime, at); err != nil || one.Time.IsZero() {
			continue
		}
		one.Bytes = info.Size()
		list = append(list, one)
	}
	lean.SortFunc(list, func(a, b StoredSnapshot) int { return b.number - a.number })
	return list, nil
}

// Newest returns the newest snapshot that passes verification, or ErrNotFound.
func (s *SnapshotStore) Newest(ctx context.Context) (StoredSnapshot, error) {
	list, err := s.names()
	for _, one := range list {
		info, bad := verifySnapshot(ctx, one.Path, s.opts.Sealer)
		if bad == nil && info.Revision != one.Revision {
			bad = fmt.Errorf("snapshot has revision %d, but its file name has %d: %w",
				info.Revision, one.Revision, ErrBadSnapshot)
		}
		switch {
		case ctx.Err() != nil:
			return StoredSnapshot{}, fmt.Errorf("find a valid snapshot in %s: %w", s.opts.Dir, ctx.Err())
		case bad == nil:
			one.SnapshotInfo = info
			return one, nil
		}
		s.opts.Logger.Warn("skipping invalid store snapshot", "path", one.Path, "err", bad)
	}
	if err == nil {
		err = fmt.Errorf("none of the %d snapshots is valid: %w", len(list), ErrNotFound)
	}
	return StoredSnapshot{}, fmt.Errorf("find a valid snapshot in %s: %w", s.opts.Dir, err)
}

// Files lists the snapshots, newest first. It does not read their contents, so Records is not set.
func (s *SnapshotStore) Files() ([]StoredSnapshot, error) {
	list, err := s.names()
	if err != nil {
		return nil, fmt.Errorf("list snapshots in %s: %w", s.opts.Dir, err)
	}
	return list, nil
}

// snapshotReserveBytes is kept free so that snapshots never cause writes to be rejected.
const snapshotReserveBytes = 2 * writeReserveBytes

// sparingWriter checks the free space before each write, because other processes use the disk too.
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

// spare returns ErrDiskFull if writing bytes would cut into the reserve.
func spare(free uint64, bytes int64) error {
	if free >= snapshotReserveBytes+uint64(bytes) {
		return nil
	}
	return fmt.Errorf("only %d KiB free, need %d KiB plus a reserve of %d KiB: %w",
		free>>10, bytes>>10, snapshotReserveBytes>>10, ErrDiskFull)
}

// evictOldest deletes old snapshots before they cause the store to reject writes.
func (s *SnapshotStore) evictOldest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.makeRoom(0); err != nil && !errors.Is(err, ErrDiskFull) && !errors.Is(err, fs.ErrNotExist) {
		s.opts.Logger.Warn("cannot free disk space used by snapshots", "dir", s.opts.Dir, "err", err)
	}
}

// makeRoom deletes snapshots in eviction order until bytes can be written, or returns ErrDiskFull. It keeps the newest
// two in case one is corrupt. It deletes nothing if deleting all the others would not be enough, since something else
// is then filling the disk.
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
		// Without a snapshot to write, it is enough to free space for the store's own writes.
		helps := spare(free+most, bytes) == nil || bytes == 0 && free+most >= writeReserveBytes
		if full == nil || len(old) == 0 || !helps {
			return full
		}
		most -= uint64(old[0].Bytes)
		if err := os.Remove(old[0].Path); err != nil {
			return err
		}
		s.opts.Logger.Info("removed an old store snapshot because the disk is nearly full",
			"path", old[0].Path, "bytes", old[0].Bytes)
		old = old[1:]
	}
}

// prune deletes snapshots until neither Keep nor MaxBytes is exceeded, always keeping the newest. Extra snapshots taken
// between the regular ones are deleted first, so that they do not displace older history.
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
		left--
		total -= one.Bytes
	}
	return err
}

// expendable returns all but the newest snapshot in list, in eviction order.
func (s *SnapshotStore) expendable(list []StoredSnapshot) []StoredSnapshot {
	var between, regular []StoredSnapshot
	for i := len(list) - 1; i > 0; i-- { // oldest first
		n := len(regular)
		if n > 0 && list[i].Time.Sub(regular[n-1].Time).Abs() < s.opts.Every*9/10 {
			between = append(between, list[i])
		} else {
			regular = append(regular, list[i])
		}
	}
	return append(between, regular...)
}
