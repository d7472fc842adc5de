package workload

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// ContainerSpec is what a container of a service is made with, wherever it runs.
// Two equal ones have equal hashes, and a container whose spec has not changed is
// never recreated.
//
// A field that is added must have omitempty (or omitzero), since another hash makes
// every container again. An older program would drop it: see Requirement.
type ContainerSpec struct {
	Image      string            `json:"image"`
	PullPolicy PullPolicy        `json:"pull_policy,omitempty"`
	Platform   string            `json:"platform,omitempty"` // os/arch[/variant]
	Command    []string          `json:"command,omitempty"`
	Entrypoint []string          `json:"entrypoint,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Annotations are not Compose's labels: Podman keeps them apart.
	Annotations map[string]string `json:"annotations,omitempty"`
	Hostname    string            `json:"hostname,omitempty"`
	Domainname  string            `json:"domainname,omitempty"`
	User        string            `json:"user,omitempty"`
	GroupAdd    []string          `json:"group_add,omitempty"`
	WorkingDir  string            `json:"working_dir,omitempty"`
	TTY         bool              `json:"tty,omitempty"`
	StdinOpen   bool              `json:"stdin_open,omitempty"`
	// Templates: the node fills in Swarm's placeholders in Env and Hostname; see Placeholders.
	Templates bool `json:"templates,omitempty"`
	// Init runs a small init as process 1.
	Init bool `json:"init,omitempty"`

	Ports  []PublishedPort `json:"ports,omitempty"`
	Expose []string        `json:"expose,omitempty"`
	// Networks by their name in the file. Where there are none NetworkMode is "host",
	// "none", or "service:NAME": the network of that service's container.
	Networks    []NetworkUse `json:"networks,omitempty"`
	NetworkMode string       `json:"network_mode,omitempty"`
	// ExtraHosts are lines NAME:ADDRESS; ADDRESS may be host-gateway.
	ExtraHosts []string `json:"extra_hosts,omitempty"`
	DNS        []string `json:"dns,omitempty"`
	DNSSearch  []string `json:"dns_search,omitempty"`
	DNSOptions []string `json:"dns_options,omitempty"`

	Mounts  []Mount     `json:"mounts,omitempty"`
	Devices []Device    `json:"devices,omitempty"`
	Secrets []SecretUse `json:"secrets,omitempty"`
	Configs []SecretUse `json:"configs,omitempty"`

	Privileged  bool     `json:"privileged,omitempty"`
	CapAdd      []string `json:"cap_add,omitempty"`
	CapDrop     []string `json:"cap_drop,omitempty"`
	SecurityOpt []string `json:"security_opt,omitempty"`
	ReadOnly    bool     `json:"read_only,omitempty"`
	// PIDMode and IPCMode are "host" or empty.
	PIDMode string            `json:"pid_mode,omitempty"`
	IPCMode string            `json:"ipc_mode,omitempty"`
	Sysctls map[string]string `json:"sysctls,omitempty"`
	Ulimits map[string]Ulimit `json:"ulimits,omitempty"`
	ShmSize int64             `json:"shm_size,omitempty"` // bytes
	// OOMScoreAdj is -1000 to 1000.
	OOMScoreAdj int `json:"oom_score_adj,omitempty"`

	Limits       Amount `json:"limits,omitzero"`
	Reservations Amount `json:"reservations,omitzero"`

	Health  *HealthCheck `json:"health,omitempty"`
	Restart Restart      `json:"restart"`
	Logging *Logging     `json:"logging,omitempty"`
	// StopSignal is the image's where empty; StopGrace is the time from it to
	// SIGKILL.
	StopSignal string            `json:"stop_signal,omitempty"`
	StopGrace  topology.Duration `json:"stop_grace"`
	// StopAfter is how long a node that reaches no master lets the container run;
	// 0 is for ever.
	StopAfter topology.Duration `json:"stop_after,omitempty"`
	// Turn rises when a person asks for a restart of the service.
	Turn int `json:"turn,omitempty"`
}

// SharesNetwork is the service of the app whose container's network this one uses, empty
// for none.
func (s ContainerSpec) SharesNetwork() string {
	name, ok := strings.CutPrefix(s.NetworkMode, "service:")
	if !ok {
		return ""
	}
	return name
}

// Hash names the spec: 12 hex digits of the SHA-256 of its JSON.
func (s ContainerSpec) Hash() string {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // a struct of plain values
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:6])
}

// PullPolicy is when an image is fetched.
type PullPolicy string

const (
	// PullMissing is the default.
	PullMissing PullPolicy = "missing"
	PullAlways  PullPolicy = "always"
	PullNever   PullPolicy = "never"
)

// PublishedPort is a port of the container on its node.
type PublishedPort struct {
	// HostIP is empty for all addresses. HostPort 0 lets Podman choose.
	HostIP        string `json:"host_ip,omitempty"`
	HostPort      int    `json:"host_port"`
	ContainerPort int    `json:"container_port"`
	// Protocol is tcp, udp or sctp.
	Protocol string `json:"protocol"`
	// OwnNode: only the node that the container runs on serves it (Compose's mode: host).
	OwnNode bool `json:"own_node,omitempty"`
}

// Meets reports whether both cannot be published at one place.
func (p PublishedPort) Meets(o PublishedPort) bool {
	every := func(ip string) bool { return slices.Contains([]string{"", "0.0.0.0", "::", "[::]"}, ip) }
	protocol := func(p PublishedPort) string { return cmp.Or(p.Protocol, "tcp") }
	return p.HostPort == o.HostPort && p.HostPort > 0 && protocol(p) == protocol(o) &&
		(every(p.HostIP) || every(o.HostIP) || p.HostIP == o.HostIP)
}

// NodePorts are those that piccolo itself uses on a node.
func NodePorts(n topology.Node) []PublishedPort {
	return []PublishedPort{{HostPort: n.GossipPort}, {HostPort: n.GossipPort, Protocol: "udp"}, {HostPort: n.APIPort}}
}

// String is PORT/PROTOCOL, as people write it.
func (p PublishedPort) String() string {
	return strconv.Itoa(p.HostPort) + "/" + cmp.Or(p.Protocol, "tcp")
}

// NetworkUse attaches a container to a network of its app.
type NetworkUse struct {
	Name string `json:"name"`
	// Aliases beside the service's name.
	Aliases     []string `json:"aliases,omitempty"`
	IPv4Address string   `json:"ipv4_address,omitempty"`
	IPv6Address string   `json:"ipv6_address,omitempty"`
	MACAddress  string   `json:"mac_address,omitempty"`
	// Cluster: it is a piece of the cluster's own network, and leads to containers on all
	// nodes. Set by the masters.
	Cluster bool `json:"cluster,omitempty"`
}

// MountType is where the content of a Mount comes from.
type MountType string

const (
	MountVolume MountType = "volume"
	MountBind   MountType = "bind"
	MountTmpfs  MountType = "tmpfs"
)

// Mount is one of a container's file systems.
type Mount struct {
	Type MountType `json:"type"`
	// Source is a volume's name in the file (empty for a nameless one), or an
	// absolute path of the node.
	Source   string `json:"source,omitempty"`
	Target   string `json:"target"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Size of a tmpfs in bytes, 0 for none; Mode of its root.
	Size int64  `json:"size,omitempty"`
	Mode uint32 `json:"mode,omitempty"`
	// Options of a tmpfs, such as "noexec".
	Options []string `json:"options,omitempty"`
	// Propagation of a bind, and SELinux "z" or "Z".
	Propagation string `json:"propagation,omitempty"`
	SELinux     string `json:"selinux,omitempty"`
	// CreatePath makes a bind's source, a directory, where there is none.
	CreatePath bool `json:"create_path,omitempty"`
	// NoCopy leaves a new volume empty.
	NoCopy  bool   `json:"no_copy,omitempty"`
	Subpath string `json:"subpath,omitempty"`
}

// Device is a device node of the board.
type Device struct {
	// Source is a path below /dev, which may be a link such as
	// /dev/serial/by-id/….
	Source string `json:"source"`
	Target string `json:"target"`
	// Permissions out of r, w, m.
	Permissions string `json:"permissions"`
}

// SecretUse mounts a secret or a config of the cluster as a file.
type SecretUse struct {
	// Name in the cluster and the absolute Target in the container.
	Name   string `json:"name"`
	Target string `json:"target"`
	UID    int    `json:"uid,omitempty"`
	GID    int    `json:"gid,omitempty"`
	Mode   uint32 `json:"mode"`
	// Version of the content, set by the masters: another content is another
	// spec.
	Version string `json:"version,omitempty"`
}

// Ulimit is a resource limit of the kernel's; -1 is none.
type Ulimit struct {
	Soft int64 `json:"soft"`
	Hard int64 `json:"hard"`
}

// Amount of a node's resources; 0 is none.
type Amount struct {
	// CPU in processors, such as 0.5.
	CPU float64 `json:"cpu,omitempty"`
	// Memory in bytes.
	Memory int64 `json:"memory,omitempty"`
	// PIDs is how many processes there may be: 0 is Podman's default, -1 no limit.
	PIDs int64 `json:"pids,omitempty"`
}

// HealthCheck is a command that tells whether a container is well.
type HealthCheck struct {
	// Test is Compose's: CMD and arguments, CMD-SHELL and a line, or NONE, which
	// takes the image's check away. Empty: the image's.
	Test     []string          `json:"test,omitempty"`
	Interval topology.Duration `json:"interval,omitempty"`
	Timeout  topology.Duration `json:"timeout,omitempty"`
	Retries  int               `json:"retries,omitempty"`
	// StartPeriod in which failures do not count, and the interval in it.
	StartPeriod   topology.Duration `json:"start_period,omitempty"`
	StartInterval topology.Duration `json:"start_interval,omitempty"`
}

// Deadline is how long after its start a container has passed the check, or failed it as
// often as it may: from a second to a year.
func (h HealthCheck) Deadline() topology.Duration {
	d := float64(h.StartPeriod) + float64(h.Interval)*float64(h.Retries) // an image may say anything
	return topology.Duration(min(max(d, float64(time.Second)), float64(maxDuration)))
}

// RestartPolicy is when a container that has ended is started again.
type RestartPolicy string

const (
	RestartAlways        RestartPolicy = "always"
	RestartOnFailure     RestartPolicy = "on-failure"
	RestartNo            RestartPolicy = "no"
	RestartUnlessStopped RestartPolicy = "unless-stopped"
)

// Restart of a container that has ended. The pause before it grows with each
// attempt.
type Restart struct {
	Policy RestartPolicy `json:"policy"`
	// MaxAttempts within Window; 0 is no bound.
	MaxAttempts int `json:"max_attempts,omitempty"`
	// Delay is the first pause. Window is how long a container must run for its
	// attempts to be forgotten.
	Delay  topology.Duration `json:"delay,omitempty"`
	Window topology.Duration `json:"window,omitempty"`
}

// Logging is the container's log driver with its options.
type Logging struct {
	Driver  string            `json:"driver,omitempty"`
	Options map[string]string `json:"options,omitempty"`
}

// OnEveryBoard reports whether each board has this path by itself, as a part of its
// system: no data of a service lie there.
func OnEveryBoard(path string) bool {
	below := []string{"/dev", "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/localtime", "/etc/machine-id", "/etc/os-release", "/etc/passwd",
		"/etc/resolv.conf", "/etc/ssl/certs", "/etc/timezone", "/lib/modules", "/proc", "/run/dbus", "/run/podman", "/run/systemd", "/run/udev",
		"/sys", "/usr/share/zoneinfo", "/var/log", "/var/run/dbus"}
	return slices.Contains([]string{"/", "/run", "/var/run", "/tmp"}, path) ||
		slices.ContainsFunc(below, func(p string) bool { return path == p || strings.HasPrefix(path, p+"/") })
}
