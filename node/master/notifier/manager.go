package notifier

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/alerting/channel"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Cluster is the part of the control plane that a Manager depends on.
type Cluster interface {
	Name() string
	// Nodes returns the nodes with their current metrics.
	Nodes() []topology.Node
	Apps() []workload.AppStatus
	Instances() []workload.InstanceStatus
	// StatsOf returns the container metrics of the nodes that respond.
	StatsOf(ctx context.Context, nodes []topology.Node) map[string]workload.ContainerStats
	// Alerts returns the active alerts. Raise and Drop report whether they succeeded.
	Alerts() []workload.Alert
	Raise(ctx context.Context, a workload.Alert) bool
	Drop(ctx context.Context, id string) bool
	// Secret returns the content of a cluster secret.
	Secret(name string) ([]byte, bool)
	// Fresh blocks until the mirrors reflect every write that any master has acknowledged.
	Fresh(ctx context.Context) error
}

// Options configures a Manager. All fields are required.
type Options struct {
	Store   *store.Member
	Nodes   mirror.Nodes
	Cluster Cluster
	// Silences returns the current silences. The caller must call Wake when they change.
	Silences func() []alerting.Silence
	// Secrets returns the secrets, without their content.
	Secrets func() []workload.File
	Now     func() time.Time
	Logger  *slog.Logger
}

// Manager manages the alerting configuration and sends notifications. It is safe for concurrent use.
type Manager struct {
	opts     Options
	config   *mirror.Table[alerting.Config]
	outboxes *store.Collection[alerting.Outbox]

	// changed wakes the leader's loops, and reconfigured restarts them.
	changed, reconfigured broadcast
}

const configKey = "config"

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	m := &Manager{opts: o, outboxes: store.NewCollection[alerting.Outbox](o.Store, "notices", "notices")}
	m.config = mirror.New(o.Store, o.Logger, "alerting", "alerting", func(string, *alerting.Config, *alerting.Config) { m.reconfigured.send() })
	return m
}

// Mirrors returns the mirrors that the caller must keep in sync.
func (m *Manager) Mirrors() []mirror.Any { return []mirror.Any{m.config} }

// Wake signals that alerts, nodes, apps or silences have changed. It never blocks.
func (m *Manager) Wake() { m.changed.send() }

// broadcast wakes all waiters by closing a shared channel.
type broadcast struct {
	mu sync.Mutex
	c  chan struct{}
}

func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.c == nil {
		b.c = make(chan struct{})
	}
	return b.c
}

func (b *broadcast) send() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.c != nil {
		close(b.c)
		b.c = nil
	}
}

// Config returns the alerting configuration, which is empty if none has been set.
func (m *Manager) Config() alerting.Config {
	r, _ := m.config.Get(configKey)
	r.Value.Revision = r.Revision
	return r.Value
}

// secret returns a secret without the byte order mark and white space that an editor or echo may add.
func (m *Manager) secret(name string) (string, bool) {
	content, ok := m.opts.Cluster.Secret(name)
	return strings.TrimSpace(strings.TrimPrefix(string(content), "\ufeff")), ok
}

// PutConfig replaces the configuration. With dryRun it only validates it.
func (m *Manager) PutConfig(ctx context.Context, c alerting.Config, dryRun bool) (alerting.Config, error) {
	if err := c.Validate(m.secret); err != nil {
		return c, err
	}
	if err := topology.Understood(m.opts.Nodes.Masters(), 1, "alert channels and rules"); err != nil {
		return c, err
	}
	have, _ := m.config.Get(configKey)
	var fences []store.Op
	if c.Revision != 0 {
		if c.Revision != have.Revision {
			return c, fmt.Errorf("%w: the configuration has changed since revision %d: run `piccolo alert config` to get the latest version", store.ErrConflict, c.Revision)
		}
		fences = append(fences, m.config.Collection.OpCheckAll(c.Revision))
	}
	if dryRun {
		return c, nil
	}
	c.Revision = 0
	revision, _, err := m.config.Put(ctx, configKey, func(alerting.Config) alerting.Config { return c }, fences)
	c.Revision = revision
	return c, err
}

// Test sends a test message to a channel and returns the response. It returns store.ErrNotFound if the channel does not
// exist.
func (m *Manager) Test(ctx context.Context, name, by string) (string, error) {
	c, ok := m.Config().Channel(name)
	if !ok {
		return "", store.ErrNotFound
	}
	return m.send(ctx, c, alerting.TestMessage(m.opts.Cluster.Name(), by, m.opts.Now()))
}

func (m *Manager) send(ctx context.Context, c alerting.Channel, message alerting.Message) (string, error) {
	s, err := channel.New(c, m.secret)
	if err != nil {
		return "", err
	}
	return s.Send(ctx, message)
}

func (m *Manager) situation(alerts []workload.Alert) alerting.Situation {
	s := alerting.Situation{
		Alerts: alerts, Silences: m.opts.Silences(), Nodes: map[string]topology.Node{}, Apps: map[string]workload.AppStatus{}, Now: m.opts.Now().Round(0).UTC(),
	}
	for _, n := range m.opts.Nodes.Values() {
		s.Nodes[n.ID] = n
	}
	if slices.ContainsFunc(alerts, func(a workload.Alert) bool { return a.App != "" }) {
		for _, a := range m.opts.Cluster.Apps() {
			s.Apps[a.Name] = a
		}
	}
	return s
}

// MarkSilenced sets the Silenced field of each alert to the reason why its notifications are suppressed, if any.
func (m *Manager) MarkSilenced(alerts []workload.Alert) {
	s := m.situation(alerts)
	for i, a := range alerts {
		alerts[i].Silenced, _ = s.Silenced(a)
	}
}
