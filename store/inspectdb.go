package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"
)

// maxNamed limits how many damaged records an error lists.
const maxNamed = 5

// dbState describes an etcd database, as read by readDB.
type dbState struct {
	exists   bool   // the file exists and is not empty
	applied  uint64 // index of the last applied log entry; 0 if none was recorded
	term     uint64 // term of that entry
	revision int64  // revision of the latest write
	history  int    // number of record versions, including old ones
	live     int    // number of records that are not deleted
	members  []memberState
	versions []string // the etcd versions of the storage format and of the cluster, if recorded
	broken   []string // keys of live records that fail the integrity check
	foreign  int      // number of live records sealed with a key that the Sealer lacks
}

type memberState struct {
	ID        uint64
	IsLearner bool   `json:"isLearner"`
	Name      string `json:"name"`
}

// voters returns the names of the voting members.
func (s dbState) voters() []string {
	var names []string
	for _, m := range s.members {
		if !m.IsLearner {
			names = append(names, m.Name)
		}
	}
	return names
}

// holdsData reports whether the database has records besides etcd's own metadata.
func (s dbState) holdsData() bool { return s.history > 0 }

// readDB reads a whole database and checks every invariant that etcd relies on. etcd and bbolt panic on most
// violations, sometimes in goroutines where the panic cannot be recovered.
//
// If visit is not nil, it is called for every live record in key order; the record is valid only during the call. With
// a sealer, live records are decrypted, and a corrupt one is reported as not sound instead of as an error.
func readDB(ctx context.Context, path string, sealer *Sealer, visit visitor) (state dbState, err error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return dbState{}, nil
	}
	if err != nil {
		return dbState{}, explain(err, ErrAccess)
	}
	// A page number beyond the end of the file causes a memory fault. Turn it into a recoverable panic.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("database %s: %v: %w", path, p, ErrDamaged)
		}
	}()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true, Timeout: lockWait})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return dbState{}, fmt.Errorf("database %s is locked by another process, "+
			"possibly a second piccolo using this directory: %w", path, ErrInUse)
	case err != nil:
		return dbState{}, damage(fmt.Errorf("database %s: %w", path, err))
	}
	defer db.Close()
	file, err := os.Open(path)
	if err != nil {
		return dbState{}, explain(err, ErrAccess)
	}
	defer file.Close()
	r := dbReader{
		ctx:       ctx,
		file:      file,
		fileBytes: info.Size(),
		sealer:    sealer,
		visit:     visit,
		state:     dbState{exists: true, revision: 1}, // etcd's revisions start at 1
	}
	err = db.View(r.read)
	switch {
	case err == nil:
		return r.state, nil
	case ctx.Err() != nil:
		return r.state, ctx.Err()
	case r.visitErr != nil:
		return r.state, r.visitErr
	}
	return r.state, fmt.Errorf("database %s: %w: %w", path, err, ErrDamaged)
}

type visitor func(kv *mvccpb.KeyValue, sound bool) error

type dbReader struct {
	ctx       context.Context
	file      *os.File
	fileBytes int64
	sealer    *Sealer
	visit     visitor
	visitErr  error // error returned by visit
	state     dbState
}

func (r *dbReader) read(tx *bolt.Tx) error {
	if tx.Size() > r.fileBytes {
		return fmt.Errorf("file is truncated at byte %d of %d", r.fileBytes, tx.Size())
	}
	if err := r.pages(tx); err != nil {
		return err
	}
	for _, bucket := range []struct {
		name []byte
		read func(*bolt.Bucket) error
	}{
		{schema.Meta.Name(), r.meta},
		{schema.Cluster.Name(), r.cluster},
		{schema.Members.Name(), r.members},
		{schema.Lease.Name(), r.leases},
		{schema.Key.Name(), r.records},
	} {
		b := tx.Bucket(bucket.name)
		if b == nil {
			continue
		}
		if err := bucket.read(b); err != nil {
			return fmt.Errorf("%s: %w", bucket.name, err)
		}
	}
	return r.ctx.Err()
}

// pages checks bbolt's page structure.
func (r *dbReader) pages(tx *bolt.Tx) error {
	if err := checkPages(r.file, tx); err != nil {
		return err
	}
	err := tx.ForEach(func(name []byte, b *bolt.Bucket) error {
		if err := walk(r.ctx, b); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for e := range tx.Check() { // checks the freelist, if there is one
		err = errors.Join(err, e)
	}
	return err
}

// walk reads every element of b and checks that the keys ascend. etcd never nests buckets.
func walk(ctx context.Context, b *bolt.Bucket) error {
	var last []byte
	return b.ForEach(func(k, v []byte) error {
		if last != nil && bytes.Compare(last, k) >= 0 {
			return errors.New("keys are not in order")
		}
		if v == nil {
			return fmt.Errorf("element %.64q is a bucket", k)
		}
		last = k
		if len(v) > 0 {
			_ = v[len(v)-1]
		}
		return ctx.Err()
	})
}

func (r *dbReader) meta(b *bolt.Bucket) error {
	for _, field := range []struct {
		name  []byte
		value *uint64
	}{{schema.MetaConsistentIndexKeyName, &r.state.applied}, {schema.MetaTermKeyName, &r.state.term}} {
		v := b.Get(field.name)
		if v == nil {
			continue
		}
		if len(v) != 8 {
			return fmt.Errorf("%s has %d bytes", field.name, len(v))
		}
		*field.value = binary.BigEndian.Uint64(v)
	}
	r.state.versions = append(r.state.versions, string(b.Get(schema.MetaStorageVersionName)))
	for _, name := range [][]byte{schema.ScheduledCompactKeyName, schema.FinishedCompactKeyName} {
		if v := b.Get(name); v != nil {
			// Include the compacted revision, because the latest write may have been a delete.
			r.state.revision = max(r.state.revision, mvcc.BytesToRev(v).Main)
		}
	}
	return nil
}

func (r *dbReader) cluster(b *bolt.Bucket) error {
	r.state.versions = append(r.state.versions, string(b.Get(schema.ClusterClusterVersionKeyName)))
	return nil
}

func (r *dbReader) members(b *bolt.Bucket) error {
	return b.ForEach(func(k, v []byte) error {
		m := memberState{}
		if _, err := fmt.Sscanf(string(k), "%x", &m.ID); err != nil {
			return fmt.Errorf("id %q: %w", k, err)
		}
		if err := json.Unmarshal(v, &m); err != nil {
			return fmt.Errorf("member %s: %w", k, err)
		}
		r.state.members = append(r.state.members, m)
		return nil
	})
}

func (r *dbReader) leases(b *bolt.Bucket) error {
	return b.ForEach(func(k, v []byte) error {
		var l leasepb.Lease
		if err := proto.Unmarshal(v, &l); err != nil {
			return fmt.Errorf("lease %x: %w", k, err)
		}
		if len(k) != 8 || binary.BigEndian.Uint64(k) != uint64(l.ID) {
			return fmt.Errorf("lease %x has mismatched ID %x", k, l.ID)
		}
		return nil
	})
}

// records reads the history, which is stored in revision order.
func (r *dbReader) records(b *bolt.Bucket) error {
	live := map[string][]byte{} // latest version of each key; points into the mapped file
	var kv mvccpb.KeyValue
	err := b.ForEach(func(k, v []byte) error {
		rev := mvcc.BytesToRev(k) // panics on an invalid revision
		kv.Reset()
		if err := proto.Unmarshal(v, &kv); err != nil {
			return fmt.Errorf("revision %d: %w", rev.Main, err)
		}
		r.state.history++
		r.state.revision = max(r.state.revision, rev.Main)
		switch {
		case mvcc.IsTombstone(k):
			delete(live, string(kv.Key))
			return nil
		case kv.ModRevision != rev.Main ||
			kv.CreateRevision < 1 ||
			kv.CreateRevision > kv.ModRevision ||
			kv.Version < 1:
			return fmt.Errorf("revision %d holds a record of revision %d, created at %d, version %d",
				rev.Main, kv.ModRevision, kv.CreateRevision, kv.Version)
		}
		live[string(kv.Key)] = v
		return nil
	})
	if err != nil {
		return err
	}
	r.state.live = len(live)
	for _, key := range slices.Sorted(maps.Keys(live)) {
		kv.Reset()
		if err := proto.Unmarshal(live[key], &kv); err != nil {
			return err
		}
		sound := r.unseal(&kv)
		if r.visit != nil {
			if r.visitErr = r.visit(&kv, sound); r.visitErr != nil {
				return r.visitErr
			}
		}
		if r.ctx.Err() != nil {
			return r.ctx.Err()
		}
	}
	return nil
}

// unseal returns false if a record is known to be corrupt.
func (r *dbReader) unseal(kv *mvccpb.KeyValue) bool {
	if r.sealer == nil {
		return true
	}
	_, err := r.sealer.Open(kv.Key, kv.Value)
	switch {
	case err == nil:
	case r.sealer.lacksKey(kv.Key, kv.Value):
		r.state.foreign++
	default:
		r.state.broken = append(r.state.broken, string(kv.Key))
		return false
	}
	return true
}

// lacksKey reports whether sealed refers to a key that is not in the key file. That points to a problem with the key
// file, not the value.
func (s *Sealer) lacksKey(context, sealed []byte) bool {
	if !isSealed(sealed) || s.keys[keyID(sealed[len(sealMagic):])] != nil {
		return false
	}
	sealed = bytes.Clone(sealed)
	for id := range s.keys { // the damage may be in the key's ID
		copy(sealed[len(sealMagic):], id[:])
		if _, err := s.Open(context, sealed); err == nil {
			return false
		}
	}
	return true
}

// namesOf formats up to maxNamed keys for an error message.
func namesOf(keys []string) string {
	slices.Sort(keys)
	text := strings.Join(keys[:min(len(keys), maxNamed)], ", ")
	if more := len(keys) - maxNamed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Layout of a bbolt page. Fields are in native byte order.
const (
	pageHead    = 16 // page header: ID, kind, element count, overflow page count
	elementHead = 16 // element header
	branchPage  = 1
	leafPage    = 2
	bucketFlag  = 1 // marks a leaf element as a bucket
)

// pageTree validates the page tree of a database. It must run before bbolt's own check, whose goroutine can crash the
// process on a damaged file by reading from a closed transaction.
type pageTree struct {
	file io.ReaderAt
	size int    // page size
	end  uint64 // first unused page
	seen map[uint64]bool
}

func checkPages(file io.ReaderAt, tx *bolt.Tx) error {
	size := tx.DB().Info().PageSize
	t := pageTree{file: file, size: size, end: uint64(tx.Size()) / uint64(size), seen: map[uint64]bool{}}
	return t.check(uint64(tx.Cursor().Bucket().Root()), nil, nil)
}

// check validates a page and its descendants. Their keys must be in [from, to); a nil bound is ignored.
func (t *pageTree) check(id uint64, from, to []byte) error {
	page, err := t.read(id)
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	kind := binary.NativeEndian.Uint16(page[8:])
	count := int(binary.NativeEndian.Uint16(page[10:]))
	if kind != branchPage && kind != leafPage || kind == branchPage && count == 0 {
		return fmt.Errorf("page %d is invalid: kind %#x with %d elements", id, kind, count)
	}
	keys := make([][]byte, count)
	below := make([]uint64, count)
	for i := range count {
		if keys[i], below[i], err = element(page, kind, i); err != nil {
			return fmt.Errorf("page %d, element %d: %w", id, i, err)
		}
		belowRange := from != nil && bytes.Compare(keys[i], from) < 0
		aboveRange := to != nil && bytes.Compare(keys[i], to) >= 0
		unsorted := i > 0 && bytes.Compare(keys[i-1], keys[i]) >= 0
		if belowRange || aboveRange || unsorted {
			return fmt.Errorf("page %d: the key of element %d is not in order", id, i)
		}
	}
	for i, next := range below {
		switch {
		case next == 0: // a record or an inline bucket
		case kind == leafPage:
			err = t.check(next, nil, nil)
		case i+1 < count:
			err = t.check(next, keys[i], keys[i+1])
		default:
			err = t.check(next, keys[i], to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var errOutside = errors.New("reference is out of bounds")

// read returns a page with its overflow pages. It fails if any of them was read before.
func (t *pageTree) read(id uint64) ([]byte, error) {
	if id < 2 || id >= t.end {
		return nil, errOutside
	}
	head := make([]byte, pageHead)
	if _, err := t.file.ReadAt(head, int64(id)*int64(t.size)); err != nil {
		return nil, err
	}
	if self := binary.NativeEndian.Uint64(head); self != id {
		return nil, fmt.Errorf("header has page ID %d", self)
	}
	more := uint64(binary.NativeEndian.Uint32(head[12:]))
	if id+more >= t.end {
		return nil, errOutside
	}
	for i := id; i <= id+more; i++ {
		if t.seen[i] {
			return nil, errors.New("referenced more than once")
		}
		t.seen[i] = true
	}
	page := make([]byte, int(more+1)*t.size)
	_, err := t.file.ReadAt(page, int64(id)*int64(t.size))
	return page, err
}

// element returns the key of element i and the page that it points to, or 0 if there is none.
func element(page []byte, kind uint16, i int) (key []byte, below uint64, err error) {
	at := pageHead + i*elementHead
	if at+elementHead > len(page) {
		return nil, 0, errOutside
	}
	e := page[at:]
	word := func(n int) uint64 { return uint64(binary.NativeEndian.Uint32(e[4*n:])) }
	position := word(0)
	keyBytes := word(1)
	valueBytes := uint64(0)
	if kind == leafPage {
		position = word(1)
		keyBytes = word(2)
		valueBytes = word(3)
	}
	if position+keyBytes+valueBytes > uint64(len(e)) {
		return nil, 0, errOutside
	}
	key = e[position : position+keyBytes]
	switch {
	case kind == branchPage:
		below = binary.NativeEndian.Uint64(e[8:])
		if below == 0 {
			err = errOutside
		}
	case word(0)&bucketFlag != 0 && valueBytes < 16:
		err = errors.New("bucket has no root")
	case word(0)&bucketFlag != 0:
		below = binary.NativeEndian.Uint64(e[position+keyBytes:])
	}
	return key, below, err
}
