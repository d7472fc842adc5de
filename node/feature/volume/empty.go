package volume

import (
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// startEmpty is the part of `app start --empty` for the volumes whose Location is a removed node. It assigns each to a
// node that has no copy of it. If one has no such node, nothing changes.
func (s *server) startEmpty(ctx context.Context, p auth.Principal, app string) (changed bool, notes []string, err error) {
	if err := s.Fresh(ctx); err != nil {
		return false, nil, err
	}
	moves, err := s.planEmptyStart(p, app)
	if err != nil {
		return false, nil, err
	}
	for _, m := range moves {
		if err := m.assignEmpty(ctx); err != nil {
			return changed, nil, err
		}
		changed = true
		for _, v := range m.volumes {
			if s.needsDeploy(v) {
				notes = append(notes, fmt.Sprintf("%s starts empty: "+
					"run `piccolo deploy` in the project's directory to deliver its files", v.Ref()))
			}
		}
	}
	return changed, notes, nil
}

// planEmptyStart returns one move for each group of an app's volumes that must be on one node.
func (s *server) planEmptyStart(p auth.Principal, app string) (moves []*move, err error) {
	planned := map[string]bool{}
	for _, v := range s.places.All() {
		if v.App != app || planned[v.Key] || !s.locatedOnRemovedNode(v) {
			continue
		}
		group := s.colocated(v)
		m := &move{server: s}
		for _, o := range group {
			if o.App != app || !s.locatedOnRemovedNode(o) {
				continue
			}
			if err := s.places.Allow(p, o.Data); err != nil {
				return nil, err
			}
			planned[o.Key] = true
			m.volumes = append(m.volumes, o)
		}
		if m.to, err = m.emptyNode(group); err != nil {
			return nil, err
		}
		moves = append(moves, m)
	}
	return moves, nil
}

func (s *server) locatedOnRemovedNode(v place.Volume) bool {
	_, located := s.places.Location(v.Key)
	return located && s.places.OnRemovedNode(v)
}

// emptyNode returns a node on which the move's volumes would be empty. It is the one that has the rest of their group,
// if any has.
func (m *move) emptyNode(group []place.Volume) (topology.Node, error) {
	candidates := m.candidates(group[0])
	for _, v := range group {
		allowed := m.candidates(v)
		candidates = slices.DeleteFunc(candidates, func(id string) bool { return !slices.Contains(allowed, id) })
	}
	for _, v := range group {
		if n, _ := m.places.Where(v.Data); n.ID != "" && !m.places.OnRemovedNode(v) { // the node may be lost
			candidates = []string{n.ID}
			break
		}
	}

	refusal := api.Conflictf("no node can run the services of volume %s", m.volumes[0].Ref()).WithHint(nodeHint)
	copies := m.copies()
	for _, id := range candidates {
		old := slices.IndexFunc(copies, func(c VolumeCopy) bool { return c.Node == id && slices.Contains(m.keys(), c.key) })
		if old < 0 {
			return m.Cluster.Node(id)
		}
		c := copies[old]
		refusal = api.Conflictf("volume %s cannot start empty on node %s, which has an old copy", c.Ref(), c.NodeName).
			WithHint("run `piccolo volume move %s %s --no-copy` to use the copy, "+
				"or `piccolo volume rm %[1]s --old --node %[2]s` to delete it", c.Ref(), c.NodeName)
	}
	return topology.Node{}, refusal
}

// assignEmpty makes the destination the location of the volumes, unless a restore has brought one back meanwhile.
func (m *move) assignEmpty(ctx context.Context) error {
	lock, err := m.places.Lock(ctx, m.keys()...)
	if err != nil {
		return err
	}
	defer lock.Release()
	for _, v := range m.volumes {
		if !m.locatedOnRemovedNode(v) {
			return api.Conflictf("another operation has just moved or restored volume %s", v.Ref()).WithHint("try again")
		}
	}
	return lock.Set(m.to.ID, m.data()...)
}

// needsDeploy reports whether v is a project path with files that are too large for the cluster to keep.
func (s *server) needsDeploy(v place.Volume) bool {
	app := s.targetRevision(v.App)
	for name, delivery := range app.Deliveries() {
		hasFiles := delivery != "" && tree.DigestOf(delivery) != tree.Empty().Digest()
		if hasFiles && workload.OwnPath(v.App, name) == v.Path {
			return app.FirstContents(v.Path) == ""
		}
	}
	return false
}
