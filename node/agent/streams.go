package agent

import (
	"bytes"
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
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// maxStreams limits the open streams on this node, including those of local users.
const maxStreams = streamproto.MaxNodeStreams

// Streams provides container logs and exec. podman.Engine implements it.
type Streams interface {
	Logs(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
	Exec(ctx context.Context, id string, o podman.ExecOptions) (int, error)
}

// OpenStream opens a stream for a local user, as if a master had requested it. The stream stays open until the returned
// wire is closed.
func (a *Agent) OpenStream(ctx context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error) {
	if node != a.opts.Identity.ID {
		return nil, fmt.Errorf("open a stream to node %s: %w: this node can only open streams to its own containers",
			node, topology.ErrInvalid)
	}
	mine, theirs := stream.Pipe()
	go a.serve(context.WithoutCancel(ctx), mine, r) // exits when the wire is closed
	return theirs, nil
}

// openStream opens a stream that the master requested. The stream ends with the session.
func (s *session) openStream(ctx context.Context, o streamproto.Open) {
	w, err := s.wireFor(ctx, o)
	if err != nil {
		s.a.opts.Logger.Warn("cannot open stream", "master", s.master, "error", err)
		return
	}
	s.a.serve(ctx, w, o.Request)
}

// wireFor connects a stream to the master. Those of the features carry whole volumes, so they stay in memory if the master
// is in this process. TLS and gRPC would take a third of a backup's CPU time.
func (s *session) wireFor(ctx context.Context, o streamproto.Open) (streamproto.Wire, error) {
	ownMaster := s.a.opts.Only && s.a.opts.HandOver != nil
	if !ownMaster || o.Request.Feature == nil {
		return s.link.Stream(ctx, s.a.opts.Identity.ID, o.ID)
	}
	mine, theirs := stream.Pipe()
	if !s.a.opts.HandOver(o.ID, theirs) {
		return nil, errors.New("the master no longer waits for it")
	}
	return mine, nil
}

// serve handles a stream request and closes the stream.
func (a *Agent) serve(ctx context.Context, w streamproto.Wire, r streamproto.StreamRequest) {
	c := stream.NewConn(w)
	defer func() { _ = c.Close() }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	var watching sync.WaitGroup
	end := streamproto.StreamEnd{
		Fault:   streamproto.FaultTooMany,
		Message: fmt.Sprintf("too many open streams on this node: the limit is %d", maxStreams),
	}
	select {
	case a.streaming <- struct{}{}:
		watching.Go(func() {
			select {
			case <-c.Done():
				cancel()
			case <-ctx.Done():
			}
		})
		end = a.answer(ctx, c, r)
		<-a.streaming
	default:
	}
	// If the session has ended, the reader should see that, not the resulting command error.
	if ctx.Err() == nil && c.End(end) == nil {
		select { // wait for the sent data to arrive
		case <-c.Done():
		case <-time.After(stream.EndTimeout):
		case <-ctx.Done():
		}
	}
	cancel()
	watching.Wait()
}

// answer executes a stream request and returns its outcome.
func (a *Agent) answer(ctx context.Context, c *stream.Conn, r streamproto.StreamRequest) streamproto.StreamEnd {
	var code int
	err := r.Validate()
	switch {
	case err != nil:
	case r.Feature != nil && a.opts.Features == nil:
		err = topology.Invalidf("this node has no features")
	case r.Feature != nil:
		return a.opts.Features.Serve(ctx, c, *r.Feature)
	case r.Free != "":
		if err := a.opts.Node.CheckAddress(ctx, r.Free); err != nil {
			return streamproto.StreamEnd{Fault: streamproto.FaultConflict, Message: err.Error()}
		}
	case r.Scrape != nil:
		err = a.scrape(ctx, c.Writer(streamproto.PieceStdout), *r.Scrape)
	case r.Logs != nil:
		err = a.logs(ctx, c, *r.Logs)
	default:
		code, err = a.exec(ctx, c, *r.Exec)
	}
	if err != nil {
		return streamproto.StreamEnd{Fault: faultOf(err), Message: err.Error()}
	}
	return streamproto.StreamEnd{ExitCode: code}
}

func faultOf(err error) streamproto.Fault {
	switch {
	case errors.Is(err, topology.ErrInvalid), errors.Is(err, podman.ErrBadSpec):
		return streamproto.FaultInvalid
	case errors.Is(err, podman.ErrNotFound), errors.Is(err, podman.ErrNoCommand):
		return streamproto.FaultNotFound
	case errors.Is(err, podman.ErrConflict):
		return streamproto.FaultConflict
	case errors.Is(err, podman.ErrDown), errors.Is(err, context.Canceled):
		return streamproto.FaultUnavailable
	}
	return streamproto.FaultFailed
}

// logs sends a container's log as newline-delimited JSON.
func (a *Agent) logs(ctx context.Context, c *stream.Conn, r streamproto.LogRequest) error {
	o := podman.LogOptions{Follow: r.Follow, Tail: max(0, r.Tail), Since: r.Since, Until: r.Until}
	if r.Tail == 0 { // to Podman, 0 means all lines
		if !r.Follow {
			return nil
		}
		if now := time.Now(); o.Since.Before(now) {
			o.Since = now
		}
	}
	out := newBatch(func(b []byte) error { return c.Write(streamproto.PieceStdout, b) })
	err := a.opts.Streams.Logs(ctx, r.Container, o, func(l podman.LogLine) error {
		if end := streamproto.MaxLogText; len(l.Text) > end {
			for end > streamproto.MaxLogText-utf8.UTFMax && !utf8.RuneStart(l.Text[end]) { // do not split a rune
				end--
			}
			l.Text = l.Text[:end] + "…"
		}
		valid := strings.ToValidUTF8(l.Text, "\uFFFD")
		b, err := json.Marshal(streamproto.LogLine{Time: l.Time, Stream: string(l.Stream), Text: valid})
		if err != nil {
			return err
		}
		return out.write(append(b, '\n'))
	})
	if errors.Is(err, podman.ErrNoLogs) {
		err = errors.New("the container's log driver does not store logs: " +
			"remove `logging.driver` from the service and deploy again")
	}
	return errors.Join(err, out.close())
}

// exec runs a command in a container, connected to the stream.
func (a *Agent) exec(ctx context.Context, c *stream.Conn, r streamproto.ExecRequest) (int, error) {
	in, typed := io.Pipe()
	sizes := make(chan podman.Size, 1)
	go func() { // exits when the stream ends
		for {
			p, err := c.Next()
			if err != nil {
				_ = typed.CloseWithError(io.ErrUnexpectedEOF)
				return
			}
			switch p.Kind {
			case streamproto.PieceStdin:
				_, _ = typed.Write(p.Data) // the command may have stopped reading
			case streamproto.PieceClosed:
				_ = typed.Close()
			case streamproto.PieceResize:
				select {
				case <-sizes: // keep only the latest size
				default:
				}
				sizes <- podman.Size{Columns: p.Cols, Rows: p.Rows}
			}
		}
	}()
	defer func() { _ = in.Close() }()
	defer context.AfterFunc(ctx, func() { _ = in.CloseWithError(context.Canceled) })()
	o := podman.ExecOptions{
		Command: r.Command, Env: r.Variables(), User: r.User, WorkDir: r.WorkDir, TTY: r.TTY,
		Stdout: c.Writer(streamproto.PieceStdout), Stderr: c.Writer(streamproto.PieceStderr),
		Size: podman.Size{Columns: r.Cols, Rows: r.Rows}, Resize: sizes,
	}
	if r.Stdin {
		o.Stdin = in
	}
	if r.OneOff {
		return a.work.RunOnce(ctx, r, func(ctx context.Context, id string, start func() error) (int, error) {
			return a.opts.Attach(ctx, id, o, start)
		})
	}
	o.Stderr = &startFailure{Writer: o.Stderr}
	a.work.AwaitResume(ctx, r.Container)
	return a.opts.Streams.Exec(ctx, r.Container, o)
}

// startFailure drops the error about its own socket that Podman adds to the reason why it cannot start a command.
type startFailure struct {
	io.Writer
	// reported means that the previous write was such a reason.
	reported bool
}

func (s *startFailure) Write(p []byte) (int, error) {
	if s.reported && bytes.HasPrefix(p, []byte("Error: read unixpacket ")) {
		return len(p), nil
	}
	s.reported = bytes.HasPrefix(p, []byte("Error: ")) && bytes.Contains(p, []byte("OCI "))
	return s.Writer.Write(p)
}

// batch coalesces writes while a send is in progress. Many short lines then need few messages, and a single line is
// sent without delay.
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
	go b.run() // exits on close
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
		b.err = err
		if err != nil {
			b.moved.Broadcast()
			return
		}
	}
}

// write appends line to the buffer, blocking while the buffer is full.
func (b *batch) write(line []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.buf) > 0 && len(b.buf)+len(line) > streamproto.MaxPiece && b.err == nil {
		b.moved.Wait()
	}
	if b.err != nil {
		return b.err
	}
	b.buf = append(b.buf, line...)
	b.moved.Broadcast()
	return nil
}

// close flushes the buffer.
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
