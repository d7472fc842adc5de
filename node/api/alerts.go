package api

import (
	"cmp"
	"context"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// SilenceRequest is a request to suppress notifications temporarily for alerts that match all of its nonempty fields.
type SilenceRequest struct {
	App     string            `json:"app,omitempty"`
	Node    string            `json:"node,omitempty"`
	Kind    string            `json:"kind,omitempty"`
	For     topology.Duration `json:"for"`
	Comment string            `json:"comment,omitempty"`
}

// Acknowledgement is the result of acknowledging an alert.
type Acknowledgement struct {
	// Stands reports whether the alert is still active. It is no longer repeated or escalated.
	Stands bool `json:"stands"`
}

// ListAlerts lists the active alerts, errors before warnings and newest first within each severity.
var ListAlerts = op.Op[op.None, []workload.Alert]{
	ID: "listAlerts", Route: "GET /api/v1/alerts", Summary: "list the active alerts",
	Needs: auth.NodesRead, ServedBy: op.AnyNode,
}

func (s *Service) listAlerts(_ context.Context, p auth.Principal, _ op.None) ([]workload.Alert, error) {
	return s.sortedAlerts(p), nil
}

// sortedAlerts puts the most important alerts first, because the list may be truncated.
func (s *Service) sortedAlerts(p auth.Principal) []workload.Alert {
	list := visible(p, s.Knowledge.Alerts(), seeAlert)
	lean.SortFunc(list, func(a, b workload.Alert) int {
		return cmp.Or(cmp.Compare(b.Severity.Rank(), a.Severity.Rank()), b.RaisedAt.Compare(a.RaisedAt))
	})
	if s.Hooks.MarkSilenced != nil {
		s.Hooks.MarkSilenced(list)
	}
	return list
}

// AcknowledgeAlert clears an alert whose cause is no longer present. It returns a conflict if the cause persists.
var AcknowledgeAlert = op.Op[string, op.None]{
	ID: "acknowledgeAlert", Route: "DELETE /api/v1/alerts/{id}", Summary: "clear an alert",
	Needs: auth.AlertsWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "acknowledge alert", id },
}

// Acknowledge clears an alert whose cause is no longer present, and otherwise stops its reminders and escalation.
var Acknowledge = op.Op[string, Acknowledgement]{
	ID: "acknowledge", Route: "POST /api/v1/alerts/{id}/ack", Summary: "acknowledge an alert",
	Needs: auth.AlertsWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "acknowledge alert", id },
}

// GetAlertConfig returns the channels, rules and routes.
var GetAlertConfig = op.Op[op.None, alerting.Config]{
	ID: "getAlertConfig", Route: "GET /api/v1/alerting", Summary: "show the alerting configuration",
	Needs: auth.AlertingRead,
}

// AlertConfigChange is a new alerting configuration.
type AlertConfigChange struct {
	// DryRun only validates the configuration.
	DryRun bool            `query:"dry_run"`
	Config alerting.Config `body:"json"`
}

// PutAlertConfig replaces the channels, rules and routes. An error begins with its location, such as rules[0].when.
var PutAlertConfig = op.Op[AlertConfigChange, alerting.Config]{
	ID: "putAlertConfig", Route: "PUT /api/v1/alerting", Summary: "replace the alerting configuration",
	Needs: auth.AlertingWrite,
	Audit: func(AlertConfigChange) (string, string) { return "apply", "alert channels and rules" },
}

// TestChannel sends a test message to a channel.
var TestChannel = op.Op[string, alerting.TestResult]{
	ID: "testChannel", Route: "POST /api/v1/alerting/channels/{name}/test", Summary: "test a channel",
	Needs: auth.AlertingWrite, ServedBy: op.Leader,
	Audit: func(name string) (string, string) { return "test channel", name },
}
