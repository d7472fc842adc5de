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

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// ErrLocked means that another process holds the data directory.
var ErrLocked = errors.New("another piccolo process is using this data directory")

// Dir is a data directory locked by this process.
type Dir struct {
	path    string
	lock    *flock.Flock
	process string // see Process
	// changing serializes read-modify-write cycles of node.json.
	changing sync.Mutex
	// newestEpoch is the newest epoch passed to RaiseEpoch. Guarded by changing.
	newestEpoch workload.Epoch
}

// stopTimeout is how long a command waits for a daemon to exit after it has left its cluster.
const stopTimeout = 10 * time.Second

// Take is like Open, for use by commands. If the directory is locked but belongs to no cluster, its daemon is exiting
// and Take waits for it. created reports whether the directory is new.
func Take(ctx context.Context, path string) (d *Dir, created bool, err error) {
	_, err = os.Stat(path)
	created = errors.Is(err, fs.ErrNotExist)
	d, err = Open(path)
	if _, member := ReadMembership(path); !errors.Is(err, ErrLocked) || !errors.Is(member, ErrNotMember) {
		return d, created, err
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	lock := flock.New(filepath.Join(path, lockFile), flock.SetPermissions(0o600))
	// Poll, because a blocking flock cannot be canceled.
	if held, _ := lock.TryLockContext(ctx, 50*time.Millisecond); !held {
		return nil, created, err
	}
	return &Dir{path: path, lock: lock, process: rand.Text()}, created, nil
}

// Open creates the directory if necessary and locks it. It completes or discards an interrupted [Dir.Switch]. It
// returns ErrLocked if another process holds the lock.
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
			return nil, fmt.Errorf("open data directory %s: cannot remove access for other users: %w", path, err)
		}
	}
	lock := flock.New(filepath.Join(path, lockFile), flock.SetPermissions(0o600))
	held, err := lock.TryLock()
	switch {
	case err != nil:
		return nil, fmt.Errorf("lock data directory %s: %w", path, err)
	case !held:
		return nil, fmt.Errorf("open data directory %s: %w: stop it first (`systemctl stop piccolo`), "+
			"or choose another directory with --data-dir", path, ErrLocked)
	}
	d := &Dir{path: path, lock: lock, process: rand.Text()}
	if err := d.finishSwitch(func(string) {}); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Path returns the directory's path.
func (d *Dir) Path() string { return d.path }

// Process returns a random ID that is unique to this acquisition of the lock.
func (d *Dir) Process() string { return d.process }

// Close releases the lock.
func (d *Dir) Close() error { return d.lock.Unlock() }

// Join returns the path of name inside the directory.
func (d *Dir) Join(name string) string { return filepath.Join(d.path, name) }

// WriteJSON encodes value as JSON and writes it like Write.
func (d *Dir) WriteJSON(name string, value any) error {
	b, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", d.Join(name), err)
	}
	return d.Write(name, append(b, '\n'))
}

// Read returns the contents of a small file in the directory.
func (d *Dir) Read(name string) ([]byte, error) {
	b, err := os.ReadFile(d.Join(name))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", d.Join(name), err)
	}
	return b, nil
}

// Write atomically and durably replaces a file, with mode 0600.
func (d *Dir) Write(name string, b []byte) error {
	if err := disk.WriteFile(d.Join(name), b); err != nil {
		return fmt.Errorf("write %s: %w", d.Join(name), err)
	}
	return nil
}

// Remove durably removes files. Missing files are ignored.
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

// Forget durably removes node.json and the keys and token that could authenticate as the node or the cluster. The node
// then has no identity and no cluster.
func (d *Dir) Forget() error { return d.forget(nil) }

func (d *Dir) forget(keep []string) error {
	names := []string{MemberFile, pki.NodeKeyFile, pki.CAKeyFile, StoreKeyFile, AdminTokenFile}
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(keep, name) })
	if err := d.Remove(names...); err != nil {
		return fmt.Errorf("remove cluster membership: %w", err)
	}
	return nil
}

// Clear removes all of Piccolo's files except the lock and those in keep. It starts with the files that Forget removes.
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
	return disk.SyncDir(d.path)
}

// DropSecrets removes the files that only a master may hold. A sub calls it at every start, in case a power failure
// interrupted its demotion.
func (d *Dir) DropSecrets() error {
	paths, err := filepath.Glob(d.Join(asidePrefix + "*"))
	masterFiles := []string{pki.CAKeyFile, StoreKeyFile, SeedFile, EtcdDir, restoringDir, SnapshotsDir, AdminTokenFile}
	for _, name := range masterFiles {
		paths = append(paths, d.Join(name))
	}
	for _, path := range paths {
		if err = errors.Join(err, os.RemoveAll(path)); err != nil {
			return fmt.Errorf("remove master-only files: %w", err)
		}
	}
	return nil
}

// Vacant returns nil if a new membership may be written. Otherwise it returns ErrMember or an error that describes the
// obstacle.
func (d *Dir) Vacant() error {
	m, err := d.Membership()
	switch {
	case err == nil:
		return fmt.Errorf("%w: it is node %s of cluster %s: run `piccolo reset` to clear it",
			ErrMember, m.Name, m.Cluster)
	case !errors.Is(err, ErrNotMember):
		return err
	}
	// init and join never start the store, so store data means an existing cluster. The exceptions are an interrupted
	// restore and an interrupted leave, whose data is unreadable without the store key.
	if d.has(EtcdDir) && d.has(StoreKeyFile) && !d.has(RestoreFile) {
		return fmt.Errorf("data directory %s contains cluster data, but %s is missing: restore that file, "+
			"or run `piccolo reset` to delete the data", d.path, MemberFile)
	}
	return nil
}

func (d *Dir) has(name string) bool {
	_, err := os.Lstat(d.Join(name))
	return err == nil
}

// Names of files and subdirectories in the data directory. Package pki names the identity files.
const (
	MemberFile   = "node.json"
	GossipFile   = "gossip.keys"
	StoreKeyFile = "store.key"
	// SeedFile holds a new cluster's initial data until it is written to the store.
	SeedFile  = "seed.json"
	ClockFile = "clock"
	CacheDir  = "cache"
	OutboxDir = "outbox"
	EtcdDir   = "etcd"
	// SnapshotsDir holds a master's snapshots. HeldDir holds a sub's copy of a backup.
	SnapshotsDir = "snapshots"
	HeldDir      = "held"
	SealedDir    = "sealed"
	ImagesDir    = "images"
	// ProjectsDir holds the read-only directories of projects.
	ProjectsDir = "projects"
	// DisksDir holds the images and history of protected volumes. It is users' data, so Clear leaves it alone.
	DisksDir = "disks"
	// FormerDir holds the list of anonymous volumes from a reset until the daemon starts again. Clear leaves it alone.
	FormerDir = "former"
	// RestoreFile holds a backup's snapshot from the start of a restore until the daemon starts. If it exists without
	// node.json, the restore was interrupted.
	RestoreFile = "restore.db"
	// AdminTokenFile holds the first administrator's token.
	AdminTokenFile = "admin.token"
	// RecoveryKeyFile holds the recovery key on the master that created the cluster, until the user moves it to a safe
	// place.
	RecoveryKeyFile = "recovery.key"
	// OldKeysDir holds the recovery keys that were still in RecoveryKeyFile when the cluster got new keys.
	OldKeysDir = "old-recovery-keys"

	// stagingDir holds the files of a Switch.
	stagingDir = "new-keys"

	lockFile = "lock"
	// checkFile is the file that package readiness writes to measure the disk, without its leading "." and trailing
	// digits.
	checkFile = "piccolo-check-"
	// asidePrefix and restoringDir name the directories that the store creates next to EtcdDir.
	asidePrefix  = EtcdDir + ".aside-"
	restoringDir = EtcdDir + ".restoring"
)

// Traces reports whether Clear would remove anything from the directory. It returns false if the directory does not
// exist.
func Traces(path string) (bool, error) {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("read data directory: %w", err)
	}
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return own(e.Name()) && e.Name() != lockFile }), nil
}

// own reports whether name is one of Piccolo's files. Other files are never touched.
func own(name string) bool {
	// Temporary files have a leading "." and trailing digits.
	if rest, hidden := strings.CutPrefix(name, "."); hidden {
		name = strings.TrimRight(rest, "0123456789")
	}
	switch name {
	case checkFile, lockFile, MemberFile, GossipFile, StoreKeyFile, SeedFile, ClockFile,
		CacheDir, OutboxDir, EtcdDir, restoringDir, SnapshotsDir, HeldDir, SealedDir, ProjectsDir, ImagesDir,
		RestoreFile, AdminTokenFile, RecoveryKeyFile,
		OldKeysDir, stagingDir, pki.NodeKeyFile, pki.NodeCrtFile, pki.CACrtFile, pki.CAKeyFile:
		return true
	}
	return strings.HasPrefix(name, asidePrefix)
}

// Foreign returns an error if the directory contains a file that is not Piccolo's. It changes nothing and accepts a
// missing directory.
func Foreign(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read data directory: %w", err)
	}
	for _, e := range entries {
		outlastsReset := e.Name() == DisksDir || e.Name() == FormerDir
		if !own(e.Name()) && e.Name() != "lost+found" && !outlastsReset {
			return fmt.Errorf("data directory %s contains %q, which piccolo did not create: "+
				"choose an empty directory with --data-dir", path, e.Name())
		}
	}
	return nil
}
