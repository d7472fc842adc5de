package backupreplica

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

	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	// heldFile is the backup, and heldTemp one that is on its way.
	heldFile = "backup.piccolo"
	heldTemp = "unfinished-*"
	// maxHeld bounds a backup that a sub holds, in bytes: several times what a
	// master's store may hold.
	maxHeld = 1 << 30
	// heldReserve stays free on the file system, in bytes: a backup must not be
	// what keeps the node itself from working.
	heldReserve = 128 << 20
	// holdTimeout bounds one fetch.
	holdTimeout = 10 * time.Minute
)

// Master gives backups.
type Master interface {
	// FetchBackup writes the newest backup to w, for the node with that id.
	FetchBackup(ctx context.Context, node string, w io.Writer) error
}

// Options of a Holder. All fields but FreeSpace are needed.
type Options struct {
	// Dir is the folder of the backup.
	Dir string
	// Node is this one's id, Fingerprint that of the cluster's CA.
	Node, Fingerprint string
	// RecoveryKey is where the key that opens the backup may lie, on a board that
	// was a master once.
	RecoveryKey string
	// Master is the one that is attached to, nil between two.
	Master func() Master
	// Changed is called when another backup is held.
	Changed func()
	// FreeSpace tells how much space there is for a folder's files, in bytes. Default:
	// what the file system says.
	FreeSpace func(dir string) (int64, error)
	Logger    *slog.Logger
}

// Holder keeps the newest backup of the cluster on a sub's disk, one at a time.
// It is sealed: the sub cannot read it.
type Holder struct {
	opts Options
	// asked for a backup; capacity 1.
	asked chan struct{}

	mu   sync.Mutex
	have *workload.Held
}

// New makes a Holder; Run finds out what it holds.
func New(o Options) *Holder {
	if o.FreeSpace == nil {
		o.FreeSpace = func(dir string) (int64, error) { free, _, err := disk.Space(dir); return free, err }
	}
	return &Holder{opts: o, asked: make(chan struct{}, 1)}
}

// Path of the backup.
func (h *Holder) Path() string { return filepath.Join(h.opts.Dir, heldFile) }

// Holds is the backup that is there, nil for none.
func (h *Holder) Holds() *workload.Held {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.have
}

// Refusal is why no backup is fetched to this board, nil where one is: the key that
// opens it lies here, and whoever takes the board would have both.
func (h *Holder) Refusal() error {
	if _, err := os.Lstat(h.opts.RecoveryKey); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if h.Holds() != nil {
		return fmt.Errorf("the recovery key lies on this board, in %s, beside a backup, in %s: whoever takes the board has both", h.opts.RecoveryKey, h.Path())
	}
	return fmt.Errorf("the recovery key lies on this board, in %s: no backup is fetched to it, because whoever takes the board would have both", h.opts.RecoveryKey)
}

// Ask has the newest backup fetched, soon.
func (h *Holder) Ask(int64) {
	wake.Up(h.asked)
}

// Run fetches whenever it is asked, until ctx ends.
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
			h.opts.Logger.Info("a backup of the cluster is held here", "path", h.Path(), "revision", have.Revision, "bytes", have.Bytes)
		case ctx.Err() == nil:
			h.opts.Logger.Info("the backup that this node is to hold has not come yet; the master asks again", "error", err)
		}
	}
}

// findKept finds out what lies there since an earlier run. What is damaged is
// removed: a master sends it again.
func (h *Holder) findKept() {
	err := h.sweep()
	var info backup.Info
	if err == nil {
		info, err = h.check(h.Path())
	}
	switch {
	case err == nil:
		h.keep(info)
		h.opts.Changed()
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, backup.ErrDamaged), errors.Is(err, backup.ErrNotBundle), errors.Is(err, backup.ErrOtherCluster):
		h.opts.Logger.Warn("the backup that is held here cannot be used and is removed", "path", h.Path(), "error", err, "removed", os.Remove(h.Path()) == nil)
	default:
		h.opts.Logger.Warn("the backup that is held here cannot be read", "path", h.Path(), "error", err)
	}
}

// sweep removes what a power cut has left.
func (h *Holder) sweep() error {
	old, err := filepath.Glob(filepath.Join(h.opts.Dir, heldTemp))
	for _, path := range old {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// check reads a whole file; it must be a backup of this node's own cluster.
func (h *Holder) check(path string) (info backup.Info, err error) {
	f, err := os.Open(path)
	if err != nil {
		return info, err
	}
	defer func() { _ = f.Close() }() // only read
	if info, err = backup.Check(f); err != nil {
		return info, err
	}
	if info.Fingerprint != h.opts.Fingerprint {
		return info, fmt.Errorf("%w: it is of %s (%s)", backup.ErrOtherCluster, info.Cluster, info.ClusterID)
	}
	return info, nil
}

func (h *Holder) keep(info backup.Info) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.have = &workload.Held{Revision: info.Revision, Epoch: info.Epoch, Time: info.Time, Bytes: info.Bytes, Recipient: info.Recipient}
}

// fetch replaces the backup by the newest one, at once or not at all.
func (h *Holder) fetch(ctx context.Context) error {
	if err := h.Refusal(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	from := h.opts.Master()
	if from == nil {
		return errors.New("no master is reached at the moment")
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
	defer func() { _ = os.Remove(temp) }() // fails if it has its name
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

// download makes a file that is on the disk.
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

// boundedFile refuses to grow without bound, and to fill the disk: before anything is
// written, for what is written in vain wears the card each time that the node is asked.
type boundedFile struct {
	f    *os.File
	free func(dir string) (int64, error)
	n    int64 // bytes that are written
	size int64 // of the whole, at least, as its manifest says
}

func (b *boundedFile) Write(p []byte) (int, error) {
	if b.n == 0 { // the manifest comes in one piece; what is none is found out by check
		if m, err := backup.ReadManifest(bytes.NewReader(p)); err == nil {
			b.size = m.SnapshotBytes
		}
	}
	free, err := b.free(filepath.Dir(b.f.Name()))
	if err != nil {
		return 0, fmt.Errorf("ask how much space is free: %w", err)
	}
	size := max(b.size, b.n+int64(len(p)))
	switch more := size - b.n; {
	case size > maxHeld:
		return 0, fmt.Errorf("it is larger than %d MiB", maxHeld>>20)
	case free < heldReserve+more:
		return 0, fmt.Errorf("%d MiB are free on the disk, %d KiB are to come, and %d MiB are not touched for it: %w", free>>20, more>>10, heldReserve>>20, unix.ENOSPC)
	}
	n, err := b.f.Write(p)
	b.n += int64(n)
	return n, err
}
