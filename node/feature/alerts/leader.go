package alerts

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/alerting/channel"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// evaluateEvery matches the interval of the node heartbeats, which carry the metrics.
	evaluateEvery = 10 * time.Second
	// lookPause is the minimum interval between passes, which coalesces bursts of changes.
	lookPause = 200 * time.Millisecond
	// storeAgain is the retry delay after a store error.
	storeAgain = 5 * time.Second
)

// leader holds the state for one term and one configuration.
type leader struct {
	*manager
	writer records.Writer
	c      alerting.Config
}

// lead evaluates rules and sends notifications until ctx is done, which marks the end of the term. It is idle if there
// is no configuration.
func (m *manager) lead(ctx context.Context, term store.Term) error {
	for ctx.Err() == nil {
		reconfigured := m.reconfigured.next()
		if m.h.Fresh(ctx) != nil { // alerts missing from a stale view would be reported as resolved
			wake.Sleep(ctx, time.Second)
			continue
		}
		l := &leader{manager: m, writer: records.Writer{Term: term}, c: m.current()}
		l.c.Rules = slices.Concat(l.c.Rules, m.h.InheritedRules())
		scope, cancel := context.WithCancel(ctx)
		var all sync.WaitGroup
		all.Go(func() { l.tidy(scope) })
		all.Go(func() { l.evaluate(scope) })
		all.Go(func() { l.beat(scope) })
		for _, c := range l.c.Channels {
			// A configuration change must not cancel a send in progress, or the message would be sent twice.
			all.Go(func() { (&courier{leader: l, channel: c}).run(scope, ctx) })
		}
		loop.Wait(ctx, reconfigured, 0)
		cancel()
		all.Wait()
	}
	return nil
}

// tidy deletes the outboxes and alerts of removed channels.
func (l *leader) tidy(ctx context.Context) {
	for l.c.Revision != 0 && l.dropOrphans(ctx) != nil && wake.Sleep(ctx, storeAgain) {
	}
}

func (l *leader) dropOrphans(ctx context.Context) error {
	rows, _, err := l.outboxes.List(ctx)
	if err != nil {
		return err
	}
	for _, r := range rows {
		if _, ok := l.c.Channel(r.Key); ok {
			continue
		}
		err := l.writer.Commit(ctx, l.outboxes.Delete(r.Key, r.Revision))
		// Not a concurrent change.
		if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrConflict) {
			return err
		}
	}
	for _, a := range l.h.Cluster.Alerts() {
		name := strings.TrimPrefix(a.ID, alerting.FailingID(""))
		if _, ok := l.c.Channel(name); a.Kind == alerting.ChannelFailing && !ok && !l.h.ClearAlert(ctx, a.ID) {
			return store.ErrNoQuorum
		}
	}
	return nil
}

// evaluate periodically raises and clears rule alerts based on the current metrics.
func (l *leader) evaluate(ctx context.Context) {
	e, err := alerting.NewEvaluator(l.c.Rules)
	if err != nil { // another version accepted these rules
		l.h.Logger.Error("cannot evaluate an alert rule", "error", err)
	}
	for apps := l.h.Status(); ; {
		notFromRule := func(a workload.Alert) bool { return !strings.HasPrefix(a.Kind, alerting.RuleKind) }
		active := slices.DeleteFunc(l.h.Cluster.Alerts(), notFromRule)
		if len(active)+len(l.c.Rules) == 0 {
			return
		}
		nodes := l.h.Cluster.Nodes()
		var stats map[string]workload.ContainerStats
		if e.NeedsStats() {
			stats = l.h.Stats(ctx, nodes) // without metrics, a rule's alerts stay unchanged
		}
		facts := alerting.FactsOf(nodes, apps.Apps(), apps.Instances(""), stats)
		facts.Secrets = alerting.SecretsOf(apps.Files(workload.KindSecret), l.h.Now())
		due := e.Evaluate(facts, active, time.Now())
		for _, a := range due {
			l.h.RaiseAlert(ctx, a) // the next round retries on failure
		}
		for _, a := range active {
			if !slices.ContainsFunc(due, func(d workload.Alert) bool { return d.ID == a.ID }) {
				l.h.ClearAlert(ctx, a.ID)
			}
		}
		if !wake.Sleep(ctx, evaluateEvery) {
			return
		}
	}
}

// beat periodically calls the external heartbeat URL. It logs only the first of consecutive failures.
func (l *leader) beat(ctx context.Context) {
	h := l.c.Heartbeat
	failing := false
	for h != nil {
		s, err := channel.New(alerting.Channel{Type: alerting.Webhook, URL: h.URL, Secret: h.Secret}, l.secret)
		if err == nil {
			err = s.Call(ctx)
		}
		if err != nil && !failing && ctx.Err() == nil {
			l.h.Logger.Warn("cannot send external heartbeat", "error", err)
		}
		wait := h.Interval()
		if failing = err != nil; failing {
			wait = min(wait, retryMax)
		}
		if !wake.Sleep(ctx, wait) {
			return
		}
	}
}
