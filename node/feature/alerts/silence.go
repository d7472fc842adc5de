package alerts

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// maxOwnSilences limits the silences of one app that a user who is limited to certain apps can create.
	maxOwnSilences = alerting.MaxSilences / 4
	// maxText limits the comment and the kind together, in bytes.
	maxText = 200
	// retryDelay is the delay after a store error.
	retryDelay = 5 * time.Second
)

// ListSilences lists the active silences, including acknowledgements.
var ListSilences = op.Op[op.None, []alerting.Silence]{
	ID: "listSilences", Route: "GET /api/v1/silences", Summary: "list the silences",
	Needs: auth.EventsRead, On: op.Filtered[op.None],
}

// AddSilence suppresses the notifications of the alerts that match all given fields.
var AddSilence = op.Op[api.SilenceRequest, alerting.Silence]{
	ID: "addSilence", Route: "POST /api/v1/silences", Summary: "create a silence",
	Needs: auth.AlertsWrite, On: func(r api.SilenceRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r api.SilenceRequest) (string, string) {
		filters := strings.Join(strings.Fields(r.App+" "+r.Node+" "+r.Kind), " ")
		return "silence for " + time.Duration(r.For).String(), cmp.Or(filters, "all")
	},
	Created: func(s alerting.Silence) string { return s.ID },
}

// RemoveSilence removes a silence or withdraws an acknowledgement.
var RemoveSilence = op.Op[string, op.None]{
	ID: "removeSilence", Route: "DELETE /api/v1/silences/{id}", Summary: "remove a silence",
	Needs: auth.AlertsWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "end silence", id },
}

type silencer struct {
	*feature.Host
	silences *records.Set[alerting.Silence]
}

func serveSilences(h *feature.Host) silencer {
	s := silencer{h, feature.Open[alerting.Silence](h, records.Kind{
		Prefix:    "silences",
		Tag:       "silence",
		Noun:      "silence",
		List:      "piccolo alert silences",
		Limit:     alerting.MaxSilences,
		Unplanned: true,
	})}
	op.Handle(h.Router, ListSilences, s.list)
	op.Handle(h.Router, AddSilence, s.add)
	op.HandleAction(h.Router, RemoveSilence, s.remove)
	h.Reconcile(s.prune, master.AlertsChanged|master.NodesChanged|master.ReportsChanged, s.silences)
	return s
}

func (s silencer) active() []alerting.Silence {
	now := s.Now()
	return slices.DeleteFunc(s.silences.Values(), func(x alerting.Silence) bool { return x.Over(now) })
}

func (s silencer) list(_ context.Context, p auth.Principal, _ op.None) ([]alerting.Silence, error) {
	return slices.DeleteFunc(s.active(), func(x alerting.Silence) bool { return !p.Sees(x.App) }), nil
}

func (s silencer) add(ctx context.Context, p auth.Principal, r api.SilenceRequest) (out alerting.Silence, err error) {
	const hours = alerting.MaxSilence / time.Hour
	lasts := time.Duration(r.For)
	if lasts < time.Second || lasts > alerting.MaxSilence {
		return out, api.Invalidf("invalid silence duration %s: must be between 1s and %dh (%d days)",
			lasts, hours, hours/24)
	}
	if len(r.Comment)+len(r.Kind) > maxText {
		return out, api.Invalidf("silence: comment and kind together exceed %d bytes", maxText)
	}
	if _, err := s.Cluster.App(r.App); r.App != "" && err != nil {
		return out, err
	}
	own := slices.DeleteFunc(s.active(), func(x alerting.Silence) bool { return x.App != r.App })
	if p.Limited() && len(own) >= maxOwnSilences {
		return out, api.Conflictf("silence: app %s has reached its limit of %d silences", r.App, len(own)).
			WithHint("remove one with `piccolo alert unsilence`")
	}
	var node topology.Node
	if r.Node != "" {
		if node, err = s.Cluster.Node(r.Node); err != nil {
			return out, err
		}
	}
	out = alerting.Silence{
		ID: newID(), App: r.App, Node: node.ID, NodeName: node.Name, Kind: r.Kind,
		Until: s.Now().Add(lasts).UTC(), By: p.String(), Comment: r.Comment,
	}
	return out, s.silences.Save(ctx, out.ID, out, nil)
}

func newID() string { return strings.ToLower(rand.Text()[:8]) }

func (s silencer) remove(ctx context.Context, p auth.Principal, id string) error {
	if r, ok := s.silences.Get(id); !ok || r.Value.Over(s.Now()) || !p.Sees(r.Value.App) {
		return s.silences.NotFound(id)
	}
	return s.silences.Remove(ctx, id)
}

// muteAlert stores an acknowledgement, unless the alert already has one.
func (s silencer) muteAlert(ctx context.Context, ack alerting.Silence) error {
	if slices.ContainsFunc(s.active(), func(x alerting.Silence) bool { return x.Alert == ack.Alert }) {
		return nil
	}
	ack.ID = newID()
	return s.silences.Save(ctx, ack.ID, ack, nil)
}

// prune deletes the silences that have ended, and returns the time until the next one ends.
func (s silencer) prune(ctx context.Context, w records.Writer) (again time.Duration) {
	now := s.Now()
	for _, r := range s.silences.All() {
		if !r.Value.Over(now) && !s.resolved(r.Value) {
			again = loop.Earlier(again, r.Value.Until.Sub(now))
		} else if w.Commit(ctx, s.silences.Delete(r.Key, r.Revision)) != nil {
			again = loop.Earlier(again, retryDelay)
		}
	}
	return again
}

// resolved reports whether x acknowledges an alert that has been resolved. The alerts of a lost node are not listed,
// but are not resolved either.
func (s silencer) resolved(x alerting.Silence) bool {
	isSilenced := func(a workload.Alert) bool { return a.ID == x.Alert }
	if x.Alert == "" || slices.ContainsFunc(s.Cluster.Alerts(), isSilenced) {
		return false
	}
	return !slices.ContainsFunc(s.Cluster.Nodes(), func(n topology.Node) bool { return n.ID == x.Node && n.Lost() })
}
