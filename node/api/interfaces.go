package api

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// Knowledge is the cluster state that this node holds locally: all of it on a master, and the last state received on a
// sub. All results are copies that the caller owns.
type Knowledge interface {
	Nodes() []topology.Node
	// Containers returns the containers of a node by ID, or of all nodes for "".
	Containers(node string) []workload.Container
	// Instances returns the instances of an app, or of all apps for "", sorted by app, service and slot.
	Instances(app string) []workload.InstanceStatus
	Topology() topology.ClusterTopology
	Alerts() []workload.Alert
	// AsOf returns when the state was last known to be current, which on a sub is the last contact with a master. It is
	// zero if unknown.
	AsOf() *time.Time
}

// Freshness brings a master's Knowledge up to date. It is available only on masters.
type Freshness interface {
	// Fresh blocks until Knowledge includes every write that any master acknowledged before the call. It fails without
	// a quorum.
	Fresh(ctx context.Context) error
}

// Administration changes the cluster. It is available only on masters.
type Administration interface {
	// BeginRemoval lets the request that follows remove something although a master's disk is full.
	BeginRemoval(ctx context.Context)
	// EditNode changes the name, the labels or the log level of a node.
	EditNode(ctx context.Context, id string, edit func(*topology.Node) error) (topology.Node, error)
	// SignalNode applies an administrator's signal to a node.
	SignalNode(ctx context.Context, id string, signal topology.Signal, by string) (topology.Node, error)
	// SetRole promotes a sub or demotes a master.
	SetRole(ctx context.Context, id string, role topology.Role) (topology.Node, error)
	// PutTopology replaces the cluster's name and configuration. A nonzero revision must be the current one.
	PutTopology(ctx context.Context, t topology.ClusterTopology) (topology.ClusterTopology, error)
	// Record adds an entry to the audit log without waiting for the disk.
	Record(e auth.AuditEntry)
}

// Tokens stores join tokens, admin tokens and expected boards. It is available only on masters.
type Tokens interface {
	CreateToken(ctx context.Context, record auth.JoinRecord) error
	ListTokens(ctx context.Context) ([]auth.JoinRecord, error)
	DeleteToken(ctx context.Context, id string) error
	CreateAdminToken(ctx context.Context, record auth.APIRecord) error
	ListAdminTokens(ctx context.Context) ([]auth.APIRecord, error)
	DeleteAdminToken(ctx context.Context, id string) error
}

// Figures fetches live metrics from nodes.
type Figures interface {
	// ContainerStats returns the stats of a node's containers, keyed by container ID. node is a node ID.
	ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error)
}

// Enrolment admits nodes, renews their certificates and lets them leave. It is available only on masters. connection is
// Caller.Connection; a node's calls are accepted only on the connection that carries its session.
type Enrolment interface {
	// Register admits a node. proven is the ID of the node whose key the sender has proven to hold, or empty without
	// such a proof.
	Register(ctx context.Context, proven string, r workload.Registration) (workload.Admission, error)
	Renew(ctx context.Context, connection, node string, csr []byte) (certificate, ca []byte, err error)
	Leave(ctx context.Context, connection, node string) error
}

// Sessions is the master's side of the agent protocol. A call is rejected unless the node is attached on the same
// connection (Caller.Connection).
type Sessions interface {
	// Attach keeps a session open until ctx is done, the node disconnects or the master closes the session. send and
	// receive transfer one message each; receive fails once the node has disconnected.
	Attach(
		ctx context.Context,
		connection string,
		h workload.Hello,
		send func(workload.Notice) error,
		receive func() (workload.Answer, error),
	) error
	Heartbeat(ctx context.Context, connection string, h workload.Heartbeat) (workload.HeartbeatReply, error)
	Report(ctx context.Context, connection string, r workload.Report) error
	// History receives the node's events. It is idempotent.
	History(ctx context.Context, connection string, h workload.History) (workload.HistoryReply, error)
	// NextPlan returns the latest plan, or nil if applied is the latest revision.
	NextPlan(ctx context.Context, connection, node string, applied int64, applyError string) (*workload.Plan, error)
}

// Plans provides the nodes' plans. It is available only on masters.
type Plans interface {
	// NodePlan compares what a node runs with the masters' plan for it.
	NodePlan(ctx context.Context, id string) (workload.NodePlan, error)
	// Drain returns what happens to a node's instances if it is put into Maintenance.
	Drain(id string) ([]placement.DrainStep, error)
	// AcceptPlan applies the masters' plan to a node that has kept its own plan. own must be the revision of the node's
	// plan.
	AcceptPlan(ctx context.Context, id string, own int64) (topology.Node, error)
	// SealedPlans returns to an attached node the latest plans of the other nodes, each encrypted for its node, except
	// those in have. more reports whether the result was truncated.
	SealedPlans(
		ctx context.Context,
		connection, node string,
		have map[string]int64,
	) (sealed [][]byte, more bool, err error)
}

// Recovery starts a new epoch on a master that has lost the other masters.
type Recovery interface {
	// Outlook returns what Recover would do, or why recovery is not allowed.
	Outlook(ctx context.Context) (RecoveryOutlook, error)
	// Recover starts the recovery, which restarts the node's components. It records asked in the audit log of the new
	// epoch.
	Recover(ctx context.Context, asked auth.AuditEntry) (RecoveryOutlook, error)
}

// Self describes and controls the node that serves this API.
type Self interface {
	Status() SelfStatus
	// Leave removes this node from its cluster and stops the daemon.
	Leave(ctx context.Context) error
}

// SelfStatus is the part of Status that describes the responding node.
type SelfStatus struct {
	ID      string        `json:"id"`
	Name    string        `json:"name"`
	Role    topology.Role `json:"role"`
	Version string        `json:"version"`
	// Hostname is the machine's host name, if it differs from the node name.
	Hostname string `json:"hostname,omitempty"`
	// ClockDoubt explains why the node's clock is not trusted. It is empty if the clock is trusted.
	ClockDoubt string `json:"clock_doubt,omitempty"`
	// Mode is Online, Suspect, Offline, CatchingUp or Removed.
	Mode string `json:"mode"`
	// Attached reports whether a session with a master is open, regardless of Mode.
	Attached bool `json:"attached"`
	// ModeReason explains why Mode is not Online.
	ModeReason string    `json:"mode_reason,omitempty"`
	Since      time.Time `json:"since"`
	// ModeCode identifies ModeReason for programs.
	ModeCode workload.ReasonCode `json:"mode_code,omitempty"`
	// Master is the API address of the master that the node is attached to.
	Master       string `json:"master,omitempty"`
	PlanRevision int64  `json:"plan_revision"`
	// PlanAsOf is when a master last sent the plan or confirmed that it is current. It is omitted if unknown.
	PlanAsOf time.Time `json:"plan_as_of,omitzero"`
	// PlanTrouble describes a problem with the node's stored plan, until a master sends a new one.
	PlanTrouble string `json:"plan_trouble,omitempty"`
	// StoppedLocally lists the plan's instances that root has stopped on this machine.
	StoppedLocally []string `json:"stopped_locally,omitempty"`
	// Volumes lists the volumes, as APP/VOLUME, that pin the plan's instances to this node.
	Volumes []string `json:"volumes,omitempty"`
	// Waiting is the number of events not yet delivered to the masters.
	Waiting int `json:"waiting"`
	// Leader and Term are the current leader and its term, as seen by this master. A term has at most one leader. Both
	// are empty on a sub and while no leader is known.
	Leader string `json:"leader,omitempty"`
	Term   uint64 `json:"term,omitempty"`
	// FlashMBPerDay is the write rate of all processes to the disks that hold the data directory, Podman's storage and
	// the journal, in MB (10^6 bytes) per day. It is 0 and omitted for the first ten minutes.
	FlashMBPerDay float64 `json:"flash_mb_per_day,omitzero"`
	// MemoryOverhead is the memory used by piccolo, the Podman service, conmon and aardvark-dns, in MiB.
	MemoryOverhead int       `json:"memory_overhead,omitempty"`
	StartedAt      time.Time `json:"started_at"`
	// Now is the node's current time; the other times in this struct use the same clock. Up is the daemon's uptime in
	// seconds, independent of that clock.
	Now time.Time `json:"now,omitzero"`
	Up  float64   `json:"up_seconds,omitempty"`
	// CertificateExpires is when the node's certificate expires. It is zero and omitted while the certificate is
	// missing.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	// Epoch is the latest epoch number that this node has seen.
	Epoch uint64 `json:"epoch,omitempty"`
	// Store is the status of a master's store. It is omitted on a sub.
	Store *StoreStatus `json:"store,omitempty"`
	// ReachableNodes lists the nodes that this node can reach. It is omitted if the node can reach a master.
	ReachableNodes *ReachableNodes `json:"island,omitempty"`
}

// ReachableNodes is a group of nodes cut off from the masters, as seen by one of them.
type ReachableNodes struct {
	// Nodes lists the other nodes visible in the gossip mesh, sorted by name.
	Nodes []Neighbour `json:"nodes"`
	// NewestPlan is the highest plan revision applied by any node in the group, including this one. Each node has its
	// own plan.
	NewestPlan int64 `json:"newest_plan"`
}

// Neighbour is a node that this node can reach.
type Neighbour struct {
	ID   string        `json:"id"`
	Name string        `json:"name"`
	Role topology.Role `json:"role"`
	// PlanRevision is the revision of the node's applied plan, or 0 if it is not reported.
	PlanRevision int64 `json:"plan_revision,omitempty"`
}

// StoreState is the state of a master's store.
type StoreState string

const (
	// StoreServing means that the store has a quorum and is fully available.
	StoreServing StoreState = "Serving"
	// StoreNoMajority means that there is no quorum. Only the last known state can be read.
	StoreNoMajority StoreState = "NoMajority"
	// StoreAway means that this master must not use its store and is trying to rejoin.
	StoreAway StoreState = "Away"
)

// StoreStatus is the state of a master's store and the reason for it.
type StoreStatus struct {
	State  StoreState `json:"state"`
	Since  *time.Time `json:"since,omitempty"`
	Reason string     `json:"reason,omitempty"`
	// Partial reports whether this master lost the other masters before it had caught up with them.
	Partial bool `json:"partial,omitempty"`
}

// RecoveryOutlook describes what `piccolo recover` would do on a node.
type RecoveryOutlook struct {
	Node string `json:"node"`
	// Epoch is the epoch that would start.
	Epoch uint64 `json:"epoch"`
	// Revision is the latest write on this node, and RevisionAt is its time, if known.
	Revision   int64     `json:"revision"`
	RevisionAt time.Time `json:"revision_at,omitzero"`
	// Lost lists the masters that this node cannot reach.
	Lost []LostMaster `json:"lost_masters"`
	// Warnings describes what may be lost.
	Warnings []string `json:"warnings"`
}

// LostMaster is an unreachable master.
type LostMaster struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	// HeardAt is the time of the last contact. It is omitted if there has been none since this node started.
	HeardAt time.Time `json:"heard_at,omitzero"`
}

// Status is the response to GET /api/v1/status.
type Status struct {
	Cluster topology.ClusterTopology `json:"cluster"`
	Self    SelfStatus               `json:"self"`
	// Nodes counts the nodes by state.
	Nodes map[topology.NodeStatus]int `json:"nodes"`
	// Degraded counts the live nodes that some other nodes cannot reach.
	Degraded int `json:"degraded"`
	// Containers counts all containers. Running counts the running containers on nodes that are not lost.
	Containers int              `json:"containers"`
	Running    int              `json:"running"`
	Alerts     []workload.Alert `json:"alerts"`
	// Down has a sentence for each service without a ready instance.
	Down []string `json:"down,omitempty"`
	// Forecast says in one line what the loss of a node would do. Only a master with a quorum knows it.
	Forecast string `json:"forecast,omitempty"`
	// Unprotected lists the volumes, as APP/VOLUME, that have neither a copy on another node nor a backup.
	Unprotected []string `json:"unprotected,omitempty"`
	// Unsaved describes the other files of apps that are in no backup: volumes that have only copies, read-only host
	// paths and anonymous volumes.
	Unsaved []string `json:"unsaved,omitempty"`
	// OldCopies lists the anonymous volumes, as APP/VOLUME, that services have left behind.
	OldCopies []string `json:"old_copies,omitempty"`
	// AsOf is set if the response is stale.
	AsOf *time.Time `json:"as_of,omitempty"`
	// Advice describes current problems and how to fix them.
	Advice []string `json:"advice"`
	// Overview merges Down, Alerts and Advice for people.
	Overview *Overview `json:"overview,omitempty"`
}

// Event is an entry in the cluster's event log.
type Event struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`
	// Node is a node name, or empty for a cluster-wide event.
	Node    string `json:"node,omitempty"`
	Message string `json:"message"`
	// Severity is info, warning or error, or empty if unspecified.
	Severity string `json:"severity,omitempty"`
	// Sequence numbers the events that a node reports. It is 0 for events from the masters.
	Sequence uint64 `json:"sequence,omitempty"`
	// ClockUntrusted is set if the node's clock was not trusted. At is then the earliest possible time.
	ClockUntrusted bool `json:"clock_untrusted,omitempty"`
	// ReceivedAt is set if the node reported the event late.
	ReceivedAt *time.Time `json:"received_at,omitempty"`
	// Data holds machine-readable details.
	Data map[string]string `json:"data,omitempty"`
}

// EventHistory provides past events: the whole cluster's on a master, the node's own on a sub.
type EventHistory interface {
	// Past returns the events since the given time for a node (by name or ID), or for all nodes if node is empty,
	// oldest first. The result includes at least the newest limit events.
	Past(ctx context.Context, node string, since time.Time, limit int) ([]Event, error)
}

// NodePatch is a JSON merge patch (RFC 7396) for a node. Absent fields are unchanged; null removes a label or the log
// level.
type NodePatch struct {
	// Name renames the node. The old name remains valid.
	Name   *string            `json:"name,omitzero"`
	Labels map[string]*string `json:"labels,omitzero"`
	// LogLevel overrides the log level. An empty string or null removes the override.
	LogLevel *string `json:"log_level,omitzero"`
	// Ports lists the published ports that the node serves. An empty string or null means all ports.
	Ports *topology.PortList `json:"ports,omitzero"`
	// PublicPorts lists the published ports that the node serves on its public addresses. A list that begins with "+"
	// adds its ports.
	PublicPorts *topology.PortList `json:"public_ports,omitzero"`
	// Role promotes a sub or demotes a master.
	Role *topology.Role `json:"role,omitzero"`
	// Status requests a state change: Maintenance, Ready (resume) or Initializing (approve a pending node).
	Status *topology.NodeStatus `json:"status,omitzero"`
	// Supersedes applies the masters' plan to a node that has kept its own plan of this revision. It cannot be combined
	// with other fields.
	Supersedes *int64 `json:"supersedes,omitzero"`
}

// TokenRequest is a request to create a join token.
type TokenRequest struct {
	Role topology.Role `json:"role"`
	// TTL is the token's lifetime, at most one year. Zero means 24 hours.
	TTL         topology.Duration `json:"ttl"`
	Description string            `json:"description"`
	// Once and ExpectedOnly are as in auth.JoinRecord.
	Once         bool `json:"once,omitempty"`
	ExpectedOnly bool `json:"expected_only,omitempty"`
}

// TokenCreated is the only response that contains a join token's secret.
type TokenCreated struct {
	auth.JoinRecord
	Token string `json:"token"`
	// JoinCommand is the command to run on the new board.
	JoinCommand string `json:"join_command"`
}

// Streams opens streams to nodes: to any node on a master, and only to the node itself on a sub.
type Streams interface {
	// OpenStream sends a request to a node, by ID, and returns once the node has opened the stream. The caller must
	// close the stream.
	OpenStream(ctx context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error)
}

// StreamHub connects the streams that nodes open to their requesters. It is available only on masters.
type StreamHub interface {
	// AcceptStream accepts a stream that a node has opened on its session's connection. The requester closes the
	// stream.
	AcceptStream(ctx context.Context, connection, node string, id uint64, w streamproto.Wire) error
	// RelayStream is like Streams.OpenStream on behalf of another master. The node must be attached to this master.
	RelayStream(ctx context.Context, master, node string, r streamproto.StreamRequest) (streamproto.Wire, error)
}
