package rest

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// streamEvent is the event name for changes about the stream itself: reset, synced and cut. Other events are named
// after their kind.
const streamEvent = "stream"

type watchQuery struct {
	// Kinds lists the kinds of objects, separated by commas. The default is all kinds.
	Kinds []string `query:"kinds"`
	// LastEventID is where to resume on the first connection. Browsers send the Last-Event-ID header when they
	// reconnect, which takes precedence.
	LastEventID string `query:"last_event_id"`
}

// watch streams server-sent events. An event is named after the kind of its object, or `stream` if it is about the
// stream itself. The stream starts with `reset` and a snapshot, or with the missed changes if the last event ID is
// still known. It continues with `synced` and then every change. A comment is sent every 15 s. A client that cannot
// keep up receives `cut`, and the stream ends. Each kind also needs its own read permission.
var watch = op.Op[watchQuery, feed.Change]{
	ID: "watch", Route: "GET /api/v1/watch", Summary: "watch for changes",
	Needs: auth.NodesRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (h *Handler) watch(c call, q watchQuery) error {
	kinds, err := watchKinds(q.Kinds)
	if err != nil {
		return err
	}
	if err := h.opts.Service.AuthorizeWatch(c.principal, kinds); err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "text/event-stream")
	if c.Method == http.MethodHead {
		return nil
	}
	last := cmp.Or(c.Header.Get("Last-Event-ID"), q.LastEventID)
	if c.principal.Limited() { // cannot resume: the visible deletions depend on what this stream has already sent
		last = ""
	}
	sub, err := h.opts.Hub.Subscribe(c.Context(), kinds, last)
	if err != nil {
		c.w.Header().Del("Content-Type")
		return &api.Error{Kind: api.KindUnavailable, Message: err.Error(), Hint: "try again later", Err: err}
	}
	defer sub.Close()
	s := &stream{
		rc:      http.NewResponseController(c.w),
		out:     bufio.NewWriter(c.w),
		timeout: h.opts.WriteTimeout,
		reader:  c.principal,
		sent:    map[[2]string]bool{},
	}
	// Disable proxy buffering.
	c.w.Header().Set("X-Accel-Buffering", "no")
	c.w.WriteHeader(http.StatusOK)
	err = h.stream(c, kinds, sub, s)
	h.opts.Logger.Debug("watch ended", "by", c.principal.String(), "from", c.RemoteAddr, "reason", err)
	return nil
}

// stream sends the changes and returns why it ended.
func (h *Handler) stream(c call, kinds []string, sub *feed.Subscription, s *stream) error {
	if err := s.send(sub.Backlog()...); err != nil {
		return err
	}
	tick := time.NewTicker(h.opts.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case change, open := <-sub.Changes():
			if !open {
				return s.cut(sub.Err())
			}
			if err := s.send(append([]feed.Change{change}, waiting(sub)...)...); err != nil {
				return err
			}
		case <-tick.C:
			mayWatch := func(p auth.Principal) error { return h.opts.Service.AuthorizeWatch(p, kinds) }
			if err := h.recheck(c, mayWatch); err != nil {
				return s.cut(err)
			}
			if err := s.heartbeat(); err != nil {
				return err
			}
		case <-stopping(c.Context()):
			return s.cut(errors.New("the server is shutting down"))
		}
	}
}

// waiting drains the queued changes, so that a burst is sent in one write.
func waiting(sub *feed.Subscription) []feed.Change {
	var out []feed.Change
	for range len(sub.Changes()) {
		change, open := <-sub.Changes()
		if !open {
			break
		}
		out = append(out, change)
	}
	return out
}

// watchKinds parses ?kinds=node,alert. An empty list means all kinds.
func watchKinds(lists []string) ([]string, error) {
	var kinds []string
	for _, list := range lists {
		for kind := range strings.SplitSeq(list, ",") {
			if kind = strings.TrimSpace(kind); kind != "" {
				kinds = append(kinds, kind)
			}
		}
	}
	if len(kinds) > 4*len(feed.Kinds()) {
		return nil, api.Invalidf("watch: too many kinds (%d)", len(kinds))
	}
	return kinds, nil
}

// stream writes server-sent events.
type stream struct {
	rc      *http.ResponseController
	out     *bufio.Writer
	timeout time.Duration
	reader  auth.Principal
	// sent holds the kind and key of each object sent to a reader that is limited to certain apps.
	sent map[[2]string]bool
}

// visible returns the change as the reader may see it, or false if it is hidden from the reader.
func (s *stream) visible(c feed.Change) (feed.Change, bool) {
	if !s.reader.Confined() || c.Kind == "" {
		return c, true
	}
	key := [2]string{c.Kind, c.Key}
	if c.Type == feed.TypeDelete {
		known := s.sent[key] || !s.reader.Limited()
		delete(s.sent, key)
		return c, known
	}
	var ok bool
	c.Object, ok = api.VisibleObject(s.reader, c.Kind, c.Object)
	if ok && s.reader.Limited() && c.Kind != feed.KindEvent {
		s.sent[key] = true
	}
	return c, ok
}

// send writes changes and flushes once. Each write to the connection must
// make progress within the timeout.
func (s *stream) send(changes ...feed.Change) error {
	for _, c := range changes {
		c, ok := s.visible(c)
		if !ok {
			continue
		}
		if err := s.deadline(); err != nil {
			return err
		}
		if err := writeChange(s.out, c); err != nil {
			return fmt.Errorf("write to watcher: %w", err)
		}
	}
	return s.flush()
}

// heartbeat writes an SSE comment, which clients ignore but which keeps proxies from timing out.
func (s *stream) heartbeat() error {
	if err := s.deadline(); err != nil {
		return err
	}
	if _, err := s.out.WriteString(":\n\n"); err != nil {
		return fmt.Errorf("write to watcher: %w", err)
	}
	return s.flush()
}

// cut tries to send the client the reason why the stream ends.
func (s *stream) cut(reason error) error {
	_ = s.send(feed.Change{Type: feed.TypeCut, Reason: api.Classify(reason).Message})
	return reason
}

func (s *stream) deadline() error {
	if err := s.rc.SetWriteDeadline(time.Now().Add(s.timeout)); err != nil {
		return fmt.Errorf("set write deadline: %w", err)
	}
	return nil
}

func (s *stream) flush() error {
	if err := s.out.Flush(); err != nil {
		return fmt.Errorf("write to watcher: %w", err)
	}
	if err := s.rc.Flush(); err != nil {
		return fmt.Errorf("write to watcher: %w", err)
	}
	// HTTP/2 resets a stream whose deadline passes, even if no write is pending.
	return s.rc.SetWriteDeadline(time.Time{})
}

// writeChange writes one event. The ID precedes the data, so a client that received the data also has the complete ID.
// The JSON contains no line breaks.
func writeChange(w io.Writer, c feed.Change) error {
	name := cmp.Or(c.Kind, streamEvent)
	id := ""
	if c.ID != "" || c.Type == feed.TypeReset {
		// An empty ID clears the client's last event ID.
		id = "id:" + c.ID + "\n"
	}
	data, err := json.Marshal(c)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "event:%s\n%sdata:%s\n\n", name, id, data)
	return err
}
