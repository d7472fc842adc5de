package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	mvcctxn "go.etcd.io/etcd/server/v3/etcdserver/txn"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"piccolo.io/piccolo/store/cache"
)

const (
	// RevisionBump is added to a snapshot's latest revision by Restore. It exceeds the number of writes that any
	// cluster makes during a snapshot's lifetime, so a revision is never reused for different content.
	RevisionBump = 1_000_000_000
	// termBump is the equivalent for Raft terms.
	termBump = 1_000_000

	restoringSuffix = ".restoring"
)

// RestoreFrom specifies the source of a Restore.
type RestoreFrom struct {
	// Snapshot is the path of a snapshot.
	Snapshot string
	// Directory is the etcd directory of a stopped member whose database is fully readable. After an unclean stop, the
	// writes of the last two seconds are replayed from its log, if that is readable. Snapshot is then used only to
	// replace damaged records; without it they are lost.
	Directory string
	// Log is the etcd directory of a stopped member whose database is damaged. Its log entries after Snapshot are
	// applied to the snapshot.
	Log string
	// MinRevision is the minimum revision of the new store. It must exceed every revision that the cluster may have
	// written since the copy was made, including in other restored stores, each of which starts RevisionBump above its
	// source. Default: 0.
	MinRevision int64
	// Sealer, if not nil, has the keys of the source. The records are then encrypted again with Options.Sealer.
	Sealer *Sealer
}

// Restored is the result of a Restore.
type Restored struct {
	// From is the revision of the old cluster up to which all writes were restored.
	From int64
	// Revision is the new revision of the store and of all records: the greater of From + RevisionBump and
	// RestoreFrom.MinRevision.
	Revision int64
	Records  int
	// Leased is the number of records dropped because they had a lease, which nothing would renew.
	Leased int
	// Replaced lists the keys of damaged records that were taken from RestoreFrom.Snapshot. Lost lists those that could
	// not be recovered.
	Replaced, Lost []string
	// Replayed is the number of entries applied from the log of RestoreFrom.Directory or Log. If not all entries could
	// be applied, Behind explains why, and the writes after From are lost.
	Replayed int
	Behind   string
	// ClusterID is the new cluster ID. It keeps members of the old cluster from joining.
	ClusterID uint64
}

// Restore creates in opts.Dir a new cluster that holds the records of a snapshot and has one member, opts.Name at
// opts.PeerAdvertise. The old cluster's members, leases and alarms are dropped. Revisions and terms continue from a
// much higher number and all history is compacted, so every Follow restarts and every revision read earlier fails with
// ErrConflict.
//
// The directory is built next to opts.Dir and renamed last, so a power loss leaves it either complete or absent.
// Restore returns ErrExists if opts.Dir is not empty, ErrBadSnapshot or ErrDamaged if the source is unusable, or
// ErrDiskFull.
func Restore(ctx context.Context, from RestoreFrom, opts Options) (Restored, error) {
	r, err := newRestorer(ctx, from, opts)
	if err == nil {
		err = r.vacant()
	}
	if err == nil {
		err = r.run(r.moveIn)
	}
	if err != nil {
		return Restored{}, fmt.Errorf("restore store in %s: %w", opts.Dir, explain(err, nil))
	}
	return r.done, nil
}

// Replace is like Restore, but replaces an existing directory and quarantines it. The swap is atomic, so a power loss
// leaves either the old or the new directory in place. from may refer to opts.Dir itself.
func Replace(ctx context.Context, from RestoreFrom, opts Options, now time.Time) (Restored, Quarantined, error) {
	var aside Quarantined
	r, err := newRestorer(ctx, from, opts)
	if err == nil {
		err = r.run(func() error {
			aside, err = exchange(r.dir, r.opts.Dir, now)
			return err
		})
	}
	if err != nil {
		return Restored{}, Quarantined{}, fmt.Errorf("replace store in %s: %w", opts.Dir, explain(err, nil))
	}
	return r.done, aside, nil
}

type restorer struct {
	ctx  context.Context
	from RestoreFrom
	opts Options
	dir  string // directory being built

	source string  // path of the source database
	state  dbState // contents of the source
	done   Restored
}

func newRestorer(ctx context.Context, from RestoreFrom, opts Options) (*restorer, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	opts.Dir = filepath.Clean(opts.Dir)
	return &restorer{ctx: ctx, from: from, opts: opts, dir: opts.Dir + restoringSuffix}, nil
}

// run builds the directory and calls moveIn to put it in place.
func (r *restorer) run(moveIn func() error) (err error) {
	if err := os.RemoveAll(r.dir); err != nil { // left by an interrupted attempt
		return err
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(r.dir) // on failure, the next attempt removes it
		}
	}()
	if err := r.choose(); err != nil {
		return err
	}
	if err := os.MkdirAll(snapDir(r.dir), 0o700); err != nil {
		return err
	}
	if err := inspectSpace(r.dir, r.bytes()); err != nil {
		return err
	}
	if err := guardEtcd(r.build); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(r.dir, replayedDB)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := examine(r.dir, r.opts.Sealer); err != nil {
		return fmt.Errorf("rebuilt store failed verification: %w", err)
	}
	for _, dir := range []string{walDir(r.dir), snapDir(r.dir), filepath.Join(r.dir, "member"), r.dir} {
		if err := cache.SyncDir(dir); err != nil {
			return err
		}
	}
	return moveIn()
}

// moveIn renames the new directory to opts.Dir, which must be empty or missing.
func (r *restorer) moveIn() error {
	if err := os.Remove(r.opts.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(r.dir, r.opts.Dir); err != nil {
		return err
	}
	return cache.SyncDir(filepath.Dir(r.opts.Dir))
}

// vacant returns ErrExists if opts.Dir is not empty.
func (r *restorer) vacant() error {
	entries, err := os.ReadDir(r.opts.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case len(entries) > 0:
		return fmt.Errorf("directory is not empty; move it aside first: %w", ErrExists)
	}
	return nil
}

// choose selects and reads the source before anything is built.
func (r *restorer) choose() (err error) {
	if r.from.Snapshot != "" {
		if _, err := VerifySnapshot(r.ctx, r.from.Snapshot, r.sourceSealer()); err != nil {
			return err
		}
	}
	r.source = r.from.Snapshot
	log := r.from.Log
	if r.from.Directory != "" {
		r.source = dbPath(r.from.Directory)
		log = r.from.Directory
	}
	if r.source == "" {
		return fmt.Errorf("no source specified: %w", ErrInvalid)
	}
	if log != "" {
		if err := r.catchUp(log); err != nil {
			return err
		}
	}
	if r.state, err = readDB(r.ctx, r.source, r.sourceSealer(), nil); err != nil {
		return err
	}
	if !r.state.exists {
		return fmt.Errorf("database %s is empty or missing: %w", r.source, ErrDamaged)
	}
	r.done.From = r.state.revision
	r.done.Revision = max(r.state.revision+RevisionBump, r.from.MinRevision)
	return nil
}

// bytes returns the maximum size of the new directory plus the free space needed to accept writes.
func (r *restorer) bytes() uint64 {
	info, err := os.Stat(r.source)
	if err != nil {
		return newMemberBytes
	}
	return newMemberBytes + uint64(info.Size()) + writeReserveBytes
}

// records calls put for each record of the new store, in key order.
func (r *restorer) records(put func(key, value []byte) error) error {
	older := map[string][]byte{}
	if len(r.state.broken) > 0 && r.from.Snapshot != "" && r.source != r.from.Snapshot {
		wanted := map[string]bool{}
		for _, key := range r.state.broken {
			wanted[key] = true
		}
		_, err := readDB(r.ctx, r.from.Snapshot, nil, func(kv *mvccpb.KeyValue, _ bool) error {
			if wanted[string(kv.Key)] && kv.Lease == 0 {
				older[string(kv.Key)] = kv.Value
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	_, err := readDB(r.ctx, r.source, r.sourceSealer(), func(kv *mvccpb.KeyValue, sound bool) error {
		value := kv.Value
		switch {
		case kv.Lease != 0:
			r.done.Leased++
			return nil
		case !sound:
			key := string(kv.Key)
			if value = older[key]; value == nil {
				r.done.Lost = append(r.done.Lost, key)
				return nil
			}
			r.done.Replaced = append(r.done.Replaced, key)
		}
		r.done.Records++
		return put(kv.Key, r.reseal(kv.Key, value))
	})
	return err
}

func (r *restorer) sourceSealer() *Sealer { return cmp.Or(r.from.Sealer, r.opts.Sealer) }

// reseal returns a value as the new store holds it. A value that the source's keys cannot decrypt stays as it is.
func (r *restorer) reseal(key, value []byte) []byte {
	if r.from.Sealer == nil {
		return value
	}
	plain, err := r.from.Sealer.Open(key, value)
	if err != nil {
		return value
	}
	return r.opts.Sealer.Seal(key, plain)
}

// restoreBatchBytes is the size of one write transaction on the new database.
const restoreBatchBytes = 4 << 20

// build creates the files that etcd would leave after creating a cluster, storing all records and stopping: log entry 1
// adds the only member, and a snapshot record marks the database as current up to that entry.
//
// etcd's own restore (etcdutl) is not used because it keeps old revisions, so a record's revision can go backward. It
// also keeps leases and restarts at term 1, below terms that records may contain.
func (r *restorer) build(lg *zap.Logger) error {
	urls, err := types.NewURLsMap(r.opts.Name + "=" + r.opts.peerURL(r.opts.PeerAdvertise))
	if err != nil {
		return err
	}
	// The cluster and member IDs are derived from the token, so a random token makes them unique.
	cluster, err := membership.NewClusterFromURLsMap(lg, "piccolo-"+rand.Text(), urls)
	if err != nil {
		return err
	}
	r.done.ClusterID = uint64(cluster.ID())
	member := cluster.MemberByName(r.opts.Name)
	record, err := json.Marshal(member)
	if err != nil {
		return err
	}
	if err := r.buildDB(member.ID, record); err != nil {
		return err
	}
	return r.buildWAL(lg, member.ID, record)
}

// position returns index 1 and a term higher than any earlier one.
func (r *restorer) position() (index, term uint64) { return 1, r.state.term + termBump }

func confStateOf(member types.ID) *raftpb.ConfState {
	return &raftpb.ConfState{Voters: []uint64{uint64(member)}}
}

func (r *restorer) buildDB(member types.ID, record []byte) (err error) {
	db, err := bolt.Open(dbPath(r.dir), 0o600, &bolt.Options{NoFreelistSync: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := db.Update(func(tx *bolt.Tx) error { return r.fillMeta(tx, member, record) }); err != nil {
		return err
	}
	w := &recordWriter{db: db, revision: r.done.Revision}
	if err := r.records(w.put); err != nil {
		return errors.Join(err, w.rollback())
	}
	return w.commit()
}

// fillMeta writes everything except the records.
func (r *restorer) fillMeta(tx *bolt.Tx, member types.ID, record []byte) error {
	for _, b := range schema.AllBuckets {
		if _, err := tx.CreateBucket(b.Name()); err != nil {
			return err
		}
	}
	confState, err := json.Marshal(confStateOf(member))
	if err != nil {
		return err
	}
	index, term := r.position()
	compacted := mvcc.RevToBytes(mvcc.Revision{Main: r.done.Revision}, mvcc.NewRevBytes())
	meta := tx.Bucket(schema.Meta.Name())
	return errors.Join(
		tx.Bucket(schema.Members.Name()).Put(schema.BackendMemberKey(member), record),
		meta.Put(schema.MetaConsistentIndexKeyName, binary.BigEndian.AppendUint64(nil, index)),
		meta.Put(schema.MetaTermKeyName, binary.BigEndian.AppendUint64(nil, term)),
		meta.Put(schema.MetaConfStateName, confState),
		meta.Put(schema.ScheduledCompactKeyName, compacted),
		meta.Put(schema.FinishedCompactKeyName, compacted),
	)
}

// recordWriter writes all records at one etcd revision, using several bbolt transactions.
type recordWriter struct {
	db       *bolt.DB
	revision int64
	sub      int64
	tx       *bolt.Tx
	bytes    int // bytes written in tx
}

func (w *recordWriter) put(key, value []byte) (err error) {
	if w.tx == nil {
		if w.tx, err = w.db.Begin(true); err != nil {
			return err
		}
	}
	data, err := proto.Marshal(&mvccpb.KeyValue{
		Key:            key,
		Value:          value,
		CreateRevision: w.revision,
		ModRevision:    w.revision,
		Version:        1,
	})
	if err != nil {
		return err
	}
	b := w.tx.Bucket(schema.Key.Name())
	b.FillPercent = 0.9 // keys ascend
	at := mvcc.RevToBytes(mvcc.Revision{Main: w.revision, Sub: w.sub}, mvcc.NewRevBytes())
	if err := b.Put(at, data); err != nil {
		return err
	}
	w.sub++
	w.bytes += len(data)
	if w.bytes >= restoreBatchBytes {
		return w.commit()
	}
	return nil
}

func (w *recordWriter) commit() error {
	if w.tx == nil {
		return nil
	}
	err := w.tx.Commit()
	w.tx = nil
	w.bytes = 0
	return err
}

func (w *recordWriter) rollback() error {
	if w.tx == nil {
		return nil
	}
	return w.tx.Rollback()
}

func (r *restorer) buildWAL(lg *zap.Logger, member types.ID, record []byte) (err error) {
	id := uint64(member)
	metadata, err := proto.Marshal(&etcdserverpb.Metadata{NodeID: &id, ClusterID: &r.done.ClusterID})
	if err != nil {
		return err
	}
	addNode := &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &id, Context: record}
	change, err := proto.Marshal(addNode)
	if err != nil {
		return err
	}
	w, err := wal.Create(lg, walDir(r.dir), metadata)
	if err != nil {
		return fmt.Errorf("create log in %s: %w", filepath.Base(r.dir), err)
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	index, term := r.position()
	err = w.Save(&raftpb.HardState{Term: &term, Vote: &id, Commit: &index},
		[]*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: &term, Index: &index, Data: change}})
	if err != nil {
		return err
	}
	return w.SaveSnapshot(&walpb.Snapshot{Index: &index, Term: &term, ConfState: confStateOf(member)})
}

// replayedDB is the temporary database copy, inside the new directory, to which the log is applied.
const replayedDB = "replayed.db"

// unapplied returns the entries of the log in dir that db lacks. db is either the member's own database, which lags by
// at most batchInterval, or an earlier snapshot. Uncommitted entries are included, as on a newly elected leader,
// because other members may have acknowledged them. An error means that the result is incomplete; the entries returned
// with it are valid.
func unapplied(dir string, db dbState) ([]*raftpb.Entry, error) {
	log, err := readLogAfter(walDir(dir), db.applied)
	if log == nil || log.node == 0 {
		return nil, err
	}
	if db.applied > 0 && !slices.ContainsFunc(db.members, func(m memberState) bool { return m.ID == log.node }) {
		return nil, errors.New("log belongs to a different store")
	}
	if err == nil {
		err = log.fits(db)
	}
	if term := log.termOf(db.applied); term != 0 && db.term != 0 && term != db.term {
		return nil, err
	}
	for _, snap := range log.snapshots { // the leader sent a database snapshot instead of entries
		if term := log.termOf(snap.index); snap.index > db.applied && term != 0 && term != snap.term {
			return nil, fmt.Errorf("entry %d is missing", snap.index)
		}
	}
	var entries []*raftpb.Entry
	next := db.applied + 1
	at, _ := log.find(next)
	for _, e := range log.entries[at:] {
		if e.index != next {
			return entries, errors.Join(fmt.Errorf("entry %d is missing", next), err)
		}
		entries = append(entries, log.later[e.index])
		next++
	}
	if err == nil && next <= log.snapshot.index {
		err = fmt.Errorf("entry %d is missing", next)
	}
	return entries, err
}

// writes counts the entries that may have changed records. Each created at most one revision.
func writes(entries []*raftpb.Entry) (n int64) {
	for _, e := range entries {
		var r etcdserverpb.InternalRaftRequest
		if e.GetType() != raftpb.EntryNormal || proto.Unmarshal(e.GetData(), &r) != nil {
			continue
		}
		if r.Put != nil || r.DeleteRange != nil || r.Txn != nil || r.LeaseRevoke != nil {
			n++
		}
	}
	return n
}

// catchUp applies the rest of the log in dir to a copy of the source and makes that copy the new source. If some or all
// entries cannot be applied, it sets done.Behind.
func (r *restorer) catchUp(dir string) error {
	db, err := readDB(r.ctx, r.source, nil, nil)
	if err != nil || !db.exists {
		return err
	}
	entries, err := unapplied(dir, db)
	if err != nil {
		r.done.Behind = fmt.Sprintf("the log cannot be read completely (%v)", err)
	}
	if len(entries) == 0 {
		return nil
	}
	path := filepath.Join(r.dir, replayedDB)
	if err = r.copySource(path); err == nil {
		err = guardEtcd(func(lg *zap.Logger) error { return replay(lg, path, entries) })
	}
	switch {
	case r.ctx.Err() != nil:
		return r.ctx.Err()
	case errors.Is(err, ErrDiskFull):
		return err // can succeed once space is freed
	case err != nil:
		r.done.Behind = fmt.Sprintf("the latest log entries could not be applied (%v)", err)
		return nil
	}
	r.source = path
	r.done.Replayed = len(entries)
	return nil
}

func (r *restorer) copySource(path string) (err error) {
	from, err := os.Open(r.source)
	if err != nil {
		return err
	}
	defer from.Close()
	info, err := from.Stat()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	if err := inspectSpace(r.dir, r.bytes()+uint64(info.Size())); err != nil {
		return err
	}
	to, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	pages := info.Size() &^ (sectorBytes - 1) // strips a snapshot's trailing checksum
	_, err = io.CopyN(&endingWriter{w: to, ends: []context.Context{r.ctx}}, from, pages)
	return explain(err, nil)
}

// guardEtcd runs fn and converts etcd's panics and Fatal logs into errors.
func guardEtcd(fn func(*zap.Logger) error) error {
	tuneEtcd()
	result := make(chan error, 2)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				result <- fmt.Errorf("%v", p)
			}
		}()
		lg := newZap(slog.New(slog.DiscardHandler), func() bool { return true }, func(err error) { result <- err })
		result <- fn(lg)
	}()
	return <-result
}

// replay applies entries to the database at path.
func replay(lg *zap.Logger, path string, entries []*raftpb.Entry) (err error) {
	config := backend.DefaultBackendConfig(lg)
	config.Path = path
	config.Timeout = lockWait
	config.UnsafeNoFsync = true // no fsync needed for a temporary copy
	db := backend.New(config)
	defer func() { err = errors.Join(err, db.Close()) }()
	lessor := lease.NewLessor(lg, db, nil, lease.LessorConfig{})
	defer lessor.Stop()
	kv := mvcc.NewStore(lg, db, lessor, mvcc.StoreConfig{})
	defer func() { err = errors.Join(err, kv.Close()) }()
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal || len(e.GetData()) == 0 {
			continue
		}
		var r etcdserverpb.InternalRaftRequest
		if err := proto.Unmarshal(e.GetData(), &r); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
		applyEntry(lg, kv, lessor, &r)
	}
	kv.Commit()
	return nil
}

// applyEntry applies a request that changes records or leases. Errors are ignored because etcd rejected the same
// requests originally. Compactions are skipped because history is not restored.
func applyEntry(lg *zap.Logger, kv mvcc.KV, lessor lease.Lessor, r *etcdserverpb.InternalRaftRequest) {
	ctx := context.Background()
	switch {
	case r.Put != nil:
		_, _, _ = mvcctxn.Put(ctx, lg, lessor, kv, r.Put)
	case r.DeleteRange != nil:
		_, _, _ = mvcctxn.DeleteRange(ctx, lg, kv, r.DeleteRange)
	case r.Txn != nil:
		_, _, _ = mvcctxn.Txn(ctx, lg, r.Txn, false, kv, lessor, true)
	case r.LeaseGrant != nil:
		_, _ = lessor.Grant(lease.LeaseID(r.LeaseGrant.ID), r.LeaseGrant.TTL)
	case r.LeaseRevoke != nil:
		_ = lessor.Revoke(lease.LeaseID(r.LeaseRevoke.ID))
	}
}
