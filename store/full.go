package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
)

const (
	// fullRoot is the key prefix of the records that mark a member's disk as full. It cannot collide with a collection,
	// whose keys continue with a slash.
	fullRoot = root + "full:"
	fullKind = "full"
	// spaceCheckEvery is the interval between free space checks. Each costs one system call and one local read.
	spaceCheckEvery = time.Second
)

// fullRecord is the value stored at fullRoot plus a member's name.
type fullRecord struct {
	Label string `json:"label"`
}

// roomToWrite returns ErrDiskFull if this member's disk or the leader's is so full that etcd could fail. It costs one
// system call and one local read, a few microseconds.
func (m *Member) roomToWrite(ctx context.Context) error {
	if err := roomBy(m.opts.FreeSpace, m.opts.Dir); err != nil {
		return fmt.Errorf("%s: %w", m.opts.Label, err)
	}
	if err := m.room.toWrite(m.opts.Dir, m.etcd.Server.Backend().Size()); err != nil {
		return err
	}
	l := m.Leader()
	if l.Name == "" { // without a leader nothing can be written, and there is no leader's disk to check
		return nil
	}
	if !l.Self {
		full, label, err := m.isFull(ctx, l.Name)
		if err != nil {
			return err
		}
		if full {
			return fmt.Errorf("the leader %s is out of disk space and no other master can take over; "+
				"writes resume when space is freed: %w", label, ErrDiskFull)
		}
	}
	m.room.urgent.Store(0)
	m.room.removals.Store(0)
	return nil
}

// isFull reports whether the local database marks the named member's disk as full, and returns the member's label.
func (m *Member) isFull(ctx context.Context, name string) (full bool, label string, err error) {
	key := fullRoot + name
	r, err := m.readLocal(ctx, key, 0)
	if err != nil || len(r.KVs) == 0 {
		return false, name, err
	}
	value, _, err := decodeRecord[fullRecord](m.opts.Sealer, key, fullKind, r.KVs[0].Value)
	if err != nil { // the record's existence is enough
		return true, name, nil
	}
	return true, value.Label, nil
}

// watchRoom runs until the member stops. It publishes whether this member's disk is full, transfers leadership while it
// is, and reserves space when there is enough.
func (m *Member) watchRoom() {
	ctx := m.life
	select {
	case <-m.ready:
	case <-ctx.Done():
		return
	}
	tick := time.NewTicker(spaceCheckEvery)
	defer tick.Stop()
	for kept := false; ; {
		full := errors.Is(roomBy(m.opts.FreeSpace, m.opts.Dir), ErrDiskFull)
		if err := m.writeFullRecord(ctx, full); err != nil && ctx.Err() == nil {
			m.opts.Logger.Debug("cannot publish the disk space status yet", "full", full, "error", err)
		}
		switch {
		case full:
			kept = false
			m.transferLeadership(ctx)
		case !kept:
			kept = m.keepRoom()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// writeFullRecord creates or deletes the record that marks this member's disk as full.
func (m *Member) writeFullRecord(ctx context.Context, full bool) error {
	key := fullRoot + m.opts.Name
	revision, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (int64, error) {
		marked, _, err := m.isFull(ctx, m.opts.Name)
		if err != nil || marked == full {
			return 0, err
		}
		change := clientv3.OpDelete(key)
		if full {
			sealed, err := sealRecord(m.opts.Sealer, key, fullKind, fullRecord{m.opts.Label})
			if err != nil {
				return 0, err
			}
			change = clientv3.OpPut(key, string(sealed))
		}
		resp, err := c.Txn(ctx).Then(change).Commit()
		if err != nil {
			return 0, err
		}
		return resp.Header.Revision, nil
	})
	if revision > 0 {
		m.compactIfDue(revision)
	}
	return err
}

// transferLeadership asks a voter with free space to take over. If Raft declines, the next check retries.
func (m *Member) transferLeadership(ctx context.Context) {
	v, _ := m.leads.get()
	if !v.Self || m.alone.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, spaceCheckEvery)
	defer cancel()
	r, err := m.readMembership(ctx, false, nil)
	if err != nil {
		return
	}
	var successor Peer
	for _, p := range r.peers {
		if p.Learner || p.Leader || !p.ready() {
			continue
		}
		if successor.Name != "" && successor.Health.Match >= p.Health.Match { // prefer the longest log
			continue
		}
		full, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (bool, error) {
			full, _, err := m.isFull(ctx, p.Name)
			return full, err
		})
		if err == nil && !full {
			successor = p
		}
	}
	if successor.Name != "" {
		m.opts.Logger.Warn("disk is full; transferring leadership", "member", successor.Name)
		m.node.TransferLeadership(ctx, v.id, uint64(r.ids[successor.Name]))
	}
}

// keepRoom reserves disk space if enough is free. It returns false if it should be called again later.
func (m *Member) keepRoom() bool {
	m.tables.RLock()
	defer m.tables.RUnlock()
	if m.closed || m.stopping() {
		return false
	}
	err := m.room.toWrite(m.opts.Dir, m.etcd.Server.Backend().Size())
	free, freeErr := m.opts.FreeSpace(m.opts.Dir)
	if freeErr == nil && free < writeReserveBytes+walSegmentBytes+ballastBytes {
		return false
	}
	if err = errors.Join(err, freeErr, keepSpares(m.opts.Dir)); err != nil {
		m.opts.Logger.Warn("cannot reserve disk space", "error", err)
	}
	return true
}

const (
	// writeReserveBytes must be free before a write is sent, because etcd does not survive a full disk. Two log
	// segments leave space for etcd's own writes.
	writeReserveBytes = 2 * walSegmentBytes
	// headroomBytes is preallocated past the end of the database. On a full disk it absorbs etcd's own writes (lease
	// expiry, a new term) and writes that were accepted just before.
	headroomBytes = 2 * MaxTxnBytes
	// urgentBytes limits the total size of urgent writes while the disk is full, so that they do not use up the
	// headroom.
	urgentBytes = 1 << 20
	// ballastBytes is released when the disk is full at startup. A file system may need a free block even to clear an
	// existing file.
	ballastBytes = 1 << 20
)

func freeBytes(dir string) (uint64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, explain(fmt.Errorf("check free space in %s: %w", dir, err), ErrAccess)
	}
	return s.Bavail * uint64(s.Bsize), nil
}

// room tracks the disk space of a running member. The zero value is ready to use.
type room struct {
	mu sync.Mutex
	// reserved is the size to which the database can grow without allocating. It is written under mu.
	reserved atomic.Int64
	// urgent and removals count the bytes written while this disk or the leader's is full.
	urgent, removals atomic.Int64
}

// toWrite maintains the headroom for a database of size dbBytes. It allocates only each time the database has grown by
// half of the headroom.
func (r *room) toWrite(dir string, dbBytes int64) error {
	if dbBytes+headroomBytes/2 <= r.reserved.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if dbBytes+headroomBytes/2 <= r.reserved.Load() {
		return nil
	}
	if err := keepHeadroom(dbPath(dir)); err != nil {
		return err
	}
	r.reserved.Store(dbBytes + headroomBytes)
	return nil
}

// toWriteUrgently reports whether an urgent write of this size is allowed on a full disk.
func (r *room) toWriteUrgently(bytes int) bool {
	return r.urgent.Add(int64(bytes)) <= urgentBytes
}

// Room returns an error that wraps ErrDiskFull and includes the free space if the disk that holds dir is too full for
// writes. It makes one system call.
func Room(dir string) error { return roomBy(freeBytes, dir) }

func roomBy(ask func(string) (uint64, error), dir string) error {
	free, err := ask(dir)
	if err != nil {
		return err
	}
	if free < writeReserveBytes {
		return fmt.Errorf("only %d KiB free, writes are rejected until at least %d KiB is free: %w",
			free>>10, writeReserveBytes>>10, ErrDiskFull)
	}
	return nil
}

// prepare readies a verified directory for etcd. On a full disk it releases the space that keepSpares reserved.
func prepare(dir string, log *logState) error {
	if err := log.repair(); err != nil {
		return err
	}
	if err := removeUsedSpares(walDir(dir)); err != nil {
		return err
	}
	if err := os.RemoveAll(dir + restoringSuffix); err != nil { // left by an interrupted Restore
		return err
	}
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	if free >= writeReserveBytes {
		return errors.Join(keepHeadroom(dbPath(dir)), keepSpares(dir))
	}
	if err := os.Remove(ballastPath(dir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(sparePath(dir), filepath.Join(walDir(dir), "0.tmp")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func sparePath(dir string) string   { return filepath.Join(dir, "spare.wal") }
func ballastPath(dir string) string { return filepath.Join(dir, "ballast") }

// keepSpares creates the spare log file and the ballast that are needed to start on a full disk. etcd creates its next
// log file at startup; if that fails, it continues and hits the error days later, when it needs the file.
func keepSpares(dir string) error {
	return errors.Join(keepFile(sparePath(dir), walSegmentBytes), keepFile(ballastPath(dir), ballastBytes))
}

// keepFile preallocates a file of zeros, and removes it if there is not enough space.
func keepFile(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(preallocate(f, size, true), f.Close())
	if err != nil {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// removeUsedSpares removes preallocated log files that were partly written. etcd would write a shorter header over a
// longer one and parse the remainder as a record.
func removeUsedSpares(dir string) error {
	spares, err := filepath.Glob(filepath.Join(dir, "*.tmp"))
	if err != nil {
		return err
	}
	for _, path := range spares {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		head, err := io.ReadAll(io.LimitReader(f, 4096))
		f.Close()
		if err == nil && len(bytes.Trim(head, "\x00")) > 0 {
			err = os.Remove(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// keepHeadroom preallocates space past the end of the database, if it exists.
func keepHeadroom(db string) error {
	f, err := os.OpenFile(db, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return preallocate(f, info.Size()+headroomBytes, false)
}

func preallocate(f *os.File, size int64, extend bool) error {
	for {
		err := fileutil.Preallocate(f, size, extend)
		if !errors.Is(err, unix.EINTR) { // caused by the Go runtime's signals
			return err
		}
	}
}
