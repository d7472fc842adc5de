package place

import (
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// missing is a snapshot of the records that identify the volumes of removed nodes.
type missing struct {
	*Service
	nodes []topology.Node
	left  []workload.LeftData
}

func (s *Service) missing() missing {
	return missing{Service: s, nodes: s.h.Cluster.Nodes(), left: s.h.MissingData()}
}

// OnRemovedNode reports whether the current files of a volume were on a removed node, and the user has neither restored
// them nor given them up. For a host path that was never moved, only a service's new node can check whether it has
// returned, so the result is true until that service runs.
func (s *Service) OnRemovedNode(v Volume) bool { return s.missing().has(v) }

func (m missing) has(v Volume) bool {
	if !v.TiedToNode() {
		return false
	}
	if l, located := m.Location(v.Key); located {
		return !m.remains(l.Node)
	}
	return m.wasLeft(v) && !m.inUse(v)
}

// remains reports whether a node is a member that is not being removed.
func (m missing) remains(id string) bool {
	return slices.ContainsFunc(m.nodes, func(n topology.Node) bool {
		return n.ID == id && n.Status != topology.StatusTerminating
	})
}

// wasLeft reports whether a removed node had a volume of v's name, or a service with its host path.
func (m missing) wasLeft(v Volume) bool {
	mountsVolume := func(slot string) bool {
		return slices.ContainsFunc(v.Services, func(service string) bool {
			return workload.IsSlotOf(slot, v.App, service)
		})
	}
	return slices.ContainsFunc(m.left, func(left workload.LeftData) bool {
		if v.Path != "" {
			return slices.ContainsFunc(left.Slots, mountsVolume)
		}
		_, isLeft := left.Volumes[v.Key]
		return isLeft
	})
}

// inUse reports whether a service has v on a remaining node. The removed node then had another volume of that name.
func (m missing) inUse(v Volume) bool {
	return slices.ContainsFunc(m.h.Status().Placed(v.App), func(i workload.InstanceStatus) bool {
		if !slices.Contains(v.Services, i.Service) || !m.remains(i.Node) {
			return false
		}
		waitsForPath := v.Path != "" && i.Container == ""
		return !waitsForPath
	})
}

// ForgetRemoved deletes those Locations of the keys that name a removed node, unless an app still has the volume.
// It reports whether there were any.
func (s *Service) ForgetRemoved(ctx context.Context, keys []string) (forgotten bool, err error) {
	m := s.missing()
	for _, key := range keys {
		r, located := s.locations.Get(recordKey(key))
		if !located || m.remains(r.Value.Node) {
			continue
		}
		isDefined := slices.ContainsFunc(s.All(), func(v Volume) bool { return v.Key == key })
		hasOldCopies := slices.ContainsFunc(r.Value.Old, m.remains)
		if isDefined || hasOldCopies {
			continue
		}
		if err := records.Commit(ctx, s.locations.Delete(r.Key, r.Revision)); err != nil {
			return forgotten, err
		}
		forgotten = true
	}
	return forgotten, nil
}

// restoreHints returns, by app, how to restore its volumes from removed nodes. Each waiting service shows the hint for
// the whole app, because `app start --empty` would give up the other volumes too.
func (s *Service) restoreHints(all []Volume) map[string]string {
	hints := map[string]string{}
	m := s.missing()
	for _, v := range all {
		if !m.has(v) {
			continue
		}
		hint := s.RestoreHint(v.Data)
		if hint != "" && hints[v.App] != "" {
			hints[v.App] += " and "
		}
		hints[v.App] += hint
	}
	return hints
}

// removedReason explains why the services of a volume wait, if its Location is a removed node.
func removedReason(v Volume, restoreHint string) string {
	choices := workload.StartEmptyHint(v.App)
	if restoreHint != "" {
		choices = restoreHint + ", or " + choices
	}
	return fmt.Sprintf("volume %s was on a removed node: if that board has joined again, or another has an old copy, "+
		"use its files with `piccolo volume move %[1]s NODE --no-copy`; otherwise, %s", v.Ref(), choices)
}
