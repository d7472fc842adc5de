package alerting

import (
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Silence suppresses notifications for the alerts that match all of its conditions. The alerts stay active.
type Silence struct {
	ID   string `json:"id"`
	App  string `json:"app,omitempty"`
	Node string `json:"node,omitempty"`
	// NodeName is the node's name when the silence was created.
	NodeName string `json:"node_name,omitempty"`
	// Kind is an alert kind. "Rule" matches all kinds that begin with "Rule/".
	Kind string `json:"kind,omitempty"`
	// Alert, if set, makes the silence an acknowledgment of the alert with this ID. It has no Until and ends with the
	// alert.
	Alert   string    `json:"alert,omitempty"`
	Until   time.Time `json:"until,omitzero"`
	By      string    `json:"by"`
	Comment string    `json:"comment,omitempty"`
}

// MaxSilence limits the duration of a silence, and MaxSilences the number of silences.
const (
	MaxSilence  = 31 * 24 * time.Hour
	MaxSilences = 200
)

// rolloutSilence limits how long an app's alerts are silenced during an update, which may never finish.
const rolloutSilence = 10 * time.Minute

// Over reports whether the silence has expired.
func (s Silence) Over(now time.Time) bool { return s.Alert == "" && !now.Before(s.Until) }

// Matches reports whether the silence applies to a.
func (s Silence) Matches(a workload.Alert) bool {
	if s.Alert != "" {
		return s.Alert == a.ID
	}
	kindMatches := s.Kind == "" || strings.EqualFold(s.Kind, a.Kind) ||
		strings.HasPrefix(strings.ToLower(a.Kind), strings.ToLower(s.Kind)+"/")
	appMatches := s.App == "" || s.App == a.App
	nodeMatches := s.Node == "" || s.Node == a.Node
	return kindMatches && appMatches && nodeMatches
}

// Situation is the cluster state that determines which notifications are sent.
type Situation struct {
	Alerts   []workload.Alert
	Silences []Silence
	Nodes    map[string]topology.Node // by ID
	Apps     map[string]workload.AppStatus
	Now      time.Time
	// Suspended means that the cluster is shutting down, or returning from that.
	Suspended bool
}

// Silenced returns why notifications for a are suppressed, or "" if they are not. until is when the suppression
// expires, or zero if it has no fixed end.
func (s Situation) Silenced(a workload.Alert) (why string, until time.Time) {
	for _, silence := range s.Silences {
		switch {
		case !silence.Matches(a) || silence.Over(s.Now):
		case silence.Alert != "":
			return "acknowledged by " + silence.By, time.Time{}
		default:
			return fmt.Sprintf("silence %s by %s", silence.ID, silence.By), silence.Until
		}
	}
	if s.Suspended {
		return "cluster is shutting down or starting", time.Time{}
	}
	if s.Nodes[a.Node].Status == topology.StatusMaintenance {
		return "node is in maintenance", time.Time{}
	}
	app, hasApp := s.Apps[a.App]
	updating := hasApp && updateExplains(app, a)
	if updating && !s.Nodes[a.Node].Lost() && s.Now.Before(app.Since.Add(rolloutSilence)) {
		return "app is being updated", app.Since.Add(rolloutSilence)
	}
	return "", time.Time{}
}

// updateExplains reports whether an update of the app may be the cause of an alert. An app is also Deploying while an
// instance of its running revision waits, as for the data of a removed node. That is no excuse for an outage.
func updateExplains(app workload.AppStatus, a workload.Alert) bool {
	if a.Kind == workload.AlertAppDown && app.Running == app.Revision {
		return false
	}
	return !app.Settled()
}

// Eclipsed reports whether a belongs to a lost node and is not about the loss itself. The state of such an alert is
// unknown, so it is neither sent nor resolved.
func (s Situation) Eclipsed(a workload.Alert) bool {
	n := s.Nodes[a.Node]
	// such as any(nodes, .lost)
	byRule := strings.HasPrefix(a.Kind, RuleKind) && a.App == "" && !a.RaisedAt.Before(n.LostAt())
	return n.Lost() && a.Kind != workload.AlertNodeLost && a.Kind != workload.AlertAppDown && !byRule
}
