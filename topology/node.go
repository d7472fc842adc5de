package topology

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Role is a node's function in the cluster.
type Role string

const (
	// RoleMaster runs etcd and the control plane in addition to the NodeAgent.
	RoleMaster Role = "master"
	// RoleSub runs only the NodeAgent.
	RoleSub Role = "sub"
)

// Valid reports whether r is one of the two roles.
func (r Role) Valid() bool { return r == RoleMaster || r == RoleSub }

// Seat is a node's membership status in the store.
type Seat string

const (
	// SeatNone means that the node is not a member and holds no cluster data.
	SeatNone Seat = ""
	// SeatJoining is a master that has not been added to the store yet, or has not started as a member.
	SeatJoining Seat = "joining"
	// SeatStandby is a member that replicates all data but does not vote.
	SeatStandby Seat = "standby"
	// SeatVoter is a voting member.
	SeatVoter Seat = "voter"
)

// Node describes a cluster member. It is stored under nodes/<id> and is also the Node type of the REST API.
type Node struct {
	// ID is "n-" followed by the first 12 hex digits of the SHA-256 of the node's public key. A node is identified by
	// its key, never by its address.
	ID string `json:"id"`
	// Name is an RFC 1123 label that is unique in the cluster.
	Name string `json:"name"`
	// FormerNames are the node's previous names, oldest first. They stay reserved, because the placement rules of apps
	// may refer to them.
	FormerNames []string `json:"former_names,omitempty"`
	// IP is the address at which other nodes reach this node. It can change.
	IP   string `json:"ip"`
	Role Role   `json:"role"`
	// RoleReason explains why the cluster assigned the role automatically. It is empty if a user assigned it.
	RoleReason string `json:"role_reason,omitempty"`
	// Seat is the node's store membership as observed by the leader. A demoted master keeps its Seat until it is
	// removed from the store.
	Seat   Seat       `json:"seat,omitempty"`
	Status NodeStatus `json:"status"`
	// Reasons explains why the node is NotReady, or would be if it were not in Maintenance.
	Reasons   Reasons   `json:"reasons"`
	Resources Resources `json:"resources"`
	CreatedAt time.Time `json:"created_at"`
	// StatusSince is the time of the last change of Status.
	StatusSince time.Time `json:"status_since"`
	// LostSince is when Unreachable or HeartbeatMissed was added to Reasons. It is nil if neither is present.
	LostSince *time.Time `json:"lost_since,omitempty"`
	// LastHeartbeat is kept in the masters' memory. The stored record has its value at the last status change.
	LastHeartbeat *time.Time        `json:"last_heartbeat,omitempty"`
	Labels        map[string]string `json:"labels"`
	// Version is the node's Piccolo version.
	Version string `json:"version"`
	// Format is the data format that the node supports. See the constant [Format].
	Format int `json:"format,omitempty"`
	// FormatOf is the version that reported Format. A leader of 1.0 resets Format if it differs from Version.
	FormatOf string   `json:"format_of,omitempty"`
	Platform Platform `json:"platform"`
	// TunnelIP is the node's address on the cluster network. It is set only while other nodes cannot reach the node at
	// IP, for example behind a router, and use the tunnel that it opens to them instead.
	TunnelIP string `json:"tunnel_ip,omitempty"`
	// GossipPort is the node's gossip port, for both TCP and UDP.
	GossipPort int `json:"gossip_port"`
	// APIPort is the port of the API on a master, 0 on a sub.
	APIPort int `json:"api_port,omitempty"`
	// MachineID is a per-machine hash that is used to detect a copied data directory. It is never the raw machine ID.
	MachineID string `json:"machine_id,omitempty"`
	// LogLevel overrides the cluster's log level on this node when set.
	LogLevel string `json:"log_level,omitempty"`
	// Ports are the published ports that the node serves. Empty means all.
	Ports PortList `json:"ports,omitempty"`
	// PublicPorts limits Ports on the node's public addresses. A new node has Unlisted. It is empty, which means no
	// limit, if the node joined before PublicPortsFormat.
	PublicPorts PortList `json:"public_ports,omitempty"`
	// PublicAddresses has one public address of the node for each IP version that has any. It is not persisted.
	PublicAddresses []netip.Addr `json:"public_addresses,omitempty"`
	// PlanRevision is the revision of the node's latest plan, and AppliedRevision is the revision that the node has
	// confirmed. Neither is persisted.
	PlanRevision    int64 `json:"plan_revision,omitempty"`
	AppliedRevision int64 `json:"applied_revision,omitempty"`
	// ApplyError explains why the node could not apply PlanRevision.
	ApplyError string `json:"apply_error,omitempty"`
	// Reached reports whether the responding node sees this node in the gossip mesh. Only an offline node sets it, and
	// only for other nodes.
	Reached *bool `json:"reached,omitempty"`
	// Contested is set if AppliedRevision belongs to cluster history that the masters have lost. The node keeps that
	// plan until an administrator chooses one. It is not persisted.
	Contested bool `json:"contested,omitempty"`
	// Supersedes is the latest contested revision that an administrator has discarded.
	Supersedes int64 `json:"supersedes,omitempty"`
	// Usage is the node's latest resource usage. It is not persisted.
	Usage *Usage `json:"usage,omitempty"`
	// Link is the node's failure detection profile: lan, wifi or wan. It is empty if the node has not been seen, and is
	// not persisted.
	Link string `json:"link,omitempty"`
	// Degraded is the sorted list of the node's links that are broken although both ends are alive. It does not affect
	// Status and is not persisted.
	Degraded []Link `json:"degraded,omitempty"`
}

// Link is a pair of node names where From gets no response from To.
type Link struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// GossipAddress returns the node's gossip address, or the zero value if it is unknown.
func (n Node) GossipAddress() netip.AddrPort {
	ip, err := netip.ParseAddr(cmp.Or(n.TunnelIP, n.IP))
	if err != nil || n.GossipPort == 0 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ip, uint16(n.GossipPort))
}

// Called reports whether name is the node's current name or a former one.
func (n Node) Called(name string) bool { return n.Name == name || slices.Contains(n.FormerNames, name) }

// Rename changes the node's name and records the old one in FormerNames.
func (n *Node) Rename(name string) error {
	if err := ValidateName(name); err != nil || name == n.Name {
		return err
	}
	isNewName := func(old string) bool { return old == name }
	n.FormerNames = append(slices.DeleteFunc(slices.Clone(n.FormerNames), isNewName), n.Name)
	n.Name = name
	return nil
}

// Clone returns a copy that shares no memory with n.
func (n Node) Clone() Node {
	n.Reasons = slices.Clone(n.Reasons)
	n.FormerNames = slices.Clone(n.FormerNames)
	n.Labels = maps.Clone(n.Labels)
	n.Degraded = slices.Clone(n.Degraded)
	n.PublicAddresses = slices.Clone(n.PublicAddresses)
	n.Reached = clone(n.Reached)
	n.LastHeartbeat = clone(n.LastHeartbeat)
	n.LostSince = clone(n.LostSince)
	if n.Usage = clone(n.Usage); n.Usage != nil {
		n.Usage.Temperature = clone(n.Usage.Temperature)
	}
	return n
}

func clone[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

// Lost reports whether n is unreachable or has missed its heartbeats.
func (n Node) Lost() bool {
	return n.Reasons.Has(ReasonUnreachable) || n.Reasons.Has(ReasonHeartbeatMissed)
}

// LostAt returns when n was lost, or the zero time if it is not lost.
func (n Node) LostAt() time.Time {
	switch {
	case !n.Lost():
		return time.Time{}
	case n.LostSince == nil: // written by a version without LostSince
		return n.StatusSince
	}
	return *n.LostSince
}

// withReasons returns a copy of n with its reasons replaced and LostSince updated.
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

// Resources is a node's total capacity.
type Resources struct {
	// CPU is the number of logical processors.
	CPU int `json:"cpu"`
	// Memory is the total memory reported by the kernel, in MiB.
	Memory int `json:"memory"`
	// Disk is the size of the data directory's file system, in GiB.
	Disk int `json:"disk"`
}

// Platform describes a node's operating system and hardware.
type Platform struct {
	// OS and Arch are GOOS and GOARCH values: linux, and amd64, arm64 or arm.
	OS   string `json:"os"`
	Arch string `json:"arch"`
	// Variant is the ARM version of a 32-bit binary: v6 or v7.
	Variant string `json:"variant,omitempty"`
	Kernel  string `json:"kernel,omitempty"`
	// Model is the model name that the board reports, if any.
	Model string `json:"model,omitempty"`
}

// Usage holds a node's live metrics. They change constantly and are never written to disk.
type Usage struct {
	// At is when the metrics were sampled, by the node's clock.
	At time.Time `json:"at"`
	// CPUPercent is the usage of all processors since the previous sample, from 0 to 100.
	CPUPercent float64 `json:"cpu_percent"`
	Load1      float64 `json:"load1"`
	// MemoryUsed and MemoryAvailable are in MiB.
	MemoryUsed      int `json:"memory_used"`
	MemoryAvailable int `json:"memory_available"`
	// MemoryOverhead is the memory used by piccolo, the Podman service, conmon and aardvark-dns, in MiB. It is 0 if not
	// reported.
	MemoryOverhead int `json:"memory_overhead,omitempty"`
	// DiskUsedPercent is the usage of the data directory's file system, from 0 to 100.
	DiskUsedPercent float64 `json:"disk_used_percent"`
	// Temperature is in degrees Celsius. It is nil if the board reports none.
	Temperature *float64 `json:"temperature,omitempty"`
	// NetworkReceived and NetworkSent count the bytes since boot on all interfaces except loopback.
	NetworkReceived uint64 `json:"network_received"`
	NetworkSent     uint64 `json:"network_sent"`
	// DeviceWritten counts the bytes written since boot to the disks that hold the data directory, Podman's storage and
	// the journal. It is 0 if the kernel does not report it.
	DeviceWritten uint64 `json:"device_written,omitempty"`
	// FlashMBPerDay is the rate at which all processes write to those disks, in MB (10^6 bytes) per day. It is 0 during
	// the daemon's first ten minutes.
	FlashMBPerDay float64 `json:"flash_mb_per_day,omitzero"`
	// OnCard is true if the board runs from an SD card or eMMC.
	OnCard bool `json:"on_card,omitempty"`
	// UptimeSeconds is the time since the board booted.
	UptimeSeconds uint64 `json:"uptime_seconds"`
}
