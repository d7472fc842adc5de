package disk

import (
	"context"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/topology"
)

// StalePrefix starts the name of a snapshot with the only copy of a deposed writer's last writes.
const StalePrefix = "stale-"

// maxDeposed limits Contents.Deposed.
const maxDeposed = 8

// addDeposedWriter adds the writer of the previous record to Deposed, if the new one may have begun without its last
// writes.
func (r *Record) addDeposedWriter(before Record) {
	mayLackWrites := r.Writer != before.Writer && r.Forked != 0 && r.Forked == r.Epoch
	if mayLackWrites {
		r.addDeposed(before.Writer)
	}
}

func (r *Record) addDeposed(node string) {
	if !slices.Contains(r.Deposed, node) {
		r.Deposed = append(slices.Clone(r.Deposed), node)
		r.Deposed = r.Deposed[max(0, len(r.Deposed)-maxDeposed):]
	}
}

// Unsaved is a snapshot that may have writes that exist nowhere else.
type Unsaved struct {
	Snapshot string
	Node     topology.Node
}

// Unsaved returns the newest stale snapshot of each deposed writer that has returned.
func (s *Service) Unsaved(r Record) (list []Unsaved) {
	for _, id := range r.Deposed {
		n, err := s.h.Cluster.Node(id)
		if err != nil || n.Lost() {
			continue
		}
		names := slices.Sorted(maps.Keys(s.Status(id, r.ID).Snapshots))
		names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, StalePrefix) })
		if len(names) > 0 {
			list = append(list, Unsaved{Snapshot: names[len(names)-1], Node: n})
		}
	}
	return list
}

// Unexported returns the volumes that the user has not exported from a snapshot.
func (r Record) Unexported(snapshot string) []Volume {
	return slices.DeleteFunc(slices.Clone(r.Volumes), func(v Volume) bool {
		return slices.Contains(r.Exported, snapshot+"/"+v.Dir)
	})
}

// MarkSaved records that the user has exported or restored some volumes of a snapshot. Once that is true of all, the
// snapshot is no longer Unsaved.
func (s *Service) MarkSaved(ctx context.Context, r Record, snapshot string, volumes ...Volume) error {
	if !slices.ContainsFunc(s.Unsaved(r), func(u Unsaved) bool { return u.Snapshot == snapshot }) {
		return nil
	}
	return s.update(ctx, records.Writer{}, r.ID, func(r Record) (Record, error) {
		return r.withSaved(s.Unsaved(r), snapshot, volumes), nil
	})
}

// withSaved implements MarkSaved. It keeps in Exported only what concerns a snapshot that is still unsaved.
func (r Record) withSaved(unsaved []Unsaved, snapshot string, volumes []Volume) Record {
	var exported []string
	for _, u := range unsaved {
		var saved []string
		for _, v := range r.Volumes {
			entry := u.Snapshot + "/" + v.Dir
			isVolume := func(other Volume) bool { return other.Dir == v.Dir }
			isSavedNow := u.Snapshot == snapshot && slices.ContainsFunc(volumes, isVolume)
			if isSavedNow || slices.Contains(r.Exported, entry) {
				saved = append(saved, entry)
			}
		}
		if len(saved) < len(r.Volumes) {
			exported = append(exported, saved...)
		} else {
			r.Deposed = slices.DeleteFunc(slices.Clone(r.Deposed), func(id string) bool { return id == u.Node.ID })
		}
	}
	r.Exported = exported
	return r
}
