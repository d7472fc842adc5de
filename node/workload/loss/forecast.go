package loss

import (
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Forecast says what would happen if a node or a site were lost now.
type Forecast struct {
	// Summary is the forecast for the nodes in one line.
	Summary string `json:"summary"`
	// Nodes is sorted by name, and omits the nodes that are already lost.
	Nodes []Loss `json:"nodes"`
	// Sites is empty if the cluster has only one site.
	Sites []Loss `json:"sites"`
	// alone means that the cluster has one node.
	alone bool
	// allSurvive means that Summary names no weakness.
	allSurvive bool
}

// Loss is the effect of losing one node or site. It lists only what is affected.
type Loss struct {
	Name string `json:"name"`
	// Quorum means that the other masters still accept changes. Without it, nothing moves until a user intervenes.
	Quorum bool `json:"quorum"`
	// Remedy is the change that would keep the quorum.
	Remedy Remedy `json:"remedy,omitzero"`
	// ServicesSummary and DataSummary describe Services and Data in a few words.
	ServicesSummary string         `json:"services_summary"`
	DataSummary     string         `json:"data_summary"`
	Services        []ServiceFate  `json:"services"`
	Data            []DataFate     `json:"data"`
	Endpoints       []EndpointFate `json:"endpoints"`
}

// Fate is what happens to a service, an endpoint or a piece of data.
type Fate string

// The fates of services and endpoints.
const (
	// Answers means that a replica on another node keeps answering.
	Answers Fate = "answers"
	// Moves means that it is interrupted, and answers again on another node without a user.
	Moves Fate = "moves"
	// Impaired means that it runs, but that a service that it depends on stays down.
	Impaired Fate = "impaired"
	// Down means that it stays down until the node returns or a user intervenes.
	Down Fate = "down"
)

// The fates of data.
const (
	// Stays means that only a copy is lost.
	Stays Fate = "stays"
	// Follows means that a current copy takes over, together with its services.
	Follows Fate = "follows"
	// Safe means that a current copy remains, but that a service cannot use it without a user.
	Safe Fate = "safe"
	// Behind means that the remaining copies may lack the last writes.
	Behind Fate = "behind"
	// FromBackup means that a user must restore a backup.
	FromBackup Fate = "backup"
	// Empty means that the data is floating or disposable, so that its service starts elsewhere without it.
	Empty Fate = "empty"
	// Lost means that the data is lost with the node's card.
	Lost Fate = "lost"
)

// Cause identifies a weakness for programs.
type Cause string

// The causes of weaknesses.
const (
	NoQuorum   Cause = "no_quorum"
	Pinned     Cause = "pinned"
	NoCopy     Cause = "no_copy"
	CopyBehind Cause = "copy_behind"
	NoRoom     Cause = "no_room"
	NoNode     Cause = "no_node"
	NoImage    Cause = "no_image"
	Dependency Cause = "dependency"
	Contested  Cause = "contested"
)

// Weakness explains a bad fate. It is empty for a good one.
type Weakness struct {
	Cause  Cause  `json:"cause,omitempty"`
	Reason string `json:"reason,omitempty"`
	Remedy Remedy `json:"remedy,omitzero"`
	// Marks locates the parts of Reason that some users may not see.
	Marks workload.Marks `json:"-"`
}

// Remedy is the change that removes a weakness.
type Remedy struct {
	// Text is the whole advice. It quotes Command and Compose in backticks.
	Text string `json:"text"`
	// Command is a shell command, and Compose a line for the service in its Compose file. Both are absent if the change
	// is a deletion or needs hardware.
	Command string `json:"command,omitempty"`
	Compose string `json:"compose,omitempty"`
	// TopLevel means that the line belongs at the top level of the file instead.
	TopLevel bool `json:"top_level,omitempty"`
}

// ServiceFate is what happens to a service.
type ServiceFate struct {
	App     string `json:"app"`
	Service string `json:"service"`
	// Fate is answers, moves, impaired or down.
	Fate Fate `json:"fate"`
	// Nodes names the nodes on which it keeps answering, or to which it moves.
	Nodes []string `json:"nodes,omitempty"`
	// After is how long the masters wait before they move it.
	After topology.Duration `json:"after,omitempty"`
	Weakness
}

// DataFate is what happens to a volume or a writable bind mount.
type DataFate struct {
	App string `json:"app"`
	// Name follows "APP/" on the command line. For an anonymous volume it is SERVICE:PATH.
	Name string `json:"name"`
	// Fate is stays, follows, safe, behind, backup, empty or lost.
	Fate Fate `json:"fate"`
	// Node names the node that has the data afterward.
	Node string `json:"node,omitempty"`
	// MaxLoss is the age of the acknowledged writes that a current copy may lack.
	MaxLoss topology.Duration `json:"max_loss,omitempty"`
	// Backup names the target of a backup that outlasts the loss. BackupAt is the time of that backup, if it is known.
	Backup   string    `json:"backup,omitempty"`
	BackupAt time.Time `json:"backup_at,omitzero"`
	// LostBackup names the target whose backups are out of reach too, if the data is lost for that reason.
	LostBackup string `json:"lost_backup,omitempty"`
	Weakness
}

// EndpointFate is what happens to a published port, a website or a floating address.
type EndpointFate struct {
	// Kind is port, website or address.
	Kind string `json:"kind"`
	// Name is a port such as 8080/tcp, a host name with its path, or an IP address.
	Name string `json:"name"`
	// App and Service are empty for an address.
	App     string `json:"app,omitempty"`
	Service string `json:"service,omitempty"`
	// Fate is answers, moves, impaired or down.
	Fate Fate `json:"fate"`
	// Nodes names the nodes at which a port or website can be reached afterward, or one of which takes an address.
	Nodes []string `json:"nodes,omitempty"`
	Weakness
}

// Ref returns APP/SERVICE.
func (s ServiceFate) Ref() string { return s.App + "/" + s.Service }

// Survives reports whether the service works again without a user.
func (s ServiceFate) Survives() bool { return s.Fate == Answers || s.Fate == Moves }

// Ref returns APP/NAME.
func (d DataFate) Ref() string { return d.App + "/" + d.Name }
