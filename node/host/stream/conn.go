package stream

import (
	"cmp"
	"errors"
	"io"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Conn is one end of a stream. Only one goroutine may call Next; the other methods are safe for concurrent use.
type Conn struct {
	wire streamproto.Wire
	in   *inbox
	// owed is the credit not yet returned to the peer. last is the cost of the piece that Next returned last.
	owed, last int

	sending sync.Mutex

	mu      sync.Mutex
	credits int
	changed chan struct{} // closed and replaced whenever credit arrives
}

// NewConn returns one end of a stream over w. The caller must close it.
func NewConn(w streamproto.Wire) *Conn {
	c := &Conn{wire: w, credits: Window, changed: make(chan struct{})}
	c.in = newInbox(w, c.grant)
	return c
}

func (c *Conn) grant(n uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.credits = min(c.credits+int(n), Window)
	close(c.changed)
	c.changed = make(chan struct{})
}

// Next returns the next piece other than a credit, and marks the previous piece as consumed. It returns io.EOF after a
// PieceEnd or when the peer has closed the stream.
func (c *Conn) Next() (streamproto.Piece, error) {
	c.owed += c.last
	c.last = 0
	if c.owed >= Window/4 {
		c.in.allow(uint32(c.owed))
		if err := c.send(streamproto.Piece{Kind: streamproto.PieceCredit, Credit: uint32(c.owed)}); err != nil {
			if _, complete := c.Ending(); !complete { // otherwise all remaining pieces are queued
				return streamproto.Piece{}, c.reason(err)
			}
		}
		c.owed = 0
	}
	p, err := c.in.receive()
	c.last = cost(p)
	return p, err
}

// reason returns the error that ended the stream, if there is one, in place of the secondary error err.
func (c *Conn) reason(err error) error {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	if c.in.err != nil {
		return c.in.err
	}
	return err
}

// Ending returns the peer's last piece, or false if it has not arrived. Earlier pieces may still be unread.
func (c *Conn) Ending() (streamproto.StreamEnd, bool) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.in.end, c.in.complete
}

// Done returns a channel that is closed when the peer has stopped sending.
func (c *Conn) Done() <-chan struct{} { return c.in.ended }

func (c *Conn) send(p streamproto.Piece) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	return c.wire.Send(p)
}

// put waits for enough credit and sends a piece.
func (c *Conn) put(p streamproto.Piece) error {
	for n := cost(p); ; {
		c.mu.Lock()
		changed := c.changed
		enough := c.credits >= n
		if enough {
			c.credits -= n
		}
		c.mu.Unlock()
		if enough {
			return c.send(p)
		}
		select {
		case <-changed:
		case <-c.in.ended:
			return c.reason(io.ErrClosedPipe)
		}
	}
}

// Write sends data as pieces of the given kind. It blocks while the peer's window is full.
func (c *Conn) Write(kind streamproto.PieceKind, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), streamproto.MaxPiece)
		if err := c.put(streamproto.Piece{Kind: kind, Data: data[:n]}); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// Writer returns an io.Writer that sends pieces of the given kind.
func (c *Conn) Writer(kind streamproto.PieceKind) io.Writer { return writer{c: c, kind: kind} }

type writer struct {
	c    *Conn
	kind streamproto.PieceKind
}

func (w writer) Write(b []byte) (int, error) {
	// Copy b, because the caller may reuse it and the wire may retain it.
	if err := w.c.Write(w.kind, append([]byte(nil), b...)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// CloseStdin signals the end of standard input.
func (c *Conn) CloseStdin() error { return c.put(streamproto.Piece{Kind: streamproto.PieceClosed}) }

// Resize sends the terminal size.
func (c *Conn) Resize(rows, cols uint16) error {
	return c.put(streamproto.Piece{Kind: streamproto.PieceResize, Rows: rows, Cols: cols})
}

// End sends the last piece.
func (c *Conn) End(e streamproto.StreamEnd) error {
	return c.send(streamproto.Piece{Kind: streamproto.PieceEnd, End: e})
}

// Close closes both ends of the stream.
func (c *Conn) Close() error { return c.wire.Close() }

const (
	// Window is the flow control window: the total cost of the pieces that one end may send before the peer consumes
	// any.
	Window = 128 << 10
	// pieceCost is the fixed cost per piece, in addition to its length, which limits the number of small pieces.
	pieceCost = 64
	// EndTimeout is how long the client may take to close a stream after its last piece.
	EndTimeout = 5 * time.Second
)

// ErrOverrun ends a stream whose peer has exceeded the flow control window.
var ErrOverrun = errors.New("stream peer exceeded the flow control window")

// cost returns how much of the window a piece uses. Credit and end pieces are free.
func cost(p streamproto.Piece) int {
	switch p.Kind {
	case streamproto.PieceCredit, streamproto.PieceEnd:
		return 0
	}
	return len(p.Data) + pieceCost
}

// inbox reads pieces from a wire as soon as they arrive and queues them.
type inbox struct {
	wire streamproto.Wire
	// credit is called with the peer's credits. If it is nil, credits are queued like other pieces.
	credit func(uint32)
	wake   chan struct{} // capacity 1
	ended  chan struct{}

	mu    sync.Mutex
	queue []streamproto.Piece
	room  int
	err   error
	// complete means that end has arrived.
	end      streamproto.StreamEnd
	complete bool
}

func newInbox(w streamproto.Wire, credit func(uint32)) *inbox {
	b := &inbox{wire: w, credit: credit, wake: make(chan struct{}, 1), ended: make(chan struct{}), room: Window}
	go b.run() // exits when the wire is closed
	return b
}

func (b *inbox) run() {
	defer close(b.ended)
	for {
		p, err := b.wire.Receive()
		if err == nil && p.Kind == streamproto.PieceCredit && b.credit != nil {
			b.credit(p.Credit)
			continue
		}
		if err == nil {
			err = b.put(p)
		}
		if err != nil {
			b.mu.Lock()
			b.err = err
			b.mu.Unlock()
			wake.Up(b.wake)
			if errors.Is(err, ErrOverrun) {
				_ = b.wire.Close() // the reader gets ErrOverrun
			}
			return
		}
		wake.Up(b.wake)
	}
}

// put queues a piece. It returns io.EOF after queuing the last piece.
func (b *inbox) put(p streamproto.Piece) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.room -= cost(p); b.room < 0 || len(p.Data) > streamproto.MaxPiece {
		return ErrOverrun
	}
	if n := len(b.queue); n > 0 && p.Kind == streamproto.PieceCredit && b.queue[n-1].Kind == p.Kind {
		b.queue[n-1].Credit += p.Credit
		return nil
	}
	b.queue = append(b.queue, p)
	if p.Kind == streamproto.PieceEnd {
		b.end = p.End
		b.complete = true
		return io.EOF
	}
	return nil
}

// allow adds n to the peer's window.
func (b *inbox) allow(n uint32) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.room = min(b.room+int(n), Window)
}

// receive returns the next piece, or the wire's error once the queue is empty.
func (b *inbox) receive() (streamproto.Piece, error) {
	for {
		b.mu.Lock()
		if len(b.queue) > 0 {
			p := b.queue[0]
			b.queue = b.queue[1:]
			b.mu.Unlock()
			return p, nil
		}
		err := b.err
		b.mu.Unlock()
		if err != nil {
			return streamproto.Piece{}, err
		}
		<-b.wake
	}
}

// Bounded wraps w for use by a relay. It reads incoming pieces eagerly and ends the stream if the sender exceeds its
// window. The caller must close the result.
func Bounded(w streamproto.Wire) streamproto.Wire { return &bounded{newInbox(w, nil)} }

type bounded struct{ in *inbox }

func (b *bounded) Send(p streamproto.Piece) error {
	if p.Kind == streamproto.PieceCredit {
		b.in.allow(p.Credit)
	}
	return b.in.wire.Send(p)
}

func (b *bounded) Receive() (streamproto.Piece, error) { return b.in.receive() }

func (b *bounded) Close() error { return b.in.wire.Close() }

// Relay forwards pieces between a node and a client until the node sends its last piece or either side fails, then
// closes both wires. If the node's side ends without a last piece and fault is not nil, the client receives the
// StreamEnd that fault returns.
func Relay(node, asker streamproto.Wire, fault func(error) streamproto.StreamEnd) error {
	n := Bounded(node)
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		_, _ = pass(asker, n) // the other direction reports the error
		_ = n.Close()
		for { // drain, because closing with unread data may discard data already sent
			if _, err := asker.Receive(); err != nil {
				return
			}
		}
	}()
	from, to := pass(n, asker)
	if from != nil && fault != nil {
		// The client may have disconnected too.
		_ = asker.Send(streamproto.Piece{Kind: streamproto.PieceEnd, End: fault(from)})
	}
	_ = n.Close()
	if to == nil {
		select { // give the sent pieces time to arrive
		case <-asked:
		case <-time.After(EndTimeout):
		}
	}
	_ = asker.Close() // the stream has already ended
	<-asked
	return cmp.Or(from, to)
}

// pass forwards pieces until either side fails. Both errors are nil if it forwarded the last piece.
func pass(from, to streamproto.Wire) (fromErr, toErr error) {
	for {
		p, err := from.Receive()
		if err != nil {
			return err, nil
		}
		if err := to.Send(p); err != nil {
			return nil, err
		}
		if p.Kind == streamproto.PieceEnd {
			return nil, nil
		}
	}
}
