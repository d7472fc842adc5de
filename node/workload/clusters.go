package workload

import (
	"time"

	"piccolo.io/piccolo/topology"
)

// HTTP protocol and header names used between clusters.
const (
	// ClusterProtocol is the protocol that a child's connection to its parent is upgraded to: HTTP/2 with the parent as
	// the client.
	ClusterProtocol = "piccolo-cluster"
	// MastersHeader carries the parent's masters as a comma-separated list of host:port.
	MastersHeader = "Piccolo-Masters"
	// UserHeader names the parent's user who made the request.
	UserHeader = "Piccolo-User"
	// RightsHeader carries that user's rights as JSON, unless the user is an administrator.
	RightsHeader = "Piccolo-Rights"
)

// ClusterRegistration is a cluster's request to become the child of another cluster.
type ClusterRegistration struct {
	ID string `json:"id"`
	// Name is the name that the parent should use for the cluster. Only a cluster that joins again may omit it.
	Name string `json:"name"`
	// Token is a cluster join token issued by the parent. It admits one cluster.
	Token string `json:"token"`
	// Credential is the hash of the secret that the cluster authenticates with from then on.
	Credential string `json:"credential"`
	// Labels are matched against the selectors of the parent's apps.
	Labels map[string]string `json:"labels,omitempty"`
}

// ClusterAdmission is the parent's answer to a ClusterRegistration.
type ClusterAdmission struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// Masters lists the parent's masters as host:port.
	Masters []string `json:"masters"`
	// As is the name that the parent uses for the cluster.
	As string `json:"as,omitempty"`
}

// ChildCluster is a child of this cluster.
type ChildCluster struct {
	ID       string    `json:"id"`
	Name     string    `json:"name"`
	JoinedAt time.Time `json:"joined_at"`
	// Labels are matched against the selectors of this cluster's ClusterApps.
	Labels map[string]string `json:"labels,omitempty"`
	// Connected reports whether the child has a session with this cluster's leader, in which case Summary is live.
	Connected bool `json:"connected"`
	// AsOf is when the child was last seen. It is zero if the child is connected or never was.
	AsOf    time.Time      `json:"as_of,omitzero"`
	Summary ClusterSummary `json:"summary"`
}

// ClusterSummary is the status that a cluster reports to its parent. It contains no secrets and is small enough for a
// slow link.
type ClusterSummary struct {
	Version string               `json:"version,omitempty"`
	Type    topology.ClusterType `json:"type,omitempty"`
	Nodes   []NodeSummary        `json:"nodes,omitempty"`
	Apps    []AppSummary         `json:"apps,omitempty"`
	// ParentApps holds the latest revision received from the parent, by app name. The app may since have been changed
	// or removed in the child.
	ParentApps map[string]ClusterRevision `json:"parent_apps,omitempty"`
	// ParentPolicy is the revision of the parent's policy that the cluster has applied, if any.
	ParentPolicy ClusterRevision `json:"parent_policy,omitzero"`
	// Alerts lists active alerts, most severe first. AlertCount also counts those omitted from the list.
	Alerts     []AlertSummary `json:"alerts,omitempty"`
	AlertCount int            `json:"alert_count,omitempty"`
}

// NodeSummary describes a node in a ClusterSummary.
type NodeSummary struct {
	Name   string              `json:"name"`
	Role   topology.Role       `json:"role"`
	Status topology.NodeStatus `json:"status"`
}

// AppSummary describes an app in a ClusterSummary.
type AppSummary struct {
	Name  string   `json:"name"`
	State AppState `json:"state"`
	// Down reports that every service is down.
	Down bool `json:"down,omitempty"`
	// Failing reports that the app keeps failing although its instances are ready now.
	Failing bool `json:"failing,omitempty"`
	// Reason explains why the app is not in its desired state.
	Reason string `json:"reason,omitempty"`
	// ReasonMarks locates the parts of Reason that some users may not see.
	ReasonMarks Marks `json:"reason_marks,omitempty"`
	// Own means that the desired revision did not come from the parent.
	Own bool `json:"own,omitempty"`
}

// Word returns the state to display, like AppStatus.Word.
func (s AppSummary) Word() string {
	return AppStatus{State: s.State, Down: s.Down, Failing: s.Failing}.Word()
}

// AlertSummary describes an alert in a ClusterSummary.
type AlertSummary struct {
	Severity Severity  `json:"severity"`
	Node     string    `json:"node,omitempty"`
	Message  string    `json:"message"`
	RaisedAt time.Time `json:"raised_at"`
	// ID is the alert's ID in its cluster, and Silenced means that the cluster sends no notifications for it.
	ID       string `json:"id,omitempty"`
	Silenced bool   `json:"silenced,omitempty"`
}

// ParentRequest asks a cluster to join another cluster as its child.
type ParentRequest struct {
	// Master is one of the parent's masters, as host:port.
	Master string `json:"master"`
	Token  string `json:"token"`
	// Name is the name that the parent should use for this cluster. It defaults to the cluster's own name.
	Name   string            `json:"name,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// ParentCluster is the parent of this cluster.
type ParentCluster struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// As is this cluster's name in the parent.
	As       string    `json:"as"`
	JoinedAt time.Time `json:"joined_at"`
	// Connected reports whether this cluster's leader has a session with the parent. If not, Trouble explains why.
	Connected bool   `json:"connected"`
	Trouble   string `json:"trouble,omitempty"`
}
