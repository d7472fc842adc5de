package datadir

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofrs/flock"
	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// ErrLocked: another daemon runs on the data directory.
var ErrLocked = errors.New("another piccolo runs on this data directory")

// Dir is the data directory while this process holds its lock.
type Dir struct {
	path    string
	lock    *flock.Flock
	process string // see Process
	// changing is held from reading node.json to writing it.
	changing sync.Mutex
	// heard is the newest epoch that Hear was told of, under changing.
	heard workload.Epoch
}

// stopPatience is how long a command waits for a daemon that has left its
// cluster and is stopping.
const stopPatience = 10 * time.Second

// Take is Open for a command. A daemon that holds a directory that belongs to
// no cluster is on its way out, and is waited for. created says that the
// directory was not there before.
func Take(ctx context.Context, path string) (d *Dir, created bool, err error) {
	_, err = os.Stat(path)
	created = errors.Is(err, fs.ErrNotExist)
	d, err = Open(path)
	if _, member := ReadMembership(path); !errors.Is(err, ErrLocked) || !errors.Is(member, ErrNotMember) {
		return d, created, err
	}
	ctx, cancel := context.WithTimeout(ctx, stopPatience)
	defer cancel()
	lock := flock.New(filepath.Join(path, lockFile), flock.SetPermissions(0o600))
	// A lock has no event that can be given up.
	if held, _ := lock.TryLockContext(ctx, 50*time.Millisecond); !held {
		return nil, created, err
	}
	return &Dir{path: path, lock: lock, process: rand.Text()}, created, nil
}

// Open makes the directory where it is missing and locks it. Another process on
// it is ErrLocked.
func Open(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", path, err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", path, err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		if err := os.Chmod(path, 0o700); err != nil {
			return nil, fmt.Errorf("open data directory %s: others may read it and that cannot be changed: %w", path, err)
		}
	}
	lock := flock.New(filepath.Join(path, lockFile), flock.SetPermissions(0o600))
	held, err := lock.TryLock()
	switch {
	case err != nil:
		return nil, fmt.Errorf("lock data directory %s: %w", path, err)
	case !held:
		return nil, fmt.Errorf("open data directory %s: %w: stop it first (`systemctl stop piccolo`), or choose another with --data-dir", path, ErrLocked)
	}
	return &Dir{path: path, lock: lock, process: rand.Text()}, nil
}

// Path of the directory.
func (d *Dir) Path() string { return d.path }

// Process names this process's hold of the directory, unlike any before it.
func (d *Dir) Process() string { return d.process }

// Close gives the lock back.
func (d *Dir) Close() error { return d.lock.Unlock() }

// Join is the path of a file or folder in the directory.
func (d *Dir) Join(name string) string { return filepath.Join(d.path, name) }

// WriteJSON is Write for a value.
func (d *Dir) WriteJSON(name string, value any) error {
	b, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", d.Join(name), err)
	}
	return d.Write(name, append(b, '\n'))
}

// Read is a private file of a few kilobytes.
func (d *Dir) Read(name string) ([]byte, error) {
	b, err := os.ReadFile(d.Join(name))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", d.Join(name), err)
	}
	return b, nil
}

// Write replaces a private file at once or not at all, and returns when a
// power cut can no longer undo it.
func (d *Dir) Write(name string, b []byte) error {
	if err := renameio.WriteFile(d.Join(name), b, 0o600, renameio.WithTempDir(d.path), renameio.WithStaticPermissions(0o600), renameio.IgnoreUmask()); err != nil {
		return fmt.Errorf("write %s: %w", d.Join(name), err)
	}
	if err := disk.SyncDir(d.path); err != nil {
		return fmt.Errorf("write %s: %w", d.Join(name), err)
	}
	return nil
}

// Remove removes files, and returns when a power cut can no longer bring them
// back. Those that are not there are fine.
func (d *Dir) Remove(names ...string) error {
	removed := false
	for _, name := range names {
		err := os.Remove(d.Join(name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		removed = removed || err == nil
	}
	if !removed {
		return nil
	}
	return disk.SyncDir(d.path)
}

// Forget removes node.json, and the keys and the token with which one could act for
// the node or the cluster: from then on the node belongs to nothing and is nobody,
// whatever happens to the power.
func (d *Dir) Forget() error { return d.forget(nil) }

func (d *Dir) forget(keep []string) error {
	names := []string{MemberFile, pki.NodeKeyFile, pki.CAKeyFile, StoreKeyFile, AdminTokenFile}
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(keep, name) })
	if err := d.Remove(names...); err != nil {
		return fmt.Errorf("forget the cluster: %w", err)
	}
	return nil
}

// Clear removes everything that is piccolo's but the lock and the names to
// keep, beginning with what Forget removes.
func (d *Dir) Clear(keep ...string) error {
	if err := d.forget(keep); err != nil {
		return fmt.Errorf("clear data directory: %w", err)
	}
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return fmt.Errorf("clear data directory: %w", err)
	}
	for _, e := range entries {
		if e.Name() == lockFile || !own(e.Name()) || slices.Contains(keep, e.Name()) {
			continue
		}
		if err := os.RemoveAll(d.Join(e.Name())); err != nil {
			return fmt.Errorf("clear data directory: %w", err)
		}
	}
	return nil
}

// DropSecrets removes what only a master may hold. A sub does so at each
// start, so that a power cut in the middle of its demotion leaves nothing.
func (d *Dir) DropSecrets() error {
	paths, err := filepath.Glob(d.Join(asidePrefix + "*"))
	for _, name := range []string{pki.CAKeyFile, StoreKeyFile, SeedFile, EtcdDir, restoringDir, SnapshotsDir, AdminTokenFile} {
		paths = append(paths, d.Join(name))
	}
	for _, path := range paths {
		if err = errors.Join(err, os.RemoveAll(path)); err != nil {
			return fmt.Errorf("remove what only masters hold: %w", err)
		}
	}
	return nil
}

// Vacant returns nil where a new membership may be written, and else ErrMember
// or what is in its way.
func (d *Dir) Vacant() error {
	m, err := d.Membership()
	switch {
	case err == nil:
		return fmt.Errorf("%w: it is node %s of cluster %s: `piccolo reset` clears it", ErrMember, m.Name, m.Cluster)
	case !errors.Is(err, ErrNotMember):
		return err
	}
	// init and join never start the store, so its data belongs to a cluster. Not so
	// what an interrupted restore has left, or a node that was leaving: without the
	// store's key nobody can read it.
	if d.has(EtcdDir) && d.has(StoreKeyFile) && !d.has(RestoreFile) {
		return fmt.Errorf("data directory %s holds the data of a cluster, but %s is missing: bring that file back, or `piccolo reset` to lose the data", d.path, MemberFile)
	}
	return nil
}

func (d *Dir) has(name string) bool {
	_, err := os.Lstat(d.Join(name))
	return err == nil
}

// Files and folders of the data directory. Those of the identity are named in
// package pki.
const (
	MemberFile   = "node.json"
	GossipFile   = "gossip.keys"
	StoreKeyFile = "store.key"
	// SeedFile is what a new cluster's store begins with, until it has it.
	SeedFile  = "seed.json"
	ClockFile = "clock"
	CacheDir  = "cache"
	OutboxDir = "outbox"
	EtcdDir   = "etcd"
	// SnapshotsDir holds a master's snapshots, HeldDir the backup that a sub holds.
	SnapshotsDir = "snapshots"
	HeldDir      = "held"
	SealedDir    = "sealed"
	ImagesDir    = "images"
	// RestoreFile is the snapshot of a backup from the beginning of a restore until
	// the daemon's start: without node.json it says that the restore was interrupted.
	RestoreFile = "restore.db"
	// AdminTokenFile is the first administrator's token.
	AdminTokenFile = "admin.token"
	// RecoveryKeyFile is the recovery key on the master that made the cluster,
	// until somebody moves it to a safe place.
	RecoveryKeyFile = "recovery.key"

	lockFile = "lock"
	// checkFile is what readiness measures the disk with, with a "." and digits around it.
	checkFile = "piccolo-check-"
	// asidePrefix and restoringDir begin what the store makes beside EtcdDir.
	asidePrefix  = EtcdDir + ".aside-"
	restoringDir = EtcdDir + ".restoring"
)

// Traces reports whether Clear would remove anything in a data directory. One
// that is not there has none.
func Traces(path string) (bool, error) {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("read data directory: %w", err)
	}
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return own(e.Name()) && e.Name() != lockFile }), nil
}

// own reports whether a node may have written the name. What lies in the
// directory beside that is somebody else's and is never touched.
func own(name string) bool {
	// A file that is being replaced has a "." before its name and digits after
	// it until it is whole.
	if rest, hidden := strings.CutPrefix(name, "."); hidden {
		name = strings.TrimRight(rest, "0123456789")
	}
	if strings.HasPrefix(name, asidePrefix) {
		return true
	}
	switch name {
	case checkFile, lockFile, MemberFile, GossipFile, StoreKeyFile, SeedFile, ClockFile, CacheDir, OutboxDir, EtcdDir, restoringDir, SnapshotsDir, HeldDir, SealedDir, ImagesDir, RestoreFile, AdminTokenFile, RecoveryKeyFile,
		pki.NodeKeyFile, pki.NodeCrtFile, pki.CACrtFile, pki.CAKeyFile:
		return true
	}
	return false
}

// Foreign refuses a directory in which something lies that is not piccolo's.
// It changes nothing, and a directory that is not there is fine.
func Foreign(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read data directory: %w", err)
	}
	for _, e := range entries {
		if !own(e.Name()) && e.Name() != "lost+found" {
			return fmt.Errorf("data directory %s holds %q, which is not piccolo's: choose an empty directory with --data-dir", path, e.Name())
		}
	}
	return nil
}
