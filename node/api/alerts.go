package api

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Notifier sends alert notifications. It is available only on masters.
type Notifier interface {
	Config() alerting.Config
	// PutConfig replaces the configuration. With dryRun it only validates it.
	PutConfig(ctx context.Context, c alerting.Config, dryRun bool) (alerting.Config, error)
	// Test sends a message to a channel and returns the response.
	Test(ctx context.Context, channel, by string) (string, error)
	// MarkSilenced sets the reason on each alert whose notifications are suppressed.
	MarkSilenced(alerts []workload.Alert)
}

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
	slices.SortFunc(list, func(a, b workload.Alert) int {
		return cmp.Or(cmp.Compare(b.Severity.Rank(), a.Severity.Rank()), b.RaisedAt.Compare(a.RaisedAt))
	})
	if s.Notifier != nil {
		s.Notifier.MarkSilenced(list)
	}
	return list
}

// AcknowledgeAlert clears an alert whose cause is no longer present. It returns a conflict if the cause persists.
var AcknowledgeAlert = op.Op[string, op.None]{
	ID: "acknowledgeAlert", Route: "DELETE /api/v1/alerts/{id}", Summary: "clear an alert",
	Needs: auth.AlertsWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "acknowledge alert", id },
}

func (s *Service) acknowledgeAlert(ctx context.Context, p auth.Principal, id string) error {
	_, err := s.clearAlert(ctx, p, id, false)
	return err
}

// Acknowledge clears an alert whose cause is no longer present, and otherwise stops its reminders and escalation.
var Acknowledge = op.Op[string, Acknowledgement]{
	ID: "acknowledge", Route: "POST /api/v1/alerts/{id}/ack", Summary: "acknowledge an alert",
	Needs: auth.AlertsWrite, On: op.Filtered[string],
	Audit: func(id string) (string, string) { return "acknowledge alert", id },
}

func (s *Service) acknowledge(ctx context.Context, p auth.Principal, id string) (Acknowledgement, error) {
	return s.clearAlert(ctx, p, id, true)
}

func (s *Service) clearAlert(ctx context.Context, p auth.Principal, id string, standing bool) (out Acknowledgement, err error) {
	alerts, app, node := s.Knowledge.Alerts(), "", ""
	if i := slices.IndexFunc(alerts, func(a workload.Alert) bool { return a.ID == id }); i >= 0 {
		app, node = alerts[i].App, alerts[i].Node
	}
	if err := auth.Authorize(p, auth.AlertsWrite, auth.OfApp(app)); err != nil {
		return out, Classify(err)
	}
	switch err = s.Alerting.AcknowledgeAlert(ctx, id); {
	case errors.Is(err, store.ErrNotFound):
		return out, NotFoundf("active alert %q not found", topology.Shorten(id)).WithHint("run `piccolo alert ls` to list the alerts")
	case errors.Is(err, topology.ErrTransition) && standing:
		err = s.Alerting.MuteAlert(ctx, alerting.Silence{Alert: id, App: app, Node: node, By: p.String()})
		out.Stands = true
	case errors.Is(err, topology.ErrTransition):
		return out, Conflictf("acknowledge alert %s: %w", topology.Shorten(id), err).WithHint("run `piccolo alert ls` to see how to fix it")
	}
	return out, classified(err)
}

// GetAlertConfig returns the channels, rules and routes.
var GetAlertConfig = op.Op[op.None, alerting.Config]{
	ID: "getAlertConfig", Route: "GET /api/v1/alerting", Summary: "show the alerting configuration",
	Needs: auth.AlertingRead,
}

func (s *Service) getAlertConfig(_ context.Context, _ auth.Principal, _ op.None) (alerting.Config, error) {
	return s.Notifier.Config(), nil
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

func (s *Service) putAlertConfig(ctx context.Context, _ auth.Principal, r AlertConfigChange) (alerting.Config, error) {
	return s.Notifier.PutConfig(ctx, r.Config, r.DryRun)
}

// TestChannel sends a test message to a channel.
var TestChannel = op.Op[string, alerting.TestResult]{
	ID: "testChannel", Route: "POST /api/v1/alerting/channels/{name}/test", Summary: "test a channel",
	Needs: auth.AlertingWrite, ServedBy: op.Leader,
	Audit: func(name string) (string, string) { return "test channel", name },
}

func (s *Service) testChannel(ctx context.Context, p auth.Principal, name string) (out alerting.TestResult, err error) {
	answer, err := s.Notifier.Test(ctx, name, p.String())
	if errors.Is(err, store.ErrNotFound) {
		return out, NotFoundf("channel %q not found", topology.Shorten(name)).WithHint("run `piccolo alert config` to see the channels")
	} else if err != nil {
		return out, Unavailablef("cannot send to channel %s: %w", name, err)
	}
	return alerting.TestResult{Channel: name, Answer: answer}, nil
}

func (s *Service) serveAlerts() {
	op.Handle(s.Router, ListAlerts, s.listAlerts)
	op.HandleAction(s.Router, AcknowledgeAlert, s.acknowledgeAlert)
	op.Handle(s.Router, Acknowledge, s.acknowledge)
	op.Handle(s.Router, GetAlertConfig, s.getAlertConfig)
	op.Handle(s.Router, PutAlertConfig, s.putAlertConfig)
	op.Handle(s.Router, TestChannel, s.testChannel)
}
