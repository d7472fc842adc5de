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

// auditPatience is how long who did something on this node waits for its audit
// entry to be on the disk.
const auditPatience = 2 * time.Second

// buildOutbox opens what this node remembers. Whoever asks it sees what happened
// before this start.
func (d *daemon) buildOutbox() error {
	boot := machine.BootID()
	if boot == "" {
		boot = d.runID // the times of this run only are comparable
	}
	o := outbox.Options{
		Dir: d.dir.Join(datadir.OutboxDir), Boot: boot, Now: d.moment, OnDurable: d.publishEvents, Logger: d.opts.Logger,
		OnTrouble: func(err error) {
			if err != nil {
				d.opts.Logger.Error("what happens on this node is not kept on its disk", "error", err)
			} else {
				d.opts.Logger.Info("what happens on this node is kept on its disk again")
			}
			d.agent.ReportSoon()
		},
	}
	var err error
	if d.outbox, err = outbox.New(o); err == nil {
		return nil
	}
	// A worn card must not keep the containers from running for the sake of their history.
	aside := o.Dir + ".damaged"
	d.opts.Logger.Error("what happened on this node cannot be read and is set aside", "kept in", aside, "error", err)
	if failed := errors.Join(os.RemoveAll(aside), os.Rename(o.Dir, aside)); failed != nil {
		return errors.Join(err, failed)
	}
	if d.outbox, err = outbox.New(o); err == nil {
		d.recordEvent("Outbox", "what happened before could not be read from the disk, and is in "+aside)
	}
	return err
}

// moment is now, as this node knows it.
func (d *daemon) moment() outbox.Moment {
	at, known := d.clock.Date()
	return outbox.Moment{Up: runner.MachineClock().Now(), At: at, Trusted: known}
}

// recordEvent keeps what happened to this node, in a few words.
func (d *daemon) recordEvent(kind, message string) {
	d.outbox.Add(outbox.Entry{Kind: outbox.KindEvent, Topic: kind, Message: message})
}

// keepAudit keeps who did what on this node, on its disk before the answer. The
// cluster's audit gets it with the node's history.
func (d *daemon) keepAudit(e auth.AuditEntry) {
	ctx, cancel := context.WithTimeout(context.Background(), auditPatience)
	defer cancel()
	err := d.outbox.Append(ctx, outbox.Entry{
		Kind: outbox.KindAudit, Topic: "Audit", Message: e.Principal + " " + e.Action + " " + e.Resource + ": " + e.Outcome,
		Data: map[string]string{"principal": e.Principal, "action": e.Action, "resource": e.Resource, "outcome": e.Outcome, "operation": e.Operation, "app": e.App},
	})
	if err != nil {
		d.opts.Logger.Warn("audit entry not kept on the disk yet", "principal", e.Principal, "action", e.Action, "resource", e.Resource, "outcome", e.Outcome, "error", err)
	}
}

// publishEvents tells a sub's own watchers what is on the disk; a master's are told by
// its control plane.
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

// ownHistory is what this node's outbox remembers, of this node alone.
type ownHistory struct{ d *daemon }

// Past is api.EventHistory's.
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

// clusterHistory is what a master's store remembers, and of this node also what is
// not in it yet: without a majority nothing is written.
type clusterHistory struct {
	master *master.Master
	own    ownHistory
}

// Past is api.EventHistory's.
func (h clusterHistory) Past(ctx context.Context, node string, since time.Time, limit int) ([]api.Event, error) {
	all, err := h.master.Remember(ctx, node, since, limit)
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
		if r.Sequence == 0 {
			e.Data = nil
		}
		stored[key{e.Sequence, e.Node, e.Message}] = true
		out = append(out, e)
	}
	own, err := h.own.Past(ctx, node, since, limit)
	for _, e := range own {
		// What is older than all that the store has is what the store has let go.
		if !stored[key{e.Sequence, e.Node, e.Message}] && (len(all) == 0 || !e.At.Before(all[0].At)) {
			out = append(out, e)
		}
	}
	return out, err
}
