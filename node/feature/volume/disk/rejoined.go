package disk

import (
	"slices"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/topology"
)

// hasNeededFiles reports whether a node that the record does not name has files of a disk that may need them.
// That is usually a node that has joined again under a new ID. It receives the record,
// so that it reports what it has.
func (s *Service) hasNeededFiles(r Record, node string) bool {
	rep, _ := feature.Reported[report](s.h, node, name)
	if !slices.Contains(rep.Stored, r.ID) || r.Deleted() {
		return false
	}
	writer, err := s.h.Cluster.Node(r.Writer)
	return err != nil || writer.Lost() || s.Status(r.Writer, r.ID).Failed || !r.Verified(s.clusterEpoch())
}

// withRejoined makes a copy of each node that has joined again with files of a disk that is in service. The node then
// does what any returning one does: it keeps the writes that the disk lacks as a stale snapshot, or gives up its image.
func (s *Service) withRejoined(r Record, f state.Facts) Record {
	writer := f.Nodes[r.Writer]
	inService := r.Phase == state.Serving && !writer.Lost && writer.Status.Mounted && !writer.Status.Failed
	isChanging := r.Target != "" || r.Successor != "" || r.Restore != ""
	if !r.Verified(f.Cluster) || !inService || isChanging {
		return r
	}
	for _, n := range s.h.Cluster.Nodes() {
		isNamed := slices.Contains(r.Nodes(), n.ID) || slices.Contains(r.Former, n.ID)
		if isNamed || n.Status != topology.StatusReady {
			continue
		}
		if rep, _ := feature.Reported[report](s.h, n.ID, name); slices.Contains(rep.Stored, r.ID) {
			r.Record = r.Record.Edit(func(r *state.Record) { r.Readmit(n.ID) })
			r.addDeposed(n.ID)
		}
	}
	return r
}

// canTakeOver is state.MayTakeOver, extended to the nodes that the record does not name.
func canTakeOver(r Record, f state.Facts, node string) bool {
	if !slices.Contains(r.Former, node) {
		r.Copies = append(slices.Clone(r.Copies), state.Copy{Node: node})
	}
	return state.MayTakeOver(r.Record, f, node)
}

// Heirs returns the names of the nodes that could take over a disk.
func (s *Service) Heirs(r Record) (names []string) {
	f := s.facts(r)
	for id, n := range f.Nodes {
		if !n.Status.Failed && canTakeOver(r, f, id) {
			names = append(names, s.nameOf(id))
		}
	}
	slices.Sort(names)
	return names
}
