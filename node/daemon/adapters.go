package daemon

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/paths"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// localWork is a sub's own instances, for root on its machine.
type localWork struct{ agent *agent.Agent }

func (l localWork) Act(app string, services []string, do workload.LocalAction) (workload.LocalChange, error) {
	done, err := l.agent.Act(app, services, do)
	if errors.Is(err, agent.ErrNoInstance) {
		err = api.NotFoundf("%w", err)
	}
	return done, err
}

// recorder keeps what root has done on a sub.
type recorder struct{ d *daemon }

func (r recorder) Record(e auth.AuditEntry) {
	r.d.opts.Logger.Info("done on this machine itself", "by", e.Principal, "action", e.Action, "what", e.Resource, "outcome", e.Outcome)
	r.d.keepAudit(e)
}

// networking is what the API tells of the cluster's network.
type networking struct {
	*paths.Paths
	network *network.Network
	hears   func(id string) bool
	self    string
}

func (n networking) Hears(id string) bool { return id == n.self || n.hears(id) }

func (n networking) Network() (workload.ClusterNetwork, func(workload.Endpoint) bool) {
	s := n.network.State()
	return s.Network, s.Serves
}

// failoverNode is what package failover asks of the other parts.
type failoverNode struct{ d *daemon }

func (n failoverNode) Address() netip.Addr             { return n.d.address.Get() }
func (n failoverNode) RenewCertificate() (bool, error) { return n.d.renewExpired() }
func (n failoverNode) View() workload.View             { return n.d.agent.View() }
func (n failoverNode) Epoch() workload.Epoch           { return n.d.agent.Epoch() }
func (n failoverNode) Leaving() bool                   { return n.d.leaving.Load() }

func (n failoverNode) CompareClocks(link *client.Agent, s workload.Standing) { n.d.confer(link, s) }

func (n failoverNode) Log(kind, message string) {
	publisher(n).Log(kind, n.d.m.Name, message)
}

func (n failoverNode) MastersSeen() []string {
	var out []string
	for _, m := range n.d.mesh.Members() {
		if m.Meta.Role == string(topology.RoleMaster) && m.Meta.API.IsValid() {
			out = append(out, m.Meta.API.String())
		}
	}
	out = append(out, n.d.finder.Found()...)
	if n.d.seeker != nil {
		out = append(out, n.d.seeker.Found()...)
	}
	return out
}

func (n failoverNode) LastHeard(master string) (time.Time, bool) {
	if n.d.peers == nil {
		return time.Time{}, false
	}
	return n.d.peers.LastHeard(master)
}

// knowledge is what a master tells: the store's content as it is now, and
// before that is there, or while no majority answers, what it knows, marked.
type knowledge struct {
	*master.Master
	before   *cachedView
	failover *failover.Controller
	self     string
}

// AsOf is when a majority has answered last, nil where one does.
func (k *knowledge) AsOf() *time.Time {
	if !k.failover.Live() {
		return k.before.AsOf()
	}
	return k.failover.NoMajoritySince()
}

// Nodes as far as they are known.
func (k *knowledge) Nodes() []topology.Node {
	if !k.failover.Live() {
		return k.before.Nodes()
	}
	nodes := k.Master.Nodes()
	for i := range nodes {
		if nodes[i].ID != k.self {
			continue
		}
		if since := k.failover.DiskFullSince(); !since.IsZero() {
			nodes[i] = crowded(nodes[i], since)
		}
	}
	return nodes
}

// crowded is a master whose disk is so full that not even its state can be
// written.
func crowded(n topology.Node, since time.Time) topology.Node {
	if n.Status == topology.StatusReady {
		n.Status, n.StatusSince = topology.StatusNotReady, since
	}
	n.Reasons = n.Reasons.With(topology.ReasonDiskPressure)
	return n
}

// Containers of one node or of all, as far as they are known.
func (k *knowledge) Containers(node string) []workload.Container {
	if !k.failover.Live() {
		return k.before.Containers(node)
	}
	return k.Master.Containers(node)
}

// Instances of one app or of all, as far as they are known.
func (k *knowledge) Instances(app string) []workload.InstanceStatus {
	if !k.failover.Live() {
		return k.before.Instances(app)
	}
	return k.Apps().Instances(app)
}

// Topology of the cluster, as far as it is known.
func (k *knowledge) Topology() topology.ClusterTopology {
	if !k.failover.Live() {
		return k.before.Topology()
	}
	return k.Master.Topology()
}

// Alerts that stand, as far as they are known.
func (k *knowledge) Alerts() []workload.Alert {
	if !k.failover.Live() {
		return k.before.Alerts()
	}
	return k.Master.Alerts()
}

// ContainerStats are figures of a node's containers.
func (k *knowledge) ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error) {
	if !k.failover.Live() {
		return k.before.ContainerStats(ctx, node)
	}
	return k.Master.ContainerStats(ctx, node)
}
