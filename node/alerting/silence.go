package alerting

import (
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Silence keeps the alerts that match all that it names from being sent. They still stand.
type Silence struct {
	ID   string `json:"id"`
	App  string `json:"app,omitempty"`
	Node string `json:"node,omitempty"`
	// NodeName is the node's at the time.
	NodeName string `json:"node_name,omitempty"`
	// Kind is an alert's; "Rule" stands for all that begin with "Rule/".
	Kind string `json:"kind,omitempty"`
	// Alert makes it the acknowledgement of the alert with this id, which ends with that and has no Until.
	Alert   string    `json:"alert,omitempty"`
	Until   time.Time `json:"until,omitzero"`
	By      string    `json:"by"`
	Comment string    `json:"comment,omitempty"`
}

// MaxSilence is the longest one, and MaxSilences how many there may be.
const (
	MaxSilence  = 31 * 24 * time.Hour
	MaxSilences = 200
)

// rolloutSilence bounds the silence of an app that is being updated: an update may never end.
const rolloutSilence = 10 * time.Minute

// Over reports whether its time has passed.
func (s Silence) Over(now time.Time) bool { return s.Alert == "" && !now.Before(s.Until) }

// Matches reports whether the alert is one of those that it names.
func (s Silence) Matches(a workload.Alert) bool {
	if s.Alert != "" {
		return s.Alert == a.ID
	}
	kind := s.Kind == "" || strings.EqualFold(s.Kind, a.Kind) || strings.HasPrefix(strings.ToLower(a.Kind), strings.ToLower(s.Kind)+"/")
	return kind && (s.App == "" || s.App == a.App) && (s.Node == "" || s.Node == a.Node)
}

// Situation is all that decides who hears of what.
type Situation struct {
	Alerts   []workload.Alert
	Silences []Silence
	Nodes    map[string]topology.Node // by id
	Apps     map[string]workload.AppStatus
	Now      time.Time
}

// Silenced says why an alert is not sent now, empty if it is; and when that ends, if it does by the clock.
func (s Situation) Silenced(a workload.Alert) (why string, until time.Time) {
	for _, silence := range s.Silences {
		switch {
		case !silence.Matches(a) || silence.Over(s.Now):
		case silence.Alert != "":
			return "acknowledged by " + silence.By, time.Time{}
		default:
			return fmt.Sprintf("silence %s of %s", silence.ID, silence.By), silence.Until
		}
	}
	if s.Nodes[a.Node].Status == topology.StatusMaintenance {
		return "its node is in maintenance", time.Time{}
	}
	if app, ok := s.Apps[a.App]; ok && !app.Settled() && !s.Nodes[a.Node].Lost() && s.Now.Before(app.Since.Add(rolloutSilence)) {
		return "its app is being updated", app.Since.Add(rolloutSilence)
	}
	return "", time.Time{}
}

// Eclipsed reports whether an alert is of a node that is lost, and is none that says so. Nothing is known of
// it: it is neither told, nor called over.
func (s Situation) Eclipsed(a workload.Alert) bool {
	n := s.Nodes[a.Node]
	byRule := strings.HasPrefix(a.Kind, RuleKind) && a.App == "" && !a.RaisedAt.Before(n.LostAt()) // such as any(nodes, .lost)
	return n.Lost() && a.Kind != workload.AlertNodeLost && a.Kind != workload.AlertAppDown && !byRule
}
