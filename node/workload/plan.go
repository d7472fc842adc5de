package workload

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Plan is the desired state of one node at one revision. The masters own it. A node saves a plan to disk before
// applying it.
type Plan struct {
	// Node is the ID of the node that the plan is for.
	Node string `json:"node"`
	// Revision increases with every change; 0 means no plan.
	Revision int64 `json:"revision"`
	// Name and Labels are those in the node's cluster record.
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels"`
	// Role is the node's desired role.
	Role topology.Role `json:"role,omitempty"`
	// HeartbeatInterval is the time between heartbeats; see topology.Config.
	HeartbeatInterval topology.Duration `json:"heartbeat_interval"`
	// LogLevel is the daemon's log level.
	LogLevel string `json:"log_level"`
	// Supersedes is the latest plan revision from a lost part of the history that an administrator has allowed this
	// plan to replace; see Plan.Contests.
	Supersedes int64 `json:"supersedes,omitempty"`
	// Instances lists the instances that the node should run, sorted by ID.
	Instances []Instance `json:"instances,omitempty"`
	// Network is the cluster network, or nil if there is none.
	Network *ClusterNetwork `json:"network,omitempty"`
	// Upgrade is the node's part in a cluster upgrade, or nil.
	Upgrade *upgradeplan.UpgradeOrder `json:"upgrade,omitempty"`
	// Standby lists the services that the node may have to take over, with only their images.
	Standby []Instance `json:"standby,omitempty"`
	// Features holds what features ask of the node, by their names.
	Features map[string]json.RawMessage `json:"features,omitempty"`
}

const (
	// MaxFeatureBytes limits a feature's part of a report, and its stream requests.
	MaxFeatureBytes = streamproto.MaxFeatureBytes
)

// PlanFor computes a node's plan from the cluster configuration and the node's record. It is deterministic, and leaves
// Revision 0 for the store to set.
func PlanFor(config topology.Config, n topology.Node) Plan {
	level := cmp.Or(n.LogLevel, config.LogLevel)
	labels := make(map[string]string, len(n.Labels))
	maps.Copy(labels, n.Labels)
	role := n.Role
	if n.Seat != topology.SeatNone {
		role = topology.RoleMaster // until it has left the store's membership, which may need its vote
	}
	return Plan{
		Node:              n.ID,
		Name:              n.Name,
		Role:              role,
		Labels:            labels,
		HeartbeatInterval: config.HeartbeatInterval,
		LogLevel:          level,
		Supersedes:        n.Supersedes,
	}
}

// Contests reports whether a node should keep p instead of applying next. That is the case if p is from a part of the
// history that the masters have lost, next would start or stop a container, and no administrator has accepted next.
func (p Plan) Contests(next Plan, lost Gaps) bool {
	return lost.Lost(p.Revision) && next.Supersedes < p.Revision && !sameWork(p.Instances, next.Instances)
}

// ExclusiveIn reports whether next also runs all exclusive instances of p.
func (p Plan) ExclusiveIn(next Plan) bool {
	there := map[string]bool{}
	for _, i := range next.Instances {
		there[i.ID] = i.Exclusive && !i.Stopped
	}
	for _, i := range p.Instances {
		if i.Exclusive && !there[i.ID] {
			return false
		}
	}
	return true
}

// sameWork reports whether a and b run and stop the same containers. An ID includes the hash of the spec, but not
// the location of the data.
func sameWork(a, b []Instance) bool {
	before := make(map[string]Instance, len(a))
	for _, i := range a {
		before[i.ID] = i
	}
	for _, i := range b {
		if was, ok := before[i.ID]; !ok || was.Stopped != i.Stopped || !maps.Equal(was.Homes, i.Homes) {
			return false
		}
	}
	return len(a) == len(b)
}

// Validate returns an error if the plan is for another node or cannot be applied. The node then keeps its current plan.
func (p Plan) Validate(node string) error {
	if p.Node != node {
		return fmt.Errorf("plan %d is for node %s, not for this one (%s)", p.Revision, p.Node, node)
	}
	if p.Revision <= 0 {
		return fmt.Errorf("plan for node %s has no revision", p.Node)
	}
	if p.Role != "" && !p.Role.Valid() {
		return fmt.Errorf("plan %d has role %.32q, which this version does not support", p.Revision, p.Role)
	}
	c := topology.Config{HeartbeatInterval: p.HeartbeatInterval, LogLevel: p.LogLevel, Approval: topology.ApprovalToken}
	if err := c.Validate(); err != nil {
		return fmt.Errorf("plan %d: %w", p.Revision, err)
	}
	return topology.ValidateLabels(p.Labels)
}

// View is a node's cached copy of the cluster's state. It lets the node answer local commands and find its peers when
// no master is reachable.
type View struct {
	ClusterID   string `json:"cluster_id"`
	ClusterName string `json:"cluster_name"`
	// Config is the cluster configuration.
	Config topology.Config `json:"config"`
	// Nodes omits live usage.
	Nodes []topology.Node `json:"nodes"`
	// Revision is that of the latest change in the view.
	Revision int64 `json:"revision"`
	// Epoch is the epoch of the masters that sent the view.
	Epoch Epoch `json:"epoch,omitzero"`
	// AsOf is when a master last confirmed the view, by the node's clock.
	AsOf time.Time `json:"as_of"`
}

// Masters returns the API addresses of the masters in the view, host:port.
func (v View) Masters() []string {
	var out []string
	for _, n := range v.Nodes {
		if n.Role == topology.RoleMaster && n.APIPort > 0 {
			out = append(out, HostPort(n.IP, n.APIPort))
		}
	}
	return out
}

// NodePlan compares what a node runs with the masters' plan for it.
type NodePlan struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// Revision is the revision of the masters' plan, and Applied is the one that the node has applied.
	Revision int64 `json:"revision"`
	Applied  int64 `json:"applied_revision"`
	// Contested means that Applied is from a part of the history that the masters have lost. The node keeps that plan
	// until an administrator decides.
	Contested bool `json:"contested"`
	// Start and Stop list the changes that the masters' plan would make, and are never nil. Same counts the unchanged
	// instances.
	Start []PlanChange `json:"start"`
	Stop  []PlanChange `json:"stop"`
	Same  int          `json:"same"`
}

// PlanChange is one container that would start or stop.
type PlanChange struct {
	Instance string `json:"instance"`
	App      string `json:"app"`
	Service  string `json:"service"`
	Image    string `json:"image"`
}

// Compare fills in the changes that plan would make on a node with the reported instances.
func (p *NodePlan) Compare(plan []Instance, reported []InstanceStatus) {
	there := make(map[string]InstanceStatus, len(reported))
	for _, s := range reported {
		there[s.ID] = s
	}
	for _, i := range plan {
		s, ok := there[i.ID]
		delete(there, i.ID)
		change := PlanChange{Instance: i.ID, App: i.App, Service: i.Service, Image: i.Spec.Image}
		switch {
		case (!ok || s.Halted) && !i.Stopped:
			p.Start = append(p.Start, change)
		case ok && !s.Halted && i.Stopped:
			p.Stop = append(p.Stop, change)
		case ok && s.Homes != i.HomesMark():
			p.Stop = append(p.Stop, change)
			p.Start = append(p.Start, change)
		default:
			p.Same++
		}
	}
	for _, s := range there {
		p.Stop = append(p.Stop, PlanChange{Instance: s.ID, App: s.App, Service: s.Service, Image: s.Image})
	}
	for _, list := range [][]PlanChange{p.Start, p.Stop} {
		lean.SortFunc(list, func(a, b PlanChange) int { return cmp.Compare(a.Instance, b.Instance) })
	}
}
