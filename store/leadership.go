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

// Leader is who leads the members, as one of them knows it.
type Leader struct {
	// Name of the member that leads. Empty: none is known, because an election is
	// under way or because this member cannot reach the others. A learner takes no
	// part in elections: it names the last leader until it hears of another.
	Name string
	// Term is raft's. It grows with every election and has at most one leader.
	Term uint64
	// Self: it is this member.
	Self bool
}

// leadership is what one goroutine (watchLeader) learns from raft for everybody
// else. Reading it asks etcd nothing.
type leadership struct {
	heard chan struct{} // raft has said something; capacity 1

	mu      sync.Mutex
	now     leaderView
	led     time.Time     // when a voter lost the last leader; zero: there was none
	changed chan struct{} // closed at the next change
}

// leaderView is Leader with raft's own name for the member; 0: none.
type leaderView struct {
	Leader
	id uint64
	// learner: this member has no vote, and would not notice the leader's end.
	learner bool
}

// same reports whether both are of one leader's term, its name apart: that may be
// learnt later.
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

// hear never waits: it is called by raft.
func (l *leadership) hear() { wake(l.heard) }

// get returns the present and a channel that is closed when it has passed.
func (l *leadership) get() (leaderView, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now, l.changed
}

// leads reports whether there is a leader whose loss this member would notice.
func (v leaderView) leads() bool { return v.id != raft.None && !v.learner }

// lastLed is when there was one last: now, if there is one.
func (l *leadership) lastLed() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now.leads() {
		return time.Now()
	}
	return l.led
}

// leaderless is since when no leader is known; zero while one is, and on a member
// that has not known any.
func (l *leadership) leaderless() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now.id != raft.None {
		return time.Time{}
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

// watchLeader looks at raft's state whenever raft has said something, until the
// member ends. It waits for no disk: a leader that has lost its leadership must learn
// it even while its card stalls.
func (m *Member) watchLeader() {
	defer m.leads.set(leaderView{})
	names := make(map[uint64]string)
	for {
		select {
		case <-m.life.Done():
			return
		case <-m.leads.heard:
		}
		s := m.node.Status()
		_, learner := s.Config.Learners[s.ID]
		v := leaderView{id: s.Lead, learner: learner, Leader: Leader{Term: s.GetTerm(), Self: s.RaftState == raft.StateLeader}}
		if v.id != raft.None && names[v.id] == "" {
			if peer := m.etcd.Server.Cluster().Member(types.ID(v.id)); peer != nil {
				names[v.id] = peer.Name // a member's name never changes
			}
		}
		v.Name = names[v.id]
		m.leads.set(v)
	}
}

// Leader tells who leads, as this member knows it now: it asks nobody. One that
// was cut off names the old leader for up to two election timeouts.
func (m *Member) Leader() Leader {
	v, _ := m.leads.get()
	return v.Leader
}

// LeaderChanged is closed when another member leads than now, or none.
func (m *Member) LeaderChanged() <-chan struct{} {
	_, changed := m.leads.get()
	return changed
}

// Leaderless is how long this member has known of no leader, after it had one: 0
// while it knows one, or has not known any since it began. It asks nobody.
func (m *Member) Leaderless() time.Duration {
	since := m.leads.leaderless()
	if since.IsZero() {
		return 0
	}
	return time.Since(since)
}

// leaderKey is the record of who leads. It is written once in each term, by the
// leader, before it does anything else; every write compares its revision.
const (
	leaderKey  = root + "leader"
	leaderKind = "leader"
)

// leaderRecord is what lies at leaderKey.
type leaderRecord struct {
	// Cluster is etcd's. One that was restored from a snapshot counts its terms from one.
	Cluster string `json:"cluster"`
	Term    uint64 `json:"term"`
	Member  string `json:"member"`
}

// Term is one member's time as the leader. Lead makes it.
type Term struct {
	// Number is raft's: higher than that of every leader before.
	Number uint64
	fence  int64 // mod revision of the leader's record
}

// Fence makes a Commit fail with ErrDeposed, and write nothing, if this term is
// over. A Commit of nothing else asks whether it is.
func (t Term) Fence() Op {
	op := Op{key: leaderKey, verb: "fence", fence: t.fence}
	if t.fence == 0 {
		op.err = fmt.Errorf("a term that has not begun: %w", ErrInvalid)
	}
	return op
}

// WithTerm fences a single write of a Collection in the same way.
func WithTerm(t Term) WriteOption {
	return func(o *writeOptions) { o.term = &t }
}

// Lead calls work each time that this member has become the leader, with the new
// term. work's context ends as soon as the member knows that it leads no longer;
// Lead waits for work to return before it calls it again. Whatever work writes
// should carry the term (WithTerm, Term.Fence): a leader that was stalled does
// not know that it has been replaced.
//
// Lead returns nil when ctx ends, ErrClosed when the member stops, and otherwise
// the error that work has failed with. What a lost term does to work is no
// failure: ErrDeposed, or any error of the store or of its context after that has
// ended. If work returns nil early, it is called again in the next term only. A
// member has one Lead at a time; a second one is ErrInvalid.
func (m *Member) Lead(ctx context.Context, work func(ctx context.Context, term Term) error) error {
	if m.leading.Swap(true) {
		return fmt.Errorf("lead: a second time at once: %w", ErrInvalid)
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

// leadTerm returns work's failure, and nil if the term or parent has ended.
func (m *Member) leadTerm(parent context.Context, v leaderView, work func(context.Context, Term) error) error {
	ctx, cancel := context.WithCancelCause(parent)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		cancel(m.untilOver(ctx, v))
	}()
	defer func() { cancel(nil); <-watched }()

	term, err := m.claim(ctx, v)
	if err == nil {
		err = work(ctx, term)
	}
	if err == nil || errors.Is(err, ErrDeposed) {
		return nil
	}
	if ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, ErrNoQuorum) || errors.Is(err, ErrClosed)) {
		return nil
	}
	return err
}

// untilOver waits for the end of v's term, of the member, or of ctx, and says which.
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

// claim writes the leader's record of this term. It tries until it is written,
// ctx ends, or a later term is found there (ErrDeposed).
func (m *Member) claim(ctx context.Context, v leaderView) (Term, error) {
	record := leaderRecord{Cluster: m.etcd.Server.Cluster().ID().String(), Term: v.Term, Member: m.opts.Name}
	sealed, err := sealRecord(m.opts.Sealer, leaderKey, leaderKind, record)
	if err != nil {
		return Term{}, err
	}
	for ctx.Err() == nil {
		fence, err := m.tryClaim(ctx, record, sealed)
		if err == nil {
			return Term{Number: v.Term, fence: fence}, nil
		}
		if errors.Is(err, ErrDeposed) || errors.Is(err, ErrClosed) {
			return Term{}, err
		}
		if ctx.Err() == nil && !errors.Is(err, ErrConflict) {
			m.opts.Logger.Warn("this member was elected and cannot write it down yet; trying again", "term", v.Term, "err", err)
		}
		_ = sleep(ctx, retryPause)
	}
	return Term{}, fmt.Errorf("claim term %d: %w", v.Term, context.Cause(ctx))
}

// tryClaim returns ErrConflict if the record has changed under its hands.
func (m *Member) tryClaim(ctx context.Context, mine leaderRecord, sealed []byte) (fence int64, err error) {
	resp, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.GetResponse, error) {
		return c.Get(ctx, leaderKey)
	})
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", leaderKey, err)
	}
	var rev int64
	if len(resp.Kvs) > 0 {
		kv := resp.Kvs[0]
		if bytes.Equal(kv.Value, sealed) { // an earlier try has done it
			return kv.ModRevision, nil
		}
		// One that cannot be read is replaced: raft has elected this member.
		last, _, err := decodeRecord[leaderRecord](m.opts.Sealer, leaderKey, leaderKind, kv.Value)
		if err == nil && last.Cluster == mine.Cluster && (last.Term > mine.Term || last.Term == mine.Term && last.Member != mine.Member) {
			return 0, fmt.Errorf("claim term %d: %s leads in term %d: %w", mine.Term, last.Member, last.Term, ErrDeposed)
		}
		rev = kv.ModRevision
	}
	txn, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
		return c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(leaderKey), "=", rev)).Then(clientv3.OpPut(leaderKey, string(sealed))).Commit()
	})
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", leaderKey, err)
	}
	if !txn.Succeeded {
		return 0, fmt.Errorf("write %s: %w", leaderKey, ErrConflict)
	}
	m.compactIfDue(txn.Header.Revision)
	return txn.Header.Revision, nil
}

// raftOf is the raft node of a running etcd. etcd keeps it to itself: what it
// tells of leadership comes without the loss of a leader, and what it knows of the
// other members' progress it tells nobody. Only Status and TransferLeadership are
// called, which take no lock of etcd's.
func raftOf(s *etcdserver.EtcdServer) (raft.Node, error) {
	return hidden[raft.Node](s, "Node")
}

// transportOf is how a running etcd reaches the other members. etcd tells it their
// addresses when the membership changes, and lets nobody else do so. What is called
// takes no lock of etcd's but the transport's own.
func transportOf(s *etcdserver.EtcdServer) (rafthttp.Transporter, error) {
	return hidden[rafthttp.Transporter](s, "transport")
}

// hidden is what etcd keeps in a field of EtcdServer.r.
func hidden[T any](s *etcdserver.EtcdServer, name string) (T, error) {
	field := reflect.ValueOf(s).Elem().FieldByName("r")
	if field.IsValid() {
		field = field.FieldByName(name)
	}
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		return *new(T), fmt.Errorf("this version of etcd keeps its %v elsewhere than in EtcdServer.r.%s", reflect.TypeFor[T](), name)
	}
	return *(*T)(field.Addr().UnsafePointer()), nil
}

// raftLogHook is a log that calls heard whenever raft says anything. raft does so at
// every change of its state, and while nothing changes it is silent. What it says
// does not matter: who hears it looks at the state itself.
type raftLogHook struct {
	zapcore.LevelEnabler
	heard func()
}

// withRaftLogHook adds the ear to etcd's logger.
func withRaftLogHook(lg *zap.Logger, heard func()) *zap.Logger {
	return lg.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core {
		return zapcore.NewTee(c, raftLogHook{zapcore.InfoLevel, heard})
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

// contactTicks is how many of raft's ticks a member goes on naming a leader that
// it has lost: twice the election timeout at most.
const contactTicks = 10

// NewestRevision is that of the whole store. Whatever any member had
// acknowledged before the call is in it: it takes a majority to answer, which
// costs a message to each and no write. ErrNoQuorum.
func (m *Member) NewestRevision(ctx context.Context) (int64, error) {
	resp, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.GetResponse, error) {
		return c.Get(ctx, leaderKey, clientv3.WithCountOnly())
	})
	if err == nil {
		err = m.opts.ConfirmLeadership(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("ask for the newest revision: %w", err)
	}
	return resp.Header.Revision, nil
}

// Contact is a moment at which this member was still in touch with a majority:
// not the last one, but at most two election timeouts before it. It asks nobody.
// Zero: never, as far as it knows. A learner takes no part in elections and
// cannot tell; nor can a process that was stopped all the while, at first.
func (m *Member) Contact() time.Time {
	at := m.leads.lastLed()
	if at.IsZero() {
		return at
	}
	return at.Add(-contactTicks * m.opts.Heartbeat)
}
