package workload

import (
	"cmp"
	"encoding/json"
	"net"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// HostPort joins an address and a port, like net.JoinHostPort.
func HostPort(ip string, port int) string { return net.JoinHostPort(ip, strconv.Itoa(port)) }

// Container is a container on a node, whether or not Piccolo manages it.
type Container struct {
	// ID is the full Podman ID of 64 hex digits.
	ID    string `json:"id"`
	Name  string `json:"name"`
	Image string `json:"image"`
	// State is the Podman state, such as created, running, paused or exited.
	State string `json:"state"`
	// Health is starting, healthy or unhealthy, or empty if there is no health check.
	Health string `json:"health,omitempty"`
	// ExitCode is that of the last run. It is meaningful only after the container has exited.
	ExitCode int `json:"exit_code"`
	// Restarts counts the restarts made by Podman's restart policy.
	Restarts   int               `json:"restarts"`
	Ports      []Port            `json:"ports"`
	CreatedAt  time.Time         `json:"created_at"`
	StartedAt  *time.Time        `json:"started_at,omitempty"`
	FinishedAt *time.Time        `json:"finished_at,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Reason explains why the container is not running. It is set only when the node is queried directly.
	Reason string `json:"reason,omitempty"`
	// Node and NodeName are set in responses that cover several nodes.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
	// AsOf is when the node was last seen. It is set only while the node is lost.
	AsOf *time.Time `json:"as_of,omitempty"`
	// Stats is set only on request.
	Stats *ContainerStats `json:"stats,omitempty"`
}

// Port is one published port.
type Port struct {
	// HostIP is empty for all addresses.
	HostIP        string `json:"host_ip,omitempty"`
	HostPort      int    `json:"host_port"`
	ContainerPort int    `json:"container_port"`
	// Protocol is tcp, udp or sctp.
	Protocol string `json:"protocol"`
}

// ContainerStats is a sample of a container's resource usage.
type ContainerStats struct {
	// CPUPercent is relative to one CPU.
	CPUPercent float64 `json:"cpu_percent"`
	// MemoryBytes is the memory in use. MemoryLimit is 0 if there is no limit.
	MemoryBytes uint64 `json:"memory_bytes"`
	MemoryLimit uint64 `json:"memory_limit"`
}

// Severity is the severity of an alert.
type Severity string

const (
	SeverityInfo    Severity = "info"
	SeverityWarning Severity = "warning"
	SeverityError   Severity = "error"
)

// Rank returns a number that increases with severity.
func (s Severity) Rank() int {
	return slices.Index([]Severity{SeverityInfo, SeverityWarning, SeverityError}, s)
}

// Alert is a condition that needs the user's attention and that node states alone do not express.
type Alert struct {
	// ID is unique per node and kind, so raising an active alert again creates no new record.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Node is the ID of the affected node, or empty for the cluster.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
	// App is the affected app, if any.
	App      string    `json:"app,omitempty"`
	Severity Severity  `json:"severity"`
	Message  string    `json:"message"`
	Hint     string    `json:"hint,omitempty"`
	RaisedAt time.Time `json:"raised_at"`
	// MessageMarks locates the parts of Message that some users may not see.
	MessageMarks Marks `json:"message_marks,omitempty"`
	// HintMarks does the same for Hint. Only the master that lists the alert sets and reads it.
	HintMarks Marks `json:"-"`
	// Silenced explains why notifications are currently suppressed. It is set only in API responses.
	Silenced string `json:"silenced,omitempty"`
	// Cluster is the name of the affected child cluster, if any.
	Cluster string `json:"cluster,omitempty"`
}

// AlertAppDown is the alert kind for an app or service that is not working.
const AlertAppDown = "AppDown"

// AlertNodeLost is the alert kind for a node that no master can reach.
const AlertNodeLost = "NodeLost"

// AlertUpdateFailed is the alert kind for an update that was rolled back or paused.
const AlertUpdateFailed = "UpdateFailed"

// AlertMasterMissing is the kind and the ID of the alert for a cluster with too few masters.
const AlertMasterMissing = "MasterMissing"

// LostNodeAlert returns the alert for a node that no master can reach.
func LostNodeAlert(n topology.Node) Alert {
	inspect := sshhint.Command(cmp.Or(n.IP, n.Name), "systemctl", "status", "piccolo")
	return Alert{
		ID:       AlertNodeLost + "-" + n.ID,
		Kind:     AlertNodeLost,
		Node:     n.ID,
		Severity: SeverityError,
		Message:  n.Name + " is lost: no master can reach it",
		Hint:     "check its power, cable and Wi-Fi; if it is on, run " + inspect,
	}
}

// Report is the observed state of one node. It is sent whenever it changes. Live usage is sent with the heartbeat
// instead.
type Report struct {
	Node string `json:"node"`
	// Sequence increases by one with each report during one run of the daemon.
	Sequence uint64    `json:"sequence"`
	At       time.Time `json:"at"`
	// Conditions are the reasons that the node itself raises; see
	// topology.Reason.FromNode.
	Conditions topology.Reasons `json:"conditions"`
	Containers []Container      `json:"containers"`
	// Complete is false while Podman is not responding. Containers then holds the last known list.
	Complete bool    `json:"complete"`
	Alerts   []Alert `json:"alerts"`
	// Instances covers the instances in the node's plan and those that it is still stopping.
	Instances []InstanceStatus `json:"instances,omitempty"`
	// Devices lists the paths under /dev that containers may request, including symlinks. Volumes lists the names of
	// Podman's volumes. Both are sorted.
	Devices []string `json:"devices,omitempty"`
	Volumes []string `json:"volumes,omitempty"`
	// Shares holds the node's network file systems.
	Shares Shares `json:"shares,omitempty"`
	// Networks lists the names of Podman's networks, sorted. Podman always has one, so an empty list means unknown.
	Networks  []string           `json:"networks,omitempty"`
	Resources topology.Resources `json:"resources"`
	Platform  topology.Platform  `json:"platform"`
	Version   string             `json:"version"`
	// PodmanVersion is empty while Podman is not responding.
	PodmanVersion string `json:"podman_version"`
	// Format is the format of the node's binary; see topology.Format.
	Format int `json:"format,omitempty"`
	// Key is the node's public key in PKIX DER form, used to encrypt data for this node. The node ID is derived from
	// it, so no other key can be substituted.
	Key []byte `json:"key,omitempty"`
	// TunnelKey is the node's WireGuard public key.
	TunnelKey []byte `json:"tunnel_key,omitempty"`
	// Upgrade is the progress of the upgrade order in the node's plan, or nil.
	Upgrade *upgradeplan.UpgradeProgress `json:"upgrade,omitempty"`
	// Slot is the node's number on the cluster network, which determines its containers' addresses. Masters restored
	// from an older backup recover it from here.
	Slot int `json:"slot,omitempty"`
	// Subnets lists the subnets that the node has an address in or a route to, excluding container subnets.
	Subnets []string `json:"subnets,omitempty"`
	// LANs lists the IPv4 networks to which the node has a working link. Addresses lists the shared cluster addresses
	// that it currently holds.
	LANs      []string `json:"lans,omitempty"`
	Addresses []string `json:"addresses,omitempty"`
	// Features holds the state of features on the node, by their names.
	Features map[string]json.RawMessage `json:"features,omitempty"`
}

// Heartbeat is a node's periodic liveness message, with its current usage.
type Heartbeat struct {
	Node     string         `json:"node"`
	Sequence uint64         `json:"sequence"`
	Usage    topology.Usage `json:"usage"`
	// AppliedRevision is the revision of the applied plan. ApplyError explains why the latest plan could not be
	// applied.
	AppliedRevision int64  `json:"applied_revision"`
	ApplyError      string `json:"apply_error,omitempty"`
	// Held is the backup that a sub stores, or nil.
	Held *backuprecord.Held `json:"held,omitempty"`
}

// HeartbeatReply is a master's response to a Heartbeat.
type HeartbeatReply struct {
	// PlanRevision is the revision of the node's latest plan.
	PlanRevision int64 `json:"plan_revision"`
	// MasterTime is a time hint for boards without a battery-backed clock.
	MasterTime time.Time `json:"master_time"`
	// Lease is how long no other node will run this node's exclusive instances, measured from when the heartbeat was
	// sent.
	Lease time.Duration `json:"lease"`
	// History reports how much of the node's history the masters have.
	History HistoryReply `json:"-"`
	// NewestPlan is the latest revision of any other node's plan.
	NewestPlan int64 `json:"newest_plan"`
}

// Hello opens a node's session with a master.
type Hello struct {
	Node string `json:"node"`
	// Instance is random for each run of the daemon. Together with MachineID it distinguishes a reconnecting node from
	// a clone of its identity.
	Instance  string `json:"instance"`
	MachineID string `json:"machine_id"`
	// IP and the ports are the node's current addresses.
	IP         string `json:"ip"`
	GossipPort int    `json:"gossip_port"`
	APIPort    int    `json:"api_port"`
	Version    string `json:"version"`
	// Format is the format of the node's binary; see topology.Format.
	Format int `json:"format,omitempty"`
	// AppliedRevision is the revision of the plan that the node has applied.
	AppliedRevision int64     `json:"applied_revision"`
	Time            time.Time `json:"time"`
	// Epoch is the latest epoch known to the node.
	Epoch Epoch `json:"epoch"`
}

// Notice is a message from a master to a node over its session. Exactly one field is set.
type Notice struct {
	// PlanRevision announces a newer plan for the node to fetch.
	PlanRevision int64
	// View replaces the node's view of the cluster.
	View *View
	// StatsQuery asks for a StatsAnswer with the same number.
	StatsQuery uint64
	// Ping asks for a Pong with the same number.
	Ping uint64
	// Keyring replaces the keys of the gossip mesh.
	Keyring *Keyring
	// Removed notifies the node that it was removed from the cluster.
	Removed string
	// Hold asks a sub to fetch and store the backup of this store revision.
	Hold int64
	// Open asks the node to open a stream.
	Open *streamproto.Open
}

// Answer is a message from a node to a master over its session. Exactly one field is set.
type Answer struct {
	Pong  uint64
	Stats *StatsAnswer
}

// StatsAnswer carries container stats, keyed by container ID.
type StatsAnswer struct {
	Query uint64
	Stats map[string]ContainerStats
	// Error explains why there are no stats.
	Error string
}

// Keyring holds the keys of the gossip mesh. The first key encrypts. The keys never appear in logs.
type Keyring struct {
	Keys [][]byte `json:"keys"`
}

// ClientAddressHeader is the response header in which a master returns the source address and port of the request.
// Behind NAT, they differ from the client's own.
const ClientAddressHeader = "Piccolo-Client-Address"

// Registration is a node's request to join or rejoin the cluster.
type Registration struct {
	// NodeID must be the ID of the key in CSR.
	NodeID   string        `json:"node_id"`
	Name     string        `json:"name"`
	Hostname string        `json:"hostname"`
	IP       string        `json:"ip"`
	Role     topology.Role `json:"role"`
	// Token is the join token. It is empty for a node that rejoins with a known key.
	Token string `json:"-"`
	CSR   []byte `json:"csr"`
	// Proof shows that the sender holds the private key of CSR, and is bound to the connection. It authenticates a node
	// that the cluster already knows. See pki.Identity.Prove.
	Proof      []byte             `json:"-"`
	Resources  topology.Resources `json:"resources"`
	Platform   topology.Platform  `json:"platform"`
	Labels     map[string]string  `json:"labels"`
	Version    string             `json:"version"`
	Format     int                `json:"format,omitempty"`
	MachineID  string             `json:"machine_id"`
	GossipPort int                `json:"gossip_port"`
	APIPort    int                `json:"api_port"`
	Time       time.Time          `json:"time"`
	// Readiness holds the findings of the readiness checks that run before joining.
	Readiness []Finding `json:"readiness"`
	// Epoch is the latest epoch known to the node. It is zero for a new node.
	Epoch Epoch `json:"epoch"`
	// Hardware identifies the board when the token admits only expected boards.
	Hardware topology.Hardware `json:"hardware,omitzero"`
}

// Finding is a readiness check that did not pass.
type Finding struct {
	Check    string   `json:"check"`
	Severity Severity `json:"severity"`
	Found    string   `json:"found"`
	Mend     string   `json:"mend,omitempty"`
}

// Admission is the answer to a Registration.
type Admission struct {
	NodeID string              `json:"node_id"`
	Name   string              `json:"name"`
	Status topology.NodeStatus `json:"status"`
	// Certificate and CA are in PEM format. They are empty while Status is Pending.
	Certificate []byte  `json:"certificate,omitempty"`
	CA          []byte  `json:"ca,omitempty"`
	Keyring     Keyring `json:"-"`
	View        View    `json:"view"`
	Plan        Plan    `json:"plan"`
	// RetryAfter is how long to wait before retrying while Status is Pending.
	RetryAfter time.Duration `json:"-"`
	MasterTime time.Time     `json:"master_time"`
}
