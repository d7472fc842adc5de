package stream

import (
	"errors"
	"io"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

// Conn is one end of a stream. One goroutine may call Next; the other methods
// may be called by many.
type Conn struct {
	wire workload.Wire
	in   *inbox
	// owed was taken and not yet told; last is what the piece costs that Next
	// returned last.
	owed, last int

	sending sync.Mutex

	mu      sync.Mutex
	credits int
	changed chan struct{} // closed and recreated with every credit
}

// NewConn makes an end of a stream. Close must follow.
func NewConn(w workload.Wire) *Conn {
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

// Next returns the next piece that is no credit. What it returned before counts
// as taken. It fails when the stream has ended: with io.EOF after a PieceEnd, or
// where the other end closed it.
func (c *Conn) Next() (workload.Piece, error) {
	c.owed += c.last
	if c.last = 0; c.owed >= Window/4 {
		c.in.allow(uint32(c.owed))
		if err := c.send(workload.Piece{Kind: workload.PieceCredit, Credit: uint32(c.owed)}); err != nil {
			return workload.Piece{}, c.reason(err)
		}
		c.owed = 0
	}
	p, err := c.in.receive()
	c.last = cost(p)
	return p, err
}

// reason is why the stream ended, rather than what followed from it.
func (c *Conn) reason(err error) error {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	if c.in.err != nil {
		return c.in.err
	}
	return err
}

// Done is closed when the other end sends nothing more.
func (c *Conn) Done() <-chan struct{} { return c.in.ended }

func (c *Conn) send(p workload.Piece) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	return c.wire.Send(p)
}

// put sends a piece when the other end has room for it.
func (c *Conn) put(p workload.Piece) error {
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

// Write sends data of a kind, in pieces. It waits while the other end does not
// take it.
func (c *Conn) Write(kind workload.PieceKind, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), workload.MaxPiece)
		if err := c.put(workload.Piece{Kind: kind, Data: data[:n]}); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// Writer writes data of a kind.
func (c *Conn) Writer(kind workload.PieceKind) io.Writer { return writer{c, kind} }

type writer struct {
	c    *Conn
	kind workload.PieceKind
}

func (w writer) Write(b []byte) (int, error) {
	// Whoever writes may use b again, and a wire may keep what it sends.
	if err := w.c.Write(w.kind, append([]byte(nil), b...)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// CloseStdin says that no more stdin comes.
func (c *Conn) CloseStdin() error { return c.put(workload.Piece{Kind: workload.PieceClosed}) }

// Resize tells the size of the terminal.
func (c *Conn) Resize(rows, cols uint16) error {
	return c.put(workload.Piece{Kind: workload.PieceResize, Rows: rows, Cols: cols})
}

// End sends the last piece.
func (c *Conn) End(e workload.StreamEnd) error {
	return c.send(workload.Piece{Kind: workload.PieceEnd, End: e})
}

// Close ends the stream for both ends.
func (c *Conn) Close() error { return c.wire.Close() }

const (
	// Window is what one end may send before the other end has taken any of it,
	// in the units of cost.
	Window = 128 << 10
	// pieceCost is what a piece costs beside its data, so that many small ones
	// are bounded too.
	pieceCost = 64
	// EndTimeout bounds how long whoever asked may take to close a stream after
	// its last piece.
	EndTimeout = 5 * time.Second
)

// ErrOverrun ends a stream whose other end has sent more than it was let.
var ErrOverrun = errors.New("the other end of the stream sends more than it may")

// cost of a piece in the window; 0 where it needs no room.
func cost(p workload.Piece) int {
	switch p.Kind {
	case workload.PieceCredit, workload.PieceEnd:
		return 0
	}
	return len(p.Data) + pieceCost
}

// inbox takes every piece from a wire as soon as it comes.
type inbox struct {
	wire workload.Wire
	// credit is told of the other end's credits; where it is nil they are
	// received like other pieces.
	credit func(uint32)
	wake   chan struct{} // capacity 1
	ended  chan struct{}

	mu    sync.Mutex
	queue []workload.Piece
	room  int
	err   error
}

func newInbox(w workload.Wire, credit func(uint32)) *inbox {
	b := &inbox{wire: w, credit: credit, wake: make(chan struct{}, 1), ended: make(chan struct{}), room: Window}
	go b.run() // ends with the wire
	return b
}

func (b *inbox) run() {
	defer close(b.ended)
	for {
		p, err := b.wire.Receive()
		if err == nil && p.Kind == workload.PieceCredit && b.credit != nil {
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
				_ = b.wire.Close() // the reader is told
			}
			return
		}
		wake.Up(b.wake)
	}
}

// put returns io.EOF after the last piece.
func (b *inbox) put(p workload.Piece) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.room -= cost(p); b.room < 0 || len(p.Data) > workload.MaxPiece {
		return ErrOverrun
	}
	if n := len(b.queue); n > 0 && p.Kind == workload.PieceCredit && b.queue[n-1].Kind == p.Kind {
		b.queue[n-1].Credit += p.Credit
		return nil
	}
	b.queue = append(b.queue, p)
	if p.Kind == workload.PieceEnd {
		return io.EOF
	}
	return nil
}

// allow lets the other end send n more.
func (b *inbox) allow(n uint32) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.room = min(b.room+int(n), Window)
}

// receive returns the next piece, and the wire's error after the last one.
func (b *inbox) receive() (workload.Piece, error) {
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
			return workload.Piece{}, err
		}
		<-b.wake
	}
}

// Bounded passes the pieces of a wire on, for whoever is no end of the stream:
// what comes is always taken, and what is more than the other side has let come
// ends the stream. Close must follow.
func Bounded(w workload.Wire) workload.Wire { return &bounded{newInbox(w, nil)} }

type bounded struct{ in *inbox }

func (b *bounded) Send(p workload.Piece) error {
	if p.Kind == workload.PieceCredit {
		b.in.allow(p.Credit)
	}
	return b.in.wire.Send(p)
}

func (b *bounded) Receive() (workload.Piece, error) { return b.in.receive() }

func (b *bounded) Close() error { return b.in.wire.Close() }

// Relay passes pieces on between a node and whoever asked until the node has
// sent its last one or either side ends. It closes both. Where the node's side
// ends without a last piece, whoever asked is sent fault's, if there is one.
func Relay(node, asker workload.Wire, fault func(error) workload.StreamEnd) error {
	n := Bounded(node)
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		_, _ = pass(asker, n) // the other direction tells why it ended
		_ = n.Close()
		for { // who closes with something unread may undo what it has sent
			if _, err := asker.Receive(); err != nil {
				return
			}
		}
	}()
	from, to := pass(n, asker)
	if from != nil && fault != nil {
		_ = asker.Send(workload.Piece{Kind: workload.PieceEnd, End: fault(from)}) // it may be gone itself
	}
	_ = n.Close()
	if to == nil {
		timer := time.NewTimer(EndTimeout)
		defer timer.Stop()
		select { // what was sent is to arrive
		case <-asked:
		case <-timer.C:
		}
	}
	_ = asker.Close() // it only ends what is over
	<-asked
	if from == nil {
		return to
	}
	return from
}

// pass returns what ended it, on either side; nothing after the last piece.
func pass(from, to workload.Wire) (fromErr, toErr error) {
	for {
		p, err := from.Receive()
		if err != nil {
			return err, nil
		}
		if err := to.Send(p); err != nil {
			return nil, err
		}
		if p.Kind == workload.PieceEnd {
			return nil, nil
		}
	}
}
