package store

import (
	"bytes"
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

// AnyRevision, in place of a revision, means: whatever it is now, but it must exist.
const AnyRevision int64 = -1

// Op is one operation of a Commit. Collections make them: OpCreate, OpUpdate,
// OpDelete, OpCheck, OpCheckAll.
type Op struct {
	key    string // full
	verb   string // what is done, for errors
	rev    int64  // required mod revision; 0: must not exist; AnyRevision: must exist
	sealed []byte // what is put
	size   int    // of the JSON
	act    clientv3.Op
	acts   bool  // false: a mere check
	all    bool  // the check is of all records below key: none was written after rev
	fence  int64 // mod revision of the leader's record; 0: anybody may do it
	urgent bool
	extra  bool // added by an Interceptor
	err    error
}

// WriteOption changes how a record is written.
type WriteOption func(*writeOptions)

type writeOptions struct {
	lease    LeaseID
	setLease bool
	term     *Term
	urgent   bool
}

// WithLease attaches the record to a lease: it disappears with it. NoLease
// detaches it. Without this option a record keeps the lease that it has.
func WithLease(id LeaseID) WriteOption {
	return func(o *writeOptions) { o.lease, o.setLease = id, true }
}

// Urgent lets a write through while the disk is full, if it is small: the news
// that it is full must be told. So is all that is in the same Commit.
func Urgent() WriteOption {
	return func(o *writeOptions) { o.urgent = true }
}

func collectOptions(opts []WriteOption) (o writeOptions) {
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// Commit does all operations at once, or none of them. It returns the revision
// of the write. A condition that does not hold is ErrExists, ErrNotFound or
// ErrConflict, and the error names the record. ErrDeposed: an operation carries a
// term (WithTerm, Term.Fence) that is over. At most MaxTxnOps operations, of
// MaxTxnBytes together, and only one for each record.
//
// Commit is safe to be tried again inside: a try whose answer was lost is
// recognised by the seal of its values, which is never the same twice. And a try
// that was held up on its way while the leader changed does nothing when it
// arrives at last, be it hours later. ErrConflict for AnyRevision: an answer was
// lost, and somebody has recreated the record since; that one was not touched.
func (m *Member) Commit(ctx context.Context, ops ...Op) (int64, error) {
	ops, fence, err := splitFence(ops)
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
	t := newTxn(m, ops, fence)
	resp, err := call(ctx, m, t.try)
	switch rev := t.done.Load(); {
	case rev > 0:
		m.compactIfDue(rev)
		if err := m.opts.ConfirmLeadership(ctx); err != nil {
			return 0, fmt.Errorf("%s: %w", describe(ops), err)
		}
		return rev, nil
	case errors.Is(err, rpctypes.ErrLeaseNotFound):
		return 0, fmt.Errorf("%s: its lease: %w", describe(ops), ErrNotFound)
	case errors.Is(err, rpctypes.ErrNoSpace):
		return 0, fmt.Errorf("%s: %w", describe(ops), ErrFull)
	case err != nil:
		return 0, fmt.Errorf("%s: %w", describe(ops), err)
	}
	return 0, t.refusal(resp)
}

// splitFence takes the terms out of the operations.
func splitFence(all []Op) (ops []Op, fence int64, err error) {
	for _, op := range all {
		switch {
		case op.err != nil:
			return nil, 0, fmt.Errorf("%s %s: %w", op.verb, op.key, op.err)
		case op.fence != 0 && fence != 0 && op.fence != fence:
			return nil, 0, fmt.Errorf("%s %s: of another term than the rest: %w", op.verb, op.key, ErrInvalid)
		case op.fence != 0:
			fence = op.fence
		}
		if op.key != leaderKey {
			ops = append(ops, op)
		}
	}
	return ops, fence, nil
}

// checkOps refuses what need not be sent.
func checkOps(ops []Op, fence int64) error {
	if len(ops) == 0 && fence == 0 || len(ops) > MaxTxnOps {
		return fmt.Errorf("commit: %d operations, want 1 to %d: %w", len(ops), MaxTxnOps, ErrInvalid)
	}
	size := 0
	seen := make(map[string]bool, len(ops))
	for _, op := range ops {
		if seen[op.key] {
			return fmt.Errorf("%s %s: a second operation on the same record: %w", op.verb, op.key, ErrInvalid)
		}
		seen[op.key] = true
		size += op.size
	}
	if size > MaxTxnBytes {
		return fmt.Errorf("%s: %d bytes, at most %d: %w", describe(ops), size, MaxTxnBytes, ErrTooLarge)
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

// conditionRead reads what the operation's condition is about.
func (op Op) conditionRead() clientv3.Op {
	if op.all {
		return clientv3.OpGet(op.key, clientv3.WithPrefix(), clientv3.WithMinModRev(op.rev+1), clientv3.WithLimit(1), clientv3.WithKeysOnly())
	}
	return clientv3.OpGet(op.key)
}

// actsOnAny reports whether the operation changes a record whatever its revision is.
func (op Op) actsOnAny() bool { return op.acts && op.rev == AnyRevision }

// holds tells why the operation's condition does not hold for what is there.
func (op Op) holds(kv *mvccpb.KeyValue) error {
	switch {
	case op.all && kv != nil:
		return fmt.Errorf("%s was written after revision %d: %w", kv.Key, op.rev, ErrConflict)
	case op.all:
		return nil
	case op.rev == 0 && kv != nil:
		return ErrExists
	case op.rev == 0:
		return nil
	case kv == nil:
		return ErrNotFound
	case op.rev != AnyRevision && kv.ModRevision != op.rev:
		return fmt.Errorf("it is at revision %d, not %d: %w", kv.ModRevision, op.rev, ErrConflict)
	}
	return nil
}

// with adds what the options say of the term and of urgency.
func (op Op) with(o writeOptions) Op {
	op.urgent = o.urgent
	if o.term == nil {
		return op
	}
	fence := o.term.Fence()
	op.fence = fence.fence
	if op.err == nil {
		op.err = fence.err
	}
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

// errMoved: the try was bound to a leader that has been replaced, or to records as
// they were before somebody else wrote them.
var errMoved = errors.New("leader or record has changed on the way")

// txn is one Commit under way. Several of its tries can run at once: see call.
type txn struct {
	m      *Member
	ops    []Op
	fence  int64 // of a term; 0: none
	puts   bool
	urgent bool
	size   int
	guards []clientv3.Cmp
	acts   []clientv3.Op
	looks  []clientv3.Op // what is there, if a guard does not hold; the leader's record last
	// admitted reports whether it is done although the disk is full. It is asked of
	// the room once, however many tries it takes.
	admitted func() bool

	leader atomic.Int64 // mod revision of the leader's record that tries are bound to; -1: not yet known
	first  atomic.Int64 // of the store, when the first try was made
	// since is a revision of the store: what is done to a record at any revision is
	// done only if it was not written later. So only one of several tries can be done.
	since atomic.Int64
	open  atomic.Int32 // tries without an answer: each may have been done, or be done yet
	done  atomic.Int64 // the revision that one of the tries has written; 0: none, as far as known
}

func newTxn(m *Member, ops []Op, fence int64) *txn {
	t := &txn{m: m, ops: ops, fence: fence}
	for _, op := range ops {
		t.puts, t.urgent, t.size = t.puts || op.sealed != nil && !op.extra, t.urgent || op.urgent, t.size+op.size
		t.guards = append(t.guards, op.guard())
		t.looks = append(t.looks, op.conditionRead())
		if op.acts {
			t.acts = append(t.acts, op.act)
		}
	}
	t.looks = append(t.looks, clientv3.OpGet(leaderKey))
	t.admitted = sync.OnceValue(func() bool { return t.urgent && m.room.toWriteUrgently(t.size) })
	t.leader.Store(-1)
	if fence != 0 {
		t.leader.Store(fence)
	}
	return t
}

// try is bound to the leader's record: a proposal that lies in the buffers of a
// leader while that is frozen would else be done when it wakes up, long after the
// caller has tried again, or given up, and others have written.
func (t *txn) try(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
	if err := t.m.roomToWrite(ctx); err != nil && !(errors.Is(err, ErrDiskFull) && t.admitted()) {
		return nil, err
	}
	if used := t.m.etcd.Server.Backend().SizeInUse(); t.puts && used > t.m.opts.MaxBytes {
		wake(t.m.compact)
		return nil, fmt.Errorf("%d bytes are used of %d; delete something, and try again after some seconds: %w", used, t.m.opts.MaxBytes, ErrFull)
	}
	if err := t.bind(ctx); err != nil {
		return nil, err
	}
	leader, since := t.leader.Load(), t.since.Load()
	t.open.Add(1)
	resp, err := c.Txn(ctx).If(t.bound(leader, since)...).Then(t.acts...).Else(t.looks...).Commit()
	if err != nil {
		return nil, err
	}
	if resp.Succeeded {
		t.done.Store(resp.Header.Revision) // first: this try may have been given up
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

// bound are the conditions of one try.
func (t *txn) bound(leader, since int64) []clientv3.Cmp {
	guards := append(slices.Clip(t.guards), clientv3.Compare(clientv3.ModRevision(leaderKey), "=", leader))
	for _, op := range t.ops {
		if op.actsOnAny() {
			guards = append(guards, clientv3.Compare(clientv3.ModRevision(op.key), "<", since+1))
		}
	}
	return guards
}

// moved reports whether a try that was refused is to be made again, bound to what
// is there now. It is not if a record was recreated since while an answer is
// missing: that try may have deleted the one before, and this one is not meant.
func (t *txn) moved(resp *clientv3.TxnResponse, leader, since int64) bool {
	newer := false
	for i, op := range t.ops {
		kv := found(resp, i)
		if !op.actsOnAny() || revisionOf(kv) <= since {
			continue
		}
		if t.open.Load() > 0 && kv.CreateRevision > since {
			return false
		}
		newer = true
	}
	if newer { // unless another try has bound the next ones already
		t.since.CompareAndSwap(since, resp.Header.Revision)
	}
	now := revisionOf(found(resp, len(t.ops)))
	if t.fence != 0 || now == leader {
		return newer
	}
	t.leader.Store(now)
	return true
}

// bind looks up, once, what this member knows already of leader and revision.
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

// doneBefore reports whether an earlier try, whose answer was lost, has done all
// of it. Others may have written over it since, many times if this member was cut
// off, so the record's history is looked through, as far as it is kept. One put is
// enough: it was done with all the others, or not at all.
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
			return 0, false, fmt.Errorf("an answer was lost, and the history is too short to tell what has become of it: %w: %w", ErrNoQuorum, err)
		}
		if len(r.KVs) == 0 { // it was not there
			return 0, false, nil
		}
		kv = r.KVs[0]
	}
	return 0, false, nil
}

// allDeleted reports whether there are deletes, and nothing is left to delete.
func (t *txn) allDeleted(resp *clientv3.TxnResponse) bool {
	for i, op := range t.ops {
		if op.acts && found(resp, i) != nil {
			return false
		}
	}
	return len(t.acts) > 0
}

// refusal says that the term is over, or names the first operation whose
// condition did not hold.
func (t *txn) refusal(resp *clientv3.TxnResponse) error {
	if now := revisionOf(found(resp, len(t.ops))); t.fence != 0 && now != t.fence {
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

// found is the record that look i has found, or nil.
func found(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue {
	kvs := resp.Responses[i].GetResponseRange().GetKvs()
	if len(kvs) == 0 {
		return nil
	}
	return kvs[0]
}

func revisionOf(kv *mvccpb.KeyValue) int64 {
	if kv == nil {
		return 0
	}
	return kv.ModRevision
}
