package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// linesType is the media type of logs: one JSON object per line. An empty line is a keepalive.
const linesType = "application/x-ndjson"

// firstSign is the delay after which the response starts even if there are no lines yet.
const firstSign = time.Second

// logs streams the logs of one container.
func (h *Handler) logs(c call) error {
	r, err := logRequest(c.Request)
	if err != nil {
		return err
	}
	r.Container = c.PathValue("container")
	node := c.PathValue("id")
	allowed := func(p auth.Principal) error {
		_, err := h.opts.Service.Node(api.AllowStale(c.Context()), p, node)
		return err
	}
	return h.lines(c, allowed, func(ctx context.Context, deliver func(workload.LogLine) error) error {
		return h.opts.Service.Logs(ctx, c.principal, node, r, deliver)
	})
}

// appLogs streams the logs of an app's containers.
func (h *Handler) appLogs(c call) error {
	r, err := logRequest(c.Request)
	if err != nil {
		return err
	}
	q := c.URL.Query()
	request := api.AppLogRequest{App: q.Get("app"), Service: q.Get("service"), LogRequest: r}
	allowed := func(p auth.Principal) error { return h.opts.Service.AuthorizeLogs(p, "") }
	return h.lines(c, allowed, func(ctx context.Context, deliver func(workload.LogLine) error) error {
		if r.Follow {
			sub, err := h.opts.Hub.Subscribe(ctx, []string{feed.KindContainer, feed.KindNode}, "")
			if err != nil {
				return &api.Error{Kind: api.KindUnavailable, Message: err.Error(), Hint: "try again later", Err: err}
			}
			var all sync.WaitGroup
			defer all.Wait()
			defer sub.Close()
			request.Changed = changes(sub, &all)
		}
		return h.opts.Service.AppLogs(ctx, c.principal, request, deliver)
	})
}

// changes returns a channel that is signaled on changes until sub ends.
func changes(sub *feed.Subscription, all *sync.WaitGroup) <-chan struct{} {
	changed := make(chan struct{}, 1)
	all.Go(func() {
		for range sub.Changes() {
			wake.Up(changed)
		}
	})
	return changed
}

// lines streams log lines as they arrive. Nothing is buffered: a slow client applies backpressure to the source. An
// error before the first line gets a normal error response. A later error is sent as a log line, and the connection is
// aborted.
func (h *Handler) lines(c call, allowed func(auth.Principal) error, read func(context.Context, func(workload.LogLine) error) error) error {
	ctx, cancel := context.WithCancelCause(c.Context())
	w := &lineWriter{w: c.w, rc: http.NewResponseController(c.w)}
	if err := w.rc.SetWriteDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		cancel(nil)
		return err
	}
	var signs sync.WaitGroup
	signs.Go(func() { h.whileAllowed(ctx, c, allowed, w.sign, cancel) })
	err := read(ctx, w.line)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	cancel(nil)
	signs.Wait()
	switch {
	case err == nil:
		w.sign()
		return nil
	case !w.begun():
		return err
	case c.Context().Err() != nil:
		return nil // the client is gone
	}
	_ = w.line(workload.LogLine{Time: time.Now(), Stream: workload.FromPiccolo, Text: api.Classify(err).Error()})
	panic(http.ErrAbortHandler)
}

// whileAllowed calls sign periodically until ctx is done. It calls cancel if the caller loses access, for example
// because a token was removed or a certificate expired.
func (h *Handler) whileAllowed(ctx context.Context, c call, allowed func(auth.Principal) error, sign func(), cancel context.CancelCauseFunc) {
	first := time.NewTimer(firstSign)
	defer first.Stop()
	tick := time.NewTicker(h.opts.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-first.C:
			sign()
		case <-tick.C:
			p, err := h.Principal(c.Request)
			if err == nil {
				err = cmp.Or(c.sameRights(p), allowed(p))
			}
			if kind := api.Classify(err); err != nil && kind.Kind != api.KindUnavailable {
				cancel(err)
				return
			}
			sign()
		case <-stopping(c.Context()):
			cancel(api.Unavailablef("the server is shutting down"))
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

func (w *lineWriter) line(l workload.LogLine) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.write(append(b, '\n'))
}

// sign writes a keepalive, unless a write is in progress.
func (w *lineWriter) sign() {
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

// logRequest parses the query parameters of a log request.
func logRequest(r *http.Request) (l workload.LogRequest, err error) {
	if l.Follow, err = flag(r, "follow"); err != nil {
		return l, err
	}
	q := r.URL.Query()
	if l.Tail = workload.AllLines; q.Get("tail") != "" {
		if l.Tail, err = strconv.Atoi(q.Get("tail")); err != nil || l.Tail < workload.AllLines {
			return l, api.Invalidf("parameter tail: %q is not a number of lines", topology.Shorten(q.Get("tail")))
		}
	}
	for name, at := range map[string]*time.Time{"since": &l.Since, "until": &l.Until} {
		text := q.Get(name)
		if text == "" {
			continue
		}
		if *at, err = time.Parse(time.RFC3339Nano, text); err != nil {
			return l, api.Invalidf("parameter %s: %q is not a valid time", name, topology.Shorten(text)).WithHint("use the format 2026-03-01T12:00:00Z")
		}
	}
	return l, nil
}
