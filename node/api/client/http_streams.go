package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/tmaxmax/go-sse"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Logs calls deliver for each log line of a container. The node and container are given by ID or name. It returns at
// the end of the log unless r.Follow is set. An error from deliver is returned unchanged. partly is true if the server
// is a sub, which knows only its own containers.
func (c *HTTP) Logs(
	ctx context.Context,
	node string,
	r streamproto.LogRequest,
	deliver func(streamproto.LogLine) error,
) (partly bool, err error) {
	path := "/api/v1/nodes/" + url.PathEscape(node) + "/containers/" + url.PathEscape(r.Container) + "/logs"
	return c.logs(ctx, path, url.Values{}, r, deliver)
}

// AppLogs is like Logs for all containers of an app or of one of its services, ordered by time.
func (c *HTTP) AppLogs(
	ctx context.Context,
	app, service string,
	r streamproto.LogRequest,
	deliver func(streamproto.LogLine) error,
) (partly bool, err error) {
	q := url.Values{"app": {app}}
	if service != "" {
		q.Set("service", service)
	}
	return c.logs(ctx, "/api/v1/logs", q, r, deliver)
}

func (c *HTTP) logs(
	ctx context.Context,
	path string,
	q url.Values,
	r streamproto.LogRequest,
	deliver func(streamproto.LogLine) error,
) (partly bool, err error) {
	q.Set("tail", strconv.Itoa(r.Tail))
	if r.Follow {
		q.Set("follow", "1")
	}
	for name, at := range map[string]time.Time{"since": r.Since, "until": r.Until} {
		if !at.IsZero() {
			q.Set(name, at.UTC().Format(time.RFC3339Nano))
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	res, err := c.send(ctx, http.MethodGet, path+"?"+q.Encode(), http.Header{"Accept": {"application/x-ndjson"}})
	if err != nil {
		return false, err
	}
	defer res.Body.Close()
	partly = readAsOf(res) != nil
	silent := &api.Error{
		Kind:    api.KindUnavailable,
		Message: fmt.Sprintf("read logs from %s: no data received for %s", c.name, c.opts.Silence),
	}
	timer := time.AfterFunc(c.opts.Silence, func() { cancel(silent) })
	defer timer.Stop()
	in := bufio.NewReader(&alive{r: res.Body, timer: timer, silence: c.opts.Silence})
	for {
		line, err := in.ReadBytes('\n')
		switch {
		case errors.Is(err, io.EOF):
			return partly, nil
		case errors.Is(context.Cause(ctx), silent):
			return partly, silent
		case broken(err) && ctx.Err() == nil:
			return partly, &api.Error{
				Kind:    api.KindUnavailable,
				Err:     err,
				Message: fmt.Sprintf("read logs from %s: connection lost: %v", c.name, err),
				Hint:    "the connection also closes if the output is not read for about 20s; use --since to resume",
			}
		case err != nil:
			return partly, c.explain(ctx, err)
		}
		if len(bytes.TrimSpace(line)) == 0 {
			continue // keepalive
		}
		var l streamproto.LogLine
		if err := json.Unmarshal(line, &l); err != nil {
			return partly, c.notPiccolo(fmt.Errorf("cannot decode a log line: %w", err))
		}
		timer.Stop() // time spent in the callback does not count as idle
		if err := deliver(l); err != nil {
			return partly, err
		}
		timer.Reset(c.opts.Silence)
	}
}

// Terminal holds the standard streams of a command in a container.
type Terminal struct {
	// Stdin is read if ExecRequest.Stdin is set. It may be read once more after Exec returns.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Resize delivers terminal size changes as rows and columns. It may be nil.
	Resize <-chan [2]uint16
}

// Exec runs a command in a container and returns its exit code after all output is written. The node and container are
// given by ID or name.
func (c *HTTP) Exec(ctx context.Context, node string, r streamproto.ExecRequest, t Terminal) (exitCode int, err error) {
	doing := fmt.Sprintf("run %.80q in %s on %s", append(r.Command, "")[0], r.Container, node)
	conn, err := c.openExec(ctx, node, r)
	if err != nil {
		return 0, err
	}
	s := stream.NewConn(conn)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer func() { _ = s.Close() }() // all output has been read
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if r.Stdin && t.Stdin != nil {
		go func() { // exits after its next read
			in := &stdin{r: t.Stdin}
			_, err := io.Copy(s.Writer(streamproto.PieceStdin), in)
			switch {
			case in.err != nil:
				// Cancel instead of closing stdin, or the command would treat partial input as complete.
				cancel(api.Invalidf("%s: read standard input: %w", doing, in.err).
					WithHint("omit -i if the command does not read input"))
			case err == nil:
				_ = s.CloseStdin()
			}
		}()
	}
	if t.Resize != nil {
		go func() {
			for {
				select {
				case size := <-t.Resize:
					_ = s.Resize(size[0], size[1])
				case <-ctx.Done():
					return
				}
			}
		}()
	}
	return c.output(ctx, s, doing, t)
}

// stdin records read errors, to distinguish them from connection errors.
type stdin struct {
	r   io.Reader
	err error
}

func (s *stdin) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}

// output copies the command's output until it exits.
func (c *HTTP) output(ctx context.Context, s *stream.Conn, doing string, t Terminal) (exitCode int, err error) {
	for {
		p, err := s.Next()
		var own *api.Error
		switch {
		case errors.As(context.Cause(ctx), &own):
			return 0, own
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case err != nil:
			return 0, &api.Error{
				Kind:    api.KindUnavailable,
				Message: doing + ": the connection to " + c.name + " was lost",
				Err:     err,
			}
		}
		switch p.Kind {
		case streamproto.PieceStdout:
			_, err = t.Stdout.Write(p.Data)
		case streamproto.PieceStderr:
			_, err = t.Stderr.Write(p.Data)
		case streamproto.PieceEnd:
			return p.End.ExitCode, api.FromStreamEnd(doing, p.End)
		}
		if err != nil {
			return 0, err
		}
	}
}

// lossTimeout is how long input or keepalive probes may stay unacknowledged before an exec connection is considered
// lost.
const lossTimeout = 20 * time.Second

// detectLoss makes the kernel close the connection if the master loses power or its link. A command that does not read
// its input does not trigger this, because the master accepts all data that the stream's window allows.
func detectLoss(conn net.Conn) error {
	tcp := tcpOf(conn)
	if tcp == nil {
		return nil // local socket
	}
	keepAlive := net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3}
	if err := tcp.SetKeepAliveConfig(keepAlive); err != nil {
		return err
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	return stream.SetUserTimeout(raw, lossTimeout)
}

// tcpOf returns the TCP connection beneath a TLS connection, or nil if there is none.
func tcpOf(conn net.Conn) (tcp *net.TCPConn) {
	if secure, ok := conn.(*tls.Conn); ok {
		tcp, _ = secure.NetConn().(*net.TCPConn)
	}
	return tcp
}

// openExec opens a dedicated connection for the command. After the upgrade, canceling ctx no longer closes it.
func (c *HTTP) openExec(ctx context.Context, node string, r streamproto.ExecRequest) (streamproto.Wire, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, api.Invalidf("encode the request: %w", err)
	}
	path, _ := api.RunInContainer.Spec().Encode(api.Command{Node: node, Container: r.Container})
	var conn *upgradedConn
	err = c.repeat(ctx, false, func() (err error) {
		conn, _, err = c.upgrade(ctx, http.MethodPost, path, stream.Protocol, body)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := detectLoss(conn.Conn); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("set up the connection to %s: %w", c.name, err)
	}
	return stream.Frames(conn, conn), nil
}

// upgradedConn is a connection after a protocol upgrade, including data that the HTTP transport has buffered.
type upgradedConn struct {
	net.Conn
	both io.ReadWriteCloser
}

func (c *upgradedConn) Read(b []byte) (int, error)  { return c.both.Read(b) }
func (c *upgradedConn) Write(b []byte) (int, error) { return c.both.Write(b) }
func (c *upgradedConn) Close() error                { return c.both.Close() }

// upgrade switches a connection to protocol and returns it with the response headers.
func (c *HTTP) upgrade(
	ctx context.Context,
	method, path, protocol string,
	body []byte,
) (*upgradedConn, http.Header, error) {
	var conn net.Conn
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn },
	})
	res, err := c.sendOnce(traced, method, path, body, http.Header{"Connection": {"Upgrade"}, "Upgrade": {protocol}})
	if err != nil {
		return nil, nil, err
	}
	if res.StatusCode != http.StatusSwitchingProtocols {
		_ = res.Body.Close()
		return nil, nil, c.notPiccolo(fmt.Errorf("unexpected status %s for a connection upgrade", res.Status))
	}
	both, ok := res.Body.(io.ReadWriteCloser)
	if !ok {
		_ = res.Body.Close()
		return nil, nil, c.notPiccolo(errors.New("the upgraded connection is not writable"))
	}
	return &upgradedConn{conn, both}, res.Header, nil
}

// maxChange is the maximum size of a watch event, in bytes.
const maxChange = 4 << 20

// Watch calls on for every change of the given kinds, in order. No kinds means all kinds. It resumes after lastID, or
// starts with a snapshot if lastID is empty. It runs until ctx is canceled or on returns an error, which is returned
// unchanged.
//
// Watch resumes a lost stream automatically, and delivers a reset if it cannot continue from the same position. It
// returns an *api.Error only if the first attempt fails or the server rejects the request for a reason other than being
// busy.
func (c *HTTP) Watch(ctx context.Context, kinds []string, lastID string, on func(feed.Change) error) error {
	w := &watch{
		c:      c,
		path:   "/api/v1/watch?" + url.Values{"kinds": {strings.Join(kinds, ",")}}.Encode(),
		lastID: lastID,
		on:     on,
	}
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     100 * time.Millisecond,
		Multiplier:          2,
		RandomizationFactor: 0.3,
		MaxInterval:         5 * time.Second,
	}
	wait.Reset()
	for {
		received, err := w.once(ctx)
		w.began = w.began || received
		var own *callerError
		switch {
		case errors.As(err, &own):
			return own.err
		case ctx.Err() != nil:
			return ctx.Err()
		case !w.began || !transient(err):
			return err
		}
		if received {
			wait.Reset()
		}
		select {
		case <-time.After(wait.NextBackOff()):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// transient reports whether a retry may succeed after err.
func transient(err error) bool {
	var e *api.Error
	return !errors.As(err, &e) || e.Kind == api.KindUnavailable || e.Kind == api.KindTooMany
}

// callerError wraps an error from the caller's callback.
type callerError struct{ err error }

func (e *callerError) Error() string { return e.err.Error() }

// watch is the state of a Watch call across reconnects.
type watch struct {
	c      *HTTP
	path   string
	lastID string
	on     func(feed.Change) error
	// began is true once any event has been received.
	began bool
}

// once reads one stream to its end and reports whether it received any event.
func (w *watch) once(ctx context.Context) (received bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The timer also cancels a connection attempt that hangs.
	silent := &api.Error{
		Kind:    api.KindUnavailable,
		Message: fmt.Sprintf("watch %s: no data received for %s", w.c.name, w.c.opts.Silence),
	}
	timer := time.AfterFunc(w.c.opts.Silence, func() { cancel(silent) })
	defer timer.Stop()
	head := http.Header{"Accept": {"text/event-stream"}}
	if w.lastID != "" {
		head.Set("Last-Event-ID", w.lastID)
	}
	res, err := w.c.send(ctx, http.MethodGet, w.path, head)
	if err != nil {
		return false, w.cause(ctx, err)
	}
	defer res.Body.Close()
	body := &alive{r: res.Body, timer: timer, silence: w.c.opts.Silence}
	for event, err := range sse.Read(body, &sse.ReadConfig{MaxEventSize: maxChange}) {
		if err != nil {
			return received, w.cause(ctx, w.c.explain(ctx, err))
		}
		change, ok := parseChange(event)
		if !ok {
			break // truncated event
		}
		received = true
		if change.Type == feed.TypeCut {
			return received, &api.Error{
				Kind:    api.KindUnavailable,
				Message: fmt.Sprintf("watch %s: the server ended the stream: %s", w.c.name, change.Reason),
			}
		}
		// Time spent in the callback does not count as idle.
		timer.Stop()
		if err := w.on(change); err != nil {
			return received, &callerError{err}
		}
		timer.Reset(w.c.opts.Silence)
		w.lastID = change.ID
	}
	return received, w.cause(ctx, w.c.explain(ctx, io.ErrUnexpectedEOF))
}

// cause returns the idle timeout error if that canceled ctx, and err otherwise.
func (w *watch) cause(ctx context.Context, err error) error {
	if own, ok := errors.AsType[*api.Error](context.Cause(ctx)); ok {
		return own
	}
	return err
}

// parseChange decodes an event. The change's ID is the stream's last event ID, which is used to resume.
func parseChange(event sse.Event) (feed.Change, bool) {
	var change feed.Change
	if err := json.Unmarshal([]byte(event.Data), &change); err != nil || change.Type == "" {
		return feed.Change{}, false
	}
	change.ID = event.LastEventID
	return change, true
}

// alive resets a timer on every successful read, including keepalives.
type alive struct {
	r       io.Reader
	timer   *time.Timer
	silence time.Duration
}

func (a *alive) Read(b []byte) (int, error) {
	n, err := a.r.Read(b)
	if n > 0 {
		a.timer.Reset(a.silence)
	}
	return n, err
}
