package workload

import (
	"net"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/topology"
)

// HostPort joins an address and a port as the net package writes them.
func HostPort(ip string, port int) string { return net.JoinHostPort(ip, strconv.Itoa(port)) }

// Container is one container on one node, piccolo's own or a foreign one.
type Container struct {
	// ID is Podman's full id, 64 hex digits.
	ID    string `json:"id"`
	Name  string `json:"name"`
	Image string `json:"image"`
	// State in Podman's words: created, running, paused, exited, …
	State string `json:"state"`
	// Health is starting, healthy or unhealthy; empty without a check.
	Health string `json:"health,omitempty"`
	// ExitCode of the last run; meaningful once the container has exited.
	ExitCode int `json:"exit_code"`
	// Restarts that Podman made by its restart policy.
	Restarts   int               `json:"restarts"`
	Ports      []Port            `json:"ports"`
	CreatedAt  time.Time         `json:"created_at"`
	StartedAt  *time.Time        `json:"started_at,omitempty"`
	FinishedAt *time.Time        `json:"finished_at,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Reason that it does not run, where the node itself has one and is asked.
	Reason string `json:"reason,omitempty"`
	// Node and NodeName are set by whoever answers for several nodes.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
	// AsOf is set while the node is lost: when it was heard of last.
	AsOf *time.Time `json:"as_of,omitempty"`
	// Stats only when they were asked for.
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

// ContainerStats are figures of one moment.
type ContainerStats struct {
	// CPUPercent of one processor.
	CPUPercent float64 `json:"cpu_percent"`
	// MemoryBytes in use and its limit, 0 for none.
	MemoryBytes uint64 `json:"memory_bytes"`
	MemoryLimit uint64 `json:"memory_limit"`
}

// Severity of an alert.
type Severity string

const (
	SeverityInfo    Severity = "info"
	SeverityWarning Severity = "warning"
	SeverityError   Severity = "error"
)

// Rank is higher for what is worse.
func (s Severity) Rank() int {
	return slices.Index([]Severity{SeverityInfo, SeverityWarning, SeverityError}, s)
}

// Alert is something that a person should know and that is not, or not only,
// a state of a node.
type Alert struct {
	// ID is unique per node and kind, so that an alert that stands is one
	// record, however often it is raised.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Node is the id of the node that it is about, empty for the cluster.
	Node     string `json:"node,omitempty"`
	NodeName string `json:"node_name,omitempty"`
	// App that it is about, if it is about one.
	App      string    `json:"app,omitempty"`
	Severity Severity  `json:"severity"`
	Message  string    `json:"message"`
	Hint     string    `json:"hint,omitempty"`
	RaisedAt time.Time `json:"raised_at"`
	// Silenced says in an answer why no channel hears of it now.
	Silenced string `json:"silenced,omitempty"`
}

// AlertAppDown is the kind of the alerts of an app or a service that does not work.
const AlertAppDown = "AppDown"

// AlertNodeLost is the kind of the one alert of a node that no master reaches.
const AlertNodeLost = "NodeLost"

// Report is everything that one node says of itself. It is sent when its
// content changes; live figures are not content and go with the heartbeat.
type Report struct {
	Node string `json:"node"`
	// Sequence rises by one with every report of one run of the daemon.
	Sequence uint64    `json:"sequence"`
	At       time.Time `json:"at"`
	// Conditions are the reasons that the node itself raises; see
	// topology.Reason.FromNode.
	Conditions topology.Reasons `json:"conditions"`
	Containers []Container      `json:"containers"`
	// Complete is false while Podman does not answer: Containers is then what
	// was known last.
	Complete bool    `json:"complete"`
	Alerts   []Alert `json:"alerts"`
	// Instances of the node's plan, and those that it is still stopping.
	Instances []InstanceStatus `json:"instances,omitempty"`
	// Devices are paths below /dev that containers may ask for, links among them;
	// Volumes are the names of Podman's volumes. Both sorted.
	Devices []string `json:"devices,omitempty"`
	Volumes []string `json:"volumes,omitempty"`
	// Networks are the names of Podman's networks, sorted. Podman always has one: without any
	// they are not known, as those of an older node.
	Networks  []string           `json:"networks,omitempty"`
	Resources topology.Resources `json:"resources"`
	Platform  topology.Platform  `json:"platform"`
	Version   string             `json:"version"`
	// PodmanVersion as Podman tells it, empty while it does not answer.
	PodmanVersion string `json:"podman_version"`
	// Format of the node's program; see topology.Format.
	Format int `json:"format,omitempty"`
	// Key is the node's public key, PKIX in DER, to which others seal what is for
	// this node alone. Its id is made of it, so nobody else's can be in its place.
	Key []byte `json:"key,omitempty"`
	// TunnelKey is the node's public key of WireGuard.
	TunnelKey []byte `json:"tunnel_key,omitempty"`
	// Upgrade answers the one in the node's plan, nil for none.
	Upgrade *UpgradeProgress `json:"upgrade,omitempty"`
	// Slot is the node's number on the cluster's network, by which its containers have their
	// addresses. Masters that were restored from an older backup have it from here.
	Slot int `json:"slot,omitempty"`
	// Subnets that the node's board has an address in or a route to, but for containers'.
	Subnets []string `json:"subnets,omitempty"`
	// LANs are the IPv4 networks that the board is in with a working link, and Addresses those
	// of the cluster that it holds now.
	LANs      []string `json:"lans,omitempty"`
	Addresses []string `json:"addresses,omitempty"`
}

// Heartbeat is a node's sign of life with its live figures.
type Heartbeat struct {
	Node     string         `json:"node"`
	Sequence uint64         `json:"sequence"`
	Usage    topology.Usage `json:"usage"`
	// AppliedRevision of the plan; ApplyError says why the newest one could
	// not be applied.
	AppliedRevision int64  `json:"applied_revision"`
	ApplyError      string `json:"apply_error,omitempty"`
	// Held is the backup that a sub holds, nil for none.
	Held *Held `json:"held,omitempty"`
}

// HeartbeatReply is the master's answer.
type HeartbeatReply struct {
	// PlanRevision is the newest plan that the masters hold for the node.
	PlanRevision int64 `json:"plan_revision"`
	// MasterTime is a hint for boards without a clock battery.
	MasterTime time.Time `json:"master_time"`
	// Lease is how long, from the moment at which the heartbeat was sent, nobody
	// else runs the node's exclusive instances; 0 from an older master.
	Lease time.Duration `json:"lease"`
	// History is how far the masters have what happened on the node.
	History HistoryReply `json:"-"`
	// NewestPlan is the newest revision of any other node's plan; 0 from an older
	// master.
	NewestPlan int64 `json:"newest_plan"`
}

// Hello opens a session of a node with a master.
type Hello struct {
	Node string `json:"node"`
	// Instance is random per run of the daemon; with MachineID it tells a
	// node that comes back from a copy of its identity.
	Instance  string `json:"instance"`
	MachineID string `json:"machine_id"`
	// IP and the ports at which the node can be reached now.
	IP         string `json:"ip"`
	GossipPort int    `json:"gossip_port"`
	APIPort    int    `json:"api_port"`
	Version    string `json:"version"`
	// Format of the node's program; see topology.Format.
	Format int `json:"format,omitempty"`
	// AppliedRevision of the plan that the node obeys.
	AppliedRevision int64     `json:"applied_revision"`
	Time            time.Time `json:"time"`
	// Epoch is the newest one that the node has heard of.
	Epoch Epoch `json:"epoch"`
}

// Notice is what a master sends down a node's session. Exactly one field is
// set.
type Notice struct {
	// PlanRevision: a newer plan is there to be fetched.
	PlanRevision int64
	// View replaces the node's view of the cluster.
	View *View
	// StatsQuery asks for a StatsAnswer with the same number.
	StatsQuery uint64
	// Ping asks for a Pong with the same number.
	Ping uint64
	// Keyring replaces the keys of the gossip mesh.
	Keyring *Keyring
	// Removed tells the node that it no longer belongs to the cluster.
	Removed string
	// Hold asks a sub to fetch the backup of this revision of the store and to
	// keep it.
	Hold int64
	// Open asks for a stream, which the node opens.
	Open *Open
}

// Answer is what a node sends up its session. Exactly one field is set.
type Answer struct {
	Pong  uint64
	Stats *StatsAnswer
}

// StatsAnswer carries figures by container id.
type StatsAnswer struct {
	Query uint64
	Stats map[string]ContainerStats
	// Error says why there are none.
	Error string
}

// Keyring is the keys of the gossip mesh; the first one encrypts. The keys
// never appear in logs.
type Keyring struct {
	Keys [][]byte `json:"keys"`
}

// ClientAddressHeader of a master's answer has the address and port that the request came
// from. It is not the client's own if a router between them translates addresses.
const ClientAddressHeader = "Piccolo-Client-Address"

// Registration is a node's request to join or to come back.
type Registration struct {
	// NodeID must be the id of the key in CSR.
	NodeID   string        `json:"node_id"`
	Name     string        `json:"name"`
	Hostname string        `json:"hostname"`
	IP       string        `json:"ip"`
	Role     topology.Role `json:"role"`
	// Token is the join token; empty for a node that comes back with the key
	// that the cluster knows.
	Token string `json:"-"`
	CSR   []byte `json:"csr"`
	// Proof that the sender holds the key of CSR, bound to the connection; a
	// node that the cluster knows is let in by it. See pki.Identity.Prove.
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
	// Readiness is the outcome of the join gate.
	Readiness []Finding `json:"readiness"`
	// Epoch is the newest one that the node has heard of; zero of a new node.
	Epoch Epoch `json:"epoch"`
	// Hardware is what a token for expected boards goes by.
	Hardware topology.Hardware `json:"hardware,omitzero"`
}

// Finding is one readiness result that was not in order.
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
	// Certificate and CA in PEM; empty while Status is Pending.
	Certificate []byte  `json:"certificate,omitempty"`
	CA          []byte  `json:"ca,omitempty"`
	Keyring     Keyring `json:"-"`
	View        View    `json:"view"`
	Plan        Plan    `json:"plan"`
	// RetryAfter says when to ask again while Status is Pending.
	RetryAfter time.Duration `json:"-"`
	MasterTime time.Time     `json:"master_time"`
}
