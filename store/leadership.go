package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// Leader is one member's view of the current leader.
type Leader struct {
	// Name is the leader's name. It is empty during an election or while this member is partitioned. A learner does not
	// take part in elections and reports the last leader until it learns of a new one.
	Name string
	// Term is the Raft term. It increases with every election and has at most one leader.
	Term uint64
	// Self reports whether this member is the leader.
	Self bool
}

// leadership caches the Raft state that watchLeader observes. Reading it does not call etcd.
type leadership struct {
	heard chan struct{} // signaled when Raft logs a message; capacity 1

	mu      sync.Mutex
	now     leaderView
	led     time.Time     // when this voter last lost its leader; zero if it never had one
	changed chan struct{} // closed at the next change
}

// leaderView is a Leader plus the leader's Raft ID, which is 0 if there is no leader.
type leaderView struct {
	Leader
	id uint64
	// learner is true if this member is a learner, which cannot detect the loss of the leader.
	learner bool
	// lone is true if this member leads and there is no other member.
	lone bool
}

// same reports whether v and w describe the same leader and term. It ignores the name, which may be learned later.
func (v leaderView) same(w leaderView) bool {
	return v.id == w.id && v.Term == w.Term && v.Self == w.Self
}

// succeeds reports whether v is a leader that has taken over from was.
func (v leaderView) succeeds(was leaderView) bool {
	return was.id != raft.None && v.id != raft.None && (v.id != was.id || v.Term != was.Term)
}

func newLeadership() *leadership {
	return &leadership{heard: make(chan struct{}, 1), changed: make(chan struct{})}
}

// raftChanged is called by Raft and must not block.
func (l *leadership) raftChanged() { wake(l.heard) }

// get returns the current view and a channel that is closed when it changes.
func (l *leadership) get() (leaderView, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now, l.changed
}

// leads reports whether there is a leader whose loss this member would notice.
func (v leaderView) leads() bool { return v.id != raft.None && !v.learner }

// lastLed returns when there last was a leader, or the current time if there is one.
func (l *leadership) lastLed() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now.leads() {
		return time.Now()
	}
	return l.led
}

func (l *leadership) set(v leaderView) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v == l.now {
		return
	}
	if l.now.leads() {
		l.led = time.Now()
	}
	l.now = v
	close(l.changed)
	l.changed = make(chan struct{})
}

// watchLeader reads Raft's status whenever Raft logs a message, until the member stops. It never waits for the disk,
// because a deposed leader must find out even while its disk is stalled.
func (m *Member) watchLeader() {
	defer m.leads.set(leaderView{})
	names := make(map[uint64]string)
	lone := false
	for {
		select {
		case <-m.life.Done():
			return
		case <-m.leads.heard:
		}
		s := m.node.Status()
		if now := s.RaftState == raft.StateLeader && len(s.Progress) == 1; now != lone {
			lone = now
			m.paceTicks(lone)
		}
		_, learner := s.Config.Learners[s.ID]
		v := leaderView{
			id:      s.Lead,
			learner: learner,
			lone:    lone,
			Leader:  Leader{Term: s.GetTerm(), Self: s.RaftState == raft.StateLeader},
		}
		if v.id != raft.None && names[v.id] == "" {
			if peer := m.etcd.Server.Cluster().Member(types.ID(v.id)); peer != nil {
				names[v.id] = peer.Name // a member's name never changes
			}
		}
		v.Name = names[v.id]
		m.leads.set(v)
	}
}

// paceTicks slows Raft's clock while this member is lone: it leads, and has no other member to send heartbeats to. The
// interval stays below three ticks, after which etcd would confirm its leadership before each lease renewal.
func (m *Member) paceTicks(lone bool) {
	interval := m.opts.Heartbeat
	if lone {
		interval = interval * 5 / 2
	}
	m.ticker.Reset(interval)
}

// Leader returns this member's view of the leader without contacting other members. A partitioned member reports the
// old leader for up to two election timeouts.
func (m *Member) Leader() Leader {
	v, _ := m.leads.get()
	return v.Leader
}

// LeaderChanged returns a channel that is closed when the leader changes or is lost.
func (m *Member) LeaderChanged() <-chan struct{} {
	_, changed := m.leads.get()
	return changed
}

// Leaderless returns how long ago this member lost its leader. It returns 0 if there is a leader or there has been none
// since startup. It does not contact other members.
func (m *Member) Leaderless() time.Duration {
	l := m.leads
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now.id != raft.None || l.led.IsZero() {
		return 0
	}
	return time.Since(l.led)
}

// leaderKey is the key of the leader record. The leader writes it once per term, before anything else, and every write
// is conditional on its revision.
const (
	leaderKey  = root + "leader"
	leaderKind = "leader"
)

// leaderRecord is the value stored at leaderKey.
type leaderRecord struct {
	// Cluster is etcd's cluster ID. A cluster restored from a snapshot may restart its terms at 1.
	Cluster string `json:"cluster"`
	Term    uint64 `json:"term"`
	Member  string `json:"member"`
	// Since is Term.Since. Release 1.0 stores none.
	Since uint64 `json:"since,omitempty"`
}

// Term is one member's period of leadership. Lead creates it.
type Term struct {
	// Number is the Raft term, which is higher than that of every earlier leader.
	Number uint64
	// Since is the number of the earliest term after which no member of release 1.0 has led.
	Since uint64
	fence int64 // mod revision of the leader record
}

// Fence returns an operation that makes a Commit fail with ErrDeposed, without writing, if the term has ended. Commit
// it alone to check whether the term is still current.
func (t Term) Fence() Op {
	op := Op{key: leaderKey, verb: "fence", fence: t.fence}
	if t.fence == 0 {
		op.err = fmt.Errorf("term has not started: %w", ErrInvalid)
	}
	return op
}

// WithTerm fences a single Collection write, like Term.Fence.
func WithTerm(t Term) WriteOption {
	return func(o *writeOptions) { o.term = &t }
}

// Lead calls work with the new term each time this member becomes the leader. work's context is canceled as soon as the
// member learns that it is no longer the leader, and Lead waits for work to return before calling it again. work should
// fence all its writes (WithTerm, Term.Fence), because a stalled leader does not know that it was replaced.
//
// Lead returns nil when ctx is done, ErrClosed when the member stops, and otherwise work's error. It ignores errors
// caused by losing the term: ErrDeposed, and store or context errors after work's context is canceled. If work returns
// nil early, it is not called again until the next term. A concurrent second call to Lead returns ErrInvalid.
func (m *Member) Lead(ctx context.Context, work func(ctx context.Context, term Term) error) error {
	if m.leading.Swap(true) {
		return fmt.Errorf("lead: already running: %w", ErrInvalid)
	}
	defer m.leading.Store(false)
	for last := uint64(0); ; {
		v, changed := m.leads.get()
		if v.Self && v.Term != last && ctx.Err() == nil {
			last = v.Term
			if err := m.leadTerm(ctx, v, work); err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		case <-m.life.Done():
			return fmt.Errorf("lead: %w", ErrClosed)
		}
	}
}

// leadTerm runs work for one term and returns its error, or nil if the term or parent has ended.
func (m *Member) leadTerm(parent context.Context, v leaderView, work func(context.Context, Term) error) error {
	ctx, cancel := context.WithCancelCause(parent)
	var watcher sync.WaitGroup
	watcher.Go(func() { cancel(m.untilOver(ctx, v)) })
	defer watcher.Wait()
	defer cancel(nil)

	term, err := m.claim(ctx, v)
	if err == nil {
		err = work(ctx, term)
	}
	if err == nil || errors.Is(err, ErrDeposed) {
		return nil
	}
	if ctx.Err() != nil &&
		(errors.Is(err, context.Canceled) || errors.Is(err, ErrNoQuorum) || errors.Is(err, ErrClosed)) {
		return nil
	}
	return err
}

// untilOver blocks until v's term ends, the member stops or ctx is done, and returns the cause.
func (m *Member) untilOver(ctx context.Context, v leaderView) error {
	for {
		now, changed := m.leads.get()
		if !now.same(v) {
			return fmt.Errorf("term %d: %w", v.Term, ErrDeposed)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-m.life.Done():
			return ErrClosed
		}
	}
}

// claim writes the leader record for this term. It retries until it succeeds, ctx is done, or the record holds a later
// term (ErrDeposed).
func (m *Member) claim(ctx context.Context, v leaderView) (Term, error) {
	record := leaderRecord{Cluster: m.etcd.Server.Cluster().ID().String(), Term: v.Term, Member: m.opts.Name}
	var sent []byte
	for ctx.Err() == nil {
		term, err := m.tryClaim(ctx, record, &sent)
		if err == nil {
			return term, nil
		}
		if errors.Is(err, ErrDeposed) || errors.Is(err, ErrClosed) {
			return Term{}, err
		}
		if ctx.Err() == nil && !errors.Is(err, ErrConflict) {
			m.opts.Logger.Warn("elected leader, but cannot write the leader record yet; retrying",
				"term", v.Term, "err", err)
		}
		_ = sleep(ctx, retryPause)
	}
	return Term{}, fmt.Errorf("claim term %d: %w", v.Term, context.Cause(ctx))
}

// tryClaim returns ErrConflict if the record was modified concurrently. It keeps the record that it has last tried to
// write in sent.
func (m *Member) tryClaim(ctx context.Context, mine leaderRecord, sent *[]byte) (Term, error) {
	resp, err := m.get(ctx, leaderKey)
	if err != nil {
		return Term{}, fmt.Errorf("read %s: %w", leaderKey, err)
	}
	var rev int64
	mine.Since = mine.Term
	if len(resp.Kvs) > 0 {
		kv := resp.Kvs[0]
		// An unreadable record is overwritten, since Raft has elected this member.
		last, _, err := decodeRecord[leaderRecord](m.opts.Sealer, leaderKey, leaderKind, kv.Value)
		if err == nil && bytes.Equal(kv.Value, *sent) { // written by an earlier attempt
			return Term{Number: mine.Term, Since: last.Since, fence: kv.ModRevision}, nil
		}
		sameCluster := err == nil && last.Cluster == mine.Cluster
		laterTerm := last.Term > mine.Term
		termTaken := last.Term == mine.Term && last.Member != mine.Member
		if sameCluster && (laterTerm || termTaken) {
			return Term{}, fmt.Errorf("claim term %d: %s is the leader in term %d: %w",
				mine.Term, last.Member, last.Term, ErrDeposed)
		}
		if sameCluster && last.Since != 0 {
			mine.Since = last.Since
		}
		rev = kv.ModRevision
	}
	sealed, err := sealRecord(m.opts.Sealer, leaderKey, leaderKind, mine)
	if err != nil {
		return Term{}, err
	}
	*sent = sealed
	txn, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
		unchanged := clientv3.Compare(clientv3.ModRevision(leaderKey), "=", rev)
		return c.Txn(ctx).If(unchanged).Then(clientv3.OpPut(leaderKey, string(sealed))).Commit()
	})
	if err != nil {
		return Term{}, fmt.Errorf("write %s: %w", leaderKey, err)
	}
	if !txn.Succeeded {
		return Term{}, fmt.Errorf("write %s: %w", leaderKey, ErrConflict)
	}
	m.compactIfDue(txn.Header.Revision)
	return Term{Number: mine.Term, Since: mine.Since, fence: txn.Header.Revision}, nil
}

// raftOf returns the unexported Raft node of a running etcd. etcd's public API reports neither the loss of a leader nor
// the other members' progress. Call only methods that take no etcd lock, such as Status and TransferLeadership.
func raftOf(s *etcdserver.EtcdServer) (raft.Node, error) {
	return hidden[raft.Node](s, "Node")
}

// transportOf returns the unexported peer transport of a running etcd, which has no public way to set a peer's address
// outside a membership change. The methods used take only the transport's own lock.
func transportOf(s *etcdserver.EtcdServer) (rafthttp.Transporter, error) {
	return hidden[rafthttp.Transporter](s, "transport")
}

// hidden returns the named field of EtcdServer.r.
func hidden[T any](s *etcdserver.EtcdServer, name string) (T, error) {
	field, err := hiddenField[T](s, name)
	if err != nil {
		return *new(T), err
	}
	return *field, nil
}

// hiddenField returns the address of the named field of EtcdServer.r.
func hiddenField[T any](s *etcdserver.EtcdServer, name string) (*T, error) {
	field := reflect.ValueOf(s).Elem().FieldByName("r")
	if field.IsValid() {
		field = field.FieldByName(name)
	}
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		return nil, fmt.Errorf("unsupported etcd version: no %v in EtcdServer.r.%s", reflect.TypeFor[T](), name)
	}
	return (*T)(field.Addr().UnsafePointer()), nil
}

// raftLogHook is a zap core that calls heard for every Raft log message. Raft logs on every state change and is
// otherwise silent. The message is ignored; the receiver reads Raft's status instead.
type raftLogHook struct {
	zapcore.LevelEnabler
	heard func()
}

// withRaftLogHook adds a raftLogHook to etcd's logger.
func withRaftLogHook(lg *zap.Logger, heard func()) *zap.Logger {
	return lg.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core {
		return zapcore.NewTee(c, raftLogHook{LevelEnabler: zapcore.InfoLevel, heard: heard})
	}))
}

// With implements zapcore.Core.
func (e raftLogHook) With([]zapcore.Field) zapcore.Core { return e }

// Check implements zapcore.Core.
func (e raftLogHook) Check(entry zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if e.Enabled(entry.Level) && strings.HasSuffix(entry.LoggerName, "raft") {
		return ce.AddCore(entry, e)
	}
	return ce
}

// Write implements zapcore.Core.
func (e raftLogHook) Write(zapcore.Entry, []zapcore.Field) error {
	e.heard()
	return nil
}

// Sync implements zapcore.Core.
func (e raftLogHook) Sync() error { return nil }

// contactTicks is the maximum number of Raft ticks for which a member still reports a lost leader: two election
// timeouts.
const contactTicks = 10

// NewestRevision returns the cluster's current revision, which includes every write acknowledged by any member before
// the call. It is a quorum read: one message per member and no write. It fails with ErrNoQuorum.
func (m *Member) NewestRevision(ctx context.Context) (int64, error) {
	resp, err := m.get(ctx, leaderKey, clientv3.WithCountOnly())
	if err == nil {
		err = m.opts.ConfirmLeadership(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("read the latest revision: %w", err)
	}
	return resp.Header.Revision, nil
}

// Contact returns a time at which this member was in contact with a majority, at most two election timeouts before the
// last contact, or zero if no contact is known. It does not contact other members. The result is unreliable on a
// learner, which does not take part in elections, and right after a suspended process resumes.
func (m *Member) Contact() time.Time {
	at := m.leads.lastLed()
	if at.IsZero() {
		return at
	}
	return at.Add(-contactTicks * m.opts.Heartbeat)
}
