package alerts

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/alerting/channel"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

// manager manages the alerting configuration and sends notifications. It is safe for concurrent use.
type manager struct {
	h        *feature.Host
	silencer silencer
	config   *records.Set[alerting.Config]
	outboxes *records.Direct[alerting.Outbox]

	// changed wakes the leader's loops, and reconfigured restarts them.
	changed, reconfigured broadcast
}

const configKey = "config"

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	m := &manager{h: h, silencer: serveSilences(h)}
	m.config = feature.Open[alerting.Config](h, records.Kind{
		Prefix:    "alerting",
		Tag:       "alerting",
		Noun:      "alert configuration",
		List:      "piccolo alert config",
		Limit:     1,
		Unplanned: true,
	})
	m.config.Watch(func() {
		m.reconfigured.send()
		h.Replan() // a schedule reserves the secrets of the channels
	})
	h.RulesChanged = m.reconfigured.send
	// An outbox is deleted with its channel, so it needs no limit.
	outboxKind := records.Kind{Prefix: "notices", Tag: "notices", Noun: "notification"}
	m.outboxes = feature.OpenDirect[alerting.Outbox](h, outboxKind)
	op.HandleAction(h.Router, api.AcknowledgeAlert, m.acknowledgeAlert)
	op.Handle(h.Router, api.Acknowledge, m.acknowledge)
	op.Handle(h.Router, api.GetAlertConfig, m.getAlertConfig)
	op.Handle(h.Router, api.PutAlertConfig, m.putAlertConfig)
	op.Handle(h.Router, api.TestChannel, m.testChannel)
	const inputs = master.NodesChanged | master.ReportsChanged | master.AppsChanged |
		master.AlertsChanged | master.FeaturesChanged
	h.Add(master.Controller{
		Lead:   m.lead,
		Wake:   m.changed.send,
		WakeOn: inputs,
		Inputs: []records.Input{m.silencer.silences},
	})
	h.Hooks.AlertsUse = func(secret string) bool { return m.current().Uses(secret) }
	h.APIHooks.MarkSilenced = m.markSilenced
}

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

// current returns the alerting configuration, which is empty if none has been set.
func (m *manager) current() alerting.Config {
	r, _ := m.config.Get(configKey)
	r.Value.Revision = r.Revision
	return r.Value
}

// secret returns the text of a secret, without the white space that an editor or echo may add.
func (m *manager) secret(name string) (string, bool) {
	f, err := m.h.File(workload.KindSecret, name)
	return strings.TrimSpace(textfile.Decode(string(f.Content))), err == nil
}

func (m *manager) getAlertConfig(context.Context, auth.Principal, op.None) (alerting.Config, error) {
	return m.current(), nil
}

func (m *manager) putAlertConfig(
	ctx context.Context, _ auth.Principal, r api.AlertConfigChange,
) (alerting.Config, error) {
	c := r.Config
	if err := c.Validate(m.secret); err != nil {
		return c, err
	}
	have := m.current()
	read := c.Revision
	if read != 0 && read != have.Revision {
		return c, fmt.Errorf("%w: the configuration has changed since revision %d: "+
			"run `piccolo alert config` to get the latest version", store.ErrConflict, read)
	}
	if r.DryRun {
		return c, nil
	}
	var err error
	c.Revision = 0
	have.Revision = 0
	switch {
	case m.config.Has(configKey) && sameJSON(c, have): // a write would restart the timers of the rules
	case read != 0:
		err = records.Commit(ctx, m.config.Put(configKey, read, c))
	default:
		err = m.config.Save(ctx, configKey, c, nil)
	}
	return m.current(), err
}

// sameJSON reports whether two values would be stored identically.
func sameJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

func (m *manager) testChannel(ctx context.Context, p auth.Principal, name string) (none alerting.TestResult, _ error) {
	c, ok := m.current().Channel(name)
	if !ok {
		return none, api.NotFoundf("channel %q not found", topology.Shorten(name)).
			WithHint("run `piccolo alert config` to see the channels")
	}
	receipt, err := m.send(ctx, c, alerting.TestMessage(m.h.Topology().Name, p.String(), m.h.Now()))
	if err != nil {
		return none, api.Unavailablef("cannot send to channel %s: %w", name, err)
	}
	return alerting.TestResult{Channel: name, Answer: receipt.Answer}, nil
}

func (m *manager) send(ctx context.Context, c alerting.Channel, message alerting.Message) (channel.Receipt, error) {
	s, err := channel.New(c, m.secret)
	if err != nil {
		return channel.Receipt{}, err
	}
	return s.Send(ctx, message)
}

func (m *manager) situation(alerts []workload.Alert) alerting.Situation {
	s := alerting.Situation{
		Alerts:    alerts,
		Silences:  m.silencer.active(),
		Nodes:     map[string]topology.Node{},
		Apps:      map[string]workload.AppStatus{},
		Now:       m.h.Now().Round(0).UTC(),
		Suspended: m.h.Suspension().Active(),
	}
	for _, n := range m.h.Cluster.Nodes() {
		s.Nodes[n.ID] = n
	}
	if slices.ContainsFunc(alerts, func(a workload.Alert) bool { return a.App != "" }) {
		for _, a := range m.h.Status().Apps() {
			s.Apps[a.Name] = a
		}
	}
	return s
}

// markSilenced sets the Silenced field of each alert to the reason why its notifications are suppressed, if any.
func (m *manager) markSilenced(alerts []workload.Alert) {
	s := m.situation(alerts)
	for i, a := range alerts {
		alerts[i].Silenced, _ = s.Silenced(a)
	}
}
