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

// maxQueries bounds the questions that wait to be sent down one session; one more is refused.
// All streams of the node may be requested at once.
const maxQueries = maxNodeStreams + 16

// ErrReplaced ends a session whose node has opened a newer one.
var ErrReplaced = errors.New("replaced by a newer session of the same node")

// Sessions holds the open session of each attached node.
type Sessions struct {
	peers       Peers
	pingTimeout func(node string) time.Duration
	counter     atomic.Uint64
	streams     *streams
	presences   *presenceTable

	mu   sync.Mutex
	open map[string]*Session
}

// New holds none yet. peers is nil where there are no other masters. pingTimeout is how long a node may take to say
// that it lives, by its link.
func New(peers Peers, pingTimeout func(node string) time.Duration) *Sessions {
	presences := &presenceTable{followers: map[*loop.Marks]bool{}, away: map[string]map[string]bool{}}
	return &Sessions{peers: peers, pingTimeout: pingTimeout, streams: newStreams(), presences: presences, open: map[string]*Session{}}
}

// Session is one node's open connection. What is to be sent waits in a
// mailbox of one place per kind, where the newest replaces the older, so that
// a slow node costs no memory.
type Session struct {
	Hello workload.Hello
	// Connection is the one that carries the session, and Former the one that
	// carried the session before, whose last calls may still be on their way.
	Connection, Former string
	// End ends the session for a reason.
	End context.CancelCauseFunc
	// Reporting has one place, for whoever keeps a report; Overdue says that
	// one waits.
	Reporting, Overdue chan struct{}
	told               News
	wake               chan struct{}

	mu sync.Mutex
	// report waits for its node's pace, at this cost.
	report *workload.Report
	cost   int
	plan   int64
	// view and keyring are to be told, as they are when that is done.
	view, keyring bool
	removed       string
	// holds is the revision of the backup that the node is to be asked to hold,
	// mayFetch of one that it was asked for and has not fetched; 0 for none.
	holds, mayFetch int64
	queries         []workload.Notice
	// instances are what the node has reported over this session.
	instances []workload.InstanceStatus
	// waiting holds who asked, by the question's number.
	waiting map[uint64]chan workload.Answer
	opens   pendingStreams
	// gone is closed, once, by depart when the session has ended.
	gone   chan struct{}
	depart func()
}

// News is what every node is told, as it is now.
type News interface {
	View() workload.View
	// Keyring is nil where the node is not to hear of new keys any more.
	Keyring() *workload.Keyring
}

// NewSession is one that nobody knows yet. connection carries it, and end ends it.
func NewSession(h workload.Hello, connection string, end context.CancelCauseFunc, told News) *Session {
	gone := make(chan struct{})
	return &Session{
		Hello: h, told: told, Connection: connection, End: end, wake: make(chan struct{}, 1), Reporting: make(chan struct{}, 1), Overdue: make(chan struct{}, 1),
		waiting: map[uint64]chan workload.Answer{}, gone: gone, depart: sync.OnceFunc(func() { close(gone) }),
	}
}

// Put makes a session that of its node, and ends the one that it had.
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

// Remove ends what goes through a session. It reports whether that was still its
// node's.
func (s *Sessions) Remove(n *Session) bool {
	n.opens.end()
	n.depart()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[n.Hello.Node] != n {
		return false
	}
	delete(s.open, n.Hello.Node)
	return true
}

// Get returns the open session of a node, nil for none here.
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

// ask sends a question down the node's session and waits for its answer until
// ctx ends.
func (s *Sessions) ask(ctx context.Context, id string, question func(number uint64) workload.Notice) (workload.Answer, error) {
	open := s.Get(id)
	if open == nil {
		return workload.Answer{}, ErrNotAttached
	}
	number, answered := s.counter.Add(1), make(chan workload.Answer, 1)
	open.mu.Lock()
	open.waiting[number] = answered
	open.mu.Unlock()
	defer func() {
		open.mu.Lock()
		delete(open.waiting, number)
		open.mu.Unlock()
	}()
	if !open.Post(question(number)) {
		return workload.Answer{}, fmt.Errorf("%d questions wait already", maxQueries)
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

// Ping reports whether the node answers through its open session now.
func (s *Sessions) Ping(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, s.pingTimeout(id))
	defer cancel()
	_, err := s.ask(ctx, id, func(n uint64) workload.Notice { return workload.Notice{Ping: n} })
	return err == nil
}

// ContainerStats asks a node for the figures of its containers, wherever it is
// attached.
func (s *Sessions) ContainerStats(ctx context.Context, id string) (map[string]workload.ContainerStats, error) {
	if master := s.presences.where(id); s.Get(id) == nil && master != "" && s.peers != nil {
		a, err := s.peers.Inquire(ctx, master, workload.Inquiry{Node: id, Stats: true})
		if err != nil {
			return nil, fmt.Errorf("ask node %s for figures: %w", id, err)
		}
		return a.Stats, nil
	}
	a, err := s.ask(ctx, id, func(n uint64) workload.Notice { return workload.Notice{StatsQuery: n} })
	switch {
	case err != nil:
		return nil, fmt.Errorf("ask node %s for figures: %w", id, err)
	case a.Stats == nil:
		return nil, fmt.Errorf("ask node %s for figures: its answer has none", id)
	case a.Stats.Error != "":
		return nil, fmt.Errorf("ask node %s for figures: %s", id, a.Stats.Error)
	}
	return a.Stats.Stats, nil
}

// TellView has the node told what the cluster looks like.
func (s *Session) TellView() {
	s.mu.Lock()
	s.view = true
	s.mu.Unlock()
	wake.Up(s.wake)
}

// TellKeyring has the node told the keys of the mesh.
func (s *Session) TellKeyring() {
	s.mu.Lock()
	s.keyring = true
	s.mu.Unlock()
	wake.Up(s.wake)
}

// Post puts a notice into the mailbox; false when it has no place.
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

// Late replaces the report that waits, by nil too, and returns the old one.
func (s *Session) Late(r *workload.Report, cost int) *workload.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.report
	s.report, s.cost = r, cost
	return old
}

// drain empties the mailbox, the most urgent first.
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
		s.holds, s.mayFetch = 0, s.holds
	}
	if s.keyring {
		if keys := s.told.Keyring(); keys != nil {
			out = append(out, workload.Notice{Keyring: keys})
		}
		s.keyring = false
	}
	if s.plan != 0 {
		out = append(out, workload.Notice{PlanRevision: s.plan})
		s.plan = 0
	}
	if s.view {
		view := s.told.View()
		out = append(out, workload.Notice{View: &view})
		s.view = false
	}
	return out
}

// answer hands an answer to whoever asked; nobody waits for a late one.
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

// Waits reports whether a report waits, and at what cost.
func (s *Session) Waits() (cost int, is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cost, s.report != nil
}

// Said notes what the node reports of its instances, over this very session.
func (s *Session) Said(instances []workload.InstanceStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.instances = instances
}

// Runs reports whether the node has said over this session that an instance runs.
func (s *Session) Runs(instance string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.instances, func(i workload.InstanceStatus) bool { return i.ID == instance && i.State.Runs() })
}

// Hold has the node asked to hold a backup.
func (s *Session) Hold(revision int64) {
	s.mu.Lock()
	s.holds = revision
	s.mu.Unlock()
	wake.Up(s.wake)
}

// MayFetch reports whether the node was asked to hold a backup. One question is one
// fetch.
func (s *Session) MayFetch() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	asked := s.mayFetch != 0
	s.mayFetch = 0
	return asked
}

// Serve tells the node all that it is to be told, until ctx ends.
func (s *Session) Serve(ctx context.Context, send func(workload.Notice) error) error {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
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

// Listen takes the node's answers until receive fails, which ends the session.
func (s *Session) Listen(receive func() (workload.Answer, error)) {
	for {
		a, err := receive()
		if err != nil {
			s.End(fmt.Errorf("connection of node %s ended: %w", s.Hello.Node, err))
			return
		}
		s.answer(a)
	}
}
