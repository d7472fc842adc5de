package master

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// readyTimeout is how long a read waits for the master to become ready once the mirrors are filled.
const readyTimeout = time.Second

// Fresh blocks until the mirrors contain every write that any master acknowledged before the call. It returns
// ErrNoQuorum after two seconds without a quorum, but outlasts an election.
func (m *Master) Fresh(ctx context.Context) error {
	if err := m.fresh.Pass(ctx); err != nil {
		return err
	}
	// Until the master is ready, the API answers from the node's cache, which may be stale.
	loop.Wait(ctx, m.ready, readyTimeout)
	if !mirror.Closed(m.ready) {
		return fmt.Errorf("%w: this master is still starting: %w", topology.ErrBehind, store.ErrNoQuorum)
	}
	return nil
}

// Nodes returns all nodes with their current usage.
func (m *Master) Nodes() []topology.Node {
	out := m.nodes.Values()
	for i, n := range out {
		out[i] = m.withLive(n)
	}
	return out
}

// withLive adds the state that is kept only in memory.
func (m *Master) withLive(n topology.Node) topology.Node {
	n = n.Clone()
	n.Link = string(m.opts.Prober.Profile(n.ID))
	n.Degraded = m.monitor.BadLinks(n.ID)
	report, _ := m.reports.Get(n.ID)
	n.PublicAddresses = report.Value.PublicAddresses(n)
	if r, ok := m.plans.Get(n.ID); ok {
		n.PlanRevision = r.Revision
	}
	if l, ok := m.stats.get(n.ID); ok {
		n.AppliedRevision = l.applied
		n.ApplyError = l.applyError
		n.Contested = m.hasPlanConflict(n.ID)
		if !l.at.IsZero() {
			n.LastHeartbeat = new(l.at)
			n.Usage = new(l.usage)
		}
	}
	return n
}

// Containers returns the last reported containers of a node, or of all nodes if node is "".
func (m *Master) Containers(node string) []workload.Container {
	out := []workload.Container{}
	for _, r := range m.reports.All() {
		n, ok := m.nodes.Get(r.Key)
		if !ok || node != "" && r.Key != node {
			continue
		}
		asOf := m.lastHeard(n.Value)
		for _, c := range r.Value.Containers {
			c.Node = r.Key
			c.NodeName = n.Value.Name
			c.AsOf = asOf
			out = append(out, c)
		}
	}
	return out
}

// lastHeard returns the time of a lost node's last heartbeat, or nil if the node is not lost.
func (m *Master) lastHeard(n topology.Node) *time.Time {
	if !n.Lost() {
		return nil
	}
	at := n.LastHeartbeat
	if l, ok := m.stats.get(n.ID); ok && !l.at.IsZero() {
		at = &l.at
	}
	return cmp.Or(at, new(time.Time))
}

func (m *Master) publishContainers(id string, old, new *workload.Report) {
	name := m.nodes.NameOf(id)
	seen := map[string]bool{}
	if new != nil {
		for _, c := range new.Containers {
			c.Node = id
			c.NodeName = name
			seen[c.ID] = true
			m.opts.Publisher.Publish("container", id+"/"+c.ID, c)
		}
	}
	if old != nil {
		for _, c := range old.Containers {
			if !seen[c.ID] {
				m.opts.Publisher.Publish("container", id+"/"+c.ID, nil)
			}
		}
	}
}

func (m *Master) publishAlerts(id string, old, new *workload.Report) {
	standing := map[string]bool{}
	if new != nil {
		for _, a := range new.Alerts {
			a.Node = id
			a.NodeName = m.nodes.NameOf(id)
			standing[a.ID] = true
			m.opts.Publisher.Publish("alert", a.ID, a)
		}
	}
	if old != nil {
		for _, a := range old.Alerts {
			if !standing[a.ID] {
				m.opts.Publisher.Publish("alert", a.ID, nil)
			}
		}
	}
}

// Topology returns the cluster with the names of its nodes.
func (m *Master) Topology() topology.ClusterTopology {
	r, _ := m.cluster.Get(clusterKey)
	return m.withNodes(r.Value, r.Revision)
}

// withNodes adds the fields that are not stored in the cluster record.
func (m *Master) withNodes(t topology.ClusterTopology, revision int64) topology.ClusterTopology {
	t.Revision = revision
	t.ParentCluster, t.ChildClusters = m.Hooks.Related()
	return t.WithNodes(m.nodes.Values())
}

// Alerts returns the alerts raised by masters and those reported by nodes. It omits a lost node's reported alerts,
// which are stale; one NodeLost alert replaces them.
func (m *Master) Alerts() []workload.Alert {
	out := m.alerts.Values()
	for _, r := range m.reports.All() {
		n, ok := m.nodes.Get(r.Key)
		if !ok || n.Value.Lost() {
			continue
		}
		for _, a := range r.Value.Alerts {
			a.Node = r.Key
			a.NodeName = n.Value.Name
			out = append(out, a)
			m.Hooks.NodeHint(&out[len(out)-1])
		}
	}
	return out
}

// view returns the cluster view that is sent to every node.
func (m *Master) view() workload.View {
	c, _ := m.cluster.Get(clusterKey)
	v := workload.View{
		ClusterID:   c.Value.ID,
		ClusterName: c.Value.Name,
		Config:      c.Value.Config,
		Epoch:       m.Epoch(),
		Revision:    c.Revision,
	}
	nodes := m.nodes.All()
	v.Nodes = make([]topology.Node, 0, len(nodes))
	for _, r := range nodes {
		n := r.Value.Clone()
		n.MachineID = ""
		n.LogLevel = ""
		v.Nodes = append(v.Nodes, n)
		v.Revision = max(v.Revision, r.Revision)
	}
	return v
}
