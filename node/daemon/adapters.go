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

// localWork lets root on a sub control the sub's own instances.
type localWork struct{ agent *agent.Agent }

func (l localWork) Act(app string, services []string, do workload.LocalAction) (workload.LocalChange, error) {
	done, err := l.agent.Act(app, services, do)
	if errors.Is(err, agent.ErrNoInstance) {
		err = api.NotFoundf("%w", err)
	}
	return done, err
}

// recorder audits the actions of root on a sub.
type recorder struct{ d *daemon }

func (r recorder) Record(e auth.AuditEntry) {
	r.d.opts.Logger.Info("local action",
		"by", e.Principal, "action", e.Action, "what", e.Resource, "outcome", e.Outcome)
	r.d.keepAudit(e)
}

// networking exposes the cluster network to the API.
type networking struct {
	*paths.Paths
	network *network.Network
	isAlive func(id string) bool
	self    string
}

func (n networking) Hears(id string) bool { return id == n.self || n.isAlive(id) }

func (n networking) Network() (workload.ClusterNetwork, func(workload.Endpoint) bool) {
	s := n.network.State()
	return s.Network, s.Serves
}

// failoverNode gives package failover access to the other components.
type failoverNode struct{ d *daemon }

func (n failoverNode) Address() netip.Addr             { return n.d.address.Get() }
func (n failoverNode) RenewCertificate() (bool, error) { return n.d.renewExpired() }
func (n failoverNode) View() workload.View             { return n.d.agent.View() }
func (n failoverNode) Epoch() workload.Epoch           { return n.d.agent.Epoch() }
func (n failoverNode) Leaving() bool                   { return n.d.leaving.Load() }

func (n failoverNode) CompareClocks(link *client.Agent, s workload.Standing) {
	n.d.checkPeerClock(link, s)
}

func (n failoverNode) Log(kind string, severity workload.Severity, message string) {
	n.d.publisher().Log(workload.Event{Kind: kind, Node: n.d.m.Name, Severity: severity, Message: message})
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

// knowledge is the API's source of cluster state on a master. It serves the cached view until the store has loaded.
// AsOf marks the data as stale until then, and while there is no quorum.
type knowledge struct {
	*master.Master
	before   *cachedView
	failover *failover.Controller
	self     string
}

// AsOf returns when the data was last known to be current, or nil if there is a quorum.
func (k *knowledge) AsOf() *time.Time {
	if !k.failover.Live() {
		return k.before.AsOf()
	}
	return k.failover.NoMajoritySince()
}

// Nodes returns the known nodes.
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
			nodes[i] = withDiskPressure(nodes[i], since)
		}
	}
	return nodes
}

// withDiskPressure marks a master as under disk pressure when its disk is too full to store that status.
func withDiskPressure(n topology.Node, since time.Time) topology.Node {
	if n.Status == topology.StatusReady {
		n.Status = topology.StatusNotReady
		n.StatusSince = since
	}
	n.Reasons = n.Reasons.With(topology.ReasonDiskPressure)
	return n
}

// Containers returns the known containers of a node, or of all nodes if node is empty.
func (k *knowledge) Containers(node string) []workload.Container {
	if !k.failover.Live() {
		return k.before.Containers(node)
	}
	return k.Master.Containers(node)
}

// Instances returns the known instances of an app, or of all apps if app is empty.
func (k *knowledge) Instances(app string) []workload.InstanceStatus {
	if !k.failover.Live() {
		return k.before.Instances(app)
	}
	return k.Apps().Instances(app)
}

// Topology returns the known cluster topology.
func (k *knowledge) Topology() topology.ClusterTopology {
	if !k.failover.Live() {
		return k.before.Topology()
	}
	return k.Master.Topology()
}

// Alerts returns the known active alerts.
func (k *knowledge) Alerts() []workload.Alert {
	if !k.failover.Live() {
		return k.before.Alerts()
	}
	return k.Master.Alerts()
}

// ContainerStats returns the usage of a node's containers.
func (k *knowledge) ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error) {
	if !k.failover.Live() {
		return k.before.ContainerStats(ctx, node)
	}
	return k.Master.ContainerStats(ctx, node)
}
