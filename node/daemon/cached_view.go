package daemon

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// cachedView serves the node's own containers and the last cluster view from a master, so that the local socket works
// without a master.
type cachedView struct {
	m     datadir.Membership
	agent *agent.Agent
	mesh  *mesh.Mesh
}

func (h *cachedView) Nodes() []topology.Node {
	v := h.agent.View()
	st := h.agent.Status()
	seen := h.reachedPlans()
	broken := brokenLinks(h.mesh.Links(), v.Nodes)
	if !slices.ContainsFunc(v.Nodes, func(n topology.Node) bool { return n.ID == h.m.ID }) { // the saved view was lost
		v.Nodes = append(slices.Clone(v.Nodes), topology.Node{
			ID:         h.m.ID,
			Name:       h.m.Name,
			Role:       h.m.Role,
			IP:         h.m.Address,
			GossipPort: h.m.GossipPort,
			APIPort:    h.m.APIPort,
			Labels:     map[string]string{},
		})
	}
	out := make([]topology.Node, len(v.Nodes))
	for i, n := range v.Nodes {
		out[i] = known(n)
		out[i].Link = string(h.mesh.Profile(n.ID))
		out[i].Degraded = broken[n.ID]
		if n.ID == h.m.ID {
			out[i].PlanRevision = st.NewestRevision
			out[i].AppliedRevision = st.PlanRevision
			out[i].ApplyError = st.ApplyError
			out[i].Contested = st.Contested != 0
		} else if st.Mode.Allows(agent.OperationNeighbour) {
			plan, reached := seen[n.ID]
			out[i].AppliedRevision = plan
			out[i].Reached = &reached
		}
	}
	return out
}

// reachedPlans returns the applied plan revision of each directly reachable node, by node ID. It omits gossip members
// that only other nodes can reach.
func (h *cachedView) reachedPlans() map[string]int64 {
	out := map[string]int64{}
	for _, m := range h.mesh.Members() {
		if m.State == gossip.Alive {
			out[m.ID] = m.Meta.Plan
		}
	}
	for _, l := range h.mesh.Links() {
		if l.From == h.m.ID {
			delete(out, l.To)
		}
	}
	return out
}

// reachableNodes returns the nodes that this node can reach, or nil unless it is offline.
func (h *cachedView) reachableNodes() *api.ReachableNodes {
	st := h.agent.Status()
	if !st.Mode.Allows(agent.OperationNeighbour) {
		return nil
	}
	out := &api.ReachableNodes{Nodes: []api.Neighbour{}, NewestPlan: st.PlanRevision}
	seen := h.reachedPlans()
	for _, n := range h.agent.View().Nodes {
		if plan, ok := seen[n.ID]; ok && n.ID != h.m.ID {
			out.Nodes = append(out.Nodes, api.Neighbour{ID: n.ID, Name: n.Name, Role: n.Role, PlanRevision: plan})
			out.NewestPlan = max(out.NewestPlan, plan)
		}
	}
	lean.SortFunc(out.Nodes, func(a, b api.Neighbour) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// known returns n without the fields that masters keep only in memory, which are stale or missing in a view.
func known(n topology.Node) topology.Node {
	n = n.Clone()
	n.LastHeartbeat = nil
	n.Usage = nil
	n.PlanRevision = 0
	n.AppliedRevision = 0
	n.ApplyError = ""
	return n
}

// brokenLinks indexes the broken links reported by gossip by the node ID of each end.
func brokenLinks(links []gossip.Link, nodes []topology.Node) map[string][]topology.Link {
	names := map[string]string{}
	out := map[string][]topology.Link{}
	for _, n := range nodes {
		names[n.ID] = n.Name
	}
	for _, l := range links {
		if from, to := names[l.From], names[l.To]; from != "" && to != "" {
			shown := topology.Link{From: from, To: to}
			out[l.From], out[l.To] = append(out[l.From], shown), append(out[l.To], shown)
		}
	}
	return out
}

// Containers returns this node's containers. Only masters know those of other nodes.
func (h *cachedView) Containers(node string) []workload.Container {
	if node != "" && node != h.m.ID {
		return []workload.Container{}
	}
	list := append([]workload.Container{}, h.agent.Containers()...)
	stopped := h.agent.StoppedLocally()
	name := nameIn(h.agent.View(), h.m)
	for i, c := range list {
		list[i].NodeName = name
		if slices.Contains(stopped, c.Labels[workload.LabelInstance]) {
			list[i].Reason = workload.StoppedLocally
		}
	}
	return list
}

// Instances returns this node's instances. Only masters know those of other nodes.
func (h *cachedView) Instances(app string) []workload.InstanceStatus {
	list := slices.DeleteFunc(h.agent.Instances(), func(i workload.InstanceStatus) bool {
		return app != "" && i.App != app
	})
	name := nameIn(h.agent.View(), h.m)
	for i := range list {
		list[i].NodeName = name
	}
	lean.SortFunc(list, workload.InstanceStatus.Compare)
	return list
}

func (h *cachedView) Topology() topology.ClusterTopology {
	v := h.agent.View()
	t := topology.ClusterTopology{
		ID:     h.m.ClusterID,
		Name:   cmp.Or(v.ClusterName, h.m.Cluster),
		Type:   topology.TypeBasic,
		Config: topology.DefaultConfig(),
	}
	if v.Config.Validate() == nil { // a node that has no view yet has no config
		t.Config = v.Config
	}
	return t.WithNodes(v.Nodes)
}

func (h *cachedView) Alerts() []workload.Alert {
	list := h.agent.Alerts()
	name := nameIn(h.agent.View(), h.m)
	for i := range list {
		list[i].NodeName = name
	}
	return list
}

// AsOf returns the time of the last message from a master. On a healthy node, it is at most one heartbeat interval ago.
func (h *cachedView) AsOf() *time.Time {
	at := h.agent.View().AsOf
	return &at
}

// ContainerStats returns the usage of this node's containers.
func (h *cachedView) ContainerStats(ctx context.Context, _ string) (map[string]workload.ContainerStats, error) {
	return h.agent.Stats(ctx)
}

// nameIn returns the node's name from the view, falling back to the name in m.
func nameIn(v workload.View, m datadir.Membership) string {
	for _, n := range v.Nodes {
		if n.ID == m.ID && n.Name != "" {
			return n.Name
		}
	}
	return m.Name
}
