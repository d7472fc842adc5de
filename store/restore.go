package store

import (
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
	// RevisionBump is what Restore adds to the newest revision of a snapshot: more
	// writes than any cluster makes in the time that a snapshot may be old, so a
	// revision that somebody remembers is never seen again with another content.
	RevisionBump = 1_000_000_000
	// termBump is the same for raft's terms.
	termBump = 1_000_000

	restoringSuffix = ".restoring"
)

// RestoreFrom says where the records of a Restore come from.
type RestoreFrom struct {
	// Snapshot is the path of a snapshot.
	Snapshot string
	// Directory is the etcd directory of a member that does not run, if its
	// database can be read as a whole. After a clean stop that knows everything;
	// otherwise the writes of the last two seconds come from its log, if that can
	// be read. Records in it that are damaged come from Snapshot, if there is one, or are lost; nothing else of
	// Snapshot is used then.
	Directory string
	// Log is the etcd directory of a member that does not run and whose database is
	// damaged: what its log has after Snapshot is applied to that.
	Log string
	// MinRevision is the least revision of the new store. It must be above all that
	// the cluster may have written since the copy was made, in other restored stores
	// too: each of those begins RevisionBump above its copy. Default: 0.
	MinRevision int64
}

// Restored is what Restore has made.
type Restored struct {
	// From: every write up to this revision of the old cluster has been restored.
	From int64
	// Revision of all records now, and of the store. It is From + RevisionBump, or
	// RestoreFrom.MinRevision where that is more.
	Revision int64
	Records  int
	// Leased records are not restored: nobody is there to renew their leases.
	Leased int
	// Replaced are keys whose record is an older one, of RestoreFrom.Snapshot;
	// Lost those of which nothing is left.
	Replaced, Lost []string
	// Replayed entries came from the log of RestoreFrom.Directory or Log, because
	// the database or the snapshot had not got them yet. Behind says in words why
	// not all could, if so: what was written after From is lost then.
	Replayed int
	Behind   string
	// ClusterID is another one than before: members of the old cluster cannot
	// take part in this one.
	ClusterID uint64
}

// Restore makes opts.Dir the directory of a new cluster with one member,
// opts.Name at opts.PeerAdvertise, which holds the records of a snapshot. A
// member that is run there afterwards finds a cluster of its own, without the
// members, leases and alarms of the old one. Revisions and terms go on from a
// much higher number, and all history is compacted: every Follow begins again,
// and every revision that was read before is refused with ErrConflict.
//
// The directory is built beside opts.Dir and renamed last: a power cut leaves
// either nothing there or all of it. ErrExists if opts.Dir has something in it;
// ErrBadSnapshot, ErrDamaged if the source cannot be used; ErrDiskFull.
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

// Replace is Restore for a directory that is in use but must not be used any
// more, which is set aside. Both change places at once: after a power cut either
// the old one is there or the new one. from can name opts.Dir itself.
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
	dir  string // is being built

	source string  // the database
	state  dbState // what is in it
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

// run builds the directory, and lets moveIn bring it into its place.
func (r *restorer) run(moveIn func() error) (err error) {
	if err := os.RemoveAll(r.dir); err != nil { // an earlier try that was interrupted
		return err
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(r.dir) // else the next try does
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
		return fmt.Errorf("what was built is not good: %w", err)
	}
	for _, dir := range []string{walDir(r.dir), snapDir(r.dir), filepath.Join(r.dir, "member"), r.dir} {
		if err := cache.SyncDir(dir); err != nil {
			return err
		}
	}
	return moveIn()
}

// moveIn brings the new directory to where nothing is.
func (r *restorer) moveIn() error {
	if err := os.Remove(r.opts.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(r.dir, r.opts.Dir); err != nil {
		return err
	}
	return cache.SyncDir(filepath.Dir(r.opts.Dir))
}

// vacant refuses a directory with something in it.
func (r *restorer) vacant() error {
	entries, err := os.ReadDir(r.opts.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case len(entries) > 0:
		return fmt.Errorf("it is not empty; set it aside first: %w", ErrExists)
	}
	return nil
}

// choose finds and reads the source before anything is built.
func (r *restorer) choose() (err error) {
	if r.from.Snapshot != "" {
		info, err := VerifySnapshot(r.ctx, r.from.Snapshot, r.opts.Sealer)
		if err != nil {
			return err
		}
		r.source, r.done.From = r.from.Snapshot, info.Revision
	}
	log := r.from.Log
	if r.from.Directory != "" {
		r.source, log = dbPath(r.from.Directory), r.from.Directory
	}
	if r.source != "" && log != "" {
		if err := r.catchUp(log); err != nil {
			return err
		}
	}
	if r.source == "" {
		return fmt.Errorf("no source was named: %w", ErrInvalid)
	}
	if r.state, err = readDB(r.ctx, r.source, r.opts.Sealer, nil); err != nil {
		return err
	}
	if !r.state.exists {
		return fmt.Errorf("database %s is empty or missing: %w", r.source, ErrDamaged)
	}
	r.done.From = r.state.revision
	r.done.Revision = max(r.state.revision+RevisionBump, r.from.MinRevision)
	return nil
}

// bytes is what the new directory needs at most, with what the store then needs
// to accept writes.
func (r *restorer) bytes() uint64 {
	info, err := os.Stat(r.source)
	if err != nil {
		return newMemberBytes
	}
	return newMemberBytes + uint64(info.Size()) + writeReserveBytes
}

// records hands over what is to be in the new store, in the order of the keys.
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
	_, err := readDB(r.ctx, r.source, r.opts.Sealer, func(kv *mvccpb.KeyValue, sound bool) error {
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
		return put(kv.Key, value)
	})
	return err
}

// restoreBatchBytes are written to the new database at once.
const restoreBatchBytes = 4 << 20

// build makes what etcd would have left behind, had it founded a cluster and
// stopped when all the records were in the database: entry 1 of the log adds the
// one member, a snapshot says that the database holds what is before entry 2.
//
// etcd's own restore (etcdutl) keeps the records' old revisions, so that a record
// can go from a revision to a lower one; it keeps the leases; and it begins at
// term 1, below the terms that records may bear.
func (r *restorer) build(lg *zap.Logger) error {
	urls, err := types.NewURLsMap(r.opts.Name + "=" + r.opts.peerURL(r.opts.PeerAdvertise))
	if err != nil {
		return err
	}
	// The ids of cluster and member are made of the token: they are unlike any others.
	cluster, err := membership.NewClusterFromURLsMap(lg, "piccolo-"+rand.Text(), urls)
	if err != nil {
		return err
	}
	r.done.ClusterID = uint64(cluster.ID())
	member := cluster.MemberByName(r.opts.Name)
	if err := r.buildDB(member); err != nil {
		return err
	}
	return r.buildWAL(lg, cluster, member)
}

// position is entry 1, of a term that is higher than any before.
func (r *restorer) position() (index, term uint64) { return 1, r.state.term + termBump }

func confStateOf(member types.ID) *raftpb.ConfState {
	return &raftpb.ConfState{Voters: []uint64{uint64(member)}}
}

func (r *restorer) buildDB(member *membership.Member) (err error) {
	db, err := bolt.Open(dbPath(r.dir), 0o600, &bolt.Options{NoFreelistSync: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := db.Update(func(tx *bolt.Tx) error { return r.fillMeta(tx, member) }); err != nil {
		return err
	}
	w := &recordWriter{db: db, revision: r.done.Revision}
	if err := r.records(w.put); err != nil {
		return errors.Join(err, w.rollback())
	}
	return w.commit()
}

// fillMeta writes everything but the records.
func (r *restorer) fillMeta(tx *bolt.Tx, member *membership.Member) error {
	buckets := map[string]*bolt.Bucket{}
	for _, b := range schema.AllBuckets {
		made, err := tx.CreateBucket(b.Name())
		if err != nil {
			return err
		}
		buckets[string(b.Name())] = made
	}
	record, err := json.Marshal(member)
	if err != nil {
		return err
	}
	confState, err := json.Marshal(confStateOf(member.ID))
	if err != nil {
		return err
	}
	index, term := r.position()
	compacted := mvcc.RevToBytes(mvcc.Revision{Main: r.done.Revision}, mvcc.NewRevBytes())
	meta := buckets[string(schema.Meta.Name())]
	return errors.Join(
		buckets[string(schema.Members.Name())].Put(schema.BackendMemberKey(member.ID), record),
		meta.Put(schema.MetaConsistentIndexKeyName, binary.BigEndian.AppendUint64(nil, index)),
		meta.Put(schema.MetaTermKeyName, binary.BigEndian.AppendUint64(nil, term)),
		meta.Put(schema.MetaConfStateName, confState),
		meta.Put(schema.ScheduledCompactKeyName, compacted),
		meta.Put(schema.FinishedCompactKeyName, compacted),
	)
}

// recordWriter writes records as one transaction of etcd, in several of bbolt.
type recordWriter struct {
	db       *bolt.DB
	revision int64
	sub      int64
	tx       *bolt.Tx
	bytes    int // in tx
}

func (w *recordWriter) put(key, value []byte) (err error) {
	if w.tx == nil {
		if w.tx, err = w.db.Begin(true); err != nil {
			return err
		}
	}
	data, err := proto.Marshal(&mvccpb.KeyValue{Key: key, Value: value, CreateRevision: w.revision, ModRevision: w.revision, Version: 1})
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
	if w.bytes += len(data); w.bytes >= restoreBatchBytes {
		return w.commit()
	}
	return nil
}

func (w *recordWriter) commit() error {
	if w.tx == nil {
		return nil
	}
	err := w.tx.Commit()
	w.tx, w.bytes = nil, 0
	return err
}

func (w *recordWriter) rollback() error {
	if w.tx == nil {
		return nil
	}
	return w.tx.Rollback()
}

func (r *restorer) buildWAL(lg *zap.Logger, cluster *membership.RaftCluster, member *membership.Member) (err error) {
	id, clusterID := uint64(member.ID), uint64(cluster.ID())
	metadata, err := proto.Marshal(&etcdserverpb.Metadata{NodeID: &id, ClusterID: &clusterID})
	if err != nil {
		return err
	}
	record, err := json.Marshal(member)
	if err != nil {
		return err
	}
	change, err := proto.Marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &id, Context: record})
	if err != nil {
		return err
	}
	w, err := wal.Create(lg, walDir(r.dir), metadata)
	if err != nil {
		return fmt.Errorf("make log in %s: %w", filepath.Base(r.dir), err)
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	index, term := r.position()
	err = w.Save(&raftpb.HardState{Term: &term, Vote: &id, Commit: &index},
		[]*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: &term, Index: &index, Data: change}})
	if err != nil {
		return err
	}
	return w.SaveSnapshot(&walpb.Snapshot{Index: &index, Term: &term, ConfState: confStateOf(member.ID)})
}

// replayedDB is the copy of a database that the log was applied to, in the
// directory that is being built.
const replayedDB = "replayed.db"

// unapplied are the entries of the log in dir that are not in the database: its own,
// which follows the log within batchInterval, or a snapshot that was taken earlier.
// All of them count, committed or not, as for a member that is elected: it cannot be
// known here what the others have acknowledged. An error says why they are not all;
// those before the damage are good.
func unapplied(dir string, db dbState) ([]*raftpb.Entry, error) {
	log, err := readLogAfter(walDir(dir), db.applied)
	if log == nil || log.node == 0 {
		return nil, err
	}
	if db.applied > 0 && !slices.ContainsFunc(db.members, func(m memberState) bool { return m.ID == log.node }) {
		return nil, errors.New("it is the log of another store")
	}
	if err == nil {
		err = log.fits(db)
	}
	if term := log.termOf(db.applied); term != 0 && db.term != 0 && term != db.term {
		return nil, err
	}
	for _, snap := range log.snapshots { // the leader has sent a database in place of entries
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

// writes is how many of the entries can have changed records. Each of them has made
// one revision at most.
func writes(entries []*raftpb.Entry) (n int64) {
	for _, e := range entries {
		var r etcdserverpb.InternalRaftRequest
		if e.GetType() == raftpb.EntryNormal && proto.Unmarshal(e.GetData(), &r) == nil && (r.Put != nil || r.DeleteRange != nil || r.Txn != nil || r.LeaseRevoke != nil) {
			n++
		}
	}
	return n
}

// catchUp makes the source a copy of it to which the rest of the log in dir was
// applied. If that cannot be done, or not with all of it, done.Behind says so.
func (r *restorer) catchUp(dir string) error {
	db, err := readDB(r.ctx, r.source, nil, nil)
	if err != nil || !db.exists {
		return err
	}
	entries, err := unapplied(dir, db)
	if err != nil {
		r.done.Behind = fmt.Sprintf("its log cannot be read as a whole (%v)", err)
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
		return err // with room it can be done
	case err != nil:
		r.done.Behind = fmt.Sprintf("the newest entries of its log could not be applied (%v)", err)
		return nil
	}
	r.source, r.done.Replayed = path, len(entries)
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
	pages := info.Size() &^ (sectorBytes - 1) // without the checksum of a snapshot
	_, err = io.CopyN(&endingWriter{w: to, ends: []context.Context{r.ctx}}, from, pages)
	return explain(err, nil)
}

// guardEtcd runs fn, which uses etcd's own functions: over what does not fit they panic,
// or log a Fatal that ends their goroutine. Either is an error here.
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
	config.Path, config.Timeout, config.UnsafeNoFsync = path, lockWait, true // it is a copy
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

// applyEntry does what changes records. What etcd refuses it has refused then,
// too. Compaction takes away only what is not restored.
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
