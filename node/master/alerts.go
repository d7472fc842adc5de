package master

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// alertID returns a stable ID for one kind of problem on one node or app, so that an active alert is a single record.
func alertID(kind, of string) string {
	if of == "" {
		return kind
	}
	return kind + "-" + of
}

const (
	identityInUse = "IdentityInUse"
	// unknownNode is raised when a node with a certificate but no record tries to attach.
	unknownNode = "UnknownNode"
	// nodeTooOld is raised when a node of a format below topology.OldestFormat tries to attach.
	nodeTooOld = "NodeTooOld"
	// identityAlertKept is the minimum time an identityInUse alert stays active. The node's next attach after that
	// clears it.
	identityAlertKept = 24 * time.Hour
)

// mayWrite reports whether the node's rate limit allows an alert to change now. A skipped change is safe because
// callers raise and clear alerts repeatedly. AppDown alerts are exempt, or a lost node's outages would crowd out the
// alert for the node.
func (m *Master) mayWrite(a workload.Alert) bool {
	return a.Node == "" || a.Kind == appDown || m.stats.paces.of(a.Node).alerts.reserve(time.Now(), 1) == 0
}

// raise stores an alert and reports whether the stored alert is up to date. An active alert is rewritten only if its
// message changed. Link alerts have their own rate limit.
func (m *Master) raise(ctx context.Context, a workload.Alert) (active bool) {
	a.RaisedAt = m.opts.Now()
	if a.ID == "" {
		a.ID = alertID(a.Kind, a.Node)
	}
	if n, ok := m.nodes.Get(a.Node); ok {
		a.NodeName = n.Value.Name
	}
	if r, ok := m.alerts.Get(a.ID); ok {
		if r.Value.Message == a.Message {
			return true
		}
		a.RaisedAt = r.Value.RaisedAt
	}
	if a.Kind == monitor.DegradedLink && !m.stats.paces.of(a.Node).links.Allow() || !m.mayWrite(a) {
		m.opts.Logger.Debug("alert not written: node exceeded its alert rate limit", "alert", a.ID)
		return false
	}
	var fences []store.Op
	if a.Node != "" && a.Kind != unknownNode { // nothing would clear the alert of a node that was just removed
		fences = append(fences, m.nodes.Collection.OpCheck(a.Node, store.AnyRevision))
	}
	_, _, err := mirror.Put(ctx, m.alerts, a.ID, func(workload.Alert) workload.Alert { return a }, fences)
	if errors.Is(err, store.ErrNotFound) && len(fences) > 0 && !m.nodes.Has(a.Node) {
		return true
	}
	if err != nil {
		m.opts.Logger.Warn("cannot store alert", "alert", a.Message, "error", err)
		return false
	}
	return true
}

// suspended reports whether the cluster is shutting down or returning from that.
func (m *Master) suspended() bool { return m.apps.Hooks.Suspension().Active() }

// raiseUnlessSuspended is raise for a condition that a shutdown of the cluster can cause, and that the caller checks
// again later.
func (m *Master) raiseUnlessSuspended(ctx context.Context, a workload.Alert) (active bool) {
	return !m.suspended() && m.raise(ctx, a)
}

// AcknowledgeAlert deletes an alert about a past event or about a node that no longer has a record. It returns
// topology.ErrTransition for an alert whose cause persists, because that alert would be raised again.
func (m *Master) AcknowledgeAlert(ctx context.Context, id string) error {
	r, ok := m.alerts.Get(id)
	if !ok && !slices.ContainsFunc(m.Alerts(), func(a workload.Alert) bool { return a.ID == id }) {
		return store.ErrNotFound
	}
	orphaned := endsWithNode(r.Value) && !m.nodes.Has(r.Value.Node) // nothing else clears it
	if !ok || !orphaned && !slices.Contains([]string{storeRestored, identityInUse, unknownNode}, r.Value.Kind) {
		return fmt.Errorf("%w: this alert clears automatically when its cause is resolved", topology.ErrTransition)
	}
	return m.alerts.Collection.Delete(ctx, id, r.Revision)
}

// endsWithNode reports whether removing the alert's node resolves it. An outage outlasts the node that caused it.
func endsWithNode(a workload.Alert) bool { return a.Node != "" && a.Kind != appDown }

// clear deletes an alert and reports whether it is gone.
func (m *Master) clear(ctx context.Context, id string) (gone bool) {
	r, ok := m.alerts.Get(id)
	if !ok {
		return true
	}
	if !m.mayWrite(r.Value) {
		return false
	}
	if err := m.alerts.Collection.Delete(ctx, id, store.AnyRevision); err != nil && !errors.Is(err, store.ErrNotFound) {
		m.opts.Logger.Warn("cannot clear alert", "alert", id, "error", err)
		return false
	}
	return true
}

func (m *Master) alertChanged(id string, old, new *workload.Alert) {
	m.Notify(AlertsChanged)
	if cmp.Or(new, old).Kind == appDown {
		m.apps.Changed()
	}
	if new == nil {
		m.opts.Publisher.Publish("alert", id, nil)
		text := workload.Say("cleared: ", workload.Text{Plain: old.Message, Marks: old.MessageMarks})
		m.log(workload.Event{Kind: "Alert", Node: old.NodeName, Message: text.Plain, Marks: text.Marks})
		return
	}
	m.opts.Publisher.Publish("alert", id, *new)
	if old == nil {
		m.log(workload.Event{
			Kind: "Alert", Node: new.NodeName, Severity: new.Severity, Message: new.Message, Marks: new.MessageMarks,
		})
	}
}
