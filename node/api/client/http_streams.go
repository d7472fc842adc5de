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

	"github.com/cenkalti/backoff/v5"
	"github.com/tmaxmax/go-sse"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
)

// Logs calls deliver for each line of one container of a node, both by id or
// name, until there is none any more, and for ever with Follow. It returns the
// error of deliver as it is. partly: the server is a sub, which knows only its
// own containers.
func (c *HTTP) Logs(ctx context.Context, node string, r workload.LogRequest, deliver func(workload.LogLine) error) (partly bool, err error) {
	return c.logs(ctx, nodePath(node)+"/containers/"+url.PathEscape(r.Container)+"/logs", url.Values{}, r, deliver)
}

// AppLogs is Logs for the containers of an app, or of one service of it, in the
// order of their times.
func (c *HTTP) AppLogs(ctx context.Context, app, service string, r workload.LogRequest, deliver func(workload.LogLine) error) (partly bool, err error) {
	q := url.Values{"app": {app}}
	if service != "" {
		q.Set("service", service)
	}
	return c.logs(ctx, "/api/v1/logs", q, r, deliver)
}

func (c *HTTP) logs(ctx context.Context, path string, q url.Values, r workload.LogRequest, deliver func(workload.LogLine) error) (partly bool, err error) {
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
	res, _, err := c.send(ctx, http.MethodGet, path+"?"+q.Encode(), nil, http.Header{"Accept": {"application/x-ndjson"}})
	if err != nil {
		return false, err
	}
	defer res.Body.Close()
	partly = readAsOf(res) != nil
	silent := &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("read logs from %s: nothing was heard for %s", c.name, c.opts.Silence)}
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
			return partly, &api.Error{Kind: api.KindUnavailable, Err: err, Message: fmt.Sprintf("read logs from %s: the connection broke off: %v", c.name, err),
				Hint: "it is also ended where nothing takes the lines for about 20 s; --since goes on from a time"}
		case err != nil:
			return partly, c.explain(ctx, err)
		}
		if len(bytes.TrimSpace(line)) == 0 {
			continue // a sign of life
		}
		var l workload.LogLine
		if err := json.Unmarshal(line, &l); err != nil {
			return partly, c.notPiccolo(fmt.Errorf("a log line of it cannot be read: %w", err))
		}
		timer.Stop() // the caller's own time is not the server's silence
		if err := deliver(l); err != nil {
			return partly, err
		}
		timer.Reset(c.opts.Silence)
	}
}

// Terminal is what a command in a container is connected to.
type Terminal struct {
	// Stdin is read where ExecRequest.Stdin is set, and perhaps once more after
	// Exec has returned.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Resize tells the sizes that the terminal takes on: rows and columns. Nil for
	// none.
	Resize <-chan [2]uint16
}

// Exec runs a command in a container of a node, both by id or name, and returns
// its exit code after all its output is written.
func (c *HTTP) Exec(ctx context.Context, node string, r workload.ExecRequest, t Terminal) (exitCode int, err error) {
	doing := fmt.Sprintf("run %.80q in %s on %s", append(r.Command, "")[0], r.Container, node)
	conn, err := c.openExec(ctx, node, r)
	if err != nil {
		return 0, err
	}
	s := stream.NewConn(conn)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer func() { _ = s.Close() }() // everything has come
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if r.Stdin && t.Stdin != nil {
		go func() { // ends with its next read
			in := &stdin{r: t.Stdin}
			_, err := io.Copy(s.Writer(workload.PieceStdin), in)
			switch {
			case in.err != nil:
				// For the command an end of its input would mean that this was all of it.
				cancel(api.Invalidf("%s: read the standard input: %w", doing, in.err).WithHint("leave -i out where the command reads nothing"))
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

// stdin remembers why it cannot be read, which is no fault of the connection.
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

// output writes what a command writes until it has ended.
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
			return 0, &api.Error{Kind: api.KindUnavailable, Message: doing + ": the connection to " + c.name + " is lost", Err: err}
		}
		switch p.Kind {
		case workload.PieceStdout:
			_, err = t.Stdout.Write(p.Data)
		case workload.PieceStderr:
			_, err = t.Stderr.Write(p.Data)
		case workload.PieceEnd:
			return p.End.ExitCode, api.FromStreamEnd(doing, p.End)
		}
		if err != nil {
			return 0, err
		}
	}
}

// lossTimeout is how long nothing may come back on a command's connection, to what
// was typed or to the kernel's own probes, before it counts as lost.
const lossTimeout = 20 * time.Second

// detectLoss has the kernel end a connection to a master that lost its power or its
// cable. One whose command reads nothing is not ended: the master takes all that a
// stream's window lets come.
func detectLoss(conn net.Conn) error {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return nil // the socket of this machine
	}
	tcp, ok := secure.NetConn().(*net.TCPConn)
	if !ok {
		return nil
	}
	if err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3}); err != nil {
		return err
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	if e := raw.Control(func(fd uintptr) {
		err = setUserTimeout(fd, lossTimeout)
	}); e != nil {
		return e
	}
	return err
}

// openExec makes the connection that is the command's own. HTTP lets go of it with
// its answer: from then on ctx does not end it.
func (c *HTTP) openExec(ctx context.Context, node string, r workload.ExecRequest) (workload.Wire, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, api.Invalidf("write the request: %w", err)
	}
	path := nodePath(node) + "/containers/" + url.PathEscape(r.Container) + "/exec"
	conn, _, err := c.upgrade(ctx, http.MethodPost, path, stream.Protocol, body)
	if err != nil {
		return nil, err
	}
	if err := detectLoss(conn.Conn); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("set up the connection to %s: %w", c.name, err)
	}
	return stream.Frames(conn, conn), nil
}

// upgradedConn is a connection that HTTP has let go of, with what it had read of it.
type upgradedConn struct {
	net.Conn
	both io.ReadWriteCloser
}

func (c *upgradedConn) Read(b []byte) (int, error)  { return c.both.Read(b) }
func (c *upgradedConn) Write(b []byte) (int, error) { return c.both.Write(b) }
func (c *upgradedConn) Close() error                { return c.both.Close() }

// upgrade asks for a connection of another protocol, and returns it with the head of the answer.
func (c *HTTP) upgrade(ctx context.Context, method, path, protocol string, body []byte) (*upgradedConn, http.Header, error) {
	var conn net.Conn
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }})
	head := http.Header{"Connection": {"Upgrade"}, "Upgrade": {protocol}}
	if body != nil {
		head.Set("Content-Type", "application/json")
	}
	q, err := c.request(traced, method, path, bytes.NewReader(body), head)
	if err != nil {
		return nil, nil, err
	}
	res, err := c.http.Do(q)
	if err != nil {
		return nil, nil, c.explain(ctx, err)
	}
	if res.StatusCode != http.StatusSwitchingProtocols {
		defer res.Body.Close()
		if res.StatusCode < 300 {
			return nil, nil, c.notPiccolo(fmt.Errorf("it answers %s where a connection was to be opened", res.Status))
		}
		_, err := c.refusal(res)
		return nil, nil, err
	}
	both, ok := res.Body.(io.ReadWriteCloser)
	if !ok {
		_ = res.Body.Close()
		return nil, nil, c.notPiccolo(errors.New("its connection cannot be written to"))
	}
	return &upgradedConn{conn, both}, res.Header, nil
}

// maxChange bounds one event of the stream, in bytes.
const maxChange = 4 << 20

// Watch calls on for every change of the kinds (all of them for none), in
// order, until ctx ends or on returns an error; that error is returned as it
// is. It goes on after lastID, or with a snapshot for "".
//
// A stream that is lost later is taken up again where it was; on hears a
// reset when that was not possible. Only when the first attempt fails, or the
// server refuses for another reason than being busy, Watch returns an
// *api.Error.
func (c *HTTP) Watch(ctx context.Context, kinds []string, lastID string, on func(feed.Change) error) error {
	w := &watch{c: c, path: "/api/v1/watch?" + url.Values{"kinds": {strings.Join(kinds, ",")}}.Encode(), lastID: lastID, on: on}
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 2, RandomizationFactor: 0.3, MaxInterval: 5 * time.Second}
	wait.Reset()
	for {
		heard, err := w.once(ctx)
		w.began = w.began || heard
		var own *callerError
		switch {
		case errors.As(err, &own):
			return own.err
		case ctx.Err() != nil:
			return ctx.Err()
		case !w.began || !passing(err):
			return err
		}
		if heard {
			wait.Reset()
		}
		pause := time.NewTimer(wait.NextBackOff())
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return ctx.Err()
		}
	}
}

// passing reports whether another attempt may go better.
func passing(err error) bool {
	var e *api.Error
	return !errors.As(err, &e) || e.Kind == api.KindUnavailable || e.Kind == api.KindTooMany
}

// callerError carries the error of the caller's own function.
type callerError struct{ err error }

func (e *callerError) Error() string { return e.err.Error() }

// watch is the state of one Watch across its connections.
type watch struct {
	c      *HTTP
	path   string
	lastID string
	on     func(feed.Change) error
	// began is true once any stream has said anything.
	began bool
}

// once follows one stream to its end, and reports whether it said anything.
func (w *watch) once(ctx context.Context) (heard bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The timer also ends a connection attempt that hangs.
	silent := &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("watch %s: nothing was heard for %s", w.c.name, w.c.opts.Silence)}
	timer := time.AfterFunc(w.c.opts.Silence, func() { cancel(silent) })
	defer timer.Stop()
	head := http.Header{"Accept": {"text/event-stream"}}
	if w.lastID != "" {
		head.Set("Last-Event-ID", w.lastID)
	}
	res, _, err := w.c.send(ctx, http.MethodGet, w.path, nil, head)
	if err != nil {
		return false, w.cause(ctx, err)
	}
	defer res.Body.Close()
	body := &alive{r: res.Body, timer: timer, silence: w.c.opts.Silence}
	for event, err := range sse.Read(body, &sse.ReadConfig{MaxEventSize: maxChange}) {
		if err != nil {
			return heard, w.cause(ctx, w.c.explain(ctx, err))
		}
		change, ok := parseChange(event)
		if !ok {
			break // the stream broke off in the middle of an event
		}
		heard = true
		if change.Type == feed.TypeCut {
			return heard, &api.Error{Kind: api.KindUnavailable, Message: fmt.Sprintf("watch %s: the server ended the stream: %s", w.c.name, change.Reason)}
		}
		// The caller's own time is not the server's silence.
		timer.Stop()
		if err := w.on(change); err != nil {
			return heard, &callerError{err}
		}
		timer.Reset(w.c.opts.Silence)
		w.lastID = change.ID
	}
	return heard, w.cause(ctx, w.c.explain(ctx, io.ErrUnexpectedEOF))
}

// cause puts the reason for which once ended the context itself in the place
// of what followed from it.
func (w *watch) cause(ctx context.Context, err error) error {
	var own *api.Error
	if errors.As(context.Cause(ctx), &own) {
		return own
	}
	return err
}

// parseChange reads one event of the stream. Its ID is the last one that the
// stream gave, which is what to come back with.
func parseChange(event sse.Event) (feed.Change, bool) {
	var change feed.Change
	if err := json.Unmarshal([]byte(event.Data), &change); err != nil || change.Type == "" {
		return feed.Change{}, false
	}
	change.ID = event.LastEventID
	return change, true
}

// alive winds a timer up whenever anything is read, a heartbeat too.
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
