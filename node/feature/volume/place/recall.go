package place

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// notesName identifies the notes in plans, reports and a node's cache.
const notesName = "locations"

// note is a node's copy of a Location that concerns it. Masters that were restored from an older backup learn from the
// notes which files are current.
type note struct {
	Location
	// Revision is the store revision of the record.
	Revision int64 `json:"revision"`
}

// notes holds notes by Location.Key.
type notes map[string]note

// newer reports whether n was first recorded after other.
func (n note) newer(other note) bool {
	return cmp.Or(n.Recalled, n.Revision) > cmp.Or(other.Recalled, other.Revision)
}

// value returns what to put in a plan or report, which has no part for nil.
func (n notes) value() any {
	if len(n) == 0 {
		return nil
	}
	return n
}

// serveNotes stores and reports the node's notes. They have their own file, because they must outlast an older plan.
func serveNotes(n *feature.Node) {
	saved, err := cache.Load[notes](n.Cache, notesName)
	if err != nil && !errors.Is(err, cache.ErrNotFound) {
		n.Logger.Warn("cannot read the locations of moved volumes", "error", err)
	}
	have := saved.Value
	n.Report(notesName, have.value())
	n.OnWholePlan(func(p workload.Plan) {
		have = have.afterPlan(p, n.Epoch().Gaps)
		n.Report(notesName, have.value())
		if reflect.DeepEqual(have.value(), saved.Value.value()) {
			return
		}
		if _, err := cache.Save(n.Cache, notesName, have); err != nil {
			n.Logger.Warn("cannot save the locations of moved volumes", "error", err)
			return
		}
		saved.Value = have
	})
}

// afterPlan returns the notes that a node keeps when it applies p. Those are the plan's, and its own newer ones if the
// masters have lost them or its services still use the data.
func (n notes) afterPlan(p workload.Plan, lost workload.Gaps) notes {
	next := notes{}
	part := p.Features[notesName]
	unreadable := part != nil && (json.Unmarshal(part, &next) != nil || next == nil)
	if unreadable {
		return n
	}
	for key, had := range n {
		mounts := func(i workload.Instance) bool {
			return slices.ContainsFunc(i.Spec.Mounts, func(m workload.Mount) bool {
				return m.DataKey(i.App, i.Volumes) == key
			})
		}
		// A record is deleted with the last old copy, but older backups still place the services on that copy's node.
		inUse := had.Node == p.Node && slices.ContainsFunc(p.Instances, mounts)
		if had.newer(next[key]) && (lost.Lost(had.Revision) || inUse) {
			next[key] = had
		}
	}
	return next
}

// plan returns the notes that concern a node, and those that replace its notes from a lost history.
func (s *Service) plan(node string) any {
	reported, _ := feature.Reported[notes](s.h, node, notesName)
	planned := notes{}
	lost := s.h.Epoch().Gaps
	for _, row := range s.locations.All() {
		if l := row.Value; l.Node == node || slices.Contains(l.Old, node) || lost.Lost(reported[l.Key].Revision) {
			planned[l.Key] = note{l, row.Revision}
		}
	}
	return planned.value()
}

// recoverLocations stores the locations that the nodes know from a part of the history that the masters have lost.
func (s *Service) recoverLocations(ctx context.Context, w records.Writer) (again time.Duration) {
	lost := s.h.Epoch().Gaps
	if lost == "" {
		return 0
	}

	newest := notes{}
	for _, node := range s.h.Cluster.Nodes() {
		reported, _ := feature.Reported[notes](s.h, node.ID, notesName)
		for _, n := range reported {
			if lost.Lost(n.Revision) && n.newer(newest[n.Key]) {
				newest[n.Key] = n
			}
		}
	}

	for key, n := range newest {
		row, known := s.locations.Get(recordKey(key))
		if !n.newer(note{Location: row.Value, Revision: row.Revision}) {
			continue
		}
		if !known && len(s.locations.All()) >= maxLocations {
			continue
		}
		n.Recalled = cmp.Or(n.Recalled, n.Revision)
		if w.Commit(ctx, s.locations.Put(recordKey(key), row.Revision, n.Location)) != nil {
			return time.Second
		}
		node, _ := s.h.Cluster.Node(n.Node) // zero if it joined after the backup
		s.h.Event(workload.Event{
			Kind: "VolumeMoved", Node: node.Name, App: s.appOf(key),
			Message: fmt.Sprintf("the nodes report that the current files of %s are on %s, "+
				"which the restored masters did not know", key, cmp.Or(node.Name, "a node that is not in the cluster")),
		})
	}
	return 0
}

// appOf returns the first app that uses the data with this key, or "".
func (s *Service) appOf(key string) string {
	for _, state := range s.h.Status().States() {
		if slices.ContainsFunc(state.App.Data(), func(d workload.Data) bool { return d.Key == key }) {
			return state.App.Name
		}
	}
	return ""
}
