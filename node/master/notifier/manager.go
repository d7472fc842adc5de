package notifier

import (
	"context"
	"crypto/rand"
	"errors"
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

// Cluster is what the notifier needs of the control plane.
type Cluster interface {
	Name() string
	// Nodes with their live figures.
	Nodes() []topology.Node
	Apps() []workload.AppStatus
	Instances() []workload.InstanceStatus
	// ContainerStats asks a node, by its id.
	ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error)
	// Alerts are all that stand. Raise and Drop report whether they have worked.
	Alerts() []workload.Alert
	Raise(ctx context.Context, a workload.Alert) bool
	Drop(ctx context.Context, id string) bool
	// Secret reads one of the cluster.
	Secret(name string) ([]byte, bool)
	// Fresh returns when all that any master has acknowledged is known here.
	Fresh(ctx context.Context) error
}

// Options of a Manager. All fields are needed.
type Options struct {
	Store   *store.Member
	Nodes   mirror.Nodes
	Cluster Cluster
	Now     func() time.Time
	Logger  *slog.Logger
}

// Manager may be used by many goroutines at once.
type Manager struct {
	opts     Options
	config   *mirror.Table[alerting.Config]
	silences *mirror.Table[alerting.Silence]
	outboxes *store.Collection[alerting.Outbox]

	// changed wakes every loop of the leader; reconfigured ends them.
	changed, reconfigured broadcast
}

const configKey = "config"

// New starts nothing.
func New(o Options) *Manager {
	m := &Manager{opts: o, outboxes: store.NewCollection[alerting.Outbox](o.Store, "notices", "notices")}
	m.config = mirror.New(o.Store, o.Logger, "alerting", "alerting", func(string, *alerting.Config, *alerting.Config) { m.reconfigured.send() })
	m.silences = mirror.New(o.Store, o.Logger, "silences", "silence", func(string, *alerting.Silence, *alerting.Silence) { m.Wake() })
	return m
}

// Mirrors are what this master has to follow for it.
func (m *Manager) Mirrors() []mirror.Any { return []mirror.Any{m.config, m.silences} }

// Wake says that alerts, nodes or apps have changed. It never blocks.
func (m *Manager) Wake() { m.changed.send() }

// broadcast closes a channel for all who have taken it.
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

// Config is the cluster's; empty where nobody has written one.
func (m *Manager) Config() alerting.Config {
	r, _ := m.config.Get(configKey)
	r.Value.Revision = r.Revision
	return r.Value
}

// secret is without the line break that an editor or echo leaves at its end.
func (m *Manager) secret(name string) (string, bool) {
	content, ok := m.opts.Cluster.Secret(name)
	return strings.TrimSpace(strings.TrimPrefix(string(content), "\ufeff")), ok
}

// PutConfig replaces the configuration; with dryRun it only checks it.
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
			return c, fmt.Errorf("%w: the configuration was changed since revision %d: `piccolo alert config` has the newest", store.ErrConflict, c.Revision)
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

// Test sends a message to a channel, and returns the answer. store.ErrNotFound.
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

// Silences are those that have not ended, acknowledgements among them.
func (m *Manager) Silences() []alerting.Silence {
	now := m.opts.Now()
	return slices.DeleteFunc(m.silences.Values(), func(s alerting.Silence) bool { return s.Over(now) })
}

// AddSilence keeps one under a new id. An alert that is acknowledged already stays so.
func (m *Manager) AddSilence(ctx context.Context, s alerting.Silence) (alerting.Silence, error) {
	have := m.Silences()
	if i := slices.IndexFunc(have, func(o alerting.Silence) bool { return s.Alert != "" && o.Alert == s.Alert }); i >= 0 {
		return have[i], nil
	}
	if len(have) >= alerting.MaxSilences {
		return s, fmt.Errorf("%w: there are %d silences, which is the most: `piccolo alert unsilence` ends one", store.ErrConflict, len(have))
	}
	if err := topology.Understood(m.opts.Nodes.Masters(), 1, "silences"); err != nil {
		return s, err
	}
	s.ID = strings.ToLower(rand.Text()[:8])
	return s, m.silences.Commit(ctx, m.silences.Collection.OpCreate(s.ID, s))
}

// RemoveSilence ends one. store.ErrNotFound.
func (m *Manager) RemoveSilence(ctx context.Context, id string) error {
	return m.silences.Commit(ctx, m.silences.Collection.OpDelete(id, store.AnyRevision))
}

func (m *Manager) situation(alerts []workload.Alert) alerting.Situation {
	s := alerting.Situation{
		Alerts: alerts, Silences: m.silences.Values(), Nodes: map[string]topology.Node{}, Apps: map[string]workload.AppStatus{}, Now: m.opts.Now().Round(0).UTC(),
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

// MarkSilenced says at each of the alerts why it is not sent, if it is not.
func (m *Manager) MarkSilenced(alerts []workload.Alert) {
	s := m.situation(alerts)
	for i, a := range alerts {
		alerts[i].Silenced, _ = s.Silenced(a)
	}
}

// gone reports whether a delete has failed only because somebody else was faster.
func gone(err error) bool {
	return err == nil || errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrConflict)
}
