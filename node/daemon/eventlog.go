package daemon

import (
	"context"
	"errors"
	"os"
	"time"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
)

// auditTimeout is how long a request waits for its audit entry to reach the disk.
const auditTimeout = 2 * time.Second

// buildOutbox opens the node's event log, which includes the events of earlier runs.
func (d *daemon) buildOutbox() error {
	boot := machine.BootID()
	if boot == "" {
		boot = d.runID // times are then comparable only within this run
	}
	o := outbox.Options{
		Dir:       d.dir.Join(datadir.OutboxDir),
		Boot:      boot,
		Now:       d.moment,
		OnDurable: d.publishEvents,
		Logger:    d.opts.Logger,
		OnTrouble: func(err error) {
			if err != nil {
				d.opts.Logger.Error("cannot save node events to disk", "error", err)
			} else {
				d.opts.Logger.Info("node events are being saved to disk again")
			}
			d.agent.ReportSoon()
		},
	}
	var err error
	if d.outbox, err = outbox.New(o); err == nil {
		return nil
	}
	// An unreadable event log on a worn SD card must not prevent containers from running.
	aside := o.Dir + ".damaged"
	d.opts.Logger.Error("cannot read the node's event log; moving it aside", "kept in", aside, "error", err)
	if failed := errors.Join(os.RemoveAll(aside), os.Rename(o.Dir, aside)); failed != nil {
		return errors.Join(err, failed)
	}
	if d.outbox, err = outbox.New(o); err == nil {
		d.recordEvent("Outbox", "earlier events could not be read and were moved to "+aside)
	}
	return err
}

// moment returns the current time for outbox entries.
func (d *daemon) moment() outbox.Moment {
	at, known := d.clock.Date()
	return outbox.Moment{Up: runner.MachineClock().Now(), At: at, Trusted: known}
}

// recordEvent adds a node event to the outbox.
func (d *daemon) recordEvent(kind, message string) {
	d.outbox.Add(outbox.Entry{Kind: outbox.KindEvent, Topic: kind, Message: message})
}

// keepAudit writes an audit entry to the outbox and waits for it to reach the disk. It is uploaded to the cluster's
// audit log with the node's other events.
func (d *daemon) keepAudit(e auth.AuditEntry) {
	ctx, cancel := context.WithTimeout(context.Background(), auditTimeout)
	defer cancel()
	err := d.outbox.Append(ctx, outbox.Entry{
		Kind:    outbox.KindAudit,
		Topic:   "Audit",
		Message: e.Principal + " " + e.Action + " " + e.Resource + ": " + e.Outcome,
		Data: map[string]string{
			"principal": e.Principal,
			"action":    e.Action,
			"resource":  e.Resource,
			"outcome":   e.Outcome,
			"operation": e.Operation,
			"app":       e.App,
		},
	})
	if err != nil {
		d.opts.Logger.Warn("audit entry not saved to disk yet",
			"principal", e.Principal, "action", e.Action, "resource", e.Resource, "outcome", e.Outcome, "error", err)
	}
}

// publishEvents sends saved entries to a sub's watchers. On a master, the control plane publishes them.
func (d *daemon) publishEvents(entries []outbox.Entry) {
	if d.master != nil {
		return
	}
	for _, p := range d.past(entries) {
		d.logged(d.hub.Log(api.EventOf(d.m.Name, p)))
	}
}

func (d *daemon) past(entries []outbox.Entry) []workload.Past {
	now := d.moment()
	return agent.Past(entries, workload.Past{Boot: d.outbox.Boot(), Up: now.Up, At: now.At, Trusted: now.Trusted})
}

// ownHistory serves this node's events from its outbox.
type ownHistory struct{ d *daemon }

// Past implements api.EventHistory.
func (h ownHistory) Past(_ context.Context, node string, since time.Time, limit int) ([]api.Event, error) {
	name := nameIn(h.d.agent.View(), h.d.m)
	if node != "" && node != name && node != h.d.m.ID {
		return nil, nil
	}
	entries, err := h.d.outbox.Newest(limit)
	if err != nil {
		return nil, err
	}
	out := make([]api.Event, 0, len(entries))
	for _, p := range h.d.past(entries) {
		if !p.At.Before(since) {
			out = append(out, api.EventOf(name, p))
		}
	}
	return out, nil
}

// clusterHistory serves the events in a master's store. It adds this node's events that are not stored yet, because
// nothing can be stored without a quorum.
type clusterHistory struct {
	master *master.Master
	own    ownHistory
}

// Past implements api.EventHistory.
func (h clusterHistory) Past(ctx context.Context, node string, since time.Time, limit int) ([]api.Event, error) {
	all, err := h.master.Events(ctx, node, since, limit)
	if err != nil {
		return nil, err
	}
	all = all[max(0, len(all)-limit):]
	type key struct {
		sequence      uint64
		node, message string
	}
	stored := map[key]bool{}
	out := make([]api.Event, 0, len(all))
	for _, r := range all {
		e := api.EventOf(r.Node, r.Past)
		stored[key{e.Sequence, e.Node, e.Message}] = true
		out = append(out, e)
	}
	own, err := h.own.Past(ctx, node, since, limit)
	for _, e := range own {
		// Skip events older than the oldest stored one; the store has pruned them.
		if !stored[key{e.Sequence, e.Node, e.Message}] && (len(all) == 0 || !e.At.Before(all[0].At)) {
			out = append(out, e)
		}
	}
	return out, err
}
