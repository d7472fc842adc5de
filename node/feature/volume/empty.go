package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// startEmpty is the part of `app start --empty` for the volumes that were on a removed node. It assigns each to a node
// that has no copy of it. If one has no such node, nothing changes.
func (s *server) startEmpty(
	ctx context.Context, p auth.Principal, r api.StartRequest,
) (changed bool, notes []string, err error) {
	if err := s.Fresh(ctx); err != nil {
		return false, nil, err
	}
	if !r.IgnoreNewer {
		if err := s.checkNothingLeft(ctx, r.App); err != nil {
			return false, nil, err
		}
	}
	moves, err := s.planEmptyStart(p, r.App)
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

// checkNothingLeft returns an error if a node or a backup still has a version of the data that an app is missing.
func (s *server) checkNothingLeft(ctx context.Context, app string) error {
	for _, v := range s.places.All() {
		if v.App != app || !s.isMissing(v) {
			continue
		}
		if err := checkNewest(s.places.Survey(ctx, v), inventory.Version{Source: inventory.Empty}); err != nil {
			return err
		}
	}
	for _, v := range s.anonymous.All() {
		if v.App == app && v.Old() && !v.Node.Lost() && s.anonymous.Awaited(v.Slot) {
			return api.Conflictf("node %s has files of %s/%s at %s", v.Node.Name, v.App, v.Service, v.Target).
				WithHint("run `piccolo volume restore %s` to use them, or add --ignore-newer", v.Ref())
		}
	}
	return nil
}

// planEmptyStart returns one move for each group of an app's volumes that must be on one node.
func (s *server) planEmptyStart(p auth.Principal, app string) (moves []*move, err error) {
	planned := map[string]bool{}
	for _, v := range s.places.All() {
		if v.App != app || planned[v.Key] || !s.isMissing(v) {
			continue
		}
		group := s.colocated(v)
		m := &move{server: s}
		for _, o := range group {
			if o.App != app || !s.isMissing(o) {
				continue
			}
			if err := s.places.Allow(p, o.Data); err != nil {
				return nil, err
			}
			planned[o.Key] = true
			m.volumes = append(m.volumes, o)
		}
		m.to, err = m.emptyNode(group)
		if errors.Is(err, errNoNode) && !slices.ContainsFunc(m.volumes, s.isLocated) {
			continue // as when it is pinned to the removed node: the scheduler places it later
		} else if err != nil {
			return nil, err
		}
		moves = append(moves, m)
	}
	return moves, nil
}

// isMissing reports whether the only current version of a volume was on a removed node.
func (s *server) isMissing(v place.Volume) bool {
	p := s.places.Inventory().Piece(v.Data)
	return v.TiedToNode() && (p.Kind == inventory.Single || p.Located) && inventory.Choose(p).Action == inventory.AskRemoved
}

func (s *server) isLocated(v place.Volume) bool {
	_, located := s.places.Location(v.Key)
	return located
}

var errNoNode = errors.New("no node can run the services")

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

	refusal := api.Conflictf("%w of volume %s", errNoNode, m.volumes[0].Ref()).WithHint(nodeHint)
	list := m.places.Inventory()
	for _, id := range candidates {
		n, err := m.Cluster.Node(id)
		hasCopy := func(v place.Volume) bool {
			_, found := list.Piece(v.Data).On(id)
			return found
		}
		old := slices.IndexFunc(m.volumes, hasCopy)
		if err != nil || old < 0 {
			return n, err
		}
		ref := m.volumes[old].Ref()
		refusal = api.Conflictf("volume %s cannot start empty on node %s, which has an old copy", ref, n.Name).
			WithHint("run `piccolo volume move %s %s --no-copy` to use the copy, "+
				"or have an administrator delete it with `piccolo volume rm %[1]s --old --node %[2]s`", ref, n.Name)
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
		if !m.isMissing(v) {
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
