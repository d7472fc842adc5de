package gossip

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// lateness is how late a local timer may fire before this node considers itself stalled.
	lateness = 50 * time.Millisecond
	// maxLate is the maximum number of attempts of one request that are repeated because of local stalls.
	maxLate = 20
	// maxRelays limits the concurrent indirect probes made for other nodes, and maxRelay the duration of each.
	maxRelays = 16
	maxRelay  = 5 * time.Second
)

// Message kinds.
const (
	kindHere   = "here"   // direct ping
	kindReach  = "reach"  // indirect probe: ping About at address At, and reply within Within
	kindSilent = "silent" // report that From gets no response from About
	kindYes    = "yes"
	kindNo     = "no"
)

// message is a request to one node, or the reply with the same Seq. Unknown fields are ignored.
type message struct {
	Seq    uint64         `json:"q"`
	Kind   string         `json:"k"`
	To     string         `json:"t,omitempty"`
	From   string         `json:"f,omitempty"`
	About  string         `json:"a,omitempty"`
	At     netip.AddrPort `json:"p,omitzero"`
	Within time.Duration  `json:"w,omitempty"` // nanoseconds
}

func (q message) encode() []byte {
	b, _ := json.Marshal(q) // strings and numbers only: cannot fail
	return b
}

// decodeMessage parses and validates a message from another node.
func decodeMessage(b []byte) (message, bool) {
	var q message
	if len(b) > maxNote || json.Unmarshal(b, &q) != nil {
		return message{}, false
	}
	switch q.Kind {
	case kindYes, kindNo:
		return q, true
	case kindHere:
		return q, checkID(q.To) == nil
	case kindSilent:
		return q, checkID(q.To) == nil && checkID(q.From) == nil && checkID(q.About) == nil
	case kindReach:
		return q, checkID(q.To) == nil && checkID(q.About) == nil && checkAddr(q.At, false) == nil
	}
	return message{}, false
}

// errStalled means that this node was stalled too often to draw a conclusion about another node.
var errStalled = errors.New("this node was stalled")

// retryPolicy resends a request at the interval every until it is answered or span has elapsed. Time during which
// this node was stalled does not count toward span, so that peers can still reply after a stall.
type retryPolicy struct{ every, span time.Duration }

// requests tracks this node's outstanding requests.
type requests struct {
	mu      sync.Mutex
	next    uint64
	waiting map[uint64]chan bool // capacity 1
}

func newRequests() *requests {
	return &requests{next: rand.Uint64(), waiting: map[uint64]chan bool{}}
}

func (a *requests) open() (uint64, <-chan bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next++
	c := make(chan bool, 1)
	a.waiting[a.next] = c
	return a.next, c
}

func (a *requests) close(seq uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.waiting, seq)
}

func (a *requests) answered(seq uint64, yes bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	select {
	case a.waiting[seq] <- yes:
	default: // no waiter, or a duplicate reply
	}
}

// ask sends a request to an address and returns the reply. Without a reply it returns [ErrUnreachable], [ErrNoPath],
// [ErrNotRunning], errStalled or ctx's error.
func (m *Mesh) ask(ctx context.Context, r *running, to netip.AddrPort, q message, how retryPolicy) (bool, error) {
	var answer <-chan bool
	q.Seq, answer = m.requests.open()
	defer m.requests.close(q.Seq)
	content := q.encode()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var failed error
	for left, late := how.span, 0; left > 0; {
		step := min(how.every, left)
		began := time.Now()
		failed = r.wire.send(to, content)
		timer.Reset(step)
		select {
		case yes := <-answer:
			return yes, nil
		case <-timer.C:
		case <-ctx.Done():
			return false, ctx.Err()
		case <-r.wire.ctx.Done():
			return false, ErrNotRunning
		}
		switch {
		case time.Since(began)-step <= max(lateness, how.every):
			left -= step
		case late == maxLate:
			return false, errStalled
		default:
			late++
		}
	}
	select {
	case yes := <-answer: // arrived at the deadline
		return yes, nil
	default:
		return false, unanswered(failed)
	}
}

// unanswered returns the error for a request that got no reply. err is the result of the last send.
func unanswered(err error) error {
	for _, own := range []error{syscall.ENETUNREACH, syscall.ENETDOWN, syscall.EADDRNOTAVAIL, syscall.EPERM} {
		if errors.Is(err, own) {
			return fmt.Errorf("%w: %w", ErrNoPath, err)
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return ErrUnreachable
}

func (m *Mesh) ping(ctx context.Context, r *running, id string, at netip.AddrPort, how retryPolicy) error {
	_, err := m.ask(ctx, r, at, message{Kind: kindHere, To: id}, how)
	return err
}

// handleMessage handles an incoming message. It replies to the source address even if the sender is unknown, because
// the sender may not have joined yet or may have changed its address.
func (m *Mesh) handleMessage(r *running, q message, from netip.AddrPort) {
	switch {
	case q.Kind == kindYes || q.Kind == kindNo:
		m.requests.answered(q.Seq, q.Kind == kindYes)
	case q.To != m.opts.ID:
	case q.Kind == kindHere:
		r.answer(from, q, kindYes)
		m.view.about(Asked)
	case q.Kind == kindSilent:
		r.answer(from, q, kindYes)
		m.observer.report(q.About, q.From, q.Seq)
	case q.Kind == kindReach:
		m.relay(r, q, from)
	}
}

// answer sends a reply. Send errors are ignored, because the requester retries.
func (r *running) answer(to netip.AddrPort, q message, kind string) {
	_ = r.wire.send(to, message{Seq: q.Seq, Kind: kind}.encode())
}

// relay pings a node on behalf of the requester. Retransmissions are ignored while the ping is in progress. A later one
// counts as a new request.
func (m *Mesh) relay(r *running, q message, from netip.AddrPort) {
	span := min(max(q.Within, 0), maxRelay)
	end, ok := r.relays.begin(q.Seq)
	if !ok {
		return
	}
	r.wg.Go(func() {
		defer end()
		retry := retryPolicy{every: span / reachTries, span: span}
		switch err := m.ping(r.wire.ctx, r, q.About, plain(q.At), retry); {
		case err == nil:
			r.answer(from, q, kindYes)
		case errors.Is(err, ErrUnreachable): // not a local failure
			r.answer(from, q, kindNo)
		}
	})
}

// relays tracks the indirect probes in progress for other nodes.
type relays struct {
	mu  sync.Mutex
	now map[uint64]struct{}
}

func (a *relays) begin(seq uint64) (end func(), ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, busy := a.now[seq]; busy || len(a.now) >= maxRelays {
		return nil, false
	}
	a.now[seq] = struct{}{}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.now, seq)
	}, true
}

// MaxWord is the maximum size of a [Mesh.Tell] payload in bytes.
const MaxWord = 512 << 10

// payloadMark is the first byte of a Tell payload. A note starts with '{'.
const payloadMark = 'W'

// Tell sends a payload to a live member over TCP, encrypted with the mesh's keys. It returns once the kernel has
// accepted the data, which does not confirm delivery. Any holder of the keys can send any payload, so the receiver must
// authenticate it. Tell returns [ErrUnreachable] if the member is not alive.
func (m *Mesh) Tell(ctx context.Context, id string, payload []byte) error {
	if len(payload) > MaxWord {
		return fmt.Errorf("send to %s: %w message size %d: the limit is %d bytes",
			id, ErrInvalid, len(payload), MaxWord)
	}
	to, lives := m.view.member(id)
	if !lives {
		return fmt.Errorf("send to %s: %w", id, ErrUnreachable)
	}
	r := m.run.Load()
	if !r.begin() {
		return ErrNotRunning
	}
	sent := make(chan error, 1)
	r.wg.Go(func() { // bounded by the stream's deadline
		node := &memberlist.Node{Name: to.ID, Addr: to.Addr.Addr().AsSlice(), Port: to.Addr.Port()}
		sent <- r.list.SendReliable(node, append([]byte{payloadMark}, payload...))
	})
	r.end()
	select {
	case err := <-sent:
		if err != nil {
			return fmt.Errorf("send to %s: %w", id, err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("send to %s: %w", id, ctx.Err())
	}
}

// decodePayload returns a copy of the payload, because memberlist may reuse the buffer.
func decodePayload(b []byte) ([]byte, bool) {
	if len(b) < 2 || b[0] != payloadMark || len(b) > MaxWord+1 {
		return nil, false
	}
	return bytes.Clone(b[1:]), true
}
