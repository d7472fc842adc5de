package sessions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
)

// maxQueries limits the queued requests per session. It allows all of a node's streams to be requested at once.
const maxQueries = maxNodeStreams + 16

// ErrReplaced ends a session whose node has opened a newer one.
var ErrReplaced = errors.New("replaced by a newer session of the same node")

// Sessions holds the open session of each attached node.
type Sessions struct {
	peers       Peers
	pingTimeout func(node string) time.Duration
	replan      func()
	counter     atomic.Uint64
	streams     *streams
	presences   *presenceTable

	mu   sync.Mutex
	open map[string]*Session
}

// New returns an empty set of sessions. peers is nil if there are no other masters. pingTimeout returns the ping
// timeout for a node, which depends on its link. replan is called when a session with any master has ended, or its
// first report is stored. It must not block or call a method of Sessions.
func New(peers Peers, pingTimeout func(node string) time.Duration, replan func()) *Sessions {
	presences := &presenceTable{followers: map[*loop.Marks]bool{}, away: map[string]map[string]bool{}}
	return &Sessions{
		peers:       peers,
		pingTimeout: pingTimeout,
		replan:      replan,
		streams:     newStreams(),
		presences:   presences,
		open:        map[string]*Session{},
	}
}

// Session is one node's open connection. Outgoing notices wait in a mailbox that keeps only the latest of each kind, so
// a slow node cannot increase memory use.
type Session struct {
	Hello workload.Hello
	// Connection identifies the session's connection. Former identifies that of the previous session, whose last calls
	// may still be in flight.
	Connection, Former string
	// End ends the session with the given cause.
	End context.CancelCauseFunc
	// Reporting is a semaphore held while a report is stored. Overdue signals that a deferred report is waiting.
	Reporting, Overdue chan struct{}
	news               News
	wake               chan struct{}
	reported           atomic.Bool

	mu sync.Mutex
	// report is a report deferred by the node's rate limit, and cost is its charge against that limit.
	report *workload.Report
	cost   int
	plan   int64
	// view and keyring mark pending notices, whose content is read when they are sent.
	view, keyring bool
	removed       string
	// holds is the backup revision to ask the node to store. mayFetch is the revision that it was asked to store but
	// has not fetched yet. Zero means none.
	holds, mayFetch int64
	queries         []workload.Notice
	// instances are the instances that the node has reported in this session.
	instances []workload.InstanceStatus
	// waiting holds the reply channels by query number.
	waiting map[uint64]chan workload.Answer
	opens   pendingStreams
	// gone is closed by depart when the session ends.
	gone   chan struct{}
	depart func()
}

// News provides the current cluster state that is sent to every node.
type News interface {
	View() workload.View
	// Keyring returns nil if the node must not receive new keys.
	Keyring() *workload.Keyring
}

// NewSession returns an unregistered session on the given connection. Calling end terminates it.
func NewSession(h workload.Hello, connection string, end context.CancelCauseFunc, news News) *Session {
	gone := make(chan struct{})
	return &Session{
		Hello:      h,
		news:       news,
		Connection: connection,
		End:        end,
		wake:       make(chan struct{}, 1),
		Reporting:  make(chan struct{}, 1),
		Overdue:    make(chan struct{}, 1),
		waiting:    map[uint64]chan workload.Answer{},
		gone:       gone,
		depart:     sync.OnceFunc(func() { close(gone) }),
	}
}

// Put registers a session and ends the node's previous one.
func (s *Sessions) Put(n *Session) {
	s.mu.Lock()
	old := s.open[n.Hello.Node]
	if old != nil && old.Connection != n.Connection {
		n.Former = old.Connection
	}
	s.open[n.Hello.Node] = n
	s.mu.Unlock()
	if old != nil {
		old.End(ErrReplaced)
	}
}

// Remove unregisters a session and cancels its streams and queries. It reports whether the session was still the node's
// current one.
func (s *Sessions) Remove(n *Session) bool {
	n.opens.end()
	n.depart()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[n.Hello.Node] != n {
		return false
	}
	delete(s.open, n.Hello.Node)
	s.replan()
	return true
}

// Get returns a node's session with this master, or nil.
func (s *Sessions) Get(id string) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[id]
}

// All returns the open sessions.
func (s *Sessions) All() []*Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.open))
}

// ask sends a query over the node's session and waits for the reply until ctx is done.
func (s *Sessions) ask(
	ctx context.Context,
	id string,
	question func(number uint64) workload.Notice,
) (workload.Answer, error) {
	open := s.Get(id)
	if open == nil {
		return workload.Answer{}, ErrNotAttached
	}
	number := s.counter.Add(1)
	answered := make(chan workload.Answer, 1)
	open.mu.Lock()
	open.waiting[number] = answered
	open.mu.Unlock()
	defer func() {
		open.mu.Lock()
		delete(open.waiting, number)
		open.mu.Unlock()
	}()
	if !open.Post(question(number)) {
		return workload.Answer{}, fmt.Errorf("too many pending requests to the node: the limit is %d", maxQueries)
	}
	select {
	case a := <-answered:
		return a, nil
	case <-open.gone:
		return workload.Answer{}, ErrNotAttached
	case <-ctx.Done():
		return workload.Answer{}, ctx.Err()
	}
}

// Ping reports whether the node responds over its session with this master.
func (s *Sessions) Ping(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, s.pingTimeout(id))
	defer cancel()
	_, err := s.ask(ctx, id, func(n uint64) workload.Notice { return workload.Notice{Ping: n} })
	return err == nil
}

// ContainerStats fetches the container metrics of a node that is attached to any master.
func (s *Sessions) ContainerStats(ctx context.Context, id string) (map[string]workload.ContainerStats, error) {
	if master := s.presences.where(id); s.Get(id) == nil && master != "" && s.peers != nil {
		a, err := s.peers.Inquire(ctx, master, workload.Inquiry{Node: id, Stats: true})
		if err != nil {
			return nil, fmt.Errorf("get metrics from node %s: %w", id, err)
		}
		return a.Stats, nil
	}
	a, err := s.ask(ctx, id, func(n uint64) workload.Notice { return workload.Notice{StatsQuery: n} })
	switch {
	case err != nil:
		return nil, fmt.Errorf("get metrics from node %s: %w", id, err)
	case a.Stats == nil:
		return nil, fmt.Errorf("get metrics from node %s: empty response", id)
	case a.Stats.Error != "":
		return nil, fmt.Errorf("get metrics from node %s: %s", id, a.Stats.Error)
	}
	return a.Stats.Stats, nil
}

// SendView schedules sending the cluster view to the node.
func (s *Session) SendView() { s.schedule(func() { s.view = true }) }

// SendKeyring schedules sending the gossip keyring to the node.
func (s *Session) SendKeyring() { s.schedule(func() { s.keyring = true }) }

// schedule updates the mailbox under the lock and wakes Serve.
func (s *Session) schedule(update func()) {
	s.mu.Lock()
	update()
	s.mu.Unlock()
	wake.Up(s.wake)
}

// Post queues a notice. It returns false if the mailbox is full.
func (s *Session) Post(n workload.Notice) bool {
	s.mu.Lock()
	switch {
	case n.Removed != "":
		s.removed = n.Removed
	case n.PlanRevision != 0:
		s.plan = max(s.plan, n.PlanRevision)
	case len(s.queries) >= maxQueries:
		s.mu.Unlock()
		return false
	default:
		s.queries = append(s.queries, n)
	}
	s.mu.Unlock()
	wake.Up(s.wake)
	return true
}

// Late replaces the deferred report with r, which may be nil, and returns the previous one.
func (s *Session) Late(r *workload.Report, cost int) *workload.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.report
	s.report = r
	s.cost = cost
	return old
}

// drain empties the mailbox and returns its notices, most urgent first.
func (s *Session) drain() []workload.Notice {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := s.queries
	s.queries = nil
	if s.removed != "" {
		out = append(out, workload.Notice{Removed: s.removed})
		s.removed = ""
	}
	if s.holds != 0 {
		out = append(out, workload.Notice{Hold: s.holds})
		s.mayFetch = s.holds
		s.holds = 0
	}
	if s.keyring {
		if keys := s.news.Keyring(); keys != nil {
			out = append(out, workload.Notice{Keyring: keys})
		}
		s.keyring = false
	}
	if s.plan != 0 {
		out = append(out, workload.Notice{PlanRevision: s.plan})
		s.plan = 0
	}
	if s.view {
		out = append(out, workload.Notice{View: new(s.news.View())})
		s.view = false
	}
	return out
}

// answer delivers a reply to the waiting caller. Late replies are dropped.
func (s *Session) answer(a workload.Answer) {
	number := a.Pong
	if a.Stats != nil {
		number = a.Stats.Query
		validate.Stats(a.Stats)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, ok := s.waiting[number]; ok {
		delete(s.waiting, number)
		c <- a
	}
}

// Waits reports whether there is a deferred report, and returns its cost.
func (s *Session) Waits() (cost int, is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cost, s.report != nil
}

// Said records the instances that the node has reported in this session.
func (s *Session) Said(instances []workload.InstanceStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.instances = instances
}

// Runs reports whether the node has reported an instance as running in this session.
func (s *Session) Runs(instance string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.instances, func(i workload.InstanceStatus) bool {
		return i.ID == instance && i.State.Runs()
	})
}

// Hold schedules a request for the node to store a backup.
func (s *Session) Hold(revision int64) { s.schedule(func() { s.holds = revision }) }

// MayFetch reports whether the node was asked to store a backup. Each request permits one fetch.
func (s *Session) MayFetch() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	asked := s.mayFetch != 0
	s.mayFetch = 0
	return asked
}

// Serve sends queued notices to the node until ctx is done.
func (s *Session) Serve(ctx context.Context, send func(workload.Notice) error) error {
	for {
		loop.Wait(ctx, s.wake, 0)
		for _, n := range s.drain() {
			if ctx.Err() != nil {
				break
			}
			if err := send(n); err != nil {
				return err
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// Listen dispatches the node's replies until receive fails, which ends the session.
func (s *Session) Listen(receive func() (workload.Answer, error)) {
	for {
		a, err := receive()
		if err != nil {
			s.End(fmt.Errorf("connection to node %s closed: %w", s.Hello.Node, err))
			return
		}
		s.answer(a)
	}
}
