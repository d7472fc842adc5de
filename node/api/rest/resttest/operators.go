package resttest

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// users has anna, a viewer with a key, and keeps no change.
type users struct{}

func anna() auth.UserRecord {
	return auth.UserRecord{Name: "anna", Rights: auth.Rights{Role: auth.RoleViewer}, Password: "a hash", CreatedAt: At()}
}

func only(name, known string) error {
	if name != known {
		return store.ErrNotFound
	}
	return nil
}

func (users) Users(context.Context) ([]auth.UserRecord, error) { return []auth.UserRecord{anna()}, nil }

func (users) AddUser(_ context.Context, u auth.UserRecord) error {
	if u.Name == "anna" {
		return store.ErrExists
	}
	return nil
}

func (users) EditUser(_ context.Context, name string, edit func(*auth.UserRecord) error) error {
	if err := only(name, "anna"); err != nil {
		return err
	}
	return edit(new(anna()))
}

func (users) RemoveUser(_ context.Context, name string, _ func(auth.Rights) error) error {
	return only(name, "anna")
}

func (users) Keys(context.Context) ([]auth.KeyRecord, error) {
	return []auth.KeyRecord{{Token: auth.APIRecord{ID: "abcdefghij", User: "anna", CreatedAt: At(), ExpiresAt: At().Add(time.Hour)}, LastUsed: At()}}, nil
}

func (users) AddKey(_ context.Context, k auth.KeyRecord, _ func(auth.Rights) error) (auth.Rights, error) {
	if k.Rights != nil {
		return *k.Rights, nil
	}
	return anna().Rights, only(k.Token.User, "anna")
}

func (users) RemoveKey(_ context.Context, id string, _ func(auth.Rights) error) error {
	return only(id, "abcdefghij")
}

func (users) HashPassword(context.Context, auth.Secret) (string, error) { return "a hash", nil }

func (users) SignIn(context.Context, string, auth.Secret, string) (auth.UserRecord, error) {
	return anna(), nil
}

// notifier has the channel phone and the secret token. It checks a configuration, and keeps no change.
type notifier struct{}

func (notifier) Config() alerting.Config {
	return alerting.Config{Revision: 7, Channels: []alerting.Channel{{Name: "phone", Type: alerting.Ntfy, URL: "https://ntfy.example/boards"}}}
}

func (notifier) PutConfig(_ context.Context, c alerting.Config, _ bool) (alerting.Config, error) {
	return c, c.Validate(func(name string) (string, bool) { return "123:abc", name == "token" })
}

func (notifier) Test(_ context.Context, channel, _ string) (string, error) {
	return "200 OK", only(channel, "phone")
}

func (notifier) MarkSilenced([]workload.Alert) {}

// audit has three entries. It attaches nothing, so that each new one goes to the State.
type audit struct{}

func (audit) chain() (entries []auth.AuditEntry, head auth.AuditHead) {
	for _, operation := range []string{"deploy", "scale web=3", "restart \xff\x1b[2J"} {
		var e auth.AuditEntry
		e, head = head.Append(auth.AuditEntry{
			At: At(), Principal: "operator anna", User: "anna", From: "10.0.0.7", Action: "apps:write", Operation: operation, Resource: "shop", App: "shop", Outcome: "ok",
		})
		entries = append(entries, e)
	}
	return entries, head
}

func (audit) Attach(ctx context.Context, _ auth.AuditEntry) (context.Context, func() bool) {
	return ctx, func() bool { return false }
}

func (a audit) Entries(context.Context) ([]auth.AuditEntry, error) {
	entries, _ := a.chain()
	return entries, nil
}

func (a audit) Verify(context.Context) (auth.AuditVerdict, error) {
	entries, head := a.chain()
	return head.Verify(entries), nil
}

// usage has four minutes of each node's processors, one of them not heard.
type usage struct{}

func (usage) UsageSince(node string, _ time.Duration) workload.UsageHistory {
	return workload.UsageHistory{
		Node: node, From: At().Add(-4 * time.Minute), StepSeconds: 60, Figures: map[string][]*float32{"cpu_percent": {new(float32(10)), nil, new(float32(70)), new(float32(40))}},
	}
}
