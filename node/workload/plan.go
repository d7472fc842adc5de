package workload

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// Plan is everything that one node is to run and obey, at one revision. The
// masters own it; a node keeps its newest plan on disk before it obeys it.
type Plan struct {
	// Node is the id of the node that the plan is for.
	Node string `json:"node"`
	// Revision rises with every change of the plan; 0 is no plan at all.
	Revision int64 `json:"revision"`
	// Name and Labels as the cluster has them.
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels"`
	// Role that the node is to have; empty in a plan of an older master.
	Role topology.Role `json:"role,omitempty"`
	// HeartbeatInterval between two signs of life; see topology.Config.
	HeartbeatInterval topology.Duration `json:"heartbeat_interval"`
	// LogLevel of the node's daemon.
	LogLevel string `json:"log_level"`
	// Supersedes is the newest plan of a lost part of the history that this one
	// takes the place of at an administrator's word; see Plan.Contests.
	Supersedes int64 `json:"supersedes,omitempty"`
	// Instances of apps that the node is to run, ordered by their ids.
	Instances []Instance `json:"instances,omitempty"`
	// Network is the cluster's own, nil where it has none.
	Network *ClusterNetwork `json:"network,omitempty"`
	// Upgrade is the node's part in the cluster's, nil for none.
	Upgrade *UpgradeOrder `json:"upgrade,omitempty"`
}

// PlanFor computes a node's plan from the cluster's configuration and the
// node's own record. Equal input gives an equal plan; Revision is left 0 for
// the store to set.
func PlanFor(config topology.Config, n topology.Node) Plan {
	level := config.LogLevel
	if n.LogLevel != "" {
		level = n.LogLevel
	}
	labels := make(map[string]string, len(n.Labels))
	maps.Copy(labels, n.Labels)
	role := n.Role
	if n.Seat != topology.SeatNone {
		role = topology.RoleMaster // until its place in the store is gone: the others may need its vote for that
	}
	return Plan{Node: n.ID, Name: n.Name, Role: role, Labels: labels, HeartbeatInterval: config.HeartbeatInterval, LogLevel: level, Supersedes: n.Supersedes}
}

// Contests reports whether a node that obeys p is to keep it though the masters
// hold next: they have lost the part of the history that p is of, next would start
// or stop something, and no administrator has chosen yet.
func (p Plan) Contests(next Plan, lost Gaps) bool {
	return lost.Lost(p.Revision) && next.Supersedes < p.Revision && !sameWork(p.Instances, next.Instances)
}

// ExclusiveIn reports whether next has all exclusive instances of p too.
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

// sameWork reports whether both run and stop the same containers. A spec is in
// the id of its instance.
func sameWork(a, b []Instance) bool {
	stopped := make(map[string]bool, len(a))
	for _, i := range a {
		stopped[i.ID] = i.Stopped
	}
	for _, i := range b {
		if was, ok := stopped[i.ID]; !ok || was != i.Stopped {
			return false
		}
	}
	return len(a) == len(b)
}

// Validate is the node's own guard: it refuses a plan that is not for it or
// that it could not obey, and keeps the one it has.
func (p Plan) Validate(node string) error {
	if p.Node != node {
		return fmt.Errorf("plan %d is for node %s, not for this one (%s)", p.Revision, p.Node, node)
	}
	if p.Revision <= 0 {
		return fmt.Errorf("plan for node %s has no revision", p.Node)
	}
	if p.Role != "" && !p.Role.Valid() {
		return fmt.Errorf("plan %d asks for role %.32q, which this version does not know", p.Revision, p.Role)
	}
	c := topology.Config{HeartbeatInterval: p.HeartbeatInterval, LogLevel: p.LogLevel, Approval: topology.ApprovalToken}
	if err := c.Validate(); err != nil {
		return fmt.Errorf("plan %d: %w", p.Revision, err)
	}
	return topology.ValidateLabels(p.Labels)
}

// View is what a node knows of the cluster around it, so that it can answer
// its own operator and find its peers when no master can be reached.
type View struct {
	ClusterID   string `json:"cluster_id"`
	ClusterName string `json:"cluster_name"`
	// Config of the cluster; zero where the master is too old to tell it.
	Config topology.Config `json:"config"`
	// Nodes without their live figures.
	Nodes []topology.Node `json:"nodes"`
	// Revision of the newest change in it.
	Revision int64 `json:"revision"`
	// Epoch of the masters that say so.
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

// NodePlan is how what a node runs stands to the plan that the masters hold for it.
type NodePlan struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// Revision of the masters' plan, and Applied of the one that the node obeys.
	Revision int64 `json:"revision"`
	Applied  int64 `json:"applied_revision"`
	// Contested: Applied is of a part of the history that the masters have lost,
	// and the node keeps it until an administrator chooses.
	Contested bool `json:"contested"`
	// Start and Stop are what the masters' plan would change there; Same counts
	// what it would leave. The slices are never nil.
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

// Compare fills in what a plan would change on a node that has told these
// instances.
func (p *NodePlan) Compare(plan []Instance, told []InstanceStatus) {
	there := make(map[string]InstanceStatus, len(told))
	for _, s := range told {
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
		default:
			p.Same++
		}
	}
	for _, s := range there {
		p.Stop = append(p.Stop, PlanChange{Instance: s.ID, App: s.App, Service: s.Service, Image: s.Image})
	}
	for _, list := range [][]PlanChange{p.Start, p.Stop} {
		slices.SortFunc(list, func(a, b PlanChange) int { return cmp.Compare(a.Instance, b.Instance) })
	}
}
