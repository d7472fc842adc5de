package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"golang.org/x/sys/unix"
)

const (
	// lockWait is how long to wait for the database lock, whose holder may be shutting down.
	lockWait = 2 * time.Second
	// newMemberBytes is the space that a new member allocates: two log segments and a database.
	newMemberBytes = 2*walSegmentBytes + 1<<20
)

// examine verifies everything in the data directory that etcd will read, before etcd starts. Most damage makes etcd
// exit or hang, or makes bbolt panic in goroutines where it cannot be recovered. With other damage, etcd starts and
// silently loses acknowledged writes.
//
// If examine fails, it has changed nothing except for creating a missing directory. Otherwise it also clears writes
// torn by a power loss, so that etcd does not have to.
//
// With a sealer it also decrypts every live record, which detects corruption that etcd cannot see.
func examine(dir string, sealer *Sealer) error {
	if err := inspectAccess(dir); err != nil {
		return err
	}
	db, err := readDB(context.Background(), dbPath(dir), sealer, nil)
	if err != nil {
		return err
	}
	if !wal.Exist(walDir(dir)) {
		// A power loss in a member's first second leaves an empty database and no log. etcd starts over and nothing is
		// lost.
		if db.holdsData() {
			return fmt.Errorf("the database exists, but its log %s is missing: %w", walDir(dir), ErrDamaged)
		}
		return inspectSpace(dir, newMemberBytes)
	}
	log, err := readLog(walDir(dir))
	if err == nil {
		db, err = log.join(dir, db, sealer)
	}
	if err != nil {
		return damage(fmt.Errorf("log %s: %w", walDir(dir), err))
	}
	if len(db.broken) > 0 {
		return fmt.Errorf("database %s: records failed the integrity check: %s: %w",
			dbPath(dir), namesOf(db.broken), ErrDamaged)
	}
	if err := inspectVersion(dir, db, log); err != nil {
		return err
	}
	if err := prepare(dir, log); err != nil {
		return explain(fmt.Errorf("prepare %s: %w", dir, err), ErrAccess)
	}
	return nil
}

// damage classifies err as ErrDamaged, unless it is a system error that does not indicate corrupt files.
func damage(err error) error {
	var errno syscall.Errno
	switch {
	case errors.Is(err, ErrInUse), errors.Is(err, ErrAccess):
		return err
	case errors.As(err, &errno) && errno != syscall.EIO:
		return explain(err, ErrAccess)
	}
	return explain(err, ErrDamaged)
}

func inspectAccess(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return explain(err, ErrAccess)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return explain(err, ErrAccess)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return fmt.Errorf("directory is accessible to other users (mode %04o); run: chmod 700 %s: %w",
			mode, dir, ErrAccess)
	}
	for _, d := range []string{dir, filepath.Join(dir, "member"), snapDir(dir), walDir(dir)} {
		if err := unix.Access(d, unix.R_OK|unix.W_OK|unix.X_OK); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return explain(fmt.Errorf("%s: %w", d, err), ErrAccess)
		}
	}
	return nil
}

func snapDir(dir string) string { return filepath.Join(dir, "member", "snap") }
func walDir(dir string) string  { return filepath.Join(dir, "member", "wal") }
func dbPath(dir string) string  { return filepath.Join(snapDir(dir), "db") }

// join checks that the database and the log are consistent, and returns the database that etcd will use.
func (s *logState) join(dir string, db dbState, sealer *Sealer) (dbState, error) {
	if db.applied < s.snapshot.index {
		// The leader sent a newer database that has not been moved into place yet.
		sent := filepath.Join(snapDir(dir), fmt.Sprintf("%016x.snap.db", s.snapshot.index))
		newer, err := readDB(context.Background(), sent, sealer, nil)
		switch {
		case err != nil:
			return db, err
		case !newer.exists:
			return db, fmt.Errorf("starts at entry %d, but the database is missing or only at entry %d",
				s.snapshot.index, db.applied)
		case newer.applied < s.snapshot.index:
			return db, fmt.Errorf("starts at entry %d, but the received database %s is only at entry %d",
				s.snapshot.index, sent, newer.applied)
		}
		db = newer
	}
	return db, s.fits(db)
}

// fits checks that the log continues where db ends.
func (s *logState) fits(db dbState) error {
	last := s.last().index
	switch term := s.termOf(db.applied); {
	case last < db.applied:
		// etcd would start, mistake new entries for applied ones, and silently drop them.
		return fmt.Errorf("ends at entry %d, but the database is already at entry %d: the end of the log is lost",
			last, db.applied)
	case term != 0 && db.term != 0 && term != db.term:
		return fmt.Errorf("entry %d has term %d in the log but term %d in the database", db.applied, term, db.term)
	case db.alone(s.node) && s.end.promised > last:
		return fmt.Errorf("ends at entry %d, but entry %d was committed", last, s.end.promised)
	}
	return nil
}

// alone reports whether node is the only voter.
func (s dbState) alone(node uint64) bool {
	voters := 0
	found := false
	for _, m := range s.members {
		if !m.IsLearner {
			voters++
			found = found || m.ID == node
		}
	}
	return voters == 1 && found
}

func inspectSpace(dir string, need uint64) error {
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	if free < need {
		return fmt.Errorf("only %d KiB free, need at least %d KiB: %w", free>>10, need>>10, ErrDiskFull)
	}
	return nil
}
