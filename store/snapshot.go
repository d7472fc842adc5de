package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/backend"

	"piccolo.io/piccolo/store/storeerr"
)

// ErrBadSnapshot means that a snapshot is incomplete or damaged.
var ErrBadSnapshot = storeerr.ErrBadSnapshot

// freezeTimeout limits the database commit at the start of a snapshot.
const freezeTimeout = 30 * time.Second

// SnapshotInfo describes a snapshot. A snapshot is an etcd database followed by its 32-byte SHA-256, the format that
// etcd's own tools use. Its values are encrypted; its keys are not.
type SnapshotInfo struct {
	// Revision is a revision up to which all writes are included. Writes made while the snapshot was starting may be
	// included too; VerifySnapshot returns the exact revision.
	Revision int64
	Bytes    int64 // file size, including the checksum
	SHA256   [sha256.Size]byte
	// Records is the number of live records, and Foreign is how many of them are sealed with a key that the Sealer
	// lacks. Only VerifySnapshot sets them.
	Records, Foreign int
	// Voters are the names of the voting members. Only VerifySnapshot sets them.
	Voters []string
}

// String returns the revision, the size and a prefix of the checksum.
func (i SnapshotInfo) String() string {
	return fmt.Sprintf("revision %d, %d bytes, sha256 %x…", i.Revision, i.Bytes, i.SHA256[:4])
}

// Snapshot streams a point-in-time copy of this member's database to w. It does not contact other members, so it works
// on a learner and without a quorum, but may lack recent writes. etcd cannot grow its database meanwhile, so w must be
// fast: a file, not a network connection. It returns ErrClosed if the member has not started or stops. After any error,
// discard the data written to w.
func (m *Member) Snapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	info, err := m.snapshot(ctx, w)
	if err != nil {
		return SnapshotInfo{}, fmt.Errorf("take a snapshot of the store: %w", err)
	}
	return info, nil
}

func (m *Member) snapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	frozen, err := m.freeze(ctx)
	if err != nil {
		return SnapshotInfo{}, err
	}
	defer frozen.db.Close()
	sum := sha256.New()
	out := &endingWriter{w: io.MultiWriter(w, sum), ends: []context.Context{ctx, m.life}}
	n, err := frozen.db.WriteTo(out)
	if out.err != nil {
		err = out.err
	}
	if err == nil && n != frozen.db.Size() {
		err = fmt.Errorf("%d of %d bytes were written", n, frozen.db.Size())
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return SnapshotInfo{}, explain(err, nil)
	}
	return SnapshotInfo{Revision: frozen.revision, Bytes: n + sha256.Size, SHA256: [sha256.Size]byte(sum.Sum(nil))}, nil
}

// frozen is a read-only view of the database and the latest revision that it is guaranteed to contain.
type frozen struct {
	db       backend.Snapshot
	revision int64
}

// freeze calls etcd in a separate goroutine, like call, but does not retry and closes a result that arrives too late.
func (m *Member) freeze(parent context.Context) (frozen, error) {
	ctx, cancel := context.WithTimeout(parent, freezeTimeout)
	defer cancel()
	if !isClosed(m.started) || m.life.Err() != nil {
		return frozen{}, ErrClosed
	}
	select {
	case m.calls <- struct{}{}:
	case <-ctx.Done():
		return frozen{}, ctx.Err()
	}
	results := make(chan frozen)
	go func() {
		defer func() { <-m.calls }()
		defer func() {
			if p := recover(); p != nil && !m.stopping() {
				panic(p)
			}
		}()
		f := frozen{revision: m.etcd.Server.KV().Rev()}
		f.db = m.etcd.Server.Backend().Snapshot()
		select {
		case results <- f:
		case <-ctx.Done():
			f.db.Close()
		case <-m.life.Done():
			f.db.Close()
		}
	}()
	select {
	case f := <-results:
		return f, nil
	case <-m.life.Done():
		return frozen{}, ErrClosed
	case <-ctx.Done():
		if parent.Err() != nil {
			return frozen{}, parent.Err()
		}
		return frozen{}, fmt.Errorf("database commit timed out after %v (the disk may be failing): %w",
			freezeTimeout, ErrNoQuorum)
	}
}

// Revision returns this member's latest revision without contacting other members.
func (m *Member) Revision(ctx context.Context) (int64, error) {
	rev, err := call(ctx, m, func(context.Context, *clientv3.Client) (int64, error) {
		return m.etcd.Server.KV().Rev(), nil
	})
	if err != nil {
		return 0, fmt.Errorf("read the store's revision: %w", err)
	}
	return rev, nil
}

// Size returns the size of the local database in bytes.
func (m *Member) Size(ctx context.Context) (int64, error) {
	size, err := call(ctx, m, func(context.Context, *clientv3.Client) (int64, error) {
		return m.etcd.Server.Backend().Size(), nil
	})
	if err != nil {
		return 0, fmt.Errorf("read the store's size: %w", err)
	}
	return size, nil
}

// endingWriter fails once any of its contexts is done. It records the error because bbolt does not propagate it.
type endingWriter struct {
	w    io.Writer
	ends []context.Context
	err  error
}

func (e *endingWriter) Write(b []byte) (n int, err error) {
	for _, ctx := range e.ends {
		if e.err == nil && ctx.Err() != nil {
			e.err = context.Cause(ctx)
		}
	}
	if e.err == nil {
		n, e.err = e.w.Write(b)
	}
	return n, e.err
}

// VerifySnapshot reads the whole file and describes its contents. It returns ErrBadSnapshot if the checksum does not
// match, if etcd could not use the database, or if a record fails its integrity check. With a nil sealer, records are
// not decrypted. Records sealed with an unknown key are counted in Foreign and are not an error, because they indicate
// a problem with the key file.
func VerifySnapshot(ctx context.Context, path string, sealer *Sealer) (SnapshotInfo, error) {
	info, err := verifySnapshot(ctx, path, sealer)
	if err != nil {
		return info, fmt.Errorf("verify snapshot %s: %w", path, err)
	}
	return info, nil
}

func verifySnapshot(ctx context.Context, path string, sealer *Sealer) (SnapshotInfo, error) {
	info, err := verifyChecksum(ctx, path)
	if err != nil {
		return info, err
	}
	db, err := readDB(ctx, path, sealer, nil)
	switch {
	case errors.Is(err, ErrDamaged):
		return info, fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	case err != nil:
		return info, err
	case len(db.broken) > 0:
		return info, fmt.Errorf("records failed the integrity check: %s: %w", namesOf(db.broken), ErrBadSnapshot)
	}
	info.Revision = db.revision
	info.Records = db.live
	info.Foreign = db.foreign
	info.Voters = db.voters()
	return info, nil
}

// ReadSnapshot returns the values of a collection in a snapshot file, in key order. It skips unreadable records.
func ReadSnapshot[T any](ctx context.Context, path string, sealer *Sealer, prefix, kind string) ([]T, error) {
	var values []T
	_, err := readDB(ctx, path, sealer, func(kv *mvccpb.KeyValue, _ bool) error {
		if !bytes.HasPrefix(kv.Key, []byte(root+prefix+"/")) {
			return nil
		}
		var value T
		if _, err := decodeInto(&value, sealer, string(kv.Key), kind, kv.Value); err == nil {
			values = append(values, value)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", path, err)
	}
	return values, nil
}

// verifyChecksum compares the last 32 bytes of the file with the SHA-256 of the rest.
func verifyChecksum(ctx context.Context, path string) (info SnapshotInfo, err error) {
	f, err := os.Open(path)
	if err != nil {
		return info, notFound(err)
	}
	defer f.Close()
	stat, err := f.Stat()
	if err != nil {
		return info, err
	}
	info.Bytes = stat.Size()
	if info.Bytes%sectorBytes != sha256.Size || info.Bytes < sectorBytes {
		return info, fmt.Errorf("invalid size of %d bytes (the file may be incomplete): %w", info.Bytes, ErrBadSnapshot)
	}
	sum := sha256.New()
	if _, err := io.CopyN(&endingWriter{w: sum, ends: []context.Context{ctx}}, f, info.Bytes-sha256.Size); err != nil {
		return info, err
	}
	if _, err := io.ReadFull(f, info.SHA256[:]); err != nil {
		return info, err
	}
	if !bytes.Equal(info.SHA256[:], sum.Sum(nil)) {
		return info, fmt.Errorf("checksum does not match: %w", ErrBadSnapshot)
	}
	return info, nil
}

// Stopped returns a Source that reads the database of a stopped member in dir.
func Stopped(dir string, sealer *Sealer) Source { return stopped{dir: dir, sealer: sealer} }

type stopped struct {
	dir    string
	sealer *Sealer
}

// Revision returns the latest revision in the database.
func (s stopped) Revision(ctx context.Context) (int64, error) {
	if err := idle(s.dir); err != nil {
		return 0, fmt.Errorf("read the store's revision in %s: %w", s.dir, err)
	}
	db, err := readDB(ctx, dbPath(s.dir), s.sealer, nil)
	switch {
	case err != nil:
		return 0, fmt.Errorf("read the store's revision in %s: %w", s.dir, err)
	case !db.holdsData():
		return 0, fmt.Errorf("read the store's revision in %s: database is empty: %w", s.dir, ErrNotFound)
	}
	return db.revision, nil
}

// Size returns the size of the database.
func (s stopped) Size(context.Context) (int64, error) {
	info, err := os.Stat(dbPath(s.dir))
	if err != nil {
		return 0, fmt.Errorf("read the store's size: %w", notFound(err))
	}
	return info.Size(), nil
}

// Snapshot copies the database.
func (s stopped) Snapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	info, err := s.snapshot(ctx, w)
	if err != nil {
		return SnapshotInfo{}, fmt.Errorf("take a snapshot of %s: %w", s.dir, explain(err, nil))
	}
	return info, nil
}

func (s stopped) snapshot(ctx context.Context, w io.Writer) (info SnapshotInfo, err error) {
	if info.Revision, err = s.Revision(ctx); err != nil {
		return info, err
	}
	f, err := os.Open(dbPath(s.dir))
	if err != nil {
		return info, err
	}
	defer f.Close()
	sum := sha256.New()
	n, err := io.Copy(&endingWriter{w: io.MultiWriter(w, sum), ends: []context.Context{ctx}}, f)
	if err != nil {
		return info, err
	}
	copy(info.SHA256[:], sum.Sum(nil))
	info.Bytes = n + sha256.Size
	_, err = w.Write(info.SHA256[:])
	return info, err
}
