package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// maxStreams bounds the streams of this board, those of its own operator
// included.
const maxStreams = workload.MaxNodeStreams

// Streams reach into the board's containers, as podman.Engine does.
type Streams interface {
	Logs(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
	Exec(ctx context.Context, id string, o podman.ExecOptions) (int, error)
}

// OpenStream serves this machine's own operator, like a master that asks for a
// stream. It lives until the wire is closed.
func (a *Agent) OpenStream(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error) {
	if node != a.opts.Identity.ID {
		return nil, fmt.Errorf("open a stream to node %s: %w: this node reaches only itself", node, topology.ErrInvalid)
	}
	mine, theirs := stream.Pipe()
	go a.serve(context.WithoutCancel(ctx), mine, r) // ends with the wire
	return theirs, nil
}

// openStream dials the stream that the master asked for. It ends with the
// session.
func (s *session) openStream(ctx context.Context, o workload.Open) {
	w, err := s.link.Stream(ctx, s.a.opts.Identity.ID, o.ID)
	if err != nil {
		s.a.opts.Logger.Warn("a stream was not opened", "master", s.master, "error", err)
		return
	}
	s.a.serve(ctx, w, o.Request)
}

// serve does what a stream asks for and closes it.
func (a *Agent) serve(ctx context.Context, w workload.Wire, r workload.StreamRequest) {
	c := stream.NewConn(w)
	defer func() { _ = c.Close() }() // it is over either way
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	gone := make(chan struct{})
	end := workload.StreamEnd{Fault: workload.FaultTooMany, Message: fmt.Sprintf("%d streams of this node are open already", maxStreams)}
	select {
	case a.streaming <- struct{}{}:
		go func() { // ends with the stream
			defer close(gone)
			select {
			case <-c.Done():
				cancel()
			case <-ctx.Done():
			}
		}()
		end = a.answer(ctx, c, r)
		<-a.streaming
	default:
		close(gone)
	}
	// Once the session has ended the reader is to hear that, and not what it did to the command.
	if ctx.Err() == nil && c.End(end) == nil {
		select { // what was sent is to arrive
		case <-c.Done():
		case <-time.After(stream.EndTimeout):
		case <-ctx.Done():
		}
	}
	cancel()
	<-gone
}

// answer does what is asked for, and says how that ended.
func (a *Agent) answer(ctx context.Context, c *stream.Conn, r workload.StreamRequest) workload.StreamEnd {
	var code int
	err := r.Validate()
	switch {
	case r.Free != "" && err == nil:
		if err := a.opts.Node.CheckAddress(ctx, r.Free); err != nil {
			return workload.StreamEnd{Fault: workload.FaultConflict, Message: err.Error()}
		}
		return workload.StreamEnd{}
	case err != nil:
	case r.Scrape != nil:
		err = a.scrape(ctx, c.Writer(workload.PieceStdout), *r.Scrape)
	case r.Logs != nil:
		err = a.logs(ctx, c, *r.Logs)
	default:
		code, err = a.exec(ctx, c, *r.Exec)
	}
	if err != nil {
		return workload.StreamEnd{Fault: faultOf(err), Message: err.Error()}
	}
	return workload.StreamEnd{ExitCode: code}
}

func faultOf(err error) workload.Fault {
	switch {
	case errors.Is(err, topology.ErrInvalid), errors.Is(err, podman.ErrBadSpec):
		return workload.FaultInvalid
	case errors.Is(err, podman.ErrNotFound), errors.Is(err, podman.ErrNoCommand):
		return workload.FaultNotFound
	case errors.Is(err, podman.ErrConflict):
		return workload.FaultConflict
	case errors.Is(err, podman.ErrDown), errors.Is(err, context.Canceled):
		return workload.FaultUnavailable
	}
	return workload.FaultFailed
}

// logs sends the lines of a container as JSON, one a line.
func (a *Agent) logs(ctx context.Context, c *stream.Conn, r workload.LogRequest) error {
	o := podman.LogOptions{Follow: r.Follow, Tail: max(0, r.Tail), Since: r.Since, Until: r.Until}
	if r.Tail == 0 { // for Podman that is all
		if !r.Follow {
			return nil
		}
		if now := time.Now(); o.Since.Before(now) {
			o.Since = now
		}
	}
	out := newBatch(func(b []byte) error { return c.Write(workload.PieceStdout, b) })
	err := a.opts.Streams.Logs(ctx, r.Container, o, func(l podman.LogLine) error {
		if end := workload.MaxLogText; len(l.Text) > end {
			for end > workload.MaxLogText-utf8.UTFMax && !utf8.RuneStart(l.Text[end]) { // not within a letter
				end--
			}
			l.Text = l.Text[:end] + "…"
		}
		b, err := json.Marshal(workload.LogLine{Time: l.Time, Stream: string(l.Stream), Text: strings.ToValidUTF8(l.Text, "\uFFFD")})
		if err != nil {
			return err
		}
		return out.write(append(b, '\n'))
	})
	if errors.Is(err, podman.ErrNoLogs) {
		err = errors.New("the container's log driver keeps no logs: take `logging.driver` out of its service, and deploy again")
	}
	return errors.Join(err, out.close())
}

// exec connects a command with the stream.
func (a *Agent) exec(ctx context.Context, c *stream.Conn, r workload.ExecRequest) (int, error) {
	in, typed := io.Pipe()
	sizes := make(chan podman.Size, 1)
	go func() { // ends with the stream
		for {
			p, err := c.Next()
			if err != nil {
				_ = typed.CloseWithError(io.ErrUnexpectedEOF)
				return
			}
			switch p.Kind {
			case workload.PieceStdin:
				_, _ = typed.Write(p.Data) // a command that reads no more is its own matter
			case workload.PieceClosed:
				_ = typed.Close()
			case workload.PieceResize:
				select {
				case <-sizes: // only the newest counts
				default:
				}
				sizes <- podman.Size{Columns: p.Cols, Rows: p.Rows}
			}
		}
	}()
	defer func() { _ = in.Close() }()
	defer context.AfterFunc(ctx, func() { _ = in.CloseWithError(context.Canceled) })()
	o := podman.ExecOptions{
		Command: r.Command, Env: map[string]string{}, User: r.User, WorkDir: r.WorkDir, TTY: r.TTY,
		Stdout: c.Writer(workload.PieceStdout), Stderr: c.Writer(workload.PieceStderr),
		Size: podman.Size{Columns: r.Cols, Rows: r.Rows}, Resize: sizes,
	}
	for _, v := range r.Env {
		name, value, _ := strings.Cut(v, "=")
		o.Env[name] = value
	}
	if r.Stdin {
		o.Stdin = in
	}
	return a.opts.Streams.Exec(ctx, r.Container, o)
}

// batch gathers what is written while a send is under way, so that many short
// lines cost few messages and a single one waits for nothing.
type batch struct {
	send func([]byte) error
	done chan struct{}

	mu     sync.Mutex
	moved  *sync.Cond
	buf    []byte
	closed bool
	err    error
}

func newBatch(send func([]byte) error) *batch {
	b := &batch{send: send, done: make(chan struct{})}
	b.moved = sync.NewCond(&b.mu)
	go b.run() // ends with close
	return b
}

func (b *batch) run() {
	defer close(b.done)
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		for len(b.buf) == 0 && !b.closed {
			b.moved.Wait()
		}
		if len(b.buf) == 0 || b.err != nil {
			return
		}
		out := b.buf
		b.buf = nil
		b.moved.Broadcast()
		b.mu.Unlock()
		err := b.send(out)
		b.mu.Lock()
		if b.err = err; err != nil {
			b.moved.Broadcast()
			return
		}
	}
}

// write waits while a piece is full.
func (b *batch) write(line []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.buf) > 0 && len(b.buf)+len(line) > workload.MaxPiece && b.err == nil {
		b.moved.Wait()
	}
	if b.err != nil {
		return b.err
	}
	b.buf = append(b.buf, line...)
	b.moved.Broadcast()
	return nil
}

// close sends what is left.
func (b *batch) close() error {
	b.mu.Lock()
	b.closed = true
	b.moved.Broadcast()
	b.mu.Unlock()
	<-b.done
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}
