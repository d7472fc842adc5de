package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// alertID is the same for the same trouble of the same node or app, so that an alert
// that stands is one record.
func alertID(kind, of string) string {
	if of == "" {
		return kind
	}
	return kind + "-" + of
}

const (
	identityInUse = "IdentityInUse"
	// unknownNode: a node with a certificate and without a record wants in.
	unknownNode = "UnknownNode"
	// identityAlertKept is how long the refusal of a second holder of an
	// identity is shown at least; the node's next attach after that clears it.
	identityAlertKept = 24 * time.Hour
)

// mayWrite reports whether the alerts of a node may change now. One that may
// not is left as it is: what raises and clears alerts comes again.
// The outages of a lost board's services are exempt: they would crowd out its own alert.
func (m *Master) mayWrite(a workload.Alert) bool {
	return a.Node == "" || a.Kind == appDown || m.stats.paces.of(a.Node).alerts.reserve(time.Now(), 1) == 0
}

// raise keeps an alert. One that stands already is not written again, unless
// its words changed. That of a node's links has a pace of its own. It reports whether the
// alert stands as it should.
func (m *Master) raise(ctx context.Context, a workload.Alert) (stands bool) {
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
		m.opts.Logger.Debug("alert not written: its node's alerts change too often", "alert", a.ID)
		return false
	}
	var fences []store.Op
	if a.Node != "" && a.Kind != unknownNode { // of one that has been removed meanwhile nobody would clear it
		fences = append(fences, m.nodes.Collection.OpCheck(a.Node, store.AnyRevision))
	}
	_, _, err := m.alerts.Put(ctx, a.ID, func(workload.Alert) workload.Alert { return a }, fences)
	if errors.Is(err, store.ErrNotFound) && len(fences) > 0 && !m.nodes.Has(a.Node) {
		return true
	}
	if err != nil {
		m.opts.Logger.Warn("alert not kept", "alert", a.Message, "error", err)
		return false
	}
	return true
}

// AcknowledgeAlert takes an alert away that tells of something that has happened
// and is over, or of a node that has no record any more. One whose cause still stands
// would only come back: topology.ErrTransition.
func (m *Master) AcknowledgeAlert(ctx context.Context, id string) error {
	r, ok := m.alerts.Get(id)
	if !ok && !slices.ContainsFunc(m.Alerts(), func(a workload.Alert) bool { return a.ID == id }) {
		return store.ErrNotFound
	}
	orphaned := r.Value.Node != "" && !m.nodes.Has(r.Value.Node) // nothing else clears it
	if !ok || !orphaned && !slices.Contains([]string{storeRestored, identityInUse, unknownNode}, r.Value.Kind) {
		return fmt.Errorf("%w: it ends by itself, with its cause", topology.ErrTransition)
	}
	return m.alerts.Collection.Delete(ctx, id, r.Revision)
}

// clear removes an alert that no longer stands. It reports whether it is gone.
func (m *Master) clear(ctx context.Context, id string) (gone bool) {
	r, ok := m.alerts.Get(id)
	if !ok {
		return true
	}
	if !m.mayWrite(r.Value) {
		return false
	}
	if err := m.alerts.Collection.Delete(ctx, id, store.AnyRevision); err != nil && !errors.Is(err, store.ErrNotFound) {
		m.opts.Logger.Warn("alert not cleared", "alert", id, "error", err)
		return false
	}
	return true
}

func (m *Master) alertChanged(id string, old, new *workload.Alert) {
	m.clusters.Wake()
	m.notifier.Wake()
	if new == nil {
		m.opts.Publisher.Publish("alert", id, nil)
		m.log("Alert", old.NodeName, "cleared: "+old.Message)
		return
	}
	m.opts.Publisher.Publish("alert", id, *new)
	if old == nil {
		m.log("Alert", new.NodeName, new.Message)
	}
}
