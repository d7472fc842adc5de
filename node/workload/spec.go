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

// ContainerSpec is the node-independent configuration of a service's container. Equal specs have equal hashes, and a
// container is never recreated while its spec is unchanged.
//
// New fields must be tagged omitempty or omitzero, because a changed hash recreates every container. Older binaries
// drop unknown fields; see Requirement.
type ContainerSpec struct {
	Image      string            `json:"image"`
	PullPolicy PullPolicy        `json:"pull_policy,omitempty"`
	Platform   string            `json:"platform,omitempty"` // os/arch[/variant]
	Command    []string          `json:"command,omitempty"`
	Entrypoint []string          `json:"entrypoint,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Annotations are OCI annotations, which Podman keeps separate from labels.
	Annotations map[string]string `json:"annotations,omitempty"`
	Hostname    string            `json:"hostname,omitempty"`
	Domainname  string            `json:"domainname,omitempty"`
	User        string            `json:"user,omitempty"`
	GroupAdd    []string          `json:"group_add,omitempty"`
	WorkingDir  string            `json:"working_dir,omitempty"`
	TTY         bool              `json:"tty,omitempty"`
	StdinOpen   bool              `json:"stdin_open,omitempty"`
	// Templates makes the node expand Swarm placeholders in Env and Hostname; see Placeholders.
	Templates bool `json:"templates,omitempty"`
	// Init runs a minimal init process as PID 1.
	Init bool `json:"init,omitempty"`

	Ports  []PublishedPort `json:"ports,omitempty"`
	Expose []string        `json:"expose,omitempty"`
	// Networks refers to networks by their name in the Compose file. If it is empty, NetworkMode is "host", "none", or
	// "service:NAME" to share the network of that service's container.
	Networks    []NetworkUse `json:"networks,omitempty"`
	NetworkMode string       `json:"network_mode,omitempty"`
	// ExtraHosts entries have the form NAME:ADDRESS. ADDRESS may be host-gateway.
	ExtraHosts []string `json:"extra_hosts,omitempty"`
	DNS        []string `json:"dns,omitempty"`
	DNSSearch  []string `json:"dns_search,omitempty"`
	DNSOptions []string `json:"dns_options,omitempty"`
	// Egress lists the only destinations outside its networks that the container may reach; see ParseEgress. Nil means
	// no restriction, and an empty list denies all.
	Egress []string `json:"egress,omitzero"`

	Mounts  []Mount     `json:"mounts,omitempty"`
	Devices []Device    `json:"devices,omitempty"`
	Secrets []SecretUse `json:"secrets,omitempty"`
	Configs []SecretUse `json:"configs,omitempty"`
	// CDI lists Container Device Interface names, such as nvidia.com/gpu=all.
	CDI []string `json:"cdi,omitempty"`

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
	// OOMScoreAdj ranges from -1000 to 1000.
	OOMScoreAdj int `json:"oom_score_adj,omitempty"`
	// Umask has four octal digits, or is empty for Podman's default.
	Umask string `json:"umask,omitempty"`

	Limits       Amount `json:"limits,omitzero"`
	Reservations Amount `json:"reservations,omitzero"`

	// Live replaces Health. Ready, if set, alone decides whether the container receives traffic, and never restarts it.
	// Their Test may also be {"HTTP", "PORT/PATH"}, {"HTTPS", "PORT/PATH"} or {"TCP", "PORT"}.
	Live  *HealthCheck `json:"live,omitempty"`
	Ready *HealthCheck `json:"ready,omitempty"`

	Health  *HealthCheck `json:"health,omitempty"`
	Restart Restart      `json:"restart"`
	Logging *Logging     `json:"logging,omitempty"`
	// StopSignal defaults to the image's. StopGrace is the time between that signal and SIGKILL.
	StopSignal string            `json:"stop_signal,omitempty"`
	StopGrace  topology.Duration `json:"stop_grace"`
	// StopAfter is how long an offline node keeps the container running; 0 means forever.
	StopAfter topology.Duration `json:"stop_after,omitempty"`
	// Turn increases each time the user restarts the service.
	Turn int `json:"turn,omitempty"`

	// PreStart, PostStart and PreStop run in order.
	PreStart  []Hook `json:"pre_start,omitempty"`
	PostStart []Hook `json:"post_start,omitempty"`
	PreStop   []Hook `json:"pre_stop,omitempty"`
}

// SharesNetwork returns the service whose network namespace the container shares, or "".
func (s ContainerSpec) SharesNetwork() string {
	name, ok := strings.CutPrefix(s.NetworkMode, "service:")
	if !ok {
		return ""
	}
	return name
}

// Hash returns the first 12 hex digits of the SHA-256 of the spec's JSON encoding.
func (s ContainerSpec) Hash() string {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // plain data always marshals
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:6])
}

// PullPolicy determines when an image is pulled.
type PullPolicy string

const (
	// PullMissing is the default.
	PullMissing PullPolicy = "missing"
	PullAlways  PullPolicy = "always"
	PullNever   PullPolicy = "never"
)

// PublishedPort maps a host port to a container port.
type PublishedPort struct {
	// HostIP is empty for all addresses. HostPort 0 lets Podman choose.
	HostIP        string `json:"host_ip,omitempty"`
	HostPort      int    `json:"host_port"`
	ContainerPort int    `json:"container_port"`
	// Protocol is tcp, udp or sctp.
	Protocol string `json:"protocol"`
	// OwnNode publishes the port only on the node that runs the container (mode: host in Compose).
	OwnNode bool `json:"own_node,omitempty"`
}

// Meets reports whether p and o would conflict on the same node.
func (p PublishedPort) Meets(o PublishedPort) bool {
	every := func(ip string) bool { return slices.Contains([]string{"", "0.0.0.0", "::", "[::]"}, ip) }
	protocol := func(p PublishedPort) string { return cmp.Or(p.Protocol, "tcp") }
	if p.HostPort != o.HostPort || p.HostPort <= 0 || protocol(p) != protocol(o) {
		return false
	}
	return every(p.HostIP) || every(o.HostIP) || p.HostIP == o.HostIP
}

// NodePorts returns the ports that Piccolo itself uses on a node.
func NodePorts(n topology.Node) []PublishedPort {
	return []PublishedPort{{HostPort: n.GossipPort}, {HostPort: n.GossipPort, Protocol: "udp"}, {HostPort: n.APIPort}}
}

// String returns the host port as PORT/PROTOCOL.
func (p PublishedPort) String() string {
	return strconv.Itoa(p.HostPort) + "/" + cmp.Or(p.Protocol, "tcp")
}

// NetworkUse attaches a container to a network of its app.
type NetworkUse struct {
	Name string `json:"name"`
	// Aliases are names in addition to the service name.
	Aliases     []string `json:"aliases,omitempty"`
	IPv4Address string   `json:"ipv4_address,omitempty"`
	IPv6Address string   `json:"ipv6_address,omitempty"`
	MACAddress  string   `json:"mac_address,omitempty"`
	// NoServiceName means that the service name alone does not resolve on this network. SERVICE.APP still does.
	NoServiceName bool `json:"no_service_name,omitempty"`
	// Cluster means that the network is part of the cluster network and spans all nodes. The masters set it.
	Cluster bool `json:"cluster,omitempty"`
}

// MountType is the type of a Mount.
type MountType string

const (
	MountVolume MountType = "volume"
	MountBind   MountType = "bind"
	MountTmpfs  MountType = "tmpfs"
)

// Mount is a file system mounted into a container.
type Mount struct {
	Type MountType `json:"type"`
	// Source is a volume's name in the Compose file (empty for an anonymous volume) or an absolute host path.
	Source   string `json:"source,omitempty"`
	Target   string `json:"target"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Size is the size of a tmpfs in bytes, or 0 if unset. Mode is the file mode of its root. For a volume, it holds
	// bits that are added to the mode of its root before each start.
	Size int64  `json:"size,omitempty"`
	Mode uint32 `json:"mode,omitempty"`
	// Options are tmpfs options, such as "noexec".
	Options []string `json:"options,omitempty"`
	// Propagation is the bind propagation mode. SELinux is "z", "Z" or empty.
	Propagation string `json:"propagation,omitempty"`
	SELinux     string `json:"selinux,omitempty"`
	// CreatePath creates a missing bind source as a directory.
	CreatePath bool `json:"create_path,omitempty"`
	// NoCopy leaves a new volume empty.
	NoCopy  bool   `json:"no_copy,omitempty"`
	Subpath string `json:"subpath,omitempty"`
	// Group, unless it is 0, becomes the group of a volume's root before each start.
	Group int `json:"group,omitempty"`
	// Scratch names a volume that is created and deleted with the instance. Its steps, and the services that share its
	// network, can mount the same one. Source is empty.
	Scratch string `json:"scratch,omitempty"`
	// Step, unless it is 0, is the position in PreStart of the only hook that has this mount, counted from 1.
	Step int `json:"step,omitempty"`
	// Delivery names the version of the project's files that a path in the app's own space is to have; see OwnPath. It
	// begins with their digest. It is empty if no version is known.
	Delivery string `json:"delivery,omitempty"`
}

// Device is a host device passed to a container.
type Device struct {
	// Source is a path under /dev. It may be a symlink such as /dev/serial/by-id/….
	Source string `json:"source"`
	Target string `json:"target"`
	// Permissions is a combination of r, w and m.
	Permissions string `json:"permissions"`
}

// SecretUse mounts a secret or a config of the cluster as a file.
type SecretUse struct {
	// Name is the file's name in the cluster, and Target is its absolute path in the container.
	Name   string `json:"name"`
	Target string `json:"target"`
	UID    int    `json:"uid,omitempty"`
	GID    int    `json:"gid,omitempty"`
	Mode   uint32 `json:"mode"`
	// Version identifies the content, so that new content changes the spec. The masters set it.
	Version string `json:"version,omitempty"`
	// Env, if set, names the environment variable that receives a secret. Nothing is mounted, and Target is empty.
	Env string `json:"env,omitempty"`
	// Directory means that the secret is a tar.gz archive, whose contents are mounted read-only.
	Directory bool `json:"directory,omitempty"`
	// Fills, if set, is a name in the app's own space; see OwnPath. If that path does not exist, it is created from the
	// secret, a tar.gz archive. Target is empty.
	Fills string `json:"fills,omitempty"`
	// Step is like Mount.Step.
	Step int `json:"step,omitempty"`
}

// Ulimit is a kernel resource limit; -1 means unlimited.
type Ulimit struct {
	Soft int64 `json:"soft"`
	Hard int64 `json:"hard"`
}

// Amount is a quantity of node resources; 0 means unset.
type Amount struct {
	// CPU is a number of CPUs, such as 0.5.
	CPU float64 `json:"cpu,omitempty"`
	// Memory is in bytes.
	Memory int64 `json:"memory,omitempty"`
	// PIDs limits the number of processes; 0 means Podman's default and -1 means unlimited.
	PIDs int64 `json:"pids,omitempty"`
}

// HealthCheck is a command that checks whether a container is healthy.
type HealthCheck struct {
	// Test uses Compose syntax: CMD and arguments, CMD-SHELL and a command line, or NONE to disable the image's check.
	// If it is empty, the image's test is used.
	Test     []string          `json:"test,omitempty"`
	Interval topology.Duration `json:"interval,omitempty"`
	Timeout  topology.Duration `json:"timeout,omitempty"`
	Retries  int               `json:"retries,omitempty"`
	// StartPeriod is the initial period in which failures do not count. StartInterval is the interval during that
	// period.
	StartPeriod   topology.Duration `json:"start_period,omitempty"`
	StartInterval topology.Duration `json:"start_interval,omitempty"`
}

// Deadline returns the time after its start by which a container has either passed the check or used up its retries.
// The result is between one second and one year.
func (h HealthCheck) Deadline() topology.Duration {
	// An image's values are not validated, and could overflow an integer.
	d := float64(h.StartPeriod) + float64(h.Interval)*float64(h.Retries)
	return topology.Duration(min(max(d, float64(time.Second)), float64(maxDuration)))
}

// RestartPolicy determines when an exited container is restarted.
type RestartPolicy string

const (
	RestartAlways        RestartPolicy = "always"
	RestartOnFailure     RestartPolicy = "on-failure"
	RestartNo            RestartPolicy = "no"
	RestartUnlessStopped RestartPolicy = "unless-stopped"
)

// Restart configures how an exited container is restarted. The delay grows with each attempt.
type Restart struct {
	Policy RestartPolicy `json:"policy"`
	// MaxAttempts limits the attempts within Window; 0 means no limit.
	MaxAttempts int `json:"max_attempts,omitempty"`
	// Delay is the initial backoff. Window is how long a container must run to reset the attempt count.
	Delay  topology.Duration `json:"delay,omitempty"`
	Window topology.Duration `json:"window,omitempty"`
}

// Logging is the container's log driver with its options.
type Logging struct {
	Driver  string            `json:"driver,omitempty"`
	Options map[string]string `json:"options,omitempty"`
}

// OnEveryBoard reports whether path is a system path that exists on every node and holds no service data.
func OnEveryBoard(path string) bool {
	below := []string{
		"/dev", "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/localtime", "/etc/machine-id", "/etc/os-release",
		"/etc/passwd", "/etc/resolv.conf", "/etc/ssl/certs", "/etc/timezone", "/lib/modules", "/proc", "/run/dbus",
		"/run/podman", "/run/systemd", "/run/udev", "/sys", "/usr/share/zoneinfo", "/var/log", "/var/run/dbus",
	}
	return slices.Contains([]string{"/", "/run", "/var/run", "/tmp"}, path) ||
		slices.ContainsFunc(below, func(p string) bool { return path == p || strings.HasPrefix(path, p+"/") })
}
