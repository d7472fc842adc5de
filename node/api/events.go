package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// MaxEvents is the maximum number of events in a response.
const MaxEvents = 1000

// EventLog holds the most recent events as JSON.
type EventLog interface {
	// Events returns the events, oldest first.
	Events() []json.RawMessage
}

// EventQuery filters the event log.
type EventQuery struct {
	// Limit selects only that many of the newest events. Zero means the maximum, 1000.
	Limit int `query:"limit"`
	// Since excludes earlier events unless it is zero.
	Since time.Time `query:"since"`
	// Node is a node name or ID, or empty for all nodes.
	Node string `query:"node"`
	// App selects the events of one app, among the newest 1000.
	App string `query:"app"`
}

// EventsRequest is an EventQuery with the live log that supplements the stored history.
type EventsRequest struct {
	EventQuery
	Log EventLog
}

// ListEvents returns the matching events, sorted by the time they happened, oldest first. A sub returns only its own.
var ListEvents = op.Op[EventsRequest, []Event]{
	ID: "listEvents", Route: "GET /api/v1/events", Summary: "list events",
	Needs: auth.EventsRead, On: op.Filtered[EventsRequest], ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (s *Service) listEvents(ctx context.Context, p auth.Principal, q EventsRequest) ([]Event, error) {
	if q.Limit < 0 || q.Limit > MaxEvents {
		return nil, Invalidf("list events: invalid limit %d: must be between 0 (all events) and %d", q.Limit, MaxEvents)
	}
	q.Limit = cmp.Or(q.Limit, MaxEvents)
	name := q.Node
	for _, n := range s.Knowledge.Nodes() {
		if n.ID == q.Node {
			name = n.Name
		}
	}
	var out []Event
	if s.EventHistory != nil {
		limit := q.Limit
		if q.App != "" {
			limit = MaxEvents
		}
		var err error
		if out, err = s.EventHistory.Past(ctx, q.Node, q.Since, limit); err != nil {
			return nil, err
		}
	}
	stored := Remember(out)
	for _, text := range q.Log.Events() {
		var e Event
		if err := json.Unmarshal(text, &e); err != nil {
			return nil, err
		}
		if (q.Node == "" || e.Node == name) && !e.At.Before(q.Since) && !stored.Has(e) {
			out = append(out, e)
		}
	}
	out = slices.DeleteFunc(visible(p, out, seeEvent), func(e Event) bool { return q.App != "" && e.App() != q.App })
	lean.SortStableFunc(out, func(a, b Event) int { return a.At.Compare(b.At) })
	return out[max(0, len(out)-q.Limit):], nil
}

// App returns the name of the app that the event is about, or "".
func (e Event) App() string {
	app, _ := legacySubject(e)
	return cmp.Or(e.Data[workload.EventApp], app)
}

// sameEvent is the maximum difference between two masters' timestamps for the same event.
const sameEvent = 2 * time.Second

// Remembered indexes events by content, for deduplication.
type Remembered map[line][]time.Time

// line holds the fields that identify an event.
type line struct {
	sequence            uint64
	kind, node, message string
}

func keyOf(e Event) line { return line{e.Sequence, e.Kind, e.Node, e.Message} }

// Remember returns an index of the events.
func Remember(events []Event) Remembered {
	out := Remembered{}
	for _, e := range events {
		out[keyOf(e)] = append(out[keyOf(e)], e.At)
	}
	return out
}

// Has reports whether e is a duplicate. Events from masters have no sequence number, so each indexed one matches at
// most once and is then removed.
func (r Remembered) Has(e Event) bool {
	key := keyOf(e)
	if e.Sequence > 0 {
		return len(r[key]) > 0
	}
	i := slices.IndexFunc(r[key], func(at time.Time) bool { return e.At.Sub(at).Abs() < sameEvent })
	if i >= 0 {
		r[key] = slices.Delete(r[key], i, i+1)
	}
	return i >= 0
}

// EventOf converts an entry of a node's history to an Event.
func EventOf(node string, p workload.Past) Event {
	e := Event{
		At:             p.At,
		Kind:           p.Topic,
		Node:           node,
		Message:        p.Message,
		Severity:       p.Severity,
		Sequence:       p.Sequence,
		ClockUntrusted: !p.Trusted,
		Data:           p.Data,
	}
	switch {
	case p.Gap != nil:
		e.Kind = "Gap"
		e.Severity = string(workload.SeverityWarning)
		e.Message = fmt.Sprintf("%d entries are missing (%d to %d): %s", p.Gap.Count, p.Gap.From, p.Gap.To, p.Gap.Why)
		if p.Gap.Count == 0 {
			e.Message = fmt.Sprintf("entries may be missing (%d to %d): %s", p.Gap.From, p.Gap.To, p.Gap.Why)
		}
	case p.Kind == workload.PastAlert:
		e.Kind = "Alert"
		e.Message = p.Topic + " " + p.Message
	case e.Kind == "":
		e.Kind = "Event"
	}
	return e
}

// WatchKinds returns the kinds of objects that can be watched.
func WatchKinds() []string {
	return []string{"topology", "node", "container", "app", "instance", "alert", "event"}
}

// AuthorizeWatch checks that p may watch the given kinds, or all kinds if none are given. VisibleObject filters the
// individual objects.
func (s *Service) AuthorizeWatch(p auth.Principal, kinds []string) error {
	if len(kinds) == 0 {
		kinds = WatchKinds()
	}
	needs := map[string]auth.Action{
		"container": auth.ContainersRead, "app": auth.AppsRead, "instance": auth.AppsRead,
		"topology": auth.TopologyRead, "event": auth.EventsRead,
	}
	for _, kind := range kinds {
		if !slices.Contains(WatchKinds(), kind) {
			return Invalidf("watch: unknown kind %q", topology.Shorten(kind)).
				WithHint("use any of %s, separated by commas", strings.Join(WatchKinds(), ", "))
		}
		if err := auth.Authorize(p, cmp.Or(needs[kind], auth.NodesRead), auth.Filtered()); err != nil {
			return Classify(err)
		}
	}
	return nil
}

// Version is the response to GET /api/v1/version.
type Version struct {
	// Version is the server's Piccolo version.
	Version string `json:"version"`
	// API lists the supported versions of the REST API.
	API []string `json:"api"`
	// Go, OS and Arch are the Go version and target platform of the build.
	Go   string `json:"go"`
	OS   string `json:"os"`
	Arch string `json:"arch"`
	// Now is the time by the server's clock.
	Now time.Time `json:"now,omitzero"`
}
