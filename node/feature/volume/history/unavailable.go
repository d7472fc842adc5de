package history

import (
	"cmp"
	"slices"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/topology/lean"
)

// Unavailable returns the snapshots that h lacks because their nodes did not respond, ordered by time. It takes them
// from the last reports of those nodes.
func (s *Service) Unavailable(r disk.Record, h VolumeHistory) (list []VolumeSnapshot) {
	for _, node := range r.HistoryNodes() {
		if !slices.Contains(h.Unreachable, s.nameOf(node)) {
			continue
		}
		for name, created := range s.disks.Status(node, r.ID).Snapshots {
			hasName := func(o VolumeSnapshot) bool { return o.Name == name }
			if slices.ContainsFunc(h.Snapshots, hasName) {
				continue
			}
			i := slices.IndexFunc(list, hasName)
			if i < 0 {
				i = len(list)
				list = append(list, VolumeSnapshot{Name: name, Time: timeOf(created)})
			}
			list[i].Nodes = append(list[i].Nodes, s.nameOf(node))
		}
	}
	lean.SortFunc(list, func(a, b VolumeSnapshot) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Name, b.Name))
	})
	return list
}
