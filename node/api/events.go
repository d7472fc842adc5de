package api

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// MaxEvents bounds how many events one answer holds.
const MaxEvents = 1000

// EventLog keeps the newest events as JSON.
type EventLog interface {
	// Events returns them, oldest first.
	Events() []json.RawMessage
}

// EventQuery says which lines of the log are asked for.
type EventQuery struct {
	// Limit to the newest; 0 for all that are kept, at most MaxEvents.
	Limit int
	// Since leaves out what happened before; zero for nothing.
	Since time.Time
	// Node is a node's name or id, empty for all.
	Node string
}

// Events returns lines of the cluster's log, by the time at which they happened,
// oldest first: what the history has and what was told since.
func (s *Service) Events(ctx context.Context, p auth.Principal, log EventLog, q EventQuery) ([]Event, error) {
	if err := auth.Authorize(p, auth.EventsRead, auth.Filtered()); err != nil {
		return nil, Classify(err)
	}
	if q.Limit < 0 || q.Limit > MaxEvents {
		return nil, Invalidf("list events: limit %d is out of bounds: use 0 (all that are kept) to %d", q.Limit, MaxEvents)
	}
	if q.Limit == 0 {
		q.Limit = MaxEvents
	}
	name := q.Node
	for _, n := range s.Knowledge.Nodes() {
		if n.ID == q.Node {
			name = n.Name
		}
	}
	var out []Event
	if s.EventHistory != nil {
		var err error
		if out, err = s.EventHistory.Past(ctx, q.Node, q.Since, q.Limit); err != nil {
			return nil, Classify(err)
		}
	}
	told := Remember(out)
	for _, text := range log.Events() {
		var e Event
		if err := json.Unmarshal(text, &e); err != nil {
			return nil, Classify(err)
		}
		if (q.Node == "" || e.Node == name) && !e.At.Before(q.Since) && !told.Has(e) {
			out = append(out, e)
		}
	}
	out = visible(p, out, seeEvent)
	slices.SortStableFunc(out, func(a, b Event) int { return a.At.Compare(b.At) })
	return out[max(0, len(out)-q.Limit):], nil
}

// sameEvent is how far apart two masters can date what both tell.
const sameEvent = 2 * time.Second

// Remembered are events by what they say, so that what is told again can be left out.
type Remembered map[line][]time.Time

// line is an event without what can differ.
type line struct {
	sequence            uint64
	kind, node, message string
}

func said(e Event) line { return line{e.Sequence, e.Kind, e.Node, e.Message} }

// Remember notes what the events say.
func Remember(events []Event) Remembered {
	out := Remembered{}
	for _, e := range events {
		out[said(e)] = append(out[said(e)], e.At)
	}
	return out
}

// Has reports whether the event is among them. What masters tell has no number: each
// that is remembered stands for one that is told again, and is forgotten then.
func (r Remembered) Has(e Event) bool {
	key := said(e)
	if e.Sequence > 0 {
		return len(r[key]) > 0
	}
	i := slices.IndexFunc(r[key], func(at time.Time) bool { return e.At.Sub(at).Abs() < sameEvent })
	if i >= 0 {
		r[key] = slices.Delete(r[key], i, i+1)
	}
	return i >= 0
}

// EventOf is the line of the log for what happened on a node.
func EventOf(node string, p workload.Past) Event {
	e := Event{At: p.At, Kind: p.Topic, Node: node, Message: p.Message, Severity: p.Severity, Sequence: p.Sequence, ClockUntrusted: !p.Trusted, Data: p.Data}
	switch {
	case p.Gap != nil:
		e.Kind, e.Severity = "Gap", string(workload.SeverityWarning)
		e.Message = fmt.Sprintf("%d entries are missing (%d to %d): %s", p.Gap.Count, p.Gap.From, p.Gap.To, p.Gap.Why)
		if p.Gap.Count == 0 {
			e.Message = fmt.Sprintf("entries may be missing (%d to %d): %s", p.Gap.From, p.Gap.To, p.Gap.Why)
		}
	case p.Kind == workload.PastAlert:
		e.Kind, e.Message = "Alert", p.Topic+" "+p.Message
	case e.Kind == "":
		e.Kind = "Event"
	}
	return e
}

// WatchKinds lists what can be watched.
func WatchKinds() []string {
	return []string{"topology", "node", "container", "app", "instance", "alert", "event"}
}

// AuthorizeWatch checks that p may hear about every one of the kinds, or
// about all of them for none. VisibleObject leaves out what he may not see of them.
func (s *Service) AuthorizeWatch(p auth.Principal, kinds []string) error {
	if len(kinds) == 0 {
		kinds = WatchKinds()
	}
	for _, kind := range kinds {
		if !slices.Contains(WatchKinds(), kind) {
			return Invalidf("watch: unknown kind %q", topology.Shorten(kind)).WithHint("use any of %s, separated by commas", strings.Join(WatchKinds(), ", "))
		}
		action := auth.NodesRead
		switch kind {
		case "container":
			action = auth.ContainersRead
		case "app", "instance":
			action = auth.AppsRead
		case "topology":
			action = auth.TopologyRead
		case "event":
			action = auth.EventsRead
		}
		if err := auth.Authorize(p, action, auth.Filtered()); err != nil {
			return Classify(err)
		}
	}
	return nil
}

// Version is the answer of GET /api/v1/version.
type Version struct {
	// Version of the Piccolo that answers.
	Version string `json:"version"`
	// API lists the versions of the REST API that it speaks.
	API []string `json:"api"`
	// Go, OS and Arch are what it was built with and for.
	Go   string `json:"go"`
	OS   string `json:"os"`
	Arch string `json:"arch"`
}
