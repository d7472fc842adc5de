package rest

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// linesType is the media type of logs: one JSON object per line. An empty line is a keepalive.
const linesType = "application/x-ndjson"

// firstKeepalive is the delay after which the response starts even if there are no lines yet.
const firstKeepalive = time.Second

type logQuery struct {
	// Follow keeps the stream open for new lines.
	Follow bool `query:"follow"`
	// Tail is the number of most recent lines of each container to start with, or -1 for all.
	Tail  int       `query:"tail" default:"-1"`
	Since time.Time `query:"since"`
	Until time.Time `query:"until"`
}

func (q logQuery) of(container string) streamproto.LogRequest {
	return streamproto.LogRequest{Container: container, Follow: q.Follow, Tail: q.Tail, Since: q.Since, Until: q.Until}
}

type containerLogQuery struct {
	Node      string `path:"id"`
	Container string `path:"container"`
	logQuery
}

// readContainerLogs streams the logs of one container, as one JSON object per line. An empty line is a keepalive. An
// error after the first line is sent as a line whose stream is piccolo, and the connection is then aborted.
var readContainerLogs = op.Op[containerLogQuery, streamproto.LogLine]{
	ID: "readContainerLogs", Route: "GET /api/v1/nodes/{id}/containers/{container}/logs",
	Summary: "read a container's logs",
	Needs:   auth.LogsRead, On: op.Filtered[containerLogQuery], ServedBy: op.AnyNode, Flags: op.OwnNode | op.NoWait,
}

func (h *Handler) logs(c call, q containerLogQuery) error {
	allowed := func(p auth.Principal) error {
		_, err := api.GetNode.Run(api.AllowStale(c.Context()), h.opts.Service.Router, p, q.Node)
		return err
	}
	return h.lines(c, allowed, func(ctx context.Context, deliver func(streamproto.LogLine) error) error {
		return h.opts.Service.Logs(ctx, c.principal, q.Node, q.of(q.Container), deliver)
	})
}

type appLogQuery struct {
	App string `query:"app"`
	// Service selects one service. The default is all services.
	Service string `query:"service"`
	logQuery
}

// readAppLogs streams the logs of an app's containers in time order, in the same format as for one container. An
// unreadable node is reported in a line whose stream is piccolo, and delays the others by at most ten seconds.
var readAppLogs = op.Op[appLogQuery, streamproto.LogLine]{
	ID: "readAppLogs", Route: "GET /api/v1/logs", Summary: "read an app's logs",
	Needs: auth.LogsRead, ServedBy: op.AnyNode, Flags: op.NoWait,
	On: func(q appLogQuery) auth.Resource { return auth.OfApp(q.App) },
}

func (h *Handler) appLogs(c call, q appLogQuery) error {
	request := api.AppLogRequest{App: q.App, Service: q.Service, LogRequest: q.of("")}
	allowed := func(p auth.Principal) error { return h.opts.Service.AuthorizeLogs(p, "") }
	return h.lines(c, allowed, func(ctx context.Context, deliver func(streamproto.LogLine) error) error {
		if q.Follow {
			sub, err := h.opts.Hub.Subscribe(ctx, []string{feed.KindContainer, feed.KindNode}, "")
			if err != nil {
				return &api.Error{Kind: api.KindUnavailable, Message: err.Error(), Hint: "try again later", Err: err}
			}
			var all sync.WaitGroup
			defer all.Wait()
			defer sub.Close()
			changed := make(chan struct{}, 1)
			request.Changed = changed
			all.Go(func() {
				for range sub.Changes() {
					wake.Up(changed)
				}
			})
		}
		return h.opts.Service.AppLogs(ctx, c.principal, request, deliver)
	})
}

// lines streams log lines as they arrive. Nothing is buffered: a slow client applies backpressure to the source. An
// error before the first line gets a normal error response. A later error is sent as a log line, and the connection is
// aborted.
func (h *Handler) lines(
	c call,
	allowed func(auth.Principal) error,
	read func(context.Context, func(streamproto.LogLine) error) error,
) error {
	ctx, cancel := context.WithCancelCause(c.Context())
	w := &lineWriter{w: c.w, rc: http.NewResponseController(c.w)}
	if err := w.rc.SetWriteDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		cancel(nil)
		return err
	}
	var checking sync.WaitGroup
	checking.Go(func() { h.whileAllowed(ctx, c, allowed, w.keepalive, cancel) })
	err := read(ctx, w.line)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	cancel(nil)
	checking.Wait()
	switch {
	case err == nil:
		w.keepalive()
		return nil
	case !w.begun():
		return err
	case c.Context().Err() != nil:
		return nil // the client is gone
	}
	_ = w.line(streamproto.LogLine{Time: time.Now(), Stream: streamproto.FromPiccolo, Text: api.Classify(err).Error()})
	panic(http.ErrAbortHandler)
}

// whileAllowed calls keepalive periodically until ctx is done. It calls cancel if the caller loses access, for example
// because a token was removed or a certificate expired.
func (h *Handler) whileAllowed(
	ctx context.Context,
	c call,
	allowed func(auth.Principal) error,
	keepalive func(),
	cancel context.CancelCauseFunc,
) {
	first := time.NewTimer(firstKeepalive)
	defer first.Stop()
	tick := time.NewTicker(h.opts.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-first.C:
			keepalive()
		case <-tick.C:
			if err := h.recheck(c, allowed); err != nil && api.Classify(err).Kind != api.KindUnavailable {
				cancel(err)
				return
			}
			keepalive()
		case <-stopping(c.Context()):
			cancel(api.Interruptedf("the server is shutting down"))
			return
		case <-ctx.Done():
			return
		}
	}
}

type lineWriter struct {
	w  http.ResponseWriter
	rc *http.ResponseController

	mu    sync.Mutex
	began bool
}

func (w *lineWriter) begun() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.began
}

func (w *lineWriter) line(l streamproto.LogLine) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.write(append(b, '\n'))
}

// keepalive writes a keepalive, unless a write is in progress.
func (w *lineWriter) keepalive() {
	if w.mu.TryLock() {
		defer w.mu.Unlock()
		_ = w.write([]byte("\n")) // the next line reports the error
	}
}

func (w *lineWriter) write(b []byte) error {
	if !w.began {
		w.began = true
		w.w.Header().Set("Content-Type", linesType)
		w.w.Header().Set("X-Accel-Buffering", "no") // disable proxy buffering
		w.w.WriteHeader(http.StatusOK)
	}
	if _, err := w.w.Write(b); err != nil {
		return err
	}
	return w.rc.Flush()
}
