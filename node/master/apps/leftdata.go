package apps

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// OpsLeave writes down what apps have on a node, as part of its removal: they are not to
// start elsewhere without it. A master that does not know of such data would do that.
func (m *Manager) OpsLeave(n topology.Node) ([]store.Op, error) {
	left := leaves(n, m.opts.Now(), m.opts.Nodes.All(), newestFirst(m.revisions.All()), values(m.opts.Reports.All()), values(m.opts.Plans.All()))
	if left.Empty() {
		return nil, nil
	}
	masters := slices.DeleteFunc(m.opts.Nodes.Masters(), func(o topology.Node) bool { return o.ID == n.ID })
	return []store.Op{m.left.Collection.OpCreate(n.ID, left)}, topology.Understood(masters, 1, "the removal of a node that has data of apps")
}

// OpsLeaveRestored is OpsLeave for a node that a restore from a backup replaces: no master
// runs on the store yet.
func OpsLeaveRestored(ctx context.Context, st *store.Member, n topology.Node, now time.Time) ([]store.Op, error) {
	nodes, err := listReadable[topology.Node](ctx, st, "nodes", "node")
	revisions, err2 := listReadable[workload.App](ctx, st, "revisions", "revision")
	reports, err3 := listReadable[workload.Report](ctx, st, "reports", "report")
	plans, err4 := listReadable[workload.Plan](ctx, st, "plans", "plan")
	if err := errors.Join(err, err2, err3, err4); err != nil {
		return nil, err
	}
	left := leaves(n, now, nodes, newestFirst(revisions), values(reports), values(plans))
	if left.Empty() {
		return nil, nil
	}
	return []store.Op{store.NewCollection[workload.LeftData](st, "leftdata", "left-data").OpCreate(n.ID, left)}, nil
}

// listReadable leaves out records that cannot be read: they hold up no restore.
func listReadable[T any](ctx context.Context, st *store.Member, prefix, kind string) ([]store.Record[T], error) {
	all, _, err := store.NewCollection[T](st, prefix, kind).List(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		err = nil
	}
	return all, err
}

// values of records by their keys.
func values[T any](records []store.Record[T]) map[string]T {
	out := make(map[string]T, len(records))
	for _, r := range records {
		out[r.Key] = r.Value
	}
	return out
}

// leaves is what apps have on a node. nodes may include it; reports and plans are by the
// nodes' ids.
func leaves(n topology.Node, at time.Time, nodes []store.Record[topology.Node], revisions []workload.App, reports map[string]workload.Report, plans map[string]workload.Plan) workload.LeftData {
	planned := plans[n.ID].Instances
	var others []workload.NodeVolumes
	for _, o := range nodes {
		if o.Key != n.ID && o.Value.Status != topology.StatusTerminating {
			// It may not have made them yet: once it has, they are not those of n.
			has := slices.Concat(reports[o.Key].Volumes, workload.MountedVolumes(plans[o.Key].Instances))
			others = append(others, workload.NodeVolumes{Node: o.Value, Has: has})
		}
	}
	return workload.Leaves(n, at.UTC(), workload.KeptVolumes(reports[n.ID].Volumes, revisions, planned), planned, others)
}

// nodeVolumes are those of the nodes that belong to the cluster.
func (m *Manager) nodeVolumes() []workload.NodeVolumes {
	var out []workload.NodeVolumes
	for _, n := range m.opts.Nodes.All() {
		if n.Value.Status != topology.StatusTerminating {
			report, _ := m.opts.Reports.Get(n.Key)
			out = append(out, workload.NodeVolumes{Node: n.Value, Has: report.Value.Volumes})
		}
	}
	return out
}

// missingData is what apps had on removed nodes and has not come back.
func (m *Manager) missingData() []workload.LeftData {
	left := m.left.Values()
	if len(left) == 0 {
		return nil
	}
	runs := map[string]bool{}
	for _, r := range m.opts.Plans.All() {
		if m.left.Has(r.Key) {
			continue // it ends there
		}
		report, _ := m.opts.Reports.Get(r.Key)
		for _, i := range r.Value.Instances {
			for _, s := range report.Value.Instances {
				if s.ID == i.ID && i.DataOn != "" && s.State.Runs() {
					runs[workload.SlotName(i.App, i.Service, i.Slot)] = true
				}
			}
		}
	}
	return workload.StillMissing(left, m.nodeVolumes(), func(slot string) bool {
		app, _, _ := strings.Cut(slot, "/")
		return runs[slot] || !m.apps.Has(app)
	})
}

// keepLeft writes what is still missing, as found when the records had been seen up to that
// revision. Where that has changed the error is a conflict: it is looked at again.
func (o *leaderTerm) keepLeft(ctx context.Context, missing []workload.LeftData, seen int64) error {
	m := o.m
	ops := []store.Op{o.term.Fence()}
	for _, d := range missing {
		have, ok := m.left.Get(d.Node)
		switch {
		case !ok:
		case have.Revision > seen: // somebody has just said that an app may start without
			return errBehind
		case d.Empty():
			ops = append(ops, m.left.Collection.OpDelete(d.Node, have.Revision))
		case reflect.DeepEqual(have.Value, d):
		default:
			ops = append(ops, m.left.Collection.OpUpdate(d.Node, have.Revision, d))
		}
	}
	if len(ops) == 1 {
		return nil
	}
	if err := m.left.Commit(ctx, ops[:min(len(ops), store.MaxTxnOps)]...); err != nil {
		return fmt.Errorf("keep what removed nodes had: %w", err)
	}
	return errBehind
}

// StartWithout lets an app start without what it had on removed nodes, and reports whether it
// missed anything.
func (m *Manager) StartWithout(ctx context.Context, app string) (bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return false, err
	}
	var volumes []string
	for _, a := range m.Revisions(app) {
		for name, v := range a.Volumes {
			volumes = append(volumes, workload.VolumeName(app, name, v))
		}
	}
	missed := false
	for _, r := range m.left.All() {
		revision, changed, err := m.left.Collection.Modify(ctx, r.Key, func(d *workload.LeftData) error {
			*d = d.Without(app, volumes)
			return nil
		})
		if errors.Is(err, store.ErrNotFound) { // it has come back in this moment
			continue
		}
		if err != nil {
			return missed, fmt.Errorf("start %s without its data: %w", app, err)
		}
		if err := m.left.Wait(ctx, revision); err != nil {
			return missed, err
		}
		missed = missed || changed
	}
	return missed, nil
}

// Volumes are the named volumes of apps, as the nodes reported them last.
func (m *Manager) Volumes() []workload.KeptVolume {
	revisions := newestFirst(m.revisions.All())
	out := []workload.KeptVolume{}
	for _, n := range m.opts.Nodes.All() {
		report, ok := m.opts.Reports.Get(n.Key)
		if !ok {
			continue
		}
		plan, _ := m.opts.Plans.Get(n.Key)
		asOf := m.opts.Sessions.LastHeard(n.Value)
		for _, v := range workload.KeptVolumes(report.Value.Volumes, revisions, plan.Value.Instances) {
			v.Node, v.NodeName, v.AsOf = n.Key, n.Value.Name, asOf
			out = append(out, v)
		}
	}
	slices.SortFunc(out, workload.KeptVolume.Compare)
	return out
}

// newestFirst are the revisions that are kept of all apps.
func newestFirst(revisions []store.Record[workload.App]) []workload.App {
	out := make([]workload.App, len(revisions))
	for i, r := range revisions {
		out[i] = r.Value
	}
	slices.SortFunc(out, func(a, b workload.App) int { return b.Revision - a.Revision })
	return out
}
