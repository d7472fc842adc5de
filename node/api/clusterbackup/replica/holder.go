package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

const (
	// heldFile is the name of the backup; heldTemp matches downloads in progress.
	heldFile = "backup.piccolo"
	heldTemp = "unfinished-*"
	// maxHeld is the maximum backup size in bytes, several times the size limit of the store.
	maxHeld = 1 << 30
	// heldReserve is the disk space in bytes that a backup must leave free for the node itself.
	heldReserve = 128 << 20
	holdTimeout = 10 * time.Minute
)

// Master serves backups.
type Master interface {
	// FetchBackup writes the latest backup to w on behalf of the node with the given ID.
	FetchBackup(ctx context.Context, node string, w io.Writer) error
}

// Options configures a Holder. All fields except FreeSpace are required.
type Options struct {
	// Dir is the directory that holds the backup.
	Dir string
	// Node is this node's ID, and Fingerprint is the fingerprint of the cluster's CA.
	Node, Fingerprint string
	// RecoveryKey is the path where a former master may still have the key that decrypts backups.
	RecoveryKey string
	// Master returns the master that the node is attached to, or nil if there is none.
	Master func() Master
	// Changed is called when the stored backup changes.
	Changed func()
	// FreeSpace returns the bytes available in dir. The default queries the file system.
	FreeSpace func(dir string) (int64, error)
	Logger    *slog.Logger
}

// Holder stores the latest cluster backup on a sub's disk. The backup is encrypted, and the sub cannot read it.
type Holder struct {
	opts Options
	// asked signals a request to fetch a backup. Its capacity is 1.
	asked chan struct{}

	mu   sync.Mutex
	have *backuprecord.Held
}

// New returns a Holder. An existing backup is not detected until Run is called.
func New(o Options) *Holder {
	if o.FreeSpace == nil {
		o.FreeSpace = func(dir string) (int64, error) { free, _, err := disk.Space(dir); return free, err }
	}
	return &Holder{opts: o, asked: make(chan struct{}, 1)}
}

// Path returns the path of the backup file.
func (h *Holder) Path() string { return filepath.Join(h.opts.Dir, heldFile) }

// Holds returns the stored backup, or nil if there is none.
func (h *Holder) Holds() *backuprecord.Held {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.have
}

// Refusal returns an error if this node must not fetch backups because it has the recovery key. Anyone who stole the
// board would get both the backup and its key.
func (h *Holder) Refusal() error {
	if _, err := os.Lstat(h.opts.RecoveryKey); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if h.Holds() != nil {
		return fmt.Errorf("this node has both the recovery key (%s) and a backup (%s): "+
			"anyone who steals the board can decrypt the backup", h.opts.RecoveryKey, h.Path())
	}
	return fmt.Errorf("this node has the recovery key (%s), so it stores no backup: "+
		"anyone who stole the board could decrypt it", h.opts.RecoveryKey)
}

// Ask schedules a fetch of the latest backup.
func (h *Holder) Ask(int64) {
	wake.Up(h.asked)
}

// Run fetches a backup after each call to Ask, until ctx is done.
func (h *Holder) Run(ctx context.Context) error {
	h.findKept()
	for {
		select {
		case <-h.asked:
		case <-ctx.Done():
			return nil
		}
		switch err := h.fetch(ctx); {
		case err == nil:
			h.opts.Changed()
			have := h.Holds()
			h.opts.Logger.Info("stored a cluster backup",
				"path", h.Path(), "revision", have.Revision, "bytes", have.Bytes)
		case ctx.Err() == nil:
			h.opts.Logger.Info("cannot fetch the backup; the master will retry", "error", err)
		}
	}
}

// findKept loads the backup left by an earlier run. It removes a damaged backup, which a master then sends again.
func (h *Holder) findKept() {
	err := h.sweep()
	var info clusterbackup.Info
	if err == nil {
		info, err = h.check(h.Path())
	}
	switch {
	case err == nil:
		h.keep(info)
		h.opts.Changed()
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, clusterbackup.ErrDamaged),
		errors.Is(err, clusterbackup.ErrNotBundle),
		errors.Is(err, clusterbackup.ErrOtherCluster):
		removed := os.Remove(h.Path()) == nil
		h.opts.Logger.Warn("removing unusable backup", "path", h.Path(), "error", err, "removed", removed)
	default:
		h.opts.Logger.Warn("cannot read the stored backup", "path", h.Path(), "error", err)
	}
}

// sweep removes partial downloads left by a power cut.
func (h *Holder) sweep() error {
	old, err := filepath.Glob(filepath.Join(h.opts.Dir, heldTemp))
	for _, path := range old {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// check reads the whole file and verifies that it is a backup of this node's cluster.
func (h *Holder) check(path string) (info clusterbackup.Info, err error) {
	f, err := os.Open(path)
	if err != nil {
		return info, err
	}
	defer func() { _ = f.Close() }() // read-only
	if info, err = clusterbackup.Check(f); err != nil {
		return info, err
	}
	if info.Fingerprint != h.opts.Fingerprint {
		return info, fmt.Errorf("%w: the backup is from cluster %s (%s)",
			clusterbackup.ErrOtherCluster, info.Cluster, info.ClusterID)
	}
	return info, nil
}

func (h *Holder) keep(info clusterbackup.Info) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.have = &backuprecord.Held{
		Revision:  info.Revision,
		Epoch:     info.Epoch,
		Time:      info.Time,
		Bytes:     info.Bytes,
		Recipient: info.Recipient,
	}
}

// fetch atomically replaces the stored backup with the latest one.
func (h *Holder) fetch(ctx context.Context) error {
	if err := h.Refusal(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	from := h.opts.Master()
	if from == nil {
		return errors.New("no master is reachable")
	}
	if err := os.MkdirAll(h.opts.Dir, 0o700); err != nil {
		return err
	}
	if err := h.sweep(); err != nil {
		return err
	}
	temp, err := h.download(ctx, from)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp) }() // fails after a successful rename
	info, err := h.check(temp)
	if err != nil {
		return err
	}
	if err := os.Rename(temp, h.Path()); err != nil {
		return err
	}
	h.keep(info)
	return disk.SyncDir(h.opts.Dir)
}

// download writes the backup to a temporary file and syncs it.
func (h *Holder) download(ctx context.Context, from Master) (path string, err error) {
	f, err := os.CreateTemp(h.opts.Dir, heldTemp) // 0600
	if err != nil {
		return "", err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	if err := from.FetchBackup(ctx, h.opts.Node, &boundedFile{f: f, free: h.opts.FreeSpace}); err != nil {
		return "", err
	}
	return f.Name(), f.Sync()
}

// boundedFile rejects a backup that is too large or would fill the disk. It checks before the first write, because a
// download that fails late would wear the SD card on every retry.
type boundedFile struct {
	f    *os.File
	free func(dir string) (int64, error)
	n    int64 // bytes written
	size int64 // minimum total size, according to the manifest
}

func (b *boundedFile) Write(p []byte) (int, error) {
	if b.n == 0 { // the manifest arrives in one write; check rejects an invalid one later
		if m, err := clusterbackup.ReadManifest(bytes.NewReader(p)); err == nil {
			b.size = m.SnapshotBytes
		}
	}
	free, err := b.free(filepath.Dir(b.f.Name()))
	if err != nil {
		return 0, fmt.Errorf("get free disk space: %w", err)
	}
	size := max(b.size, b.n+int64(len(p)))
	switch more := size - b.n; {
	case size > maxHeld:
		return 0, fmt.Errorf("backup is too large: the limit is %d MiB", maxHeld>>20)
	case free < heldReserve+more:
		return 0, fmt.Errorf("the disk has %d MiB free, the backup needs %d KiB more, "+
			"and %d MiB must stay free: %w", free>>20, more>>10, heldReserve>>20, unix.ENOSPC)
	}
	n, err := b.f.Write(p)
	b.n += int64(n)
	return n, err
}
