package podman

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	"go.podman.io/common/libnetwork/types"
	"golang.org/x/sys/unix"
)

// Spec describes a container to create. All references are resolved: networks and volumes use their Podman names, and
// bind and device sources are host paths. Podman's restart policy is always "no" and its health check timer is always
// off; the caller handles both.
type Spec struct {
	Name  string // unique on this machine
	Image string // name or ID of a local image
	// Command and Entrypoint, if not nil, override the image's. Setting only Entrypoint also clears the image's
	// command.
	Command    []string
	Entrypoint []string
	Env        map[string]string
	Labels     map[string]string
	// Annotations are passed to the OCI runtime.
	Annotations map[string]string
	Hostname    string // default: Podman's choice
	Domainname  string
	User        string   // name or UID, optionally "user:group"; default: the image's
	Groups      []string // supplementary groups
	WorkDir     string
	TTY         bool
	Stdin       bool // keep stdin open
	Init        bool // run a minimal init as PID 1

	// Ports lists the published ports. HostIP "" or "0.0.0.0" means all addresses; HostPort 0 lets Podman choose.
	Ports  []Port
	Expose []string // "80", "80/tcp", "3000-3005/udp"; informational only
	// Networks lists the networks to attach to. If it and NetworkMode are empty, Podman's default network is used.
	Networks []NetworkUse
	// NetworkMode is NetworkHost, NetworkNone, NetworkOf followed by a container ID, or empty.
	NetworkMode string
	ExtraHosts  []string // "name:address"; the address may be "host-gateway"
	DNS         []string // name server addresses
	DNSSearch   []string
	DNSOptions  []string
	// NameServer is the IPv4 address that receives the queries for DockerNameServer. Empty means none.
	NameServer string

	Mounts []Mount
	// NoImageVolumes creates no anonymous volumes for the paths that the image declares.
	NoImageVolumes bool
	Devices        []Device
	// CDI lists Container Device Interface names, such as nvidia.com/gpu=all.
	CDI []string

	Privileged bool
	CapAdd     []string
	CapDrop    []string
	// SecurityOpt holds options in the syntax of podman run: seccomp=…, apparmor=…, label=…, no-new-privileges, mask=…,
	// unmask=… or proc-opts=…. A colon may replace the first "=".
	SecurityOpt []string
	ReadOnly    bool // read-only root file system, without a tmpfs on /tmp or /run
	PIDHost     bool // share the host's PID namespace
	IPCHost     bool
	Sysctls     map[string]string
	Ulimits     map[string]Ulimit // by name without RLIMIT_, such as "nofile"
	ShmSize     int64             // bytes; 0: 64 MiB
	OOMScoreAdj int               // -1000 to 1000
	Umask       string            // octal; default: 0022
	Limits      Limits

	// Health is the container's health check, or nil for the image's. A HealthChecker runs it.
	Health *HealthCheck

	// LogDriver is journald, k8s-file, json-file, none, passthrough, or empty for Podman's default. Logs cannot read
	// none or passthrough.
	LogDriver  string
	LogOptions map[string]string // max-size ("10m"), path, tag, …

	StopSignal string // "SIGINT", "INT", "2", "SIGRTMIN+3"; default: the image's, or SIGTERM
	// StopTimeout is the time between StopSignal and SIGKILL when Podman itself stops the container, rounded up to
	// whole seconds. Zero selects Podman's default of 10 s.
	StopTimeout time.Duration
}

// Values for Spec.NetworkMode.
const (
	NetworkHost = "host" // the host's network namespace
	NetworkNone = "none" // loopback only
	// NetworkOf, followed by the ID of a running container, shares that container's network.
	NetworkOf = "container:"
)

// NetworkUse attaches a container to a network.
type NetworkUse struct {
	Name    string   // Podman network name
	Aliases []string // additional DNS names
	IPv4    string   // "" lets Podman choose
	IPv6    string
	MAC     string
}

// MountType is the type of a Mount.
type MountType string

// Mount types.
const (
	MountVolume MountType = "volume"
	MountBind   MountType = "bind"
	MountTmpfs  MountType = "tmpfs"
)

// Mount is a file system mounted in a container.
type Mount struct {
	Type MountType
	// Source is a volume name or an absolute host path. An empty name creates an anonymous volume, which Remove can
	// delete with the container.
	Source   string
	Target   string // absolute path in the container
	ReadOnly bool
	// CreatePath creates a missing bind source as a directory.
	CreatePath bool
	// Propagation is the bind propagation: rprivate (the default), private, rshared, shared, rslave or slave.
	Propagation string
	SELinux     string // "z" for a shared label, "Z" for a private one, "" for none
	NoCopy      bool   // do not populate a new volume from the image
	Subpath     string // path within a volume, created if missing; requires Podman 5
	Size        int64  // tmpfs size in bytes; 0: half of the memory
	Mode        uint32 // mode of the tmpfs root; 0: 01777
	// Options lists additional mount options, such as "noexec".
	Options []string
	// Group, unless it is 0, and the bits of Mode are given to a new Subpath. See also InitVolumes.
	Group int
}

// Device is a host device that a container may use.
type Device struct {
	Source      string // absolute path; may be a symlink such as /dev/serial/by-id/…
	Target      string // absolute path in the container; default: Source
	Permissions string // any of r, w and m; default: "rwm"
}

// Ulimit is a setrlimit(2) limit. -1 means unlimited.
type Ulimit struct{ Soft, Hard int64 }

// Limits holds the resource limits of a container. Zero means unlimited, except for PIDs.
type Limits struct {
	CPU    float64 // number of CPUs, such as 0.5
	Memory int64   // bytes; Podman allows the same amount of swap in addition
	PIDs   int64   // 0: Podman's default of 2048; -1: unlimited
}

// HealthCheck is a command that runs in a container and exits with 0 if the container is healthy.
type HealthCheck struct {
	// Test starts with CMD (followed by arguments), CMD-SHELL (followed by a command line) or NONE, which disables the
	// check. If Test is empty, the image's check is used.
	Test []string
	// Interval and StartInterval are for the caller that schedules the checks. They are not sent to Podman.
	Interval      time.Duration
	StartInterval time.Duration
	Timeout       time.Duration // default 30 s
	Retries       int           // consecutive failures until unhealthy; default 3
	StartPeriod   time.Duration // time after the start during which failures do not count
}

// cpuPeriod is the kernel's default CFS period in microseconds.
const cpuPeriod = 100_000

func (s Spec) resources(g *createRequest) error {
	limits := &specs.LinuxResources{}
	if s.Limits.CPU > 0 {
		quota := max(int64(math.Ceil(s.Limits.CPU*cpuPeriod)), 1000) // the kernel's minimum is 1 ms
		limits.CPU = &specs.LinuxCPU{Period: new(uint64(cpuPeriod)), Quota: &quota}
	}
	if s.Limits.Memory > 0 {
		limits.Memory = &specs.LinuxMemory{Limit: &s.Limits.Memory}
	}
	if s.Limits.PIDs != 0 {
		// Podman treats 0 as unlimited; Debian 12's crun rejects -1.
		limits.Pids = &specs.LinuxPids{Limit: new(max(s.Limits.PIDs, 0))}
	}
	if limits.CPU != nil || limits.Memory != nil || limits.Pids != nil {
		g.ResourceLimits = limits
	}
	for name, u := range s.Ulimits {
		g.Rlimits = append(g.Rlimits, specs.POSIXRlimit{
			Type: strings.ToLower(name),
			Soft: rlimit(u.Soft),
			Hard: rlimit(u.Hard),
		})
	}
	if s.ShmSize > 0 && !s.IPCHost {
		g.ShmSize = &s.ShmSize
	}
	g.Umask = s.Umask
	if s.OOMScoreAdj != 0 {
		g.OOMScoreAdj = &s.OOMScoreAdj
	}
	return nil
}

// rlimit converts a negative value to RLIM_INFINITY.
func rlimit(n int64) uint64 {
	if n < 0 {
		return math.MaxUint64
	}
	return uint64(n)
}

// capabilities returns the capabilities to add to Podman's defaults: CapAdd, and NET_RAW, which Docker grants by
// default and images need for ping, iptables and DHCP. Do not add others: a non-root user receives added capabilities
// as ambient capabilities.
func (s Spec) capabilities() []string {
	settled := func(name string) bool {
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		return name == "NET_RAW" || name == "ALL"
	}
	if s.Privileged || slices.ContainsFunc(s.CapAdd, settled) || slices.ContainsFunc(s.CapDrop, settled) {
		return s.CapAdd
	}
	return append(slices.Clone(s.CapAdd), "NET_RAW")
}

func (s Spec) security(g *createRequest) error {
	g.Privileged = yes(s.Privileged)
	g.CapAdd = s.capabilities()
	g.CapDrop = s.CapDrop
	if s.ReadOnly {
		g.ReadOnlyFilesystem = new(true)
		g.ReadWriteTmpfs = new(false)
	}
	if s.PIDHost {
		g.PidNS.NSMode = "host"
	}
	if s.IPCHost {
		g.IpcNS.NSMode = "host"
	}
	g.Sysctl = maps.Clone(s.Sysctls)
	if s.Domainname != "" {
		g.Sysctl = put(g.Sysctl, "kernel.domainname", s.Domainname)
	}
	for _, line := range s.SecurityOpt {
		if err := securityOption(g, line); err != nil {
			return err
		}
	}
	return nil
}

func securityOption(g *createRequest, line string) error {
	at := strings.IndexAny(line, "=:")
	name, value := line, ""
	if at >= 0 {
		name, value = line[:at], line[at+1:]
	}
	if value == "" && name != "no-new-privileges" {
		return bad("SecurityOpt", "%q has no value", line)
	}
	switch name {
	case "no-new-privileges":
		on, err := strconv.ParseBool(cmp.Or(value, "true"))
		if err != nil {
			return bad("SecurityOpt", "%q must be true or false", line)
		}
		g.NoNewPrivileges = &on
	case "seccomp":
		g.SeccompProfilePath = value
	case "apparmor":
		g.ApparmorProfile = value
	case "label":
		if value == "nested" {
			g.LabelNested = yes(true)
			return nil
		}
		g.SelinuxOpts = append(g.SelinuxOpts, value)
	case "mask":
		g.Mask = append(g.Mask, strings.Split(value, ":")...)
	case "unmask":
		g.Unmask = append(g.Unmask, strings.Split(value, ":")...)
	case "proc-opts":
		g.ProcOpts = append(g.ProcOpts, strings.Split(value, ",")...)
	default:
		return bad("SecurityOpt", "unknown option %q: "+
			"must be seccomp, apparmor, label, no-new-privileges, mask, unmask or proc-opts", name)
	}
	return nil
}

// put sets m[key], allocating m if it is nil.
func put(m map[string]string, key, value string) map[string]string {
	if m == nil {
		m = map[string]string{}
	}
	m[key] = value
	return m
}

var logDrivers = []string{"journald", "json-file", "k8s-file", "none", "passthrough"}

// maxLogSize is the default size limit for the file log drivers; an unlimited log would eventually fill the SD card. If
// no driver is set, the machine's configuration applies.
const maxLogSize = 10 << 20

func (s Spec) logging(g *createRequest) error {
	if s.LogDriver == "" && len(s.LogOptions) == 0 {
		return nil
	}
	if !slices.Contains(logDrivers, s.LogDriver) && s.LogDriver != "" {
		return bad("LogDriver", "unknown driver %q: must be one of %s", s.LogDriver, strings.Join(logDrivers, ", "))
	}
	c := &logConfig{Driver: s.LogDriver}
	if s.LogDriver == "json-file" || s.LogDriver == "k8s-file" {
		c.Size = maxLogSize
	}
	for name, value := range s.LogOptions {
		switch {
		case name == "max-size":
			size, ok := sizeOf(value)
			if !ok {
				return bad("LogOptions", "max-size %q must be a size such as 10m", value)
			}
			c.Size = size
		case name == "path":
			c.Path = value
		case name == "tag" && s.LogDriver != "journald":
			return bad("LogOptions", "tag requires the journald driver") // the container would not start
		default:
			c.Options = put(c.Options, name, value)
		}
	}
	g.LogConfiguration = c
	return nil
}

// sizeOf parses a size such as "512", "10k", "10m" or "1gb".
func sizeOf(text string) (int64, bool) {
	number := strings.TrimRight(strings.ToLower(text), "bkmgi")
	unit := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(text)[len(number):], "b"), "i")
	shift, known := map[string]int{"": 0, "k": 10, "m": 20, "g": 30}[unit]
	n, err := strconv.ParseFloat(number, 64)
	size := n * float64(int64(1)<<shift)
	if err != nil || !known || n <= 0 || size > math.MaxInt64/2 {
		return 0, false
	}
	return int64(size), true
}

func (s Spec) stopping(g *createRequest) error {
	if s.StopTimeout > 0 {
		g.StopTimeout = new(wholeSeconds(s.StopTimeout))
	}
	if s.StopSignal == "" {
		return nil
	}
	n, ok := signal(s.StopSignal)
	if !ok {
		return bad("StopSignal", "unknown signal %q", s.StopSignal)
	}
	g.StopSignal = &n
	return nil
}

// shutdownAnnotations returns annotations plus those that make systemd use the container's stop signal and timeout when
// the machine shuts down. Podman 5 adds them itself. With Podman 4, systemd would send SIGTERM and wait 90 seconds.
func (s Spec) shutdownAnnotations(annotations map[string]string, imageSignal string) map[string]string {
	all := map[string]string{}
	if n, ok := signal(cmp.Or(s.StopSignal, imageSignal)); ok {
		all["org.systemd.property.KillSignal"] = strconv.Itoa(int(n))
	}
	if s.StopTimeout > 0 {
		all["org.systemd.property.TimeoutStopUSec"] = fmt.Sprint("uint64 ", uint64(wholeSeconds(s.StopTimeout))*1e6)
	}
	maps.Copy(all, annotations)
	return all
}

// wholeSeconds rounds up, so that a container is never killed early.
func wholeSeconds(d time.Duration) uint { return uint(math.Ceil(max(d, 0).Seconds())) }

// The range of real-time signals as numbered by glibc and Podman; see signal(7).
const (
	rtMin = 34
	rtMax = 64
)

// signal parses a signal such as "SIGINT", "int", "2", "SIGRTMIN+3" or "RTMAX-1".
func signal(text string) (syscall.Signal, bool) {
	if n, err := strconv.Atoi(text); err == nil {
		return syscall.Signal(n), n > 0 && n <= rtMax
	}
	name := "SIG" + strings.TrimPrefix(strings.ToUpper(text), "SIG")
	if n := unix.SignalNum(name); n != 0 {
		return n, true
	}
	for prefix, base := range map[string]int{"SIGRTMIN": rtMin, "SIGRTMAX": rtMax} {
		if rest, found := strings.CutPrefix(name, prefix); found {
			offset, err := strconv.Atoi(cmp.Or(rest, "0"))
			n := base + offset
			return syscall.Signal(n), err == nil && n >= rtMin && n <= rtMax
		}
	}
	return 0, false
}

func (s Spec) network(g *createRequest) (err error) {
	of, shared := strings.CutPrefix(s.NetworkMode, NetworkOf)
	switch {
	case shared && of != "":
		g.NetNS = namespace{NSMode: "container", Value: of}
	case s.NetworkMode == NetworkHost, s.NetworkMode == NetworkNone, s.NetworkMode == "":
		g.NetNS.NSMode = cmp.Or(s.NetworkMode, "bridge")
	default:
		return bad("NetworkMode", "%q must be host, none or container:ID", s.NetworkMode)
	}
	if s.NetworkMode != "" && (len(s.Networks) > 0 || len(s.Ports) > 0) {
		return bad("NetworkMode", "%q cannot be combined with networks or published ports", s.NetworkMode)
	}
	for _, n := range s.Networks {
		if g.Networks == nil {
			g.Networks = map[string]types.PerNetworkOptions{}
		}
		if g.Networks[n.Name], err = n.options(); err != nil {
			return err
		}
	}
	for _, p := range s.Ports {
		ip := p.HostIP
		if ip == "0.0.0.0" {
			ip = ""
		}
		g.PortMappings = append(g.PortMappings, types.PortMapping{
			HostIP: ip, HostPort: p.HostPort, ContainerPort: p.ContainerPort, Protocol: p.Protocol, Range: 1,
		})
	}
	if g.Expose, err = exposed(s.Expose); err != nil {
		return err
	}
	for _, server := range s.DNS {
		ip := net.ParseIP(server)
		if ip == nil {
			return bad("DNS", "%q is not an IP address", server)
		}
		if server != DockerNameServer { // it stands for the default
			g.DNSServers = append(g.DNSServers, ip)
		}
	}
	g.DNSSearch = s.DNSSearch
	g.DNSOptions = s.DNSOptions
	return nil
}

func (n NetworkUse) options() (types.PerNetworkOptions, error) {
	o := types.PerNetworkOptions{Aliases: n.Aliases}
	for _, address := range []string{n.IPv4, n.IPv6} {
		if address == "" {
			continue
		}
		ip := net.ParseIP(address)
		if ip == nil {
			return o, bad("Networks", "%s: %q is not an IP address", n.Name, address)
		}
		o.StaticIPs = append(o.StaticIPs, ip)
	}
	if n.MAC != "" {
		mac, err := net.ParseMAC(n.MAC)
		if err != nil {
			return o, bad("Networks", "%s: %v", n.Name, err)
		}
		o.StaticMAC = types.HardwareAddr(mac)
	}
	return o, nil
}

// exposed parses ports such as "80", "80/udp" and "3000-3005".
func exposed(lines []string) (map[uint16]string, error) {
	var ports map[uint16]string
	for _, line := range lines {
		numbers, protocol, _ := strings.Cut(line, "/")
		protocol = cmp.Or(protocol, "tcp")
		first, last, isRange := strings.Cut(numbers, "-")
		if !isRange {
			last = first
		}
		from, err := strconv.ParseUint(first, 10, 16)
		to, err2 := strconv.ParseUint(last, 10, 16)
		if err != nil || err2 != nil || from == 0 || to < from {
			return nil, bad("Expose", "%q is not a port or port range", line)
		}
		if ports == nil {
			ports = map[uint16]string{}
		}
		for p := from; p <= to; p++ {
			if had := ports[uint16(p)]; had == "" {
				ports[uint16(p)] = protocol
			} else if !strings.Contains(had, protocol) {
				ports[uint16(p)] = had + "," + protocol
			}
		}
	}
	return ports, nil
}

func (s Spec) mounts(g *createRequest) error {
	if s.NoImageVolumes {
		g.ImageVolumeMode = "ignore"
	}
	for _, m := range s.Mounts {
		if !filepath.IsAbs(m.Target) {
			return bad("Mounts", "the target %q is not an absolute path", m.Target)
		}
		switch m.Type {
		case MountVolume:
			g.Volumes = append(g.Volumes, &namedVolume{
				Name: m.Source, Dest: m.Target, SubPath: m.Subpath, Options: m.options(), IsAnonymous: m.Source == "",
			})
		case MountBind:
			if !filepath.IsAbs(m.Source) {
				return bad("Mounts", "%s: the source %q is not an absolute path", m.Target, m.Source)
			}
			g.Mounts = append(g.Mounts, specs.Mount{
				Type:        "bind",
				Source:      m.Source,
				Destination: m.Target,
				Options:     m.options(),
			})
		case MountTmpfs:
			g.Mounts = append(g.Mounts, specs.Mount{
				Type:        "tmpfs",
				Source:      "tmpfs",
				Destination: m.Target,
				Options:     m.options(),
			})
		default:
			return bad("Mounts", "%s: type %q must be volume, bind or tmpfs", m.Target, m.Type)
		}
	}
	return nil
}

func (m Mount) options() []string {
	var o []string
	if m.ReadOnly {
		o = append(o, "ro")
	}
	switch m.Type {
	case MountBind:
		o = append(o, "rbind")
		if m.Propagation != "" {
			o = append(o, m.Propagation)
		}
	case MountVolume:
		if m.NoCopy {
			o = append(o, "nocopy")
		}
	case MountTmpfs: // as in Docker, it starts empty and has no programs
		o = append(o, "notmpcopyup")
		if !slices.Contains(m.Options, "exec") && !slices.Contains(m.Options, "noexec") {
			o = append(o, "noexec")
		}
		if m.Size > 0 {
			o = append(o, "size="+strconv.FormatInt(m.Size, 10))
		}
		if m.Mode > 0 {
			o = append(o, "mode="+strconv.FormatUint(uint64(m.Mode), 8))
		}
	}
	if m.SELinux != "" && m.Type != MountTmpfs {
		o = append(o, m.SELinux)
	}
	return append(o, m.Options...)
}

// devices resolves symlinks first, because Podman uses colons as separators and link names, such as those in
// /dev/v4l/by-path, may contain colons.
func (s Spec) devices(g *createRequest) error {
	for _, name := range s.CDI {
		if filepath.IsAbs(name) || !strings.Contains(name, "=") {
			return bad("CDI", "%q is not of the form VENDOR/CLASS=NAME", name)
		}
		g.Devices = append(g.Devices, specs.LinuxDevice{Path: name})
	}
	for _, d := range s.Devices {
		source := d.Source
		target := cmp.Or(d.Target, d.Source)
		if found, err := filepath.EvalSymlinks(source); err == nil {
			source = found
		}
		for _, path := range []string{source, target} {
			if !filepath.IsAbs(path) {
				return bad("Devices", "%q is not an absolute path", path)
			}
			if strings.Contains(path, ":") {
				return bad("Devices", "Podman does not allow a colon in device path %s; "+
					"use a different path in the container", path)
			}
		}
		permissions := cmp.Or(d.Permissions, "rwm")
		if strings.Trim(permissions, "rwm") != "" {
			return bad("Devices", "%s: permissions %q must be a combination of r, w and m", d.Source, permissions)
		}
		if s.Privileged && source != target {
			// Podman ignores Devices for a privileged container and exposes all devices under their host names.
			g.Mounts = append(g.Mounts, specs.Mount{
				Type:        "bind",
				Source:      source,
				Destination: target,
				Options:     []string{"rbind"},
			})
			continue
		}
		g.Devices = append(g.Devices, specs.LinuxDevice{Path: source + ":" + target + ":" + permissions})
	}
	return nil
}
