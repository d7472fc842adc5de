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

// MarkSaved records that the user has exported or restored a snapshot.
func (s *Service) MarkSaved(ctx context.Context, r Record, snapshot string) error {
	for _, unsaved := range s.Unsaved(r) {
		if unsaved.Snapshot != snapshot {
			continue
		}
		err := s.update(ctx, records.Writer{}, r.ID, func(r Record) (Record, error) {
			r.Deposed = slices.DeleteFunc(slices.Clone(r.Deposed), func(id string) bool { return id == unsaved.Node.ID })
			return r, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
