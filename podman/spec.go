package podman

import (
	"cmp"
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

// Spec is a container to be made, everything in it resolved already: names of networks and volumes are
// Podman's own, sources of binds and devices are paths of this machine. Podman's restart policy is always
// "no" and its timer of health checks always off; whoever creates a container does both.
type Spec struct {
	Name  string // unique on this machine
	Image string // a reference or an id; it must be here already
	// Command and Entrypoint replace the image's when not nil. An Entrypoint without a Command drops the
	// image's command too.
	Command    []string
	Entrypoint []string
	Env        map[string]string
	Labels     map[string]string
	// Annotations are for the OCI runtime; they are no labels.
	Annotations map[string]string
	Hostname    string // default: Podman's choice
	Domainname  string
	User        string   // name or number, "user:group" too; default: the image's
	Groups      []string // beside the user's own
	WorkDir     string
	TTY         bool
	Stdin       bool // kept open
	Init        bool // a small init is process 1

	// Ports are published ones; HostIP "" or "0.0.0.0" is every address, HostPort 0 lets Podman choose.
	Ports  []Port
	Expose []string // "80", "80/tcp", "3000-3005/udp"; said, not done
	// Networks it is attached to. With none and NetworkMode "" it is on Podman's default network.
	Networks []NetworkUse
	// NetworkMode is NetworkHost, NetworkNone, NetworkOf and a container's id, or "".
	NetworkMode string
	ExtraHosts  []string // "name:address"; the address may be "host-gateway"
	DNS         []string // addresses
	DNSSearch   []string
	DNSOptions  []string

	Mounts  []Mount
	Devices []Device

	Privileged bool
	CapAdd     []string
	CapDrop    []string
	// SecurityOpt are lines as podman run takes them: seccomp=…, apparmor=…, label=…, no-new-privileges,
	// mask=…, unmask=…, proc-opts=…; ":" may stand for the first "=".
	SecurityOpt []string
	ReadOnly    bool // the root file system; no tmpfs is put over /tmp or /run
	PIDHost     bool // the machine's processes instead of its own
	IPCHost     bool
	Sysctls     map[string]string
	Ulimits     map[string]Ulimit // by the name without RLIMIT_, such as "nofile"
	ShmSize     int64             // bytes; 0: Podman's default
	OOMScoreAdj int               // -1000 to 1000
	Limits      Limits

	// Health is the container's check; nil: the image's, if it has one. A HealthChecker runs it.
	Health *HealthCheck

	// LogDriver is "" (Podman's default), journald, k8s-file, json-file, none or passthrough. Logs reads
	// all but the last two.
	LogDriver  string
	LogOptions map[string]string // max-size ("10m"), path, tag, …

	StopSignal string // "SIGINT", "INT", "2", "SIGRTMIN+3"; default: the image's, else SIGTERM
	// StopTimeout is the time from StopSignal to SIGKILL when Podman itself stops the container; whole
	// seconds, rounded up. 0: Podman's default, 10 s.
	StopTimeout time.Duration
}

// What NetworkMode may be beside "".
const (
	NetworkHost = "host" // the machine's own network
	NetworkNone = "none" // no network but lo
	// NetworkOf comes before the id of a container whose network is used, which must run.
	NetworkOf = "container:"
)

// NetworkUse attaches a container to a network.
type NetworkUse struct {
	Name    string   // Podman's name of it
	Aliases []string // further names that its DNS answers to
	IPv4    string   // "" lets Podman choose
	IPv6    string
	MAC     string
}

// MountType is where the content of a Mount comes from.
type MountType string

// The types of mounts.
const (
	MountVolume MountType = "volume"
	MountBind   MountType = "bind"
	MountTmpfs  MountType = "tmpfs"
)

// Mount is one of a container's file systems.
type Mount struct {
	Type MountType
	// Source is a volume's name ("" makes a nameless one, which is removed with the container when
	// Remove is told to) or an absolute path of this machine.
	Source   string
	Target   string // absolute path in the container
	ReadOnly bool
	// CreatePath makes a bind's source, a directory, where nothing is.
	CreatePath bool
	// Propagation of a bind: rprivate (the default), private, rshared, shared, rslave, slave.
	Propagation string
	SELinux     string // "z" shared, "Z" its own, "" unlabelled
	NoCopy      bool   // a new volume stays empty instead of taking what the image has there
	Subpath     string // of a volume; needs Podman 5
	Size        int64  // of a tmpfs, bytes; 0: half of the memory
	Mode        uint32 // of a tmpfs's root; 0: 01777
	// Options are further ones of the mount, such as "noexec".
	Options []string
}

// Device is a device node of this machine that a container may use.
type Device struct {
	Source      string // absolute path, may be a link such as /dev/serial/by-id/…
	Target      string // absolute path in the container; "" is Source
	Permissions string // out of r, w, m; "" is "rwm"
}

// Ulimit is a limit of setrlimit(2); -1 is none.
type Ulimit struct{ Soft, Hard int64 }

// Limits of a container; 0 is none, but for PIDs.
type Limits struct {
	CPU    float64 // processors, such as 0.5
	Memory int64   // bytes; swap may be as much again, Podman's own rule
	PIDs   int64   // 0: Podman's default, 2048; -1: none
}

// HealthCheck is a command in the container whose exit code 0 says that all is well.
type HealthCheck struct {
	// Test begins with CMD (arguments follow), CMD-SHELL (one line follows) or NONE: no check, not even
	// the image's. Empty: the image's.
	Test []string
	// Interval and StartInterval are for whoever runs the checks; Podman is not told of them.
	Interval      time.Duration
	StartInterval time.Duration
	Timeout       time.Duration // beyond it the check has failed; 0: 30 s
	Retries       int           // failures in a row until unhealthy; 0: 3
	StartPeriod   time.Duration // after the start, in which failures do not count
}

// cpuPeriod in microseconds is the kernel's own default.
const cpuPeriod = 100_000

func (s Spec) resources(g *createRequest) error {
	limits := &specs.LinuxResources{}
	if s.Limits.CPU > 0 {
		period, quota := uint64(cpuPeriod), int64(math.Ceil(s.Limits.CPU*cpuPeriod))
		quota = max(quota, 1000) // the kernel refuses less than 1 ms
		limits.CPU = &specs.LinuxCPU{Period: &period, Quota: &quota}
	}
	if s.Limits.Memory > 0 {
		limits.Memory = &specs.LinuxMemory{Limit: &s.Limits.Memory}
	}
	if s.Limits.PIDs != 0 {
		limits.Pids = &specs.LinuxPids{Limit: max(s.Limits.PIDs, 0)} // none is 0 to Podman; crun of Debian 12 fails at -1
	}
	if limits.CPU != nil || limits.Memory != nil || limits.Pids != nil {
		g.ResourceLimits = limits
	}
	for name, u := range s.Ulimits {
		g.Rlimits = append(g.Rlimits, specs.POSIXRlimit{Type: strings.ToLower(name), Soft: rlimit(u.Soft), Hard: rlimit(u.Hard)})
	}
	if s.ShmSize > 0 && !s.IPCHost {
		g.ShmSize = &s.ShmSize
	}
	if s.OOMScoreAdj != 0 {
		g.OOMScoreAdj = &s.OOMScoreAdj
	}
	return nil
}

// rlimit: -1 is RLIM_INFINITY.
func rlimit(n int64) uint64 {
	if n < 0 {
		return math.MaxUint64
	}
	return uint64(n)
}

// capabilities are those that a container gets beside Podman's defaults: the spec's, and NET_RAW, which Docker
// gives by default and images count on for ping, iptables and DHCP. No other one belongs here: a user who is not
// root holds those that are added at once, as ambient ones.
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
	g.Privileged, g.CapAdd, g.CapDrop = yes(s.Privileged), s.capabilities(), s.CapDrop
	if s.ReadOnly {
		no := false
		g.ReadOnlyFilesystem, g.ReadWriteTmpfs = &s.ReadOnly, &no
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
			return bad("SecurityOpt", "%q is neither true nor false", line)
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
		return bad("SecurityOpt", "Podman has no %q; there are seccomp, apparmor, label, no-new-privileges, mask, unmask and proc-opts", name)
	}
	return nil
}

// put sets a key of a map that may be nil.
func put(m map[string]string, key, value string) map[string]string {
	if m == nil {
		m = map[string]string{}
	}
	m[key] = value
	return m
}

// logDrivers are Podman's own, and whether Logs can read what they keep.
var logDrivers = map[string]bool{"journald": true, "k8s-file": true, "json-file": true, "none": false, "passthrough": false}

// maxLogSize is the bound of a log file for which nobody has set one: it would fill the card in time. Without a driver
// the machine's own settings hold.
const maxLogSize = 10 << 20

func (s Spec) logging(g *createRequest) error {
	if s.LogDriver == "" && len(s.LogOptions) == 0 {
		return nil
	}
	if _, known := logDrivers[s.LogDriver]; !known && s.LogDriver != "" {
		return bad("LogDriver", "Podman has no %q; there are %s", s.LogDriver, strings.Join(slices.Sorted(maps.Keys(logDrivers)), ", "))
	}
	c := &logConfig{Driver: s.LogDriver}
	if s.LogDriver == "json-file" || s.LogDriver == "k8s-file" {
		c.Size = maxLogSize
	}
	for name, value := range s.LogOptions {
		switch name {
		case "max-size":
			size, ok := sizeOf(value)
			if !ok {
				return bad("LogOptions", "max-size %q is no size such as 10m", value)
			}
			c.Size = size
		case "path":
			c.Path = value
		case "tag":
			if s.LogDriver != "journald" {
				return bad("LogOptions", "only the driver journald takes a tag") // the container would not start
			}
			c.Options = put(c.Options, name, value)
		default:
			c.Options = put(c.Options, name, value)
		}
	}
	g.LogConfiguration = c
	return nil
}

// sizeOf reads a size such as "512", "10k", "10m", "1gb".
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
		g.StopTimeout = wholeSeconds(s.StopTimeout)
	}
	if s.StopSignal == "" {
		return nil
	}
	n, ok := signal(s.StopSignal)
	if !ok {
		return bad("StopSignal", "there is no signal %q", s.StopSignal)
	}
	g.StopSignal = &n
	return nil
}

// wholeSeconds rounds up: less than was asked for would kill too early.
func wholeSeconds(d time.Duration) *uint {
	n := uint(math.Ceil(max(d, 0).Seconds()))
	return &n
}

// The real-time signals as glibc and Podman count them, signal(7).
const (
	rtMin = 34
	rtMax = 64
)

// signal reads "SIGINT", "int", "2", "SIGRTMIN+3", "RTMAX-1".
func signal(text string) (syscall.Signal, bool) {
	if n, err := strconv.Atoi(text); err == nil {
		return syscall.Signal(n), n > 0 && n <= rtMax
	}
	name := "SIG" + strings.TrimPrefix(strings.ToUpper(text), "SIG")
	if n := unix.SignalNum(name); n != 0 {
		return n, true
	}
	for _, base := range []struct {
		name string
		from int
	}{{"SIGRTMIN", rtMin}, {"SIGRTMAX", rtMax}} {
		rest, found := strings.CutPrefix(name, base.name)
		if !found {
			continue
		}
		offset, err := strconv.Atoi(cmp.Or(rest, "0"))
		n := base.from + offset
		return syscall.Signal(n), err == nil && n >= rtMin && n <= rtMax
	}
	return 0, false
}

func (s Spec) network(g *createRequest) (err error) {
	of, shared := strings.CutPrefix(s.NetworkMode, NetworkOf)
	switch {
	case shared && of != "":
		g.NetNS = namespace{NSMode: "container", Value: of}
	case s.NetworkMode == NetworkHost:
		g.NetNS.NSMode = "host"
	case s.NetworkMode == NetworkNone:
		g.NetNS.NSMode = "none"
	case s.NetworkMode == "":
		g.NetNS.NSMode = "bridge"
	default:
		return bad("NetworkMode", "%q is neither host, none nor container:ID", s.NetworkMode)
	}
	if s.NetworkMode != "" && (len(s.Networks) > 0 || len(s.Ports) > 0) {
		return bad("NetworkMode", "with %q there are no networks and no published ports", s.NetworkMode)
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
			return bad("DNS", "%q is no address", server)
		}
		g.DNSServers = append(g.DNSServers, ip)
	}
	g.DNSSearch, g.DNSOptions = s.DNSSearch, s.DNSOptions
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
			return o, bad("Networks", "%s: %q is no address", n.Name, address)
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

// exposed reads "80", "80/udp" and "3000-3005".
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
			return nil, bad("Expose", "%q is no port", line)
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
			g.Mounts = append(g.Mounts, specs.Mount{Type: "bind", Source: m.Source, Destination: m.Target, Options: m.options()})
		case MountTmpfs:
			g.Mounts = append(g.Mounts, specs.Mount{Type: "tmpfs", Source: "tmpfs", Destination: m.Target, Options: m.options()})
		default:
			return bad("Mounts", "%s: %q is neither volume, bind nor tmpfs", m.Target, m.Type)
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
	case MountTmpfs:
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

// devices resolves links itself: Podman separates the parts of a device with colons, and links such as
// those in /dev/v4l/by-path have some in their names.
func (s Spec) devices(g *createRequest) error {
	for _, d := range s.Devices {
		source, target := d.Source, cmp.Or(d.Target, d.Source)
		if found, err := filepath.EvalSymlinks(source); err == nil {
			source = found
		}
		for _, path := range []string{source, target} {
			if !filepath.IsAbs(path) {
				return bad("Devices", "%q is not an absolute path", path)
			}
			if strings.Contains(path, ":") {
				return bad("Devices", "Podman takes no device with a colon in its path: %s; give it another path in the container", path)
			}
		}
		permissions := cmp.Or(d.Permissions, "rwm")
		if strings.Trim(permissions, "rwm") != "" {
			return bad("Devices", "%s: the permissions %q are not out of r, w and m", d.Source, permissions)
		}
		if s.Privileged && source != target {
			// Podman gives a privileged container all devices under their own names, and does not look at Devices.
			g.Mounts = append(g.Mounts, specs.Mount{Type: "bind", Source: source, Destination: target, Options: []string{"rbind"}})
			continue
		}
		g.Devices = append(g.Devices, specs.LinuxDevice{Path: source + ":" + target + ":" + permissions})
	}
	return nil
}
