package topology

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Role says what a node does for the cluster.
type Role string

const (
	// RoleMaster embeds etcd and the control plane beside its NodeAgent.
	RoleMaster Role = "master"
	// RoleSub runs only the NodeAgent.
	RoleSub Role = "sub"
)

// Valid reports whether r is one of the two roles.
func (r Role) Valid() bool { return r == RoleMaster || r == RoleSub }

// Seat is what a node is among those that hold the cluster's data.
type Seat string

const (
	// SeatNone holds nothing: every sub that never was a master.
	SeatNone Seat = ""
	// SeatJoining is a master that has no place in the store yet, or has not
	// started there.
	SeatJoining Seat = "joining"
	// SeatStandby follows the store, holds all data, and has no vote.
	SeatStandby Seat = "standby"
	// SeatVoter votes on what is stored.
	SeatVoter Seat = "voter"
)

// Node is one board or machine as the cluster knows it. It is the record
// under nodes/<id> and, as it is, the Node of the REST API.
type Node struct {
	// ID is "n-" and the first 12 hex digits of the SHA-256 of the node's
	// public key: a node is its key, never its address.
	ID string `json:"id"`
	// Name is unique in the cluster; an RFC 1123 label.
	Name string `json:"name"`
	// FormerNames are those before a person gave it another one, the newest last. No
	// other node gets them: apps may say by them where they have to run.
	FormerNames []string `json:"former_names,omitempty"`
	// IP is the address at which the other nodes reach this one. It may
	// change while the node stays the same.
	IP   string `json:"ip"`
	Role Role   `json:"role"`
	// RoleReason says why the cluster itself gave the node its role; empty
	// where a person did.
	RoleReason string `json:"role_reason,omitempty"`
	// Seat is what the leader has found in the store. A node that is no master
	// any more keeps it until its place is taken away.
	Seat   Seat       `json:"seat,omitempty"`
	Status NodeStatus `json:"status"`
	// Reasons says why a node is NotReady (or would be, while it is in
	// Maintenance). Sorted, without repeats.
	Reasons   Reasons   `json:"reasons"`
	Resources Resources `json:"resources"`
	CreatedAt time.Time `json:"created_at"`
	// StatusSince is the time of the last change of Status.
	StatusSince time.Time `json:"status_since"`
	// LostSince is when Unreachable or HeartbeatMissed came into Reasons; nil
	// while neither is there.
	LostSince *time.Time `json:"lost_since,omitempty"`
	// LastHeartbeat is kept in the masters' memory. The stored record has
	// the value that stood when the status last changed.
	LastHeartbeat *time.Time        `json:"last_heartbeat,omitempty"`
	Labels        map[string]string `json:"labels"`
	// Version is the node's Piccolo version.
	Version string `json:"version"`
	// Format is what that version understands; see the constant.
	Format int `json:"format,omitempty"`
	// FormatOf is the version that has told Format. A master that knows of no formats changes only Version.
	FormatOf string   `json:"format_of,omitempty"`
	Platform Platform `json:"platform"`
	// TunnelIP is the node's address on the cluster's network. It is set while the others do not
	// reach the node at IP, as behind a router, and reach it by the tunnel that it opens to them.
	TunnelIP string `json:"tunnel_ip,omitempty"`
	// GossipPort is the port of the node's gossip mesh, TCP and UDP.
	GossipPort int `json:"gossip_port"`
	// APIPort is the port of the API on a master, 0 on a sub.
	APIPort int `json:"api_port,omitempty"`
	// MachineID is a hash that differs between machines, so that a copied
	// data directory is noticed. Never the machine's own identifier.
	MachineID string `json:"machine_id,omitempty"`
	// LogLevel overrides the cluster's log level on this node when set.
	LogLevel string `json:"log_level,omitempty"`
	// Ports are the published ports that the node offers; empty for all.
	Ports PortList `json:"ports,omitempty"`
	// PlanRevision is the newest plan that the masters hold for the node and
	// AppliedRevision the one that the node has confirmed. Both are answered
	// from memory.
	PlanRevision    int64 `json:"plan_revision,omitempty"`
	AppliedRevision int64 `json:"applied_revision,omitempty"`
	// ApplyError says why the node could not apply PlanRevision.
	ApplyError string `json:"apply_error,omitempty"`
	// Reached: the node that answers sees this one in the mesh. Only from a node
	// that has lost the masters, and of others than itself.
	Reached *bool `json:"reached,omitempty"`
	// Contested: AppliedRevision is of a part of the cluster's history that the
	// masters have lost, and the node keeps it until an administrator chooses.
	// Answered from memory.
	Contested bool `json:"contested,omitempty"`
	// Supersedes is the newest such revision that an administrator has given up.
	Supersedes int64 `json:"supersedes,omitempty"`
	// Usage is the node's newest live figures, answered from memory.
	Usage *Usage `json:"usage,omitempty"`
	// Link is the profile by which the node's silence is judged: lan, wifi or
	// wan. Answered from memory; empty where the node has not been heard.
	Link string `json:"link,omitempty"`
	// Degraded are the links of the node that do not work although both ends
	// live, sorted: a condition, not a state. Answered from memory.
	Degraded []Link `json:"degraded,omitempty"`
}

// Link is a pair of nodes, by name, of which From gets no answer from To.
type Link struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// GossipAddress is where the others reach the node's gossip; the zero value if that is not known.
func (n Node) GossipAddress() netip.AddrPort {
	ip, err := netip.ParseAddr(cmp.Or(n.TunnelIP, n.IP))
	if err != nil || n.GossipPort == 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ip, uint16(n.GossipPort))
}

// Called reports whether the node has or had that name.
func (n Node) Called(name string) bool { return n.Name == name || slices.Contains(n.FormerNames, name) }

// Rename gives the node another name.
func (n *Node) Rename(name string) error {
	if err := ValidateName(name); err != nil || name == n.Name {
		return err
	}
	n.FormerNames = append(slices.DeleteFunc(slices.Clone(n.FormerNames), func(old string) bool { return old == name }), n.Name)
	n.Name = name
	return nil
}

// Clone returns a copy that shares no memory with n.
func (n Node) Clone() Node {
	n.Reasons = slices.Clone(n.Reasons)
	n.FormerNames = slices.Clone(n.FormerNames)
	n.Labels = maps.Clone(n.Labels)
	n.Degraded = slices.Clone(n.Degraded)
	if n.Reached != nil {
		n.Reached = new(*n.Reached)
	}
	if n.LastHeartbeat != nil {
		n.LastHeartbeat = new(*n.LastHeartbeat)
	}
	if n.LostSince != nil {
		n.LostSince = new(*n.LostSince)
	}
	if n.Usage != nil {
		n.Usage = new(*n.Usage)
		if t := n.Usage.Temperature; t != nil {
			n.Usage.Temperature = new(*t)
		}
	}
	return n
}

// Lost reports whether the masters have lost sight of n.
func (n Node) Lost() bool {
	return n.Reasons.Has(ReasonUnreachable) || n.Reasons.Has(ReasonHeartbeatMissed)
}

// LostAt is since when n is lost, zero while it is not.
func (n Node) LostAt() time.Time {
	switch {
	case !n.Lost():
		return time.Time{}
	case n.LostSince == nil: // a record of a version that did not keep it
		return n.StatusSince
	}
	return *n.LostSince
}

// withReasons returns n with other reasons, found at that time.
func (n Node) withReasons(reasons Reasons, at time.Time) Node {
	out := n.Clone()
	out.Reasons = Reasons{}.With(reasons...)
	switch {
	case !out.Lost():
		out.LostSince = nil
	case !n.Lost():
		out.LostSince = &at
	}
	return out
}

// Resources is what a node has, not what it uses.
type Resources struct {
	// CPU is the number of logical processors.
	CPU int `json:"cpu"`
	// Memory in MB (2^20 bytes) as the kernel sees it.
	Memory int `json:"memory"`
	// Disk is the size in GB (2^30 bytes) of the file system that holds the
	// data directory.
	Disk int `json:"disk"`
}

// Platform is what a node's programs run on.
type Platform struct {
	// OS and Arch in Go's words: linux; amd64, arm64, arm.
	OS   string `json:"os"`
	Arch string `json:"arch"`
	// Variant is the ARM version of a 32-bit binary: v6 or v7.
	Variant string `json:"variant,omitempty"`
	Kernel  string `json:"kernel,omitempty"`
	// Model is the board's own name for itself where it tells one.
	Model string `json:"model,omitempty"`
}

// Usage is a node's live figures. They move all the time, so they never
// reach a disk.
type Usage struct {
	// At is when the figures were taken, by the node's clock.
	At time.Time `json:"at"`
	// CPUPercent of all processors together, 0–100, since the last figure.
	CPUPercent float64 `json:"cpu_percent"`
	Load1      float64 `json:"load1"`
	// MemoryUsed and MemoryAvailable in MB (2^20 bytes).
	MemoryUsed      int `json:"memory_used"`
	MemoryAvailable int `json:"memory_available"`
	// MemoryOverhead is what piccolo, Podman's service, conmon and aardvark-dns hold of
	// it, also in MiB; 0 where the node does not tell.
	MemoryOverhead int `json:"memory_overhead,omitempty"`
	// DiskUsedPercent of the data directory's file system, 0–100.
	DiskUsedPercent float64 `json:"disk_used_percent"`
	// Temperature in degrees Celsius; nil where the board shows none.
	Temperature *float64 `json:"temperature,omitempty"`
	// NetworkReceived and NetworkSent count bytes on all interfaces but
	// loopback since the board started.
	NetworkReceived uint64 `json:"network_received"`
	NetworkSent     uint64 `json:"network_sent"`
	// DeviceWritten counts the bytes that the board wrote to the disks which hold
	// the data directory, Podman's storage and the journal since the board
	// started; 0 where the kernel does not tell.
	DeviceWritten uint64 `json:"device_written,omitempty"`
	// FlashMBPerDay is what is written to those disks, by everything on the
	// board, in MB (10^6 bytes) a day; 0, and not in the JSON, in the daemon's
	// first ten minutes.
	FlashMBPerDay float64 `json:"flash_mb_per_day,omitzero"`
	// UptimeSeconds of the board.
	UptimeSeconds uint64 `json:"uptime_seconds"`
}
