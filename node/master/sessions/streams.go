package sessions

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

const (
	// openTimeout bounds how long a node may take to open a stream. Its card may be stalled.
	openTimeout = 8 * time.Second
	// These limit the open streams per session, per peer master and in total, including relayed streams. A connection
	// carries at most 128 concurrent calls, and some must remain free for heartbeats and for calls between masters.
	maxNodeStreams = streamproto.MaxNodeStreams
	maxPeerStreams = streamproto.MaxNodeStreams
	maxStreams     = 128
)

// streams counts this master's open streams.
type streams struct {
	all   atomic.Int64
	mu    sync.Mutex
	peers map[string]int // relayed streams per master
}

func newStreams() *streams { return &streams{peers: map[string]int{}} }

// enter reserves one of maxStreams slots and returns a function that releases it.
func (s *streams) enter() (leave func(), err error) {
	if s.all.Add(1) > maxStreams {
		s.all.Add(-1)
		return nil, fmt.Errorf("%w: too many open streams on this master: the limit is %d",
			topology.ErrTooOften, maxStreams)
	}
	return sync.OnceFunc(func() { s.all.Add(-1) }), nil
}

// through reserves a slot on the connection to another master.
func (s *streams) through(master string) (leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peers[master] >= maxPeerStreams {
		return nil, fmt.Errorf("%w: too many streams relayed through the node's master: the limit is %d",
			topology.ErrTooOften, maxPeerStreams)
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

// Open opens a stream to a node that is attached to any master. The stream ends when it is closed or the node's session
// ends.
func (s *Sessions) Open(ctx context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error) {
	leave, err := s.streams.enter()
	if err != nil {
		return nil, err
	}
	w, err := s.openSomewhere(ctx, node, r)
	if err != nil {
		leave()
		return nil, err
	}
	return &leased{Wire: w, leave: leave}, nil
}

func (s *Sessions) openSomewhere(
	ctx context.Context, node string, r streamproto.StreamRequest,
) (streamproto.Wire, error) {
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
	return &leased{Wire: w, leave: leave}, nil
}

// ErrAway means that no master has a session with the node.
var ErrAway error = notAttached{}

type notAttached struct{}

func (notAttached) Error() string { return "the node is not attached to any master" }
func (notAttached) Hint() string {
	return "run `piccolo node ls` to check its status; a node reattaches automatically when it is back online"
}
func (notAttached) Is(target error) bool {
	return target == context.DeadlineExceeded || target == ErrNotAttached || target == op.ErrInterrupted
}

// pendingStreams tracks the streams of one session.
type pendingStreams struct {
	mu sync.Mutex
	// waiting holds the requested streams and live the open ones, by stream ID.
	waiting map[uint64]chan streamproto.Wire
	live    map[uint64]streamproto.Wire
	over    bool
}

// openStream requests a stream from the node and waits until the node opens it.
func (s *Session) openStream(ctx context.Context, id uint64, r streamproto.StreamRequest) (streamproto.Wire, error) {
	handed, err := s.opens.expect(id)
	if err != nil {
		return nil, err
	}
	if !s.Post(workload.Notice{Open: &streamproto.Open{ID: id, Request: r}}) {
		s.opens.forget(id)
		return nil, fmt.Errorf("%w: too many pending requests to the node: the limit is %d",
			topology.ErrTooOften, maxQueries)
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
		err = fmt.Errorf("the node did not respond within %s: %w", openTimeout, context.DeadlineExceeded)
	case <-ctx.Done():
		err = ctx.Err()
	}
	s.opens.forget(id)
	return nil, err
}

// expect reserves a slot for a stream. The returned channel is closed if the session ends.
func (o *pendingStreams) expect(id uint64) (<-chan streamproto.Wire, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.over:
		return nil, ErrAway
	case len(o.waiting)+len(o.live) >= maxNodeStreams:
		return nil, fmt.Errorf("%w: too many open streams to the node: the limit is %d",
			topology.ErrTooOften, maxNodeStreams)
	case o.waiting == nil:
		o.waiting = map[uint64]chan streamproto.Wire{}
		o.live = map[uint64]streamproto.Wire{}
	}
	handed := make(chan streamproto.Wire, 1)
	o.waiting[id] = handed
	return handed, nil
}

// Accept passes a stream that the node has opened to the caller that requested it. It returns false if no caller is
// waiting.
func (s *Session) Accept(id uint64, w streamproto.Wire) bool {
	o := &s.opens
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

// forget closes an open stream or cancels a pending one.
func (o *pendingStreams) forget(id uint64) {
	o.mu.Lock()
	w := o.live[id]
	delete(o.live, id)
	delete(o.waiting, id)
	o.mu.Unlock()
	if w != nil {
		_ = w.Close() // only notifies the peer
	}
}

// end closes all streams and rejects new ones.
func (o *pendingStreams) end() {
	o.mu.Lock()
	live := o.live
	waiting := o.waiting
	o.live = nil
	o.waiting = nil
	o.over = true
	o.mu.Unlock()
	for _, handed := range waiting {
		close(handed)
	}
	for _, w := range live {
		_ = w.Close() // only notifies the peer
	}
}

// leased is a wire that releases its slot when it is closed.
type leased struct {
	streamproto.Wire
	leave func()
}

// Close closes the stream and releases its slot.
func (l *leased) Close() error {
	l.leave()
	return l.Wire.Close()
}
