package api

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// Knowledge is what this node can tell without asking anybody: on a master
// the whole cluster, on a sub what it was told last. Everything returned is the
// caller's own copy.
type Knowledge interface {
	Nodes() []topology.Node
	// Containers of one node by its id, or of all nodes for "".
	Containers(node string) []workload.Container
	// Instances of one app, or of all for "", ordered by app, service and slot.
	Instances(app string) []workload.InstanceStatus
	Topology() topology.ClusterTopology
	Alerts() []workload.Alert
	// AsOf is until when this was surely the newest there is: on a sub the
	// last word from a master. Zero where that is not known.
	AsOf() *time.Time
}

// Freshness makes the knowledge of a master the newest there is. Only masters
// have it.
type Freshness interface {
	// Fresh returns when the knowledge holds all that any master had
	// acknowledged before the call, and fails without a majority of them.
	Fresh(ctx context.Context) error
}

// Administration changes the cluster. Only masters have it.
type Administration interface {
	// EditNode changes the name, the labels or the log level of a node.
	EditNode(ctx context.Context, id string, edit func(*topology.Node) error) (topology.Node, error)
	// SignalNode carries out an administrator's signal.
	SignalNode(ctx context.Context, id string, signal topology.Signal, by string) (topology.Node, error)
	// SetRole makes a sub a master, or a master a sub.
	SetRole(ctx context.Context, id string, role topology.Role) (topology.Node, error)
	// PutTopology replaces the cluster's name and configuration. A revision
	// other than 0 must be the newest one.
	PutTopology(ctx context.Context, t topology.ClusterTopology) (topology.ClusterTopology, error)
	// Record keeps what was done and by whom. It does not wait for the disk.
	Record(e auth.AuditEntry)
}

// Alerting changes what stands. Only masters have it.
type Alerting interface {
	// AcknowledgeAlert takes an alert away that tells of something that is over.
	AcknowledgeAlert(ctx context.Context, id string) error
}

// Tokens keeps the join tokens, the administrators' and the expected boards. Only masters have it.
type Tokens interface {
	CreateToken(ctx context.Context, record auth.JoinRecord) error
	ListTokens(ctx context.Context) ([]auth.JoinRecord, error)
	DeleteToken(ctx context.Context, id string) error
	CreateAdminToken(ctx context.Context, record auth.APIRecord) error
	ListAdminTokens(ctx context.Context) ([]auth.APIRecord, error)
	DeleteAdminToken(ctx context.Context, id string) error
	ExpectNode(ctx context.Context, e topology.ExpectedNode) error
	ListExpectedNodes(ctx context.Context) ([]topology.ExpectedNode, error)
	DeleteExpectedNode(ctx context.Context, name string) error
}

// Figures fetches what is only known on the spot.
type Figures interface {
	// ContainerStats of one node by its id, keyed by container id.
	ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error)
}

// Enrolment lets nodes in, renews their certificates and lets them go. Only
// masters have it. connection is Caller.Connection: a node's calls are taken
// only over the one that carries its session.
type Enrolment interface {
	// Register lets a node in. proven is the id of the node whose key the
	// sender has proven to hold, empty where it has not.
	Register(ctx context.Context, proven string, r workload.Registration) (workload.Admission, error)
	Renew(ctx context.Context, connection, node string, csr []byte) (certificate, ca []byte, err error)
	Leave(ctx context.Context, connection, node string) error
}

// Sessions is the masters' side of the conversation with the agents. A call is
// refused unless the node is attached over the same connection
// (Caller.Connection).
type Sessions interface {
	// Attach keeps a session open until ctx ends, the node goes or the master
	// ends it. send and receive carry one message each; receive fails when
	// the node is gone.
	Attach(ctx context.Context, connection string, h workload.Hello, send func(workload.Notice) error, receive func() (workload.Answer, error)) error
	Heartbeat(ctx context.Context, connection string, h workload.Heartbeat) (workload.HeartbeatReply, error)
	Report(ctx context.Context, connection string, r workload.Report) error
	// History takes what has happened on the node. What comes twice has its effect
	// once.
	History(ctx context.Context, connection string, h workload.History) (workload.HistoryReply, error)
	// NextPlan returns the newest plan, nil when applied is the newest.
	NextPlan(ctx context.Context, connection, node string, applied int64, applyError string) (*workload.Plan, error)
}

// Plans are what the nodes are to run. Only masters have it.
type Plans interface {
	// NodePlan tells how what a node runs stands to the masters' plan for it.
	NodePlan(ctx context.Context, id string) (workload.NodePlan, error)
	// Drain returns what happens to a node's instances if it is put into Maintenance.
	Drain(id string) ([]placement.DrainStep, error)
	// AcceptPlan makes the masters' plan count on a node that keeps its own, which
	// must be of that revision.
	AcceptPlan(ctx context.Context, id string, own int64) (topology.Node, error)
	// SealedPlans gives an attached node the newest plans of the others, sealed to
	// their nodes, but for those that it has. more: there was no room for all.
	SealedPlans(ctx context.Context, connection, node string, have map[string]int64) (sealed [][]byte, more bool, err error)
}

// Recovery makes a master that has lost the others the one of a new epoch.
type Recovery interface {
	// Outlook says what Recover would do, or why it must not be done.
	Outlook(ctx context.Context) (RecoveryOutlook, error)
	// Recover begins it. The node's parts restart for that.
	// Recover keeps asked where the new epoch is, too.
	Recover(ctx context.Context, asked auth.AuditEntry) (RecoveryOutlook, error)
}

// Self tells about and acts on the node that serves this API.
type Self interface {
	Status() SelfStatus
	// Leave takes this node out of its cluster and stops the daemon.
	Leave(ctx context.Context) error
}

// SelfStatus is the part of a status that only the node itself knows.
type SelfStatus struct {
	ID      string        `json:"id"`
	Name    string        `json:"name"`
	Role    topology.Role `json:"role"`
	Version string        `json:"version"`
	// Hostname is the machine's, where the node has another name.
	Hostname string `json:"hostname,omitempty"`
	// ClockDoubt says why the node's clock is not believed, empty where it is.
	ClockDoubt string `json:"clock_doubt,omitempty"`
	// Mode is Online, Suspect, Offline, CatchingUp or Removed.
	Mode string `json:"mode"`
	// Attached: a session with a master is open, whatever the mode.
	Attached bool `json:"attached"`
	// ModeReason says in words why the mode is not Online.
	ModeReason string    `json:"mode_reason,omitempty"`
	Since      time.Time `json:"since"`
	// Master is the API address of the master that the node is attached to.
	Master       string `json:"master,omitempty"`
	PlanRevision int64  `json:"plan_revision"`
	// PlanAsOf is when a master said last that this is the newest plan, or gave it;
	// absent where that is not known.
	PlanAsOf time.Time `json:"plan_as_of,omitzero"`
	// PlanTrouble says what is wrong with the plan that the node has kept, until a
	// master has given it one.
	PlanTrouble string `json:"plan_trouble,omitempty"`
	// StoppedLocally are the instances of the plan that root has stopped on the
	// machine itself.
	StoppedLocally []string `json:"stopped_locally,omitempty"`
	// Volumes are those of the plan's instances that bind them to this node, as APP/VOLUME.
	Volumes []string `json:"volumes,omitempty"`
	// Waiting counts the events that the masters do not have yet.
	Waiting int `json:"waiting"`
	// Leader is the master that leads the others, and Term the number of its
	// time as the leader, as this master knows it now. Each term has one leader at
	// most. Empty on a sub, and while none is known.
	Leader string `json:"leader,omitempty"`
	Term   uint64 `json:"term,omitempty"`
	// FlashMBPerDay is what is written to the disks of the data directory, of Podman's
	// storage and of the journal, by everything on the board, in MB (10^6 bytes) a day; 0, and not in the
	// JSON, in the first ten minutes.
	FlashMBPerDay float64 `json:"flash_mb_per_day,omitzero"`
	// MemoryOverhead is what piccolo, Podman's service, conmon and aardvark-dns hold, in
	// MiB.
	MemoryOverhead int       `json:"memory_overhead,omitempty"`
	StartedAt      time.Time `json:"started_at"`
	// Now is the node's time, by which all others here are to be read, and Up for how
	// long its daemon has run, in seconds, whatever its clock says.
	Now time.Time `json:"now,omitzero"`
	Up  float64   `json:"up_seconds,omitempty"`
	// CertificateExpires is when the node's certificate runs out; zero, and
	// not in the JSON, while it is lost.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	// Epoch is the number of the newest part of the cluster's history that this
	// node has heard of.
	Epoch uint64 `json:"epoch,omitempty"`
	// Store is how a master stands with its store; absent on a sub.
	Store *StoreStatus `json:"store,omitempty"`
	// ReachableNodes is whom this node sees; absent where it reaches a master.
	ReachableNodes *ReachableNodes `json:"island,omitempty"`
}

// ReachableNodes is the nodes that have lost the masters together, as one of them sees it.
type ReachableNodes struct {
	// Nodes that it sees in the mesh, by name, without itself.
	Nodes []Neighbour `json:"nodes"`
	// NewestPlan is the highest revision of the plans that any of them, this one
	// too, obeys. Each has its own.
	NewestPlan int64 `json:"newest_plan"`
}

// Neighbour is a node that another one sees.
type Neighbour struct {
	ID   string        `json:"id"`
	Name string        `json:"name"`
	Role topology.Role `json:"role"`
	// PlanRevision that it obeys; 0 where it does not say.
	PlanRevision int64 `json:"plan_revision,omitempty"`
}

// StoreState is how a master stands with its store.
type StoreState string

const (
	// StoreServing: a majority answers, and everything works.
	StoreServing StoreState = "Serving"
	// StoreNoMajority: too few masters answer; what is known can be read.
	StoreNoMajority StoreState = "NoMajority"
	// StoreAway: this master must not use its store, and looks for a way back.
	StoreAway StoreState = "Away"
)

// StoreStatus is how a master stands with its store, and why, in words.
type StoreStatus struct {
	State  StoreState `json:"state"`
	Since  *time.Time `json:"since,omitempty"`
	Reason string     `json:"reason,omitempty"`
	// Partial: this master lost the others before it had all that they know.
	Partial bool `json:"partial,omitempty"`
}

// RecoveryOutlook is what `piccolo recover` would do on a node.
type RecoveryOutlook struct {
	Node string `json:"node"`
	// Epoch that would begin.
	Epoch uint64 `json:"epoch"`
	// Revision of the newest write that this node knows, and when it came, as
	// far as that is known.
	Revision   int64     `json:"revision"`
	RevisionAt time.Time `json:"revision_at,omitzero"`
	// Lost are the masters that this node does not hear.
	Lost []LostMaster `json:"lost_masters"`
	// Warnings say in words what may be lost.
	Warnings []string `json:"warnings"`
}

// LostMaster is a master that is not heard.
type LostMaster struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	// HeardAt is when it was heard last; absent where it was not since this node
	// has started.
	HeardAt time.Time `json:"heard_at,omitzero"`
}

// Status is the answer of GET /api/v1/status.
type Status struct {
	Cluster topology.ClusterTopology `json:"cluster"`
	Self    SelfStatus               `json:"self"`
	// Nodes counts the nodes by state.
	Nodes map[topology.NodeStatus]int `json:"nodes"`
	// Degraded counts those of them that live and that some do not reach.
	Degraded int `json:"degraded"`
	// Containers counts all containers, and Running those that run on nodes which are not lost.
	Containers int              `json:"containers"`
	Running    int              `json:"running"`
	Alerts     []workload.Alert `json:"alerts"`
	// Down has a sentence for each service without a ready instance.
	Down []string `json:"down,omitempty"`
	// AsOf is set where the answer is not live.
	AsOf *time.Time `json:"as_of,omitempty"`
	// Advice says in words what is not in order and what to do about it.
	Advice []string `json:"advice"`
}

// Event is one line of the cluster's log.
type Event struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`
	// Node is a node's name, empty for the cluster.
	Node    string `json:"node,omitempty"`
	Message string `json:"message"`
	// Severity is info, warning or error, empty where nobody said.
	Severity string `json:"severity,omitempty"`
	// Sequence counts what the node itself has told, 0 for what masters tell.
	Sequence uint64 `json:"sequence,omitempty"`
	// ClockUntrusted: the node did not know the time, and At is the earliest that
	// it can have been.
	ClockUntrusted bool `json:"clock_untrusted,omitempty"`
	// ReceivedAt is set where the node told it later than it happened.
	ReceivedAt *time.Time `json:"received_at,omitempty"`
	// Data for programs.
	Data map[string]string `json:"data,omitempty"`
}

// EventHistory is what happened before. Masters have that of the cluster, other nodes
// their own.
type EventHistory interface {
	// Past returns what happened on a node by its name or id, or anywhere for "",
	// since a time, oldest first; at least the newest limit of it.
	Past(ctx context.Context, node string, since time.Time, limit int) ([]Event, error)
}

// NodePatch is a JSON merge patch (RFC 7396) of a node. Fields that are
// absent stay; a label or log level that is null is removed.
type NodePatch struct {
	// Name is another one for the node; it still answers to the old one.
	Name   *string            `json:"name,omitzero"`
	Labels map[string]*string `json:"labels,omitzero"`
	// LogLevel: an empty string or null removes the override.
	LogLevel *string `json:"log_level,omitzero"`
	// Ports are the published ports that the node offers; an empty string or null stands for all.
	Ports *topology.PortList `json:"ports,omitzero"`
	// Role makes a sub a master, or a master a sub.
	Role *topology.Role `json:"role,omitzero"`
	// Status asks for a change of state: Maintenance, Ready (resume) or
	// Initializing (approve a pending node).
	Status *topology.NodeStatus `json:"status,omitzero"`
	// Supersedes makes the masters' plan count on a node that keeps its own plan,
	// of this revision. It is changed alone.
	Supersedes *int64 `json:"supersedes,omitzero"`
}

// TokenRequest asks for a join token.
type TokenRequest struct {
	Role topology.Role `json:"role"`
	// TTL until the token expires; 24 h where it is 0, at most a year.
	TTL         topology.Duration `json:"ttl"`
	Description string            `json:"description"`
	// Once and ExpectedOnly are as in auth.JoinRecord.
	Once         bool `json:"once,omitempty"`
	ExpectedOnly bool `json:"expected_only,omitempty"`
}

// TokenCreated is the only answer that ever holds a token's secret.
type TokenCreated struct {
	auth.JoinRecord
	Token string `json:"token"`
	// JoinCommand is the line to type on the new board.
	JoinCommand string `json:"join_command"`
}

// Streams reach into a node while somebody listens: on a master into every one,
// on a sub into itself.
type Streams interface {
	// OpenStream asks a node, by its id, and returns when it has opened the
	// stream. Close must follow.
	OpenStream(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error)
}

// StreamHub brings nodes and those who ask together. Only masters have it.
type StreamHub interface {
	// AcceptStream takes the stream that a node has opened, over the connection
	// of its session. Whoever asked for it closes it.
	AcceptStream(ctx context.Context, connection, node string, id uint64, w workload.Wire) error
	// RelayStream is Streams.OpenStream for another master: the node must be
	// attached here.
	RelayStream(ctx context.Context, master, node string, r workload.StreamRequest) (workload.Wire, error)
}
