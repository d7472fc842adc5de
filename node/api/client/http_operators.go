package client

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
)

const silencesPath = "/api/v1/silences"

// Users lists the users, sorted by name.
func (c *HTTP) Users(ctx context.Context) ([]api.User, error) {
	return api.ListUsers.Call(ctx, c, op.None{})
}

// AddUser creates a user.
func (c *HTTP) AddUser(ctx context.Context, r api.UserRequest) (api.User, error) {
	return api.AddUser.Call(ctx, c, r)
}

// PatchUser changes a user's rights or password.
func (c *HTTP) PatchUser(ctx context.Context, name string, patch api.UserPatch) (api.User, error) {
	return api.PatchUser.Call(ctx, c, api.UserChange{Name: name, Patch: patch})
}

// RemoveUser removes a user and the user's keys.
func (c *HTTP) RemoveUser(ctx context.Context, name string) error {
	return errOf(api.RemoveUser.Call(ctx, c, name))
}

// Keys lists the API keys, without their secrets.
func (c *HTTP) Keys(ctx context.Context) ([]api.Key, error) {
	return api.ListKeys.Call(ctx, c, op.None{})
}

// CreateKey creates an API key.
func (c *HTTP) CreateKey(ctx context.Context, r api.KeyRequest) (api.Key, error) {
	return api.CreateKey.Call(ctx, c, r)
}

// RemoveKey revokes an API key.
func (c *HTTP) RemoveKey(ctx context.Context, id string) error {
	return errOf(api.RemoveKey.Call(ctx, c, id))
}

// Audit lists audit log entries, oldest first.
func (c *HTTP) Audit(ctx context.Context, q api.AuditQuery) ([]auth.AuditEntry, error) {
	return api.ListAudit.Call(ctx, c, q)
}

// VerifyAudit asks a master to verify that the audit log is complete and unmodified.
func (c *HTTP) VerifyAudit(ctx context.Context) (auth.AuditVerdict, error) {
	return api.VerifyAudit.Call(ctx, c, op.None{})
}

// Acknowledge dismisses a resolved alert, or stops the reminders for an active one.
func (c *HTTP) Acknowledge(ctx context.Context, id string) (api.Acknowledgement, error) {
	return api.Acknowledge.Call(ctx, c, id)
}

// AlertConfig returns the channels, rules and routes.
func (c *HTTP) AlertConfig(ctx context.Context) (alerting.Config, error) {
	return api.GetAlertConfig.Call(ctx, c, op.None{})
}

// PutAlertConfig replaces the alerting configuration. With dryRun it only validates it.
func (c *HTTP) PutAlertConfig(ctx context.Context, config alerting.Config, dryRun bool) (alerting.Config, error) {
	return api.PutAlertConfig.Call(ctx, c, api.AlertConfigChange{Config: config, DryRun: dryRun})
}

// TestChannel asks the leader to send a test notification to a channel.
func (c *HTTP) TestChannel(ctx context.Context, name string) (alerting.TestResult, error) {
	return api.TestChannel.Call(ctx, c, name)
}

// Silences lists the silences that have not expired.
func (c *HTTP) Silences(ctx context.Context) (a Answer[[]alerting.Silence], err error) {
	a.Stale = c.stale
	a.AsOf, err = c.Do(ctx, http.MethodGet, silencesPath, nil, &a.Value)
	return a, err
}

// AddSilence creates a silence.
func (c *HTTP) AddSilence(ctx context.Context, r api.SilenceRequest) (alerting.Silence, error) {
	return do[alerting.Silence](ctx, c, http.MethodPost, silencesPath, r)
}

// RemoveSilence ends a silence.
func (c *HTTP) RemoveSilence(ctx context.Context, id string) error {
	return c.remove(ctx, silencesPath+"/"+url.PathEscape(id))
}

// Health returns the health scores of the cluster, its nodes and its apps.
func (c *HTTP) Health(ctx context.Context) (Answer[workload.Health], error) {
	return Read(ctx, c, api.GetScores, op.None{})
}

// Usage returns the resource usage of all nodes over the last span.
func (c *HTTP) Usage(ctx context.Context, span time.Duration) ([]metrics.UsageHistory, error) {
	return api.GetUsage.Call(ctx, c, api.UsageQuery{Last: span})
}
