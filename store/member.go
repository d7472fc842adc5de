package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/raft/v3"
)

// maxCalls limits concurrent calls into etcd, including those that timed out but are still running. Further calls wait
// for a slot until their deadline.
const maxCalls = 128

// failedStopTimeout is how long etcd gets to stop after it has failed. It usually cannot, and waiting would
// delay the restart.
const failedStopTimeout = time.Second

// resignTime is how many election timeouts a stopping leader waits for its successor.
const resignTime = 2

// Member is an etcd member in this process. Create it with New and start it with Run.
type Member struct {
	opts    Options
	ran     atomic.Bool
	started chan struct{} // closed when etcd and client are set
	ready   chan struct{} // closed when the member starts serving
	died    chan error    // etcd's fatal error; capacity 1
	calls   chan struct{} // semaphore for calls in progress
	compact chan struct{} // signals that compaction may be due; capacity 1

	extension time.Duration // see WithTimeout

	room room // disk space

	compacted atomic.Int64 // oldest retained revision, as last observed
	alone     atomic.Bool  // this member is the only voter, as last observed

	leads    *leadership
	leading  atomic.Bool   // Lead is running
	changing chan struct{} // semaphore that allows one membership change at a time

	life context.Context // canceled when the member stops
	end  context.CancelCauseFunc

	// Set before started is closed, never changed afterwards.
	etcd     *embed.Etcd
	client   *clientv3.Client
	node     raft.Node
	ticker   *time.Ticker // Raft's clock
	lastTick func() time.Time
	// transport is etcd's peer transport, and seen holds the address overrides for it.
	transport rafthttp.Transporter
	seen      *addressOverrides
	reachable chan struct{} // signals that the network may be back; capacity 1

	tables sync.RWMutex // read-locked while the local database is read
	closed bool         // etcd is closing the database; guarded by tables

	watches sync.WaitGroup // background loops, which a failed etcd can block forever
}

// New validates the options and returns a Member. It does not access the disk or the network.
func New(opts Options) (*Member, error) {
	var extension time.Duration
	if opts.RequestTimeout == 0 {
		extension = maxStall
	}
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("create store: %w: %w", err, ErrInvalid)
	}
	m := &Member{
		opts:    opts,
		started: make(chan struct{}),
		ready:   make(chan struct{}),
		died:    make(chan error, 1),
		calls:   make(chan struct{}, maxCalls),
		compact: make(chan struct{}, 1),

		leads:    newLeadership(),
		changing: make(chan struct{}, 1),
		seen:     newAddressOverrides(),

		extension: extension,
		reachable: make(chan struct{}, 1),
	}
	m.life, m.end = context.WithCancelCause(context.Background())
	return m, nil
}

// Ready returns a channel that is closed when the member first serves requests, that is, when it has joined a cluster
// with a leader. Earlier calls wait until then or until their deadline.
func (m *Member) Ready() <-chan struct{} { return m.ready }

// Run opens the data directory and runs etcd until ctx is done, then stops everything and returns nil. It returns an
// error if the directory is unusable (ErrDamaged, ErrInUse, ErrDiskFull or ErrAccess; nothing was changed), if this
// member was removed (ErrRemoved), if etcd fails, or if etcd does not stop within Options.StopTimeout. etcd does not
// clean up after a failure, so exit the process if Run returns an error after Ready. Run may be called only once.
func (m *Member) Run(ctx context.Context) error {
	if m.ran.Swap(true) {
		return fmt.Errorf("run store in %s: Run was already called: %w", m.opts.Dir, ErrInvalid)
	}
	defer m.end(ErrClosed)
	if err := examine(m.opts.Dir, m.opts.Sealer); err != nil {
		return fmt.Errorf("open store in %s: %w", m.opts.Dir, err)
	}
	tuneEtcd()
	etcd, err := m.start(ctx)
	if err != nil {
		return fmt.Errorf("open store in %s: %w", m.opts.Dir, err)
	}
	if etcd == nil {
		return nil // ctx is done
	}
	m.etcd = etcd
	if err = m.begin(); err == nil {
		err = m.serve(ctx)
	}
	if err == nil {
		m.resign()
	}
	m.end(ErrClosed)
	limit := m.opts.StopTimeout
	if err != nil {
		limit = min(limit, failedStopTimeout)
	}
	stopErr := m.stop(limit)
	if err == nil {
		err = stopErr
	}
	if err != nil {
		return fmt.Errorf("run store in %s: %w", m.opts.Dir, err)
	}
	return nil
}

// begin makes etcd available to calls.
func (m *Member) begin() (err error) {
	if m.node, err = raftOf(m.etcd.Server); err != nil {
		return err
	}
	if m.transport, err = transportOf(m.etcd.Server); err != nil {
		return err
	}
	if m.ticker, err = hidden[*time.Ticker](m.etcd.Server, "ticker"); err != nil {
		return err
	}
	if m.lastTick, err = lastTickOf(m.etcd.Server); err != nil {
		return err
	}
	m.client = v3client.New(m.etcd.Server)
	m.countVoters()
	close(m.started)
	m.leads.raftChanged() // pick up Raft state changes from before the watcher started
	return nil
}

// report records the first fatal error. Later ones are only its consequences.
func (m *Member) report(err error) {
	select {
	case m.died <- err:
	default:
	}
}

// start returns nil, nil if ctx was canceled while etcd was starting.
func (m *Member) start(ctx context.Context) (*embed.Etcd, error) {
	joins, err := m.findCluster(ctx)
	switch {
	case ctx.Err() != nil:
		return nil, nil
	case err != nil:
		return nil, err
	}
	results := make(chan startResult, 1)
	go m.startEtcd(joins, results)

	timeout := time.After(m.opts.StartTimeout)
	cancelled := ctx.Done()
	for {
		select {
		case r := <-results:
			if r.err != nil {
				return nil, explain(r.err, nil)
			}
			if ctx.Err() != nil {
				m.etcd = r.etcd
				return nil, m.stop(m.opts.StopTimeout)
			}
			return r.etcd, nil
		case err := <-m.died:
			return nil, damage(err)
		case <-timeout:
			return nil, fmt.Errorf("etcd did not start within %v "+
				"(the disk may be failing, or another process may be using the directory): %w",
				m.opts.StartTimeout, ErrAccess)
		case <-cancelled:
			cancelled = nil // startup cannot be interrupted: let it finish, then stop etcd
		}
	}
}

type startResult struct {
	etcd *embed.Etcd
	err  error
}

// startEtcd sends its result on results, unless etcd fails fatally, which goes to m.report.
func (m *Member) startEtcd(joins map[string]string, results chan<- startResult) {
	defer func() {
		if p := recover(); p != nil {
			m.opts.Logger.Error("etcd panicked at start", "panic", p, "stack", string(debug.Stack()))
			m.report(fmt.Errorf("etcd panicked: %v: %w", p, ErrDamaged))
		}
	}()
	lg := newZap(m.opts.Logger, func() bool { return m.life.Err() != nil }, m.report)
	etcd, err := embed.StartEtcd(etcdConfig(m.opts, joins, withRaftLogHook(lg, m.leads.raftChanged)))
	results <- startResult{etcd: etcd, err: err}
}

// serve blocks until ctx is done or etcd stops.
func (m *Member) serve(ctx context.Context) error {
	var compactor sync.WaitGroup
	loopCtx, stopLoop := context.WithCancel(m.life)
	compactor.Go(func() { m.compactLoop(loopCtx) })
	defer compactor.Wait()
	defer stopLoop()
	serving := make(chan struct{})
	// These loops exit when m.life is canceled, and stop waits for them.
	m.watches.Go(m.campaignAlone)
	m.watches.Go(m.watchLeader)
	m.watches.Go(m.bridgeStalls)
	m.watches.Go(m.watchRoom)
	m.watches.Go(m.keepOverrides)
	m.watches.Go(m.keepConnected)
	m.watches.Go(func() { m.firstRead(serving) })
	for {
		select {
		case <-serving:
			serving = nil
			close(m.ready)
			m.leads.raftChanged()                // the leader's name may be known now
			m.compactIfDue(2 * crowdedRevisions) // history may be left from an earlier run
			debug.FreeOSMemory()                 // log replay leaves megabytes of garbage
		case <-ctx.Done():
			return nil
		case err := <-m.died:
			return explain(err, nil)
		case err := <-m.etcd.Err():
			return explain(err, nil)
		case <-m.etcd.Server.StopNotify():
			select {
			case err := <-m.died:
				return explain(err, nil)
			default:
				return m.whyStopped(ctx)
			}
		}
	}
}

// campaignAlone starts an election at startup if this member is the only voter, which saves an election timeout. etcd's
// equivalent can start the election while the log is being replayed and truncated, which makes Raft panic and a healthy
// store appear damaged.
func (m *Member) campaignAlone() {
	const look = 5 * time.Millisecond
	for sleep(m.life, look) == nil {
		s := m.node.Status()
		if s.Applied < s.GetCommit() {
			continue
		}
		voters := s.Config.Voters.IDs()
		if _, votes := voters[s.ID]; votes && len(voters) == 1 && s.RaftState == raft.StateFollower {
			_ = m.node.Campaign(m.life) // fails only when the member stops
		}
		return
	}
}

// firstRead closes serving after the first successful quorum read. etcd's own readiness signal waits for the member's
// announcement to be applied, and stalls for 6 s if a new member receives the announcement in a snapshot.
func (m *Member) firstRead(serving chan<- struct{}) {
	for {
		if _, err := m.NewestRevision(m.life); err == nil {
			close(serving)
			return
		}
		if sleep(m.life, retryPause) != nil {
			return
		}
	}
}

// resign transfers leadership before stopping, to avoid an election. etcd's own transfer waits 6 s for an unreachable
// successor, for example when this node has lost its address or all members stop at once.
func (m *Member) resign() {
	ctx, cancel := context.WithTimeout(m.life, resignTime*electionTicks*m.opts.Heartbeat)
	defer cancel()
	r, err := m.roster(ctx, false)
	if err != nil || !r.leads || !slices.ContainsFunc(r.peers, Peer.canLead) {
		return
	}
	if err := m.handOver(ctx, r); !errors.Is(err, ErrNotLeader) {
		m.opts.Logger.Debug("cannot transfer leadership", "error", err)
	}
}

// stop shuts down etcd and gives up after limit.
func (m *Member) stop(limit time.Duration) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if m.client != nil {
			m.client.Close()
		}
		m.tables.Lock()
		m.closed = true
		m.tables.Unlock()
		m.etcd.Server.HardStop() // otherwise Close would attempt another leadership transfer
		m.etcd.Close()
		m.watches.Wait()
	}()
	select {
	case <-done:
		return nil
	case <-time.After(limit):
		return fmt.Errorf("etcd did not stop within %v: exit the process; all acknowledged writes are on disk", limit)
	}
}

// notFound adds ErrNotFound to an error about a missing file.
func notFound(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	return err
}

// explain wraps err with the matching sentinel error, or with otherwise if none matches.
func explain(err, otherwise error) error {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		otherwise = ErrDiskFull
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		otherwise = ErrAccess
	case errors.Is(err, syscall.EADDRINUSE), errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w (PeerListen)", err)
	}
	if otherwise == nil || errors.Is(err, otherwise) {
		return err
	}
	return fmt.Errorf("%w: %w", otherwise, err)
}
