package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology/lean"
)

// keepAside is how many quarantined directories are kept.
const keepAside = 2

// Quarantined describes a directory that was moved aside.
type Quarantined struct {
	Path  string
	Bytes int64 // disk usage
	// Removed lists the older quarantined directories that were deleted.
	Removed []string
	// Trouble is an error from the cleanup after the move. The directory was moved regardless.
	Trouble error
}

// Quarantine renames dir, an etcd directory that must no longer be used, to a numbered and timestamped name in the same
// parent, and keeps only the two newest quarantined directories. now is used only for the name. It returns ErrNotFound
// if dir does not exist, and ErrInUse if a member is running in it.
//
// A member started in dir afterward is a new member. Use Replace for a cluster's only member, which would otherwise
// create an empty cluster.
func Quarantine(dir string, now time.Time) (Quarantined, error) {
	dir = filepath.Clean(dir)
	path, err := moveAside(dir, dir, now)
	if err != nil {
		return Quarantined{}, fmt.Errorf("set aside %s: %w", dir, notFound(err))
	}
	aside, err := tidyQuarantine(dir, path)
	if err != nil {
		return aside, fmt.Errorf("set aside %s: %w", dir, err)
	}
	return aside, nil
}

// exchange atomically swaps the directory made with old, which ends up under a quarantine name. A power loss never
// leaves the old directory under a name that startup deletes; one just before the swap leaves the new directory under
// the quarantine name. A nil error means that the swap happened.
func exchange(made, old string, now time.Time) (Quarantined, error) {
	path, err := moveAside(made, old, now)
	if err != nil {
		return Quarantined{}, err
	}
	if err := swapPaths(path, old); err != nil {
		err = &os.LinkError{Op: "exchange", Old: path, New: old, Err: err}
		return Quarantined{}, errors.Join(err, os.Rename(path, made)) // move it back so that it gets cleaned up
	}
	aside, err := tidyQuarantine(old, path)
	aside.Trouble = err
	return aside, nil
}

// idle returns ErrInUse if a running member has locked the database in dir.
func idle(dir string) error {
	f, err := os.Open(dbPath(dir))
	if err != nil {
		return nil // no database, so no member
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("a member is running: %w", ErrInUse)
	}
	return nil
}

// moveAside renames from to the next quarantine name for dir, unless a member is running in dir.
func moveAside(from, dir string, now time.Time) (path string, err error) {
	list, err := quarantined(dir)
	if err == nil {
		err = idle(dir)
	}
	if err != nil {
		return "", err
	}
	number := 1
	if len(list) > 0 {
		number = list[0].number + 1
	}
	path = fmt.Sprintf("%s.aside-%04d-%s", dir, number, now.UTC().Format(snapshotTime))
	return path, os.Rename(from, path)
}

// tidyQuarantine syncs the rename to path and deletes older quarantined directories.
func tidyQuarantine(dir, path string) (Quarantined, error) {
	aside := Quarantined{Path: path, Bytes: diskUsage(path)}
	if err := cache.SyncDir(filepath.Dir(dir)); err != nil {
		return aside, err
	}
	list, err := quarantined(dir)
	for _, old := range list[min(keepAside, len(list)):] {
		if rmErr := os.RemoveAll(old.path); rmErr != nil {
			err = errors.Join(err, rmErr)
			continue
		}
		aside.Removed = append(aside.Removed, old.path)
	}
	return aside, err
}

type quarantineDir struct {
	path   string
	number int
}

// quarantined returns the quarantined copies of dir, newest first.
func quarantined(dir string) ([]quarantineDir, error) {
	entries, err := os.ReadDir(filepath.Dir(dir))
	var list []quarantineDir
	for _, e := range entries {
		one := quarantineDir{path: filepath.Join(filepath.Dir(dir), e.Name())}
		if n, _ := fmt.Sscanf(e.Name(), filepath.Base(dir)+".aside-%d-", &one.number); n == 1 {
			list = append(list, one)
		}
	}
	lean.SortFunc(list, func(a, b quarantineDir) int { return b.number - a.number })
	return list, err
}

// diskUsage returns the disk space used by dir, skipping unreadable entries.
func diskUsage(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var s unix.Stat_t
		if err == nil && unix.Lstat(path, &s) == nil {
			bytes += s.Blocks * 512
		}
		return nil
	})
	return bytes
}

// Way is a method of recovering a damaged data directory.
type Way string

const (
	// WayOwn recovers from the damaged directory's own database, which is fully readable.
	WayOwn Way = "own database"
	// WaySnapshot recovers from the newest valid snapshot.
	WaySnapshot Way = "snapshot"
	// WayNone means that this node has no usable copy and a backup is needed.
	WayNone Way = "none"
)

// Remedy is the best available recovery for a damaged directory.
type Remedy struct {
	Way Way
	// From is the source to pass to Replace. It is set for WayOwn and WaySnapshot.
	From RestoreFrom
	// Revision is the latest revision that will be recovered. If Complete is set it is an estimate, because it counts
	// log entries that may have changed nothing. Newest is the latest revision known to have existed. Both are 0 if
	// unknown.
	Revision, Newest int64
	// Complete reports whether all of this member's writes will be recovered.
	Complete bool
	// Taken is when the snapshot was taken. It is set for WaySnapshot.
	Taken time.Time
	// Voters are the names of the voters when the copy was made. If this member was the only voter, no other member has
	// newer data.
	Voters []string
	// Lost describes the lost data, for logs and for the user.
	Lost string
}

// FindRemedy inspects the damaged directory dir and the snapshots and returns the best recovery. It changes nothing.
func FindRemedy(ctx context.Context, dir string, snapshots *SnapshotStore) (Remedy, error) {
	own, ownErr := readDB(ctx, dbPath(dir), snapshots.opts.Sealer, nil)
	if ownErr == nil && !own.holdsData() && !logHoldsData(dir, own) {
		ownErr = errors.New("empty or missing")
	}
	snapshot, err := snapshots.Newest(ctx)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return Remedy{}, err
	}
	r := Remedy{Newest: max(own.revision, snapshot.Revision)}
	switch {
	case ownErr == nil && own.revision >= snapshot.Revision:
		r.Way = WayOwn
		r.Voters = own.voters()
		r.From = RestoreFrom{Directory: dir, Snapshot: snapshot.Path}
		loss := fmt.Sprintf("at most the writes of the last %v before the member stopped, after revision %d",
			batchInterval, own.revision)
		r.addLog(dir, own, loss)
		if len(own.broken) > 0 {
			r.Complete = false
			r.Lost += "; damaged records, replaced by older versions where available: " + namesOf(own.broken)
		}
	case snapshot.Path != "":
		base, err := readDB(ctx, snapshot.Path, nil, nil)
		if err != nil {
			return Remedy{}, err
		}
		r.Way = WaySnapshot
		r.Taken = snapshot.Time
		r.Voters = snapshot.Voters
		r.From = RestoreFrom{Snapshot: snapshot.Path, Log: dir}
		loss := fmt.Sprintf("writes after the snapshot of %s (revision %d) that cannot be read from the log",
			r.Taken.UTC().Format(time.DateTime+" UTC"), snapshot.Revision)
		r.addLog(dir, base, loss)
		if r.Newest > r.Revision {
			r.Lost += fmt.Sprintf("; revision %d is known to have existed", r.Newest)
		}
	default:
		r.Way = WayNone
		r.Lost = fmt.Sprintf("everything: there is no valid snapshot, and the database cannot be used (%v)", ownErr)
	}
	return r, ctx.Err()
}

// addLog updates r with the writes that the log in dir adds to db. lost describes the loss if the log is incomplete.
func (r *Remedy) addLog(dir string, db dbState, lost string) {
	entries, err := unapplied(dir, db)
	r.Revision = db.revision
	r.Lost = "nothing"
	r.Complete = err == nil
	if err != nil {
		r.Lost = fmt.Sprintf("%s (%v)", lost, err)
		return
	}
	r.Revision += writes(entries)
}

// logHoldsData reports whether the log is intact and has entries that the database lacks.
func logHoldsData(dir string, own dbState) bool {
	entries, err := unapplied(dir, own)
	return err == nil && own.exists && len(entries) > 0
}
