package disk

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// needsPath reports whether one of the group's services must stay with a plain host path.
func (g group) needsPath(k workload.KeptPath) bool {
	if k.App != g.app.Name || !slices.Contains(g.services, k.Service) || g.app.Protections[k.Path].Copies != nil {
		return false
	}
	service := g.app.Service(k.Service)
	return !service.Placement.Floating && slices.Contains(service.Spec.WrittenPaths(), k.Path)
}

// anonymousDataNode returns the node on which one of the group's services has data in an anonymous volume, unless the
// user is moving that volume. The service cannot follow its disk until the volume is on it.
func (s *Service) anonymousDataNode(g group) (topology.Node, bool) {
	for _, i := range s.h.Status().Placed(g.app.Name) {
		if !slices.Contains(g.services, i.Service) || len(g.app.Service(i.Service).AnonymousData(i)) == 0 {
			continue
		}
		_, moving := s.places.Location(workload.AnonymousKey(i.App, i.Service))
		same := func(o workload.Instance) bool { return o.ID == i.ID }
		planned := slices.ContainsFunc(s.h.PlanOf(i.Node).Instances, same)
		if n, err := s.h.Cluster.Node(i.Node); err == nil && planned && !moving {
			return n, true
		}
	}
	return topology.Node{}, false
}

// hostPathNode returns the Ready node that a disk must return to, or "". A service that also writes to a plain host
// path cannot follow its disk, so it is down until then.
func (s *Service) hostPathNode(g group, r Record) string {
	paths := s.h.Status().Paths()
	if slices.ContainsFunc(paths[r.Writer].Paths, g.needsPath) {
		return ""
	}
	for _, n := range s.h.Cluster.Nodes() {
		if n.Status == topology.StatusReady && slices.ContainsFunc(paths[n.ID].Paths, g.needsPath) {
			return n.ID
		}
	}
	return ""
}
