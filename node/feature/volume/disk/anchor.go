package disk

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// needs reports whether one of the group's services must stay with a plain host path.
func (g group) needs(k workload.KeptPath) bool {
	if k.App != g.app.Name || !slices.Contains(g.services, k.Service) || g.app.Protections[k.Path].Copies != nil {
		return false
	}
	service := g.app.Service(k.Service)
	return !service.Placement.Floating && slices.Contains(service.Spec.WrittenPaths(), k.Path)
}

// tether returns a plain host path that keeps one of a disk's services on the writer's node, or the zero value.
func (s *Service) tether(r Record) workload.KeptPath {
	paths := s.h.Status().Paths()[r.Writer].Paths
	if !slices.ContainsFunc(paths, func(k workload.KeptPath) bool { return k.App == r.App }) {
		return workload.KeptPath{}
	}
	_, app, _ := s.h.Revisions().App(r.App) // a removed app has no groups
	for _, g := range groups(app, []Record{r}) {
		if i := slices.IndexFunc(paths, g.needs); i >= 0 && g.has(r) {
			return paths[i]
		}
	}
	return workload.KeptPath{}
}

// anchor returns the Ready node that a disk must return to, or "". A service that also writes to a plain host path cannot
// follow its disk, so it is down until then.
func (s *Service) anchor(g group, r Record) string {
	paths := s.h.Status().Paths()
	if slices.ContainsFunc(paths[r.Writer].Paths, g.needs) {
		return ""
	}
	for _, n := range s.h.Cluster.Nodes() {
		if n.Status == topology.StatusReady && slices.ContainsFunc(paths[n.ID].Paths, g.needs) {
			return n.ID
		}
	}
	return ""
}
