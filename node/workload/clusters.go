package workload

import (
	"time"

	"piccolo.io/piccolo/topology"
)

// Names of HTTP that clusters share.
const (
	// ClusterProtocol is what a child's connection to its parent becomes: HTTP/2, in which the parent asks.
	ClusterProtocol = "piccolo-cluster"
	// MastersHeader tells a child the parent's masters, as host:port with commas between.
	MastersHeader = "Piccolo-Masters"
	// UserHeader tells a child who asks, at the parent.
	UserHeader = "Piccolo-User"
	// RightsHeader has that user's rights as JSON, if he is no administrator.
	RightsHeader = "Piccolo-Rights"
)

// ClusterRegistration is how a cluster asks another one to be its parent.
type ClusterRegistration struct {
	ID string `json:"id"`
	// Name by which the parent is to call it.
	Name string `json:"name"`
	// Token is a join token of the parent, for a cluster. It lets one in.
	Token string `json:"token"`
	// Credential is the hash of the secret with which the cluster calls from then on.
	Credential string `json:"credential"`
	// Labels by which the parent chooses what the cluster runs.
	Labels map[string]string `json:"labels,omitempty"`
}

// ClusterAdmission is the parent's answer to a ClusterRegistration.
type ClusterAdmission struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// Masters of the parent, as host:port.
	Masters []string `json:"masters"`
}

// ChildCluster is a cluster of which this one is the parent.
type ChildCluster struct {
	ID       string    `json:"id"`
	Name     string    `json:"name"`
	JoinedAt time.Time `json:"joined_at"`
	// Labels by which this cluster chooses what it runs.
	Labels map[string]string `json:"labels,omitempty"`
	// Connected: it has a session with this cluster's leader, and Summary is live.
	Connected bool `json:"connected"`
	// AsOf is when the cluster was heard last; absent if it is connected, or never was.
	AsOf    time.Time      `json:"as_of,omitzero"`
	Summary ClusterSummary `json:"summary"`
}

// ClusterSummary is what a cluster tells its parent of itself. It holds no secret, and no more
// than fits on a slow link.
type ClusterSummary struct {
	Version string               `json:"version,omitempty"`
	Type    topology.ClusterType `json:"type,omitempty"`
	Nodes   []NodeSummary        `json:"nodes,omitempty"`
	Apps    []AppSummary         `json:"apps,omitempty"`
	// ParentApps are the newest revisions that the parent has given to the cluster, by the app's name. An app may have
	// been changed there since, or removed.
	ParentApps map[string]ClusterRevision `json:"parent_apps,omitempty"`
	// Alerts that stand, the worst first; AlertCount counts those that are left out, too.
	Alerts     []AlertSummary `json:"alerts,omitempty"`
	AlertCount int            `json:"alert_count,omitempty"`
}

// NodeSummary is a node as the parent of its cluster knows it.
type NodeSummary struct {
	Name   string              `json:"name"`
	Role   topology.Role       `json:"role"`
	Status topology.NodeStatus `json:"status"`
}

// AppSummary is an app as the parent of its cluster knows it.
type AppSummary struct {
	Name  string   `json:"name"`
	State AppState `json:"state"`
	// Reason in words, where it is not as wanted.
	Reason string `json:"reason,omitempty"`
	// Own: its wanted revision is not from the parent.
	Own bool `json:"own,omitempty"`
}

// AlertSummary is an alert as the parent of its cluster knows it.
type AlertSummary struct {
	Severity Severity  `json:"severity"`
	Node     string    `json:"node,omitempty"`
	Message  string    `json:"message"`
	RaisedAt time.Time `json:"raised_at"`
}

// ParentRequest asks a cluster to join another one, as its child.
type ParentRequest struct {
	// Master of the parent, as host:port.
	Master string `json:"master"`
	Token  string `json:"token"`
	// Name by which the parent is to call this cluster; its own where it is empty.
	Name   string            `json:"name,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// ParentCluster is the parent of this cluster.
type ParentCluster struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// As is what the parent calls this cluster.
	As       string    `json:"as"`
	JoinedAt time.Time `json:"joined_at"`
	// Connected: this cluster's leader has a session with it. Trouble says why not.
	Connected bool   `json:"connected"`
	Trouble   string `json:"trouble,omitempty"`
}
