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
	// fullRoot begins the key of the record of each member whose disk is full. No
	// collection lies there: their keys go on after a slash.
	fullRoot = root + "full:"
	fullKind = "full"
	// roomLook lies between two looks at the disk: one system call, and a look at
	// this member's own tables.
	roomLook = time.Second
)

// fullRecord is what lies at fullRoot and a member's name.
type fullRecord struct {
	Label string `json:"label"`
}

// roomToWrite refuses a write, with ErrDiskFull, while this member's disk, or the
// leader's, is so full that etcd could fail over it. It is a system call and a look
// at this member's own tables, a few microseconds.
func (m *Member) roomToWrite(ctx context.Context) error {
	if err := roomBy(m.opts.FreeSpace, m.opts.Dir); err != nil {
		return fmt.Errorf("on %s %w", m.opts.Label, err)
	}
	if err := m.room.toWrite(m.opts.Dir, m.etcd.Server.Backend().Size()); err != nil {
		return err
	}
	l := m.Leader()
	if l.Name == "" { // nothing is written, and nobody knows of the leader's disk
		return nil
	}
	if !l.Self {
		full, label, err := m.isFull(ctx, l.Name)
		if err != nil {
			return err
		}
		if full {
			return fmt.Errorf("%s, which leads, has no space for a write on its disk, and no other master can lead in its place; writes are accepted again when there is space: %w", label, ErrDiskFull)
		}
	}
	m.room.urgent.Store(0)
	return nil
}

// isFull reports whether a member has said that its disk is full, as far as this
// one knows, and what people call it.
func (m *Member) isFull(ctx context.Context, name string) (full bool, label string, err error) {
	key := fullRoot + name
	r, err := m.readLocal(ctx, key, 0)
	if err != nil || len(r.KVs) == 0 {
		return false, name, err
	}
	said, _, err := decodeRecord[fullRecord](m.opts.Sealer, key, fullKind, r.KVs[0].Value)
	if err != nil { // that it is there says enough
		return true, name, nil
	}
	return true, said.Label, nil
}

// watchRoom tells the others whether this member's disk is full, keeps it from
// leading then, and sets space aside when there is some, until the member ends.
func (m *Member) watchRoom() {
	ctx := m.life
	select {
	case <-m.ready:
	case <-ctx.Done():
		return
	}
	tick := time.NewTicker(roomLook)
	defer tick.Stop()
	for kept := false; ; {
		full := errors.Is(roomBy(m.opts.FreeSpace, m.opts.Dir), ErrDiskFull)
		if err := m.writeFullRecord(ctx, full); err != nil && ctx.Err() == nil {
			m.opts.Logger.Debug("the other members are not told yet about the space on this disk", "full", full, "error", err)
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

// writeFullRecord writes, or takes away, the record that this member's disk is full.
func (m *Member) writeFullRecord(ctx context.Context, full bool) error {
	key := fullRoot + m.opts.Name
	revision, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (int64, error) {
		told, _, err := m.isFull(ctx, m.opts.Name)
		if err != nil || told == full {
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

// transferLeadership asks a voter that has space to lead in this one's place. raft may decline;
// the next look asks again.
func (m *Member) transferLeadership(ctx context.Context) {
	v, _ := m.leads.get()
	if !v.Self || m.alone.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, roomLook)
	defer cancel()
	r, err := m.readMembership(ctx, false, nil)
	if err != nil {
		return
	}
	var heir Peer
	for _, p := range r.peers {
		if p.Learner || p.Leader || p.Health == nil || !p.Health.CaughtUp || heir.Name != "" && heir.Health.Match >= p.Health.Match {
			continue
		}
		full, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (bool, error) {
			full, _, err := m.isFull(ctx, p.Name)
			return full, err
		})
		if err == nil && !full {
			heir = p
		}
	}
	if heir.Name != "" {
		m.opts.Logger.Warn("the disk is full: another member is asked to lead", "member", heir.Name)
		m.node.TransferLeadership(ctx, v.id, uint64(r.ids[heir.Name]))
	}
}

// keepRoom sets space aside if there is enough for that, and reports whether all
// is done that can be.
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
		m.opts.Logger.Warn("no disk space is set aside", "error", err)
	}
	return true
}

const (
	// writeReserveBytes must be free before a write is sent: etcd does not
	// survive a disk that is full. It is two files of the log, so that what etcd
	// does by itself still finds its place.
	writeReserveBytes = 2 * walSegmentBytes
	// headroomBytes are set aside behind the end of the database. What etcd writes
	// by itself when the disk is full (leases that run out, a new term) goes there, and
	// what was accepted just before.
	headroomBytes = 2 * MaxTxnBytes
	// urgentBytes may be written while the disk is full, until there is space
	// again: the headroom is for more than that.
	urgentBytes = 1 << 20
	// ballastBytes are given back when a start finds the disk full: even to clear a
	// file that is there, a file system may need a block.
	ballastBytes = 1 << 20
)

func freeBytes(dir string) (uint64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, explain(fmt.Errorf("ask for the free space of %s: %w", dir, err), ErrAccess)
	}
	return s.Bavail * uint64(s.Bsize), nil
}

// room watches over the disk space of a running member. The zero value is ready.
type room struct {
	mu sync.Mutex
	// reserved: the database can grow up to here without new space. Written under mu.
	reserved atomic.Int64
	// urgent is how much was written although this disk, or the leader's, is full.
	urgent atomic.Int64
}

// toWrite keeps the headroom behind the database, of which dbBytes is the size.
// It is one system call for each half of the headroom that the database has grown.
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

// toWriteUrgently reports whether an urgent write of so many bytes may be done
// although the disk is full.
func (r *room) toWriteUrgently(bytes int) bool {
	return r.urgent.Add(int64(bytes)) <= urgentBytes
}

// Room returns ErrDiskFull, with the figures, while the disk on which a member's
// directory lies is too full for a write. It is one system call.
func Room(dir string) error { return roomBy(freeBytes, dir) }

func roomBy(ask func(string) (uint64, error), dir string) error {
	free, err := ask(dir)
	if err != nil {
		return err
	}
	if free < writeReserveBytes {
		return fmt.Errorf("%d KiB are free, writes are refused below %d KiB; they are accepted again when there is space: %w",
			free>>10, writeReserveBytes>>10, ErrDiskFull)
	}
	return nil
}

// prepare makes a good directory ready for etcd. On a disk that is full it gives
// etcd what keepSpares has kept for that.
func prepare(dir string, log *logState) error {
	if err := log.mend(); err != nil {
		return err
	}
	if err := removeUsedSpares(walDir(dir)); err != nil {
		return err
	}
	if err := os.RemoveAll(dir + restoringSuffix); err != nil { // a Restore that was interrupted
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

// keepSpares keeps what a start on a full disk needs. etcd has to make a second
// log file when it starts. If it cannot, it goes on, and remembers the failure
// until it needs the file, days later. So there is a spare one, and a ballast.
func keepSpares(dir string) error {
	return errors.Join(keepFile(sparePath(dir), walSegmentBytes), keepFile(ballastPath(dir), ballastBytes))
}

// keepFile keeps a file of zeros, and nothing if there is not enough space for it.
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

// removeUsedSpares removes files that were to be the log's next ones and were
// begun: etcd would write a shorter head over a longer one, and take the
// remainder for a record.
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

// keepHeadroom sets space aside behind the end of a database that is there.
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
		if !errors.Is(err, unix.EINTR) { // of the runtime's own signals
			return err
		}
	}
}
