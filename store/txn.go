package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// AnyRevision matches any revision of an existing record.
const AnyRevision int64 = -1

// Op is one operation of a Commit. Create it with a Collection's OpCreate, OpUpdate, OpDelete, OpCheck or OpCheckAll.
type Op struct {
	key     string // full key
	verb    string // operation name for error messages
	rev     int64  // required mod revision; 0: must not exist; AnyRevision: must exist
	sealed  []byte // value to put
	size    int    // size of the JSON
	act     clientv3.Op
	acts    bool  // false for a check
	all     bool  // checks that no record under key was written after rev
	fence   int64 // mod revision of the leader record; 0 if not fenced
	urgent  bool
	removal bool
	also    []Op // see WithOps
	extra   bool // added by an Interceptor
	err     error
}

// WriteOption changes how a record is written.
type WriteOption func(*writeOptions)

type writeOptions struct {
	lease    LeaseID
	setLease bool
	term     *Term
	urgent   bool
	removal  bool
	also     []Op
	split    func(value any) (rest any, parts [][]byte)
}

// WithLease attaches the record to a lease, so that it is deleted when the lease expires. NoLease detaches it. Without
// this option, a record keeps its current lease.
func WithLease(id LeaseID) WriteOption {
	return func(o *writeOptions) {
		o.lease = id
		o.setLease = true
	}
}

// Urgent allows a small write while the disk is full, for example to report that condition. It applies to the whole
// Commit.
func Urgent() WriteOption {
	return func(o *writeOptions) { o.urgent = true }
}

// WithOps commits more operations atomically with a write. If Modify or Put skips the write, it skips them too.
func WithOps(ops ...Op) WriteOption {
	return func(o *writeOptions) { o.also = append(o.also, ops...) }
}

// Compress stores the parts that split takes from a value compressed, if they exceed 1 KB. Joined, they must be JSON
// that restores the value when it is decoded into the rest. A part must not mix confidential text with text that others
// control. Modify and Put ignore this option.
func Compress[T any](split func(T) (rest T, parts [][]byte)) WriteOption {
	return func(o *writeOptions) {
		o.split = func(value any) (any, [][]byte) {
			if v, ok := value.(T); ok {
				return split(v)
			}
			return value, nil
		}
	}
}

func collectOptions(opts []WriteOption) (o writeOptions) {
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// Commit applies all operations atomically and returns the revision of the write. A failed condition returns ErrExists,
// ErrNotFound or ErrConflict in an error that names the record. ErrDeposed means that an operation is fenced (WithTerm,
// Term.Fence) with a term that has ended. A Commit may contain at most MaxTxnOps operations, MaxTxnBytes of values, and
// one operation per record.
//
// Commit retries internally without applying a write twice. It recognizes an attempt whose response was lost by its
// sealed values, which are unique. An attempt delayed across a leader change has no effect, however late it arrives.
// With AnyRevision, ErrConflict means that a response was lost and the record has since been recreated; the new record
// is left unchanged.
func (m *Member) Commit(ctx context.Context, ops ...Op) (int64, error) {
	ops, fence, err := splitFence(flatten(ops))
	if err == nil {
		err = checkOps(ops, fence)
	}
	if err != nil {
		return 0, err
	}
	if i, _ := ctx.Value(interceptorKey{}).(Interceptor); i != nil {
		return m.intercept(ctx, i, ops, fence)
	}
	return m.commit(ctx, ops, fence)
}

func (m *Member) commit(ctx context.Context, ops []Op, fence int64) (int64, error) {
	t := newTxn(ctx, m, ops, fence)
	resp, err := call(ctx, m, t.try)
	switch rev := t.done.Load(); {
	case rev > 0:
		m.compactIfDue(rev)
		if err := m.opts.ConfirmLeadership(ctx); err != nil {
			return 0, fmt.Errorf("%s: %w", describe(ops), err)
		}
		return rev, nil
	case errors.Is(err, rpctypes.ErrLeaseNotFound):
		return 0, fmt.Errorf("%s: lease: %w", describe(ops), ErrNotFound)
	case errors.Is(err, rpctypes.ErrNoSpace):
		return 0, fmt.Errorf("%s: %w", describe(ops), ErrFull)
	case err != nil:
		return 0, fmt.Errorf("%s: %w", describe(ops), err)
	}
	return 0, t.refusal(resp)
}

// flatten returns ops and the operations that WithOps has attached to them.
func flatten(ops []Op) (all []Op) {
	for _, op := range ops {
		all = append(append(all, op), flatten(op.also)...)
	}
	return all
}

// splitFence separates the term fence from the operations.
func splitFence(all []Op) (ops []Op, fence int64, err error) {
	removal := slices.ContainsFunc(all, func(op Op) bool { return op.removal }) // the mark may be on the fence
	for _, op := range all {
		switch {
		case op.err != nil:
			return nil, 0, fmt.Errorf("%s %s: %w", op.verb, op.key, op.err)
		case op.fence != 0 && fence != 0 && op.fence != fence:
			return nil, 0, fmt.Errorf("%s %s: term differs from that of the other operations: %w",
				op.verb, op.key, ErrInvalid)
		case op.fence != 0:
			fence = op.fence
		}
		if op.key != leaderKey {
			op.removal = removal
			ops = append(ops, op)
		}
	}
	return ops, fence, nil
}

// checkOps rejects an invalid Commit before it is sent.
func checkOps(ops []Op, fence int64) error {
	if len(ops) == 0 && fence == 0 || len(ops) > MaxTxnOps {
		return fmt.Errorf("commit: %d operations, must be between 1 and %d: %w", len(ops), MaxTxnOps, ErrInvalid)
	}
	size := 0
	seen := make(map[string]bool, len(ops))
	for _, op := range ops {
		if seen[op.key] {
			return fmt.Errorf("%s %s: more than one operation on the same record: %w", op.verb, op.key, ErrInvalid)
		}
		seen[op.key] = true
		size += op.size
	}
	if size > MaxTxnBytes {
		return fmt.Errorf("%s: %d bytes, the limit is %d: %w", describe(ops), size, MaxTxnBytes, ErrTooLarge)
	}
	return nil
}

func (op Op) guard() clientv3.Cmp {
	if op.all {
		return clientv3.Compare(clientv3.ModRevision(op.key), "<", op.rev+1).WithPrefix()
	}
	if op.rev == AnyRevision {
		return clientv3.Compare(clientv3.CreateRevision(op.key), ">", 0)
	}
	return clientv3.Compare(clientv3.ModRevision(op.key), "=", op.rev)
}

// conditionRead returns a read of the records that the operation's condition refers to.
func (op Op) conditionRead() clientv3.Op {
	if op.all {
		return clientv3.OpGet(op.key,
			clientv3.WithPrefix(), clientv3.WithMinModRev(op.rev+1), clientv3.WithLimit(1), clientv3.WithKeysOnly())
	}
	return clientv3.OpGet(op.key)
}

// actsOnAny reports whether the operation changes a record regardless of its revision.
func (op Op) actsOnAny() bool { return op.acts && op.rev == AnyRevision }

// holds returns an error if kv does not satisfy the operation's condition.
func (op Op) holds(kv *mvccpb.KeyValue) error {
	switch {
	case op.all && kv != nil:
		return fmt.Errorf("%s was written after revision %d: %w", kv.Key, op.rev, ErrConflict)
	case op.rev == 0 && kv != nil:
		return ErrExists
	case op.all, op.rev == 0:
		return nil
	case kv == nil:
		return ErrNotFound
	case op.rev != AnyRevision && kv.ModRevision != op.rev:
		return fmt.Errorf("record is at revision %d, not %d: %w", kv.ModRevision, op.rev, ErrConflict)
	}
	return nil
}

// with applies the options that affect the whole Commit.
func (op Op) with(o writeOptions) Op {
	op.urgent = o.urgent
	op.removal = o.removal
	op.also = o.also
	if o.term == nil {
		return op
	}
	fence := o.term.Fence()
	op.fence = fence.fence
	op.err = cmp.Or(op.err, fence.err)
	return op
}

func describe(ops []Op) string {
	if i := slices.IndexFunc(ops, func(op Op) bool { return op.extra }); i >= 0 {
		ops = ops[:i]
	}
	switch len(ops) {
	case 0:
		return "check the term"
	case 1:
		return ops[0].verb + " " + ops[0].key
	}
	return fmt.Sprintf("%s %s and %d more", ops[0].verb, ops[0].key, len(ops)-1)
}

// errMoved means that the leader or a record changed after the attempt was bound to it.
var errMoved = errors.New("leader or record changed during the request")

// txn is a Commit in progress. Several of its attempts may run concurrently; see call.
type txn struct {
	m      *Member
	ops    []Op
	fence  int64 // fence of the term; 0 if not fenced
	puts   bool
	urgent bool
	size   int
	guards []clientv3.Cmp
	acts   []clientv3.Op
	looks  []clientv3.Op // reads to run if a guard fails; the leader record is last
	// admitted reports whether the write is allowed on a full disk. It charges a budget once for all attempts.
	admitted func() bool

	leader atomic.Int64 // mod revision of the leader record that attempts are bound to; -1 until known
	first  atomic.Int64 // store revision at the first attempt
	// since is a store revision. An AnyRevision operation succeeds only if its record was not written after it, so at
	// most one attempt can succeed.
	since atomic.Int64
	open  atomic.Int32 // attempts without a response, which may have been applied or may still be
	done  atomic.Int64 // revision written by one of the attempts; 0 if none is known
}

func newTxn(ctx context.Context, m *Member, ops []Op, fence int64) *txn {
	t := &txn{m: m, ops: ops, fence: fence}
	for _, op := range ops {
		t.puts = t.puts || op.sealed != nil && !op.extra
		t.urgent = t.urgent || op.urgent
		t.size += op.size
		t.guards = append(t.guards, op.guard())
		t.looks = append(t.looks, op.conditionRead())
		if op.acts {
			t.acts = append(t.acts, op.act)
		}
	}
	t.looks = append(t.looks, clientv3.OpGet(leaderKey))
	t.admitted = sync.OnceValue(func() bool {
		return t.urgent && m.room.toWriteUrgently(t.size) || removes(ops) && m.admitRemoval(ctx, t.size)
	})
	t.leader.Store(-1)
	if fence != 0 {
		t.leader.Store(fence)
	}
	return t
}

// try makes one attempt, conditional on the leader record. Otherwise a proposal buffered in a frozen leader could be
// applied when it resumes, long after the caller has retried or given up and other writes have happened.
func (t *txn) try(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
	if err := t.m.roomToWrite(ctx); err != nil && !(errors.Is(err, ErrDiskFull) && t.admitted()) {
		return nil, err
	}
	if used := t.m.etcd.Server.Backend().SizeInUse(); t.puts && used > t.m.opts.MaxBytes {
		wake(t.m.compact)
		return nil, fmt.Errorf("%d of %d bytes used; delete some data and try again in a few seconds: %w",
			used, t.m.opts.MaxBytes, ErrFull)
	}
	if err := t.bind(ctx); err != nil {
		return nil, err
	}
	leader := t.leader.Load()
	since := t.since.Load()
	t.open.Add(1)
	resp, err := c.Txn(ctx).If(t.bound(leader, since)...).Then(t.acts...).Else(t.looks...).Commit()
	if err != nil {
		return nil, err
	}
	if resp.Succeeded {
		t.done.Store(resp.Header.Revision) // store first, because this attempt may have been abandoned
	}
	t.open.Add(-1)
	if t.done.Load() > 0 {
		return resp, nil
	}
	if t.open.Load() > 0 {
		rev, done, err := t.doneBefore(ctx, resp)
		if err != nil {
			return nil, err
		}
		if done {
			t.done.Store(rev)
			return resp, nil
		}
	}
	if t.moved(resp, leader, since) {
		return nil, errMoved
	}
	return resp, nil
}

// bound returns the conditions of one attempt.
func (t *txn) bound(leader, since int64) []clientv3.Cmp {
	guards := append(slices.Clip(t.guards), clientv3.Compare(clientv3.ModRevision(leaderKey), "=", leader))
	for _, op := range t.ops {
		if op.actsOnAny() {
			guards = append(guards, clientv3.Compare(clientv3.ModRevision(op.key), "<", since+1))
		}
	}
	return guards
}

// moved reports whether a rejected attempt should be retried against the current state. It returns false if a record
// was recreated while a response is outstanding: that attempt may have deleted the old record, and the new one must not
// be touched.
func (t *txn) moved(resp *clientv3.TxnResponse, leader, since int64) bool {
	newer := false
	for i, op := range t.ops {
		kv := found(resp, i)
		if !op.actsOnAny() || kv.GetModRevision() <= since {
			continue
		}
		if t.open.Load() > 0 && kv.CreateRevision > since {
			return false
		}
		newer = true
	}
	if newer { // the swap fails if another attempt has already advanced since
		t.since.CompareAndSwap(since, resp.Header.Revision)
	}
	now := found(resp, len(t.ops)).GetModRevision()
	if t.fence != 0 || now == leader {
		return newer
	}
	t.leader.Store(now)
	return true
}

// bind reads the leader record and the store revision from the local database, once.
func (t *txn) bind(ctx context.Context) error {
	if t.first.Load() > 0 {
		return nil
	}
	r, err := t.m.readLocal(ctx, leaderKey, 0)
	if err != nil {
		return err
	}
	var leader int64
	if len(r.KVs) > 0 {
		leader = r.KVs[0].ModRevision
	}
	t.leader.CompareAndSwap(-1, leader)
	t.since.CompareAndSwap(0, r.Rev)
	t.first.CompareAndSwap(0, r.Rev)
	return nil
}

// doneBefore reports whether an earlier attempt, whose response was lost, was applied. The record may have been
// overwritten since, many times if this member was partitioned, so it searches the retained history. Checking one put
// is enough because the transaction is atomic.
func (t *txn) doneBefore(ctx context.Context, resp *clientv3.TxnResponse) (rev int64, done bool, err error) {
	i := slices.IndexFunc(t.ops, func(op Op) bool { return op.sealed != nil })
	if i < 0 {
		return resp.Header.Revision, t.allDeleted(resp), nil
	}
	for kv := found(resp, i); kv != nil && kv.ModRevision > t.first.Load(); {
		if bytes.Equal(kv.Value, t.ops[i].sealed) {
			return kv.ModRevision, true, nil
		}
		r, err := t.m.readLocal(ctx, t.ops[i].key, kv.ModRevision-1)
		if err != nil {
			return 0, false, fmt.Errorf("a response was lost "+
				"and the history is too short to determine whether the write was applied: %w: %w",
				ErrNoQuorum, err)
		}
		if len(r.KVs) == 0 { // the record did not exist
			return 0, false, nil
		}
		kv = r.KVs[0]
	}
	return 0, false, nil
}

// allDeleted reports whether the transaction has deletes and all of their records are gone.
func (t *txn) allDeleted(resp *clientv3.TxnResponse) bool {
	for i, op := range t.ops {
		if op.acts && found(resp, i) != nil {
			return false
		}
	}
	return len(t.acts) > 0
}

// refusal returns ErrDeposed if the term has ended, or else an error for the first operation whose condition failed.
func (t *txn) refusal(resp *clientv3.TxnResponse) error {
	if now := found(resp, len(t.ops)).GetModRevision(); t.fence != 0 && now != t.fence {
		return fmt.Errorf("%s: %w", describe(t.ops), ErrDeposed)
	}
	for i, op := range t.ops {
		if err := op.holds(found(resp, i)); err != nil {
			if op.extra {
				err = ErrExtraConflict
			}
			return fmt.Errorf("%s %s: %w", op.verb, op.key, err)
		}
	}
	return fmt.Errorf("%s: %w", describe(t.ops), ErrConflict)
}

// found returns the record read by looks[i], or nil.
func found(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue {
	kvs := resp.Responses[i].GetResponseRange().GetKvs()
	if len(kvs) == 0 {
		return nil
	}
	return kvs[0]
}
