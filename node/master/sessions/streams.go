package sessions

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// openTimeout bounds how long a node may take to open a stream.
	openTimeout = 5 * time.Second
	// maxNodeStreams and maxStreams bound the open streams of one node's session
	// and of this master, those to nodes of other masters included. A
	// connection carries 128 calls at most, and a node's heartbeats must have
	// their place among them; so must what masters ask each other.
	maxNodeStreams = workload.MaxNodeStreams
	maxPeerStreams = workload.MaxNodeStreams
	maxStreams     = 128
)

// streams counts the open ones of this master.
type streams struct {
	all   atomic.Int64
	mu    sync.Mutex
	peers map[string]int // through other masters
}

func newStreams() *streams { return &streams{peers: map[string]int{}} }

// enter takes one place among all, and returns how to leave it.
func (s *streams) enter() (leave func(), err error) {
	if s.all.Add(1) > maxStreams {
		s.all.Add(-1)
		return nil, fmt.Errorf("%w: this master has %d streams open", topology.ErrTooOften, maxStreams)
	}
	return sync.OnceFunc(func() { s.all.Add(-1) }), nil
}

// through takes one place on the connection to another master.
func (s *streams) through(master string) (leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peers[master] >= maxPeerStreams {
		return nil, fmt.Errorf("%w: %d streams are open through the master of the node", topology.ErrTooOften, maxPeerStreams)
	}
	s.peers[master]++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.peers[master]--; s.peers[master] == 0 {
			delete(s.peers, master)
		}
	}), nil
}

// Open asks a node for a stream, wherever it is attached. The stream ends with the
// node's session, and when it is closed.
func (s *Sessions) Open(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error) {
	leave, err := s.streams.enter()
	if err != nil {
		return nil, err
	}
	w, err := s.openSomewhere(ctx, node, r)
	if err != nil {
		leave()
		return nil, err
	}
	return &leased{w, leave}, nil
}

func (s *Sessions) openSomewhere(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error) {
	if open := s.Get(node); open != nil {
		return open.openStream(ctx, s.counter.Add(1), r)
	}
	master := s.presences.where(node)
	if master == "" || s.peers == nil {
		return nil, ErrAway
	}
	leave, err := s.streams.through(master)
	if err != nil {
		return nil, err
	}
	w, err := s.peers.RelayStream(ctx, master, node, r)
	if err != nil {
		leave()
		return nil, err
	}
	return &leased{w, leave}, nil
}

// ErrAway: no master has a session of the node.
var ErrAway error = notAttached{}

type notAttached struct{}

func (notAttached) Error() string { return "it is not attached to any master" }
func (notAttached) Hint() string {
	return "`piccolo node ls` says how it stands; a node that comes back attaches by itself"
}
func (notAttached) Is(target error) bool {
	return target == context.DeadlineExceeded || target == ErrNotAttached
}

// pendingStreams are the streams of one session.
type pendingStreams struct {
	mu sync.Mutex
	// waiting is who asked, by the number of the stream; live are the open ones.
	waiting map[uint64]chan workload.Wire
	live    map[uint64]workload.Wire
	over    bool
}

// Accept hands a stream that the node has opened to whoever asked for it; false where
// nobody waits for it.
func (s *Session) Accept(id uint64, w workload.Wire) bool { return s.opens.hand(id, w) }

// openStream asks the node for a stream and waits for it.
func (s *Session) openStream(ctx context.Context, id uint64, r workload.StreamRequest) (workload.Wire, error) {
	handed, err := s.opens.expect(id)
	if err != nil {
		return nil, err
	}
	if !s.Post(workload.Notice{Open: &workload.Open{ID: id, Request: r}}) {
		s.opens.forget(id)
		return nil, fmt.Errorf("%w: %d questions wait already", topology.ErrTooOften, maxQueries)
	}
	timer := time.NewTimer(openTimeout)
	defer timer.Stop()
	select {
	case w := <-handed:
		if w == nil {
			return nil, ErrAway
		}
		return &leased{w, func() { s.opens.forget(id) }}, nil
	case <-timer.C:
		err = fmt.Errorf("it has not answered within %s: %w", openTimeout, context.DeadlineExceeded)
	case <-ctx.Done():
		err = ctx.Err()
	}
	s.opens.forget(id)
	return nil, err
}

// expect takes a place for a stream. The channel is closed when the session is
// over.
func (o *pendingStreams) expect(id uint64) (<-chan workload.Wire, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.over:
		return nil, ErrAway
	case len(o.waiting)+len(o.live) >= maxNodeStreams:
		return nil, fmt.Errorf("%w: %d streams to it are open", topology.ErrTooOften, maxNodeStreams)
	case o.waiting == nil:
		o.waiting, o.live = map[uint64]chan workload.Wire{}, map[uint64]workload.Wire{}
	}
	handed := make(chan workload.Wire, 1)
	o.waiting[id] = handed
	return handed, nil
}

// hand reports whether somebody waits for the stream and has it now.
func (o *pendingStreams) hand(id uint64, w workload.Wire) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	handed, ok := o.waiting[id]
	if !ok {
		return false
	}
	delete(o.waiting, id)
	o.live[id] = w
	handed <- w
	return true
}

// forget ends the stream, open or not.
func (o *pendingStreams) forget(id uint64) {
	o.mu.Lock()
	w := o.live[id]
	delete(o.live, id)
	delete(o.waiting, id)
	o.mu.Unlock()
	if w != nil {
		_ = w.Close() // it only tells the other end
	}
}

// end ends all of them for good.
func (o *pendingStreams) end() {
	o.mu.Lock()
	live, waiting := o.live, o.waiting
	o.live, o.waiting, o.over = nil, nil, true
	o.mu.Unlock()
	for _, handed := range waiting {
		close(handed)
	}
	for _, w := range live {
		_ = w.Close() // it only tells the other end
	}
}

// leased is a wire that gives its place back when it is closed.
type leased struct {
	workload.Wire
	leave func()
}

// Close ends the stream and gives its place back.
func (l *leased) Close() error {
	l.leave()
	return l.Wire.Close()
}
