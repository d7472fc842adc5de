package apps

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// OpsLeave returns operations that record the app data on a node being removed, so that the apps do not start elsewhere
// without it.
func (m *Manager) OpsLeave(n topology.Node) []store.Op {
	now := m.opts.Now()
	nodes := m.opts.Nodes.All()
	revisions := newestFirst(m.revisions.All())
	left := leaves(n, now, nodes, revisions, values(m.opts.Reports.All()), values(m.opts.Plans.All()))
	if left.Empty() {
		return nil
	}
	return []store.Op{m.left.Collection.OpCreate(n.ID, left)}
}

// OpsLeaveRestored is like OpsLeave for a node that is replaced during a restore, before any master runs on the store.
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

// listReadable skips unreadable records so that they do not block a restore.
func listReadable[T any](ctx context.Context, st *store.Member, prefix, kind string) ([]store.Record[T], error) {
	all, _, err := records.Readable(ctx, store.NewCollection[T](st, prefix, kind))
	return all, err
}

func values[T any](rows []store.Record[T]) map[string]T {
	out := make(map[string]T, len(rows))
	for _, r := range rows {
		out[r.Key] = r.Value
	}
	return out
}

// leaves returns the app data on n. nodes may include n. reports and plans are keyed by node ID.
func leaves(
	n topology.Node,
	at time.Time,
	nodes []store.Record[topology.Node],
	revisions []workload.App,
	reports map[string]workload.Report,
	plans map[string]workload.Plan,
) workload.LeftData {
	planned := plans[n.ID].Instances
	var others []workload.NodeVolumes
	for _, o := range nodes {
		if o.Key != n.ID && o.Value.Status != topology.StatusTerminating {
			// Include planned volumes, so that they are not mistaken for n's once the node creates them.
			has := slices.Concat(reports[o.Key].Volumes, workload.MountedVolumes(plans[o.Key].Instances))
			others = append(others, workload.NodeVolumes{Node: o.Value, Has: has})
		}
	}
	volumes := workload.KeptVolumes(reports[n.ID].Volumes, revisions, planned)
	left := workload.Leaves(n, at.UTC(), volumes, planned, others)
	left.LeaveAnonymous(planned, reports[n.ID].Instances, revisions)
	return left
}

// nodeVolumes returns the volumes of each cluster member.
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

// MissingData returns the app data from removed nodes that has not been restored.
func (m *Manager) MissingData() []workload.LeftData {
	left := m.left.Values()
	if len(left) == 0 {
		return nil
	}
	runs := map[string]bool{}
	for _, r := range m.opts.Plans.All() {
		if m.left.Has(r.Key) {
			continue // the instances on a removed node are stopping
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

// withoutRelocated returns s.Left without the data whose current files are on a member, as after a move or a restore.
// The removed node had only an old copy of those, for which nothing must wait even after the volume is deleted.
func (m *Manager) withoutRelocated(s placement.Situation) []workload.LeftData {
	isRelocated := func(key string) bool {
		home := s.Homes[key]
		n, exists := m.opts.Nodes.Get(home.Node)
		isMember := exists && n.Value.Status != topology.StatusTerminating
		return isMember && home.Wait == "" // during a wait, the files may not have arrived
	}
	hasAllPaths := func(slot string) bool {
		keys := writtenPaths(s.Targets, slot)
		return len(keys) > 0 && !slices.ContainsFunc(keys, func(key string) bool { return !isRelocated(key) })
	}
	out := slices.Clone(s.Left)
	for i := range out {
		out[i].Volumes = maps.Clone(out[i].Volumes)
		maps.DeleteFunc(out[i].Volumes, func(volume string, _ workload.LeftVolume) bool { return isRelocated(volume) })
		out[i].Slots = slices.DeleteFunc(slices.Clone(out[i].Slots), func(slot string) bool {
			return hasAllPaths(slot) && len(out[i].Anonymous[slot]) == 0
		})
	}
	return out
}

// writtenPaths returns the data keys of the host paths that a slot's service writes to.
func writtenPaths(targets []placement.Target, slot string) (keys []string) {
	for i := range targets {
		app := targets[i].Standing()
		for _, service := range app.Services {
			if !workload.IsSlotOf(slot, app.Name, service.Name) {
				continue
			}
			for _, mount := range service.Spec.Mounts {
				if mount.Type == workload.MountBind && mount.HoldsData() {
					keys = append(keys, mount.DataKey(app.Name, app.Volumes))
				}
			}
		}
	}
	return keys
}

// keepLeft stores the data that is still missing, as computed from the records up to revision seen. If anything
// changed, it returns a conflict so that the planner runs again.
func (o *leaderTerm) keepLeft(ctx context.Context, missing []workload.LeftData, seen int64) error {
	m := o.m
	ops := []store.Op{o.scheduleFence()}
	for _, d := range missing {
		have, ok := m.left.Get(d.Node)
		switch {
		case !ok:
		case have.Revision > seen: // a user has just allowed an app to start without its data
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
		return fmt.Errorf("record app data on removed nodes: %w", err)
	}
	return errBehind
}

// StartWithout lets an app start without its data from removed nodes, and reports whether any data was missing.
func (m *Manager) StartWithout(ctx context.Context, app string, c Change) (bool, error) {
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
		with, err := c.ops(ctx)
		if err != nil {
			return missed, err
		}
		revision, changed, err := m.left.Collection.Modify(ctx, r.Key, func(d *workload.LeftData) error {
			*d = d.Without(app, volumes)
			return nil
		}, store.WithOps(with...))
		if errors.Is(err, store.ErrNotFound) { // the data has just been restored
			continue
		}
		if err != nil {
			return missed, fmt.Errorf("start %s without its data: %w", app, err)
		}
		if err := m.left.Wait(ctx, revision); err != nil {
			return missed, err
		}
		if changed {
			missed = true
			c.With = nil // it has been committed
		}
	}
	return missed, nil
}

// Volumes returns the apps' named volumes as last reported by the nodes.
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
			v.Node = n.Key
			v.NodeName = n.Value.Name
			v.AsOf = asOf
			out = append(out, v)
		}
	}
	lean.SortFunc(out, workload.KeptVolume.Compare)
	return out
}

func newestFirst(revisions []store.Record[workload.App]) []workload.App {
	out := make([]workload.App, len(revisions))
	for i, r := range revisions {
		out[i] = r.Value
	}
	lean.SortFunc(out, func(a, b workload.App) int { return b.Revision - a.Revision })
	return out
}
