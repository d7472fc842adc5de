package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/store/cache"
)

// keepAside is how many directories that were set aside stay.
const keepAside = 2

// Quarantined is a directory that was set aside.
type Quarantined struct {
	Path  string
	Bytes int64 // on the disk
	// Removed are older ones that had to go.
	Removed []string
	// Trouble is what went wrong once the directory could not be used any more: that
	// it is set aside stands.
	Trouble error
}

// Quarantine renames dir, an etcd directory that must not be used any more, to a
// numbered and dated name beside it, and removes all but the newest two of those
// that were set aside. now only dates it. ErrNotFound if there is no dir.
//
// A member that is run on dir afterwards is a new one. A member that is alone
// must not be left without a directory, for it would found an empty cluster: use
// Replace for it. ErrInUse if a member runs on dir.
func Quarantine(dir string, now time.Time) (Quarantined, error) {
	dir = filepath.Clean(dir)
	path, err := quarantineName(dir, now)
	if err == nil {
		err = idle(dir)
	}
	if err == nil {
		err = os.Rename(dir, path)
	}
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %w", ErrNotFound, err)
		}
		return Quarantined{}, fmt.Errorf("set aside %s: %w", dir, err)
	}
	aside, err := tidyQuarantine(dir, path)
	if err != nil {
		return aside, fmt.Errorf("set aside %s: %w", dir, err)
	}
	return aside, nil
}

// exchange puts the directory made in place of the directory old, which is set aside,
// in one step: a power cut never leaves the old one under a name that is cleared
// away. One just before the exchange leaves the new one there as if it had been set
// aside. Without an error they have changed places.
func exchange(made, old string, now time.Time) (Quarantined, error) {
	path, err := quarantineName(old, now)
	if err == nil {
		err = idle(old)
	}
	if err == nil {
		err = os.Rename(made, path)
	}
	if err != nil {
		return Quarantined{}, err
	}
	if err := swapPaths(path, old); err != nil {
		err = &os.LinkError{Op: "exchange", Old: path, New: old, Err: err}
		return Quarantined{}, errors.Join(err, os.Rename(path, made)) // there it is cleared away
	}
	aside, err := tidyQuarantine(old, path)
	aside.Trouble = err
	return aside, nil
}

// idle makes sure that no member runs on dir: it would have locked its database.
func idle(dir string) error {
	f, err := os.Open(dbPath(dir))
	if err != nil {
		return nil // there is nothing to run on
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("a member runs on it: %w", ErrInUse)
	}
	return nil
}

// quarantineName is the next name for dir.
func quarantineName(dir string, now time.Time) (string, error) {
	list, err := quarantined(dir)
	number := 1
	if len(list) > 0 {
		number = list[0].number + 1
	}
	return fmt.Sprintf("%s.aside-%04d-%s", dir, number, now.UTC().Format(snapshotTime)), err
}

// tidyQuarantine is called when path is there.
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

// quarantined lists what was set aside, the newest first.
func quarantined(dir string) ([]quarantineDir, error) {
	entries, err := os.ReadDir(filepath.Dir(dir))
	var list []quarantineDir
	for _, e := range entries {
		one := quarantineDir{path: filepath.Join(filepath.Dir(dir), e.Name())}
		if n, _ := fmt.Sscanf(e.Name(), filepath.Base(dir)+".aside-%d-", &one.number); n == 1 {
			list = append(list, one)
		}
	}
	slices.SortFunc(list, func(a, b quarantineDir) int { return b.number - a.number })
	return list, err
}

// diskUsage is what a directory takes on the disk, as far as it can be read.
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

// Way is what can be done about a data directory that is damaged.
type Way string

const (
	// WayOwn: the database of the damaged directory can be read as a whole.
	WayOwn Way = "own database"
	// WaySnapshot: the newest good snapshot.
	WaySnapshot Way = "snapshot"
	// WayNone: nothing is left on this machine; a backup is needed.
	WayNone Way = "none"
)

// Remedy is the best that can be done about a damaged directory.
type Remedy struct {
	Way Way
	// From is for Replace, of WayOwn and WaySnapshot.
	From RestoreFrom
	// Revision is the newest one that will be there again, at least if Complete; what
	// the log adds is counted by its entries, some of which may have changed nothing.
	// Newest is the newest one that is known to have been. Both are 0 if nothing is
	// known.
	Revision, Newest int64
	// Complete: nothing that this member has written is missing.
	Complete bool
	// Taken is when the snapshot was taken, of WaySnapshot.
	Taken time.Time
	// Voters are the names of those who had a vote when the copy was made. If that
	// is this member alone, nobody else can know better.
	Voters []string
	// Lost says in words what is lost, for the log and for the person.
	Lost string
}

// FindRemedy reads what is left of the damaged directory dir, and the snapshots,
// and changes nothing.
func FindRemedy(ctx context.Context, dir string, snapshots *SnapshotStore) (Remedy, error) {
	own, ownErr := readDB(ctx, dbPath(dir), snapshots.opts.Sealer, nil)
	if ownErr == nil && !own.holdsData() && !logHoldsData(dir, own) {
		ownErr = errors.New("it is empty or missing")
	}
	snapshot, err := snapshots.Newest(ctx)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return Remedy{}, err
	}
	r := Remedy{Newest: max(own.revision, snapshot.Revision)}
	switch {
	case ownErr == nil && own.revision >= snapshot.Revision:
		r.Way, r.Voters = WayOwn, own.voters()
		r.From = RestoreFrom{Directory: dir, Snapshot: snapshot.Path}
		r.addLog(dir, own, fmt.Sprintf("at most what was written in the last %v before the member stopped, after revision %d", batchInterval, own.revision))
		if len(own.broken) > 0 {
			r.Complete = false
			r.Lost += "; these records are damaged, and older ones are taken where there are any: " + namesOf(own.broken)
		}
	case snapshot.Path != "":
		base, err := readDB(ctx, snapshot.Path, nil, nil)
		if err != nil {
			return Remedy{}, err
		}
		r.Way, r.Taken, r.Voters = WaySnapshot, snapshot.Time, snapshot.Voters
		r.From = RestoreFrom{Snapshot: snapshot.Path, Log: dir}
		r.addLog(dir, base, fmt.Sprintf("what was written after the snapshot of %s, revision %d, and cannot be read in the log", r.Taken.UTC().Format(time.DateTime+" UTC"), snapshot.Revision))
		if r.Newest > r.Revision {
			r.Lost += fmt.Sprintf("; revision %d is known to have been there", r.Newest)
		}
	default:
		r.Way, r.Lost = WayNone, fmt.Sprintf("everything: no snapshot is good, and the database cannot be used (%v)", ownErr)
	}
	return r, ctx.Err()
}

// addLog says what the log in dir adds to a database, and what is lost if that is not
// all of it.
func (r *Remedy) addLog(dir string, db dbState, lost string) {
	entries, err := unapplied(dir, db)
	r.Revision, r.Lost, r.Complete = db.revision, "nothing", err == nil
	if err != nil {
		r.Lost = fmt.Sprintf("%s (%v)", lost, err)
		return
	}
	r.Revision += writes(entries)
}

// logHoldsData reports whether the log can give the database what it lacks.
func logHoldsData(dir string, own dbState) bool {
	entries, err := unapplied(dir, own)
	return err == nil && own.exists && len(entries) > 0
}
