package workload

import (
	"encoding/json"
	"errors"
	"maps"
	"math"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Limits on an App.
const (
	MaxServices = 100
	MaxReplicas = 1000
	// MaxAppSize limits an App's JSON encoding, in bytes.
	MaxAppSize = 512 << 10
	// maxEntries limits the length of a list, and maxText the bytes in a string.
	maxEntries  = 500
	maxText     = 32 << 10
	maxDuration = 365 * 24 * time.Hour
)

// Validate checks an app received from a client. A valid app can be scheduled and run. The error lists all problems at
// once, each as a *ValidationError.
//
// It does not check rules and signals: see rule.Check.
func (a App) Validate() error {
	var all []error
	f := findings{kind: PartApp, all: &all}
	f.check(topology.ValidateName(a.Name))
	if len(a.Services) == 0 || len(a.Services) > MaxServices {
		f.add("has %d services: must have between 1 and %d", len(a.Services), MaxServices)
	}
	if b, err := json.Marshal(a); err != nil || len(b) > MaxAppSize {
		f.add("too large (%d bytes): the limit is %d", len(b), MaxAppSize)
	}
	if len(all) > 0 {
		return errors.Join(all...)
	}
	seen := map[string]bool{}
	for i, s := range a.Services {
		if seen[s.Name] {
			f.of(PartService, s.Name).check(ErrDefinedTwice)
		}
		if i > 0 && s.Name < a.Services[i-1].Name {
			f.of(PartService, s.Name).add("services must be sorted by name")
		}
		seen[s.Name] = true
		a.service(f.of(PartService, s.Name), s)
	}
	a.cycles(f)
	a.hosts(f)
	for _, p := range a.ProtectionProblems() {
		f.of(PartData, p.Source).at(p.Key).add("%s", p.Message)
	}
	for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
		a.Volumes[name].validate(f.of(PartVolume, name), name)
	}
	for _, name := range slices.Sorted(maps.Keys(a.Networks)) {
		a.Networks[name].validate(f.of(PartNetwork, name), name)
	}
	lean.SortFunc(all, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(all...)
}

func (a App) service(f findings, s Service) {
	f.check(topology.ValidateName(s.Name))
	switch {
	case s.Mode == ModeGlobal && s.Replicas != 0:
		f.at("replicas").add("cannot be set for a global service")
	case s.Mode != ModeGlobal && s.Mode != ModeReplicated:
		f.at("mode").add("invalid value %.32q: must be replicated or global", s.Mode)
	case s.Replicas < 0 || s.Replicas > MaxReplicas:
		f.at("replicas").add("invalid value %d: must be between 0 and %d", s.Replicas, MaxReplicas)
	}
	s.Placement.validate(f.at("placement"))
	if s.Placement.DevicesAlone && len(s.Spec.Devices) == 0 {
		f.at("placement").add("exclusive device access requires at least one device")
	}
	s.Update.validate(f.at("update"), FailureRollback, FailurePause, FailureContinue)
	s.Rollback.validate(f.at("rollback"), FailurePause, FailureContinue)
	if s.Exclusive && (s.Update.Order == OrderStartFirst || s.Rollback.Order == OrderStartFirst) {
		f.at("update").add("an exclusive service cannot use start-first, which runs two instances at once")
	}
	duration(f, "move_after", s.MoveAfter)
	s.Web.validate(f.at("host"))
	f.at("logs").check(s.Logs.Validate())
	if s.Metrics != nil {
		f.at("metrics").check(s.Metrics.Validate())
	}
	if s.Priority != PriorityNormal && s.Priority.Rank() == 0 {
		f.at("priority").add("invalid value %.32q: must be low, normal or high", s.Priority)
	}
	for _, name := range s.Placement.Beside {
		if a.Service(name) == nil {
			f.at("placement").add("%w service %.70q", ErrUndefined, name)
		}
	}
	waits := map[string]bool{}
	for _, d := range s.DependsOn {
		switch {
		case d.Service == s.Name:
			f.at("depends_on").add("a service cannot depend on itself")
		case waits[d.Service]:
			f.at("depends_on").add("%s is listed twice", d.Service)
		case a.Service(d.Service) == nil:
			f.at("depends_on").add("%w service %.70q", ErrUndefined, d.Service)
		}
		waits[d.Service] = true
		if d.Condition != ConditionStarted && d.Condition != ConditionHealthy && d.Condition != ConditionCompleted {
			f.at("depends_on").add("%s: unknown condition %.40q", d.Service, d.Condition)
		}
	}
	s.Spec.validate(f)
	a.references(f, s.Spec)
	a.sharedNetwork(f, s)
}

// references checks that the volumes and networks that a service uses are defined.
func (a App) references(f findings, s ContainerSpec) {
	for _, m := range s.Mounts {
		if _, ok := a.Volumes[m.Source]; m.Type == MountVolume && m.Source != "" && !ok {
			f.at("mounts").add("%w volume %.70q", ErrUndefined, m.Source)
		}
	}
	for _, n := range s.Networks {
		if _, ok := a.Networks[n.Name]; !ok {
			f.at("networks").add("%w network %.70q", ErrUndefined, n.Name)
		}
	}
}

// sharedNetwork validates network_mode: service:NAME.
func (a App) sharedNetwork(f findings, s Service) {
	name := s.Spec.SharesNetwork()
	if name == "" {
		return
	}
	lender := a.Service(name)
	switch {
	case lender == nil || name == s.Name:
		f.at("network_mode").add("%w service %.70q: must be another service in the app", ErrUndefined, name)
	case lender.Spec.NetworkMode != "":
		f.at("network_mode").add("%s has no network of its own to share", name)
	case s.Mode != lender.Mode || s.Mode == ModeReplicated && (s.Replicas > 1 || lender.Replicas > 1):
		f.at("network_mode").add("this service and %s must both have at most one replica, or both be global", name)
	}
}

// cycles reports dependency cycles.
func (a App) cycles(f findings) {
	waits := map[string][]string{}
	for _, s := range a.Services {
		for _, d := range s.DependsOn {
			if d.Service != s.Name {
				waits[s.Name] = append(waits[s.Name], d.Service)
			}
		}
	}
	done := map[string]bool{}
	var chain []string
	var visit func(name string)
	visit = func(name string) {
		if i := slices.Index(chain, name); i >= 0 {
			cycle := append(slices.Clone(chain[i:]), name)
			f.of(PartService, name).at("depends_on").add("dependency cycle detected: %s", strings.Join(cycle, " → "))
			return
		}
		if done[name] {
			return
		}
		chain = append(chain, name)
		for _, next := range waits[name] {
			visit(next)
		}
		chain = chain[:len(chain)-1]
		done[name] = true
	}
	for _, s := range a.Services {
		visit(s.Name)
	}
}

func (p Placement) validate(f findings) {
	entries(f, "constraints", len(p.Constraints))
	for _, c := range p.Constraints {
		text(f, "constraints", c.Value)
		label, isLabel := strings.CutPrefix(c.Key, "node.labels.")
		switch {
		case isLabel:
			f.at("constraints").check(topology.ValidateLabel(label, ""))
		case c.Key == "node.role" && !topology.Role(c.Value).Valid():
			f.at("constraints").add("invalid role %.32q: must be master or sub", c.Value)
		case !slices.Contains([]string{
			"node.id", "node.hostname", "node.role", "node.platform.os", "node.platform.arch", SiteConstraint,
		}, c.Key):
			f.at("constraints").add("unknown node attribute %.70q", c.Key)
		}
	}
	entries(f, "spread", len(p.Spread))
	for _, label := range p.Spread {
		f.at("spread").check(topology.ValidateLabel(label, ""))
	}
	number(f, "max_per_node", p.MaxPerNode, 0, MaxReplicas)
	if p.Node != "" {
		f.at("node").check(topology.ValidateName(p.Node))
	}
}

func (u Update) validate(f findings, actions ...FailureAction) {
	number(f, "parallelism", u.Parallelism, 0, MaxReplicas)
	duration(f, "delay", u.Delay)
	duration(f, "monitor", u.Monitor)
	if !(u.MaxFailureRatio >= 0 && u.MaxFailureRatio <= 1) {
		f.at("max_failure_ratio").add("invalid value %g: must be between 0 and 1", u.MaxFailureRatio)
	}
	if !slices.Contains(actions, u.FailureAction) {
		f.at("failure_action").add("invalid value %.32q: must be one of %v", u.FailureAction, actions)
	}
	if u.Order != OrderAuto && u.Order != OrderStartFirst && u.Order != OrderStopFirst {
		f.at("order").add("invalid value %.32q: must be start-first or stop-first", u.Order)
	}
}

func (v Volume) validate(f findings, key string) {
	resource(f, key, v.Name)
	pairs(f, "driver_opts", v.DriverOpts)
	pairs(f, "labels", v.Labels)
	text(f, "driver", v.Driver)
}

func (n Network) validate(f findings, key string) {
	resource(f, key, n.Name)
	pairs(f, "driver_opts", n.DriverOpts)
	pairs(f, "labels", n.Labels)
	text(f, "driver", n.Driver)
	entries(f, "subnets", len(n.Subnets))
	for _, s := range n.Subnets {
		if _, err := netip.ParsePrefix(s); err != nil {
			f.at("subnets").add("invalid subnet %.50q: use CIDR notation, such as 10.1.0.0/24", s)
		}
	}
	entries(f, "gateways", len(n.Gateways))
	for _, g := range n.Gateways {
		if !slices.ContainsFunc(n.Subnets, func(s string) bool { return Within(g, s) }) {
			f.at("gateways").add("%.50q is not an address in any of the subnets", g)
		}
	}
}

// Within reports whether the address is in the subnet.
func Within(address, subnet string) bool {
	a, err := netip.ParseAddr(address)
	s, wrong := netip.ParsePrefix(subnet)
	return err == nil && wrong == nil && s.Contains(a)
}

// resource validates the names of a volume or network: its key in the file and its name on the node.
func resource(f findings, key, name string) {
	const rule = "must be 1 to %d letters, digits, '.', '_' or '-', starting with a letter or digit"
	if !resourceName(key) {
		f.add("invalid name %.70q: "+rule, key, maxResource)
	}
	if name != "" && !resourceName(name) {
		f.at("name").add("invalid value %.70q: "+rule, name, maxResource)
	}
}

func number(f findings, field string, n, least, most int) {
	if n < least || n > most {
		f.at(field).add("invalid value %d: must be between %d and %d", n, least, most)
	}
}

func duration(f findings, field string, d topology.Duration) {
	if d < 0 || time.Duration(d) > maxDuration {
		f.at(field).add("invalid duration %v: must be between 0 and %v", time.Duration(d), maxDuration)
	}
}

func entries(f findings, field string, n int) {
	if n > maxEntries {
		f.at(field).add("too many entries (%d): the limit is %d", n, maxEntries)
	}
}

// text limits the length of a string and rejects NUL bytes, which system calls do not accept.
func text(f findings, field, s string) {
	if len(s) > maxText {
		f.at(field).add("too long (%d bytes): the limit is %d", len(s), maxText)
	}
	if strings.ContainsRune(s, 0) {
		f.at(field).add("must not contain a NUL byte")
	}
}

func pairs(f findings, field string, m map[string]string) {
	entries(f, field, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if k == "" {
			f.at(field).add("names must not be empty")
		}
		text(f, field, k)
		text(f, field, m[k])
	}
}

func list(f findings, field string, all []string) {
	entries(f, field, len(all))
	for _, s := range all {
		if s == "" {
			f.at(field).add("entries must not be empty")
		}
		text(f, field, s)
	}
}

const (
	// maxResource limits the name length of a volume, network, secret or config.
	maxResource = 128
	// maxNumber fits a 32-bit int. A 32-bit node would reject a plan with a larger value.
	maxNumber = math.MaxInt32
)

var (
	resourcePattern = lean.Regexp(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)
	platformPattern = lean.Regexp(`^[a-z0-9]+/[a-z0-9_]+(/[a-z0-9]+)?$`)
	hostPattern     = lean.Regexp(`^[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9_])?$`)
	signalPattern   = lean.Regexp(`^[A-Za-z0-9+-]{1,16}$`)
	cdiPattern      = lean.Regexp(`^[A-Za-z][\w.-]{0,127}/[A-Za-z][\w.-]{0,63}=[A-Za-z0-9][\w.:-]{0,127}$`)
	capPattern      = lean.Regexp(`^[A-Za-z_]{1,64}$`)
)

func resourceName(s string) bool { return len(s) <= maxResource && resourcePattern.MatchString(s) }

// absolute reports whether s is a clean absolute path.
func absolute(s string) bool { return strings.HasPrefix(s, "/") && path.Clean(s) == s && len(s) < 4096 }

func (s ContainerSpec) validate(f findings) {
	s.process(f)
	s.network(f)
	s.Only(0).files(f)
	s.kernel(f)
	s.probes(f.at("probes"))
	s.Only(0).secretEnv(f.at("secret_env"))
	s.validateHooks(f)
	if h := s.Health; h != nil {
		h.validate(f.at("health"))
	}
	s.Restart.validate(f.at("restart"))
	if s.Logging != nil {
		text(f, "logging", s.Logging.Driver)
		pairs(f, "logging", s.Logging.Options)
	}
	s.Limits.validate(f.at("limits"))
	s.Reservations.validate(f.at("reservations"))
	if s.Limits.CPU > 0 && s.Reservations.CPU > s.Limits.CPU {
		f.at("reservations").add("the CPU reservation (%g) exceeds the limit (%g)", s.Reservations.CPU, s.Limits.CPU)
	}
	if s.Limits.Memory > 0 && s.Reservations.Memory > s.Limits.Memory {
		f.at("reservations").add("the memory reservation (%d bytes) exceeds the limit (%d bytes)",
			s.Reservations.Memory, s.Limits.Memory)
	}
	duration(f, "stop_grace", s.StopGrace)
	duration(f, "stop_after", s.StopAfter)
	if s.StopSignal != "" && !signalPattern.MatchString(s.StopSignal) {
		f.at("stop_signal").add("invalid signal %.32q", s.StopSignal)
	}
	number(f, "turn", s.Turn, 0, maxNumber)
}

// process validates the image and the process settings.
func (s ContainerSpec) process(f findings) {
	if s.Image == "" || len(s.Image) > 512 || strings.ContainsAny(s.Image, " \t\n\x00") {
		f.at("image").add("invalid image name %.80q", s.Image)
	}
	if !slices.Contains([]PullPolicy{"", PullMissing, PullAlways, PullNever}, s.PullPolicy) {
		f.at("pull_policy").add("invalid value %.32q: must be always, missing or never", s.PullPolicy)
	}
	if s.Platform != "" && !platformPattern.MatchString(s.Platform) {
		f.at("platform").add("invalid value %.64q: must be OS/ARCHITECTURE[/VARIANT]", s.Platform)
	}
	for field, all := range map[string][]string{"command": s.Command, "entrypoint": s.Entrypoint} {
		entries(f, field, len(all))
		for _, arg := range all {
			text(f, field, arg)
		}
	}
	pairs(f, "environment", s.Env)
	for _, k := range slices.Sorted(maps.Keys(s.Env)) {
		if strings.Contains(k, "=") {
			f.at("environment").add("invalid name %.70q: must not contain '='", k)
		}
	}
	pairs(f, "labels", s.Labels)
	for _, k := range slices.Sorted(maps.Keys(s.Labels)) {
		if strings.HasPrefix(k, "io.piccolo.") {
			f.at("labels").add("%.70q is reserved for piccolo", k)
		}
	}
	pairs(f, "annotations", s.Annotations)
	for field, value := range map[string]string{"hostname": s.sampleHostname(), "domainname": s.Domainname} {
		if value != "" && (len(value) > topology.MaxNameLength || !hostPattern.MatchString(value)) {
			f.at(field).add("invalid hostname %.70q", value)
		}
	}
	text(f, "user", s.User)
	list(f, "group_add", s.GroupAdd)
	if s.WorkingDir != "" && !strings.HasPrefix(s.WorkingDir, "/") {
		f.at("working_dir").add("%.80q is not an absolute path", s.WorkingDir)
	}
	text(f, "working_dir", s.WorkingDir)
}

// network validates ports, networks and DNS settings.
func (s ContainerSpec) network(f findings) {
	entries(f, "ports", len(s.Ports))
	taken := map[PublishedPort]bool{}
	for _, p := range s.Ports {
		if p.HostPort < 0 || p.HostPort > 65535 || p.ContainerPort < 1 || p.ContainerPort > 65535 {
			f.at("ports").add("invalid mapping %d:%d: ports must be between 1 and 65535", p.HostPort, p.ContainerPort)
		}
		if p.Protocol != "tcp" && p.Protocol != "udp" && p.Protocol != "sctp" {
			f.at("ports").add("invalid protocol %.32q: must be tcp, udp or sctp", p.Protocol)
		}
		if p.HostIP != "" && net.ParseIP(p.HostIP) == nil {
			f.at("ports").add("invalid IP address %.50q", p.HostIP)
		}
		key := PublishedPort{HostIP: p.HostIP, HostPort: p.HostPort, Protocol: p.Protocol}
		if p.HostPort != 0 && taken[key] {
			f.at("ports").add("%d/%s is published twice", p.HostPort, p.Protocol)
		}
		taken[key] = true
	}
	entries(f, "expose", len(s.Expose))
	for _, e := range s.Expose {
		if !exposed(e) {
			f.at("expose").add("invalid value %.32q: must be PORT[-PORT][/PROTOCOL]", e)
		}
	}
	if s.NetworkMode != "" && s.NetworkMode != "host" && s.NetworkMode != "none" && s.SharesNetwork() == "" {
		f.at("network_mode").add("invalid value %.80q: must be host, none or service:NAME", s.NetworkMode)
	}
	networkSettings := len(s.Ports) + len(s.ExtraHosts) + len(s.DNS) + len(s.DNSSearch) + len(s.DNSOptions)
	if shared := s.SharesNetwork(); shared != "" && networkSettings > 0 {
		f.at("network_mode").add("ports, extra_hosts and dns must be set on %.70s, which owns the network", shared)
	}
	if s.NetworkMode != "" && len(s.Networks) > 0 {
		f.at("networks").add("cannot be combined with network_mode %s", s.NetworkMode)
	}
	entries(f, "networks", len(s.Networks))
	joined := map[string]bool{}
	for _, n := range s.Networks {
		if joined[n.Name] {
			f.at("networks").add("%.70q is listed twice", n.Name)
		}
		joined[n.Name] = true
		n.validate(f.at("networks"))
	}
	list(f, "extra_hosts", s.ExtraHosts)
	for _, line := range s.ExtraHosts {
		name, address, _ := strings.Cut(line, ":")
		if name == "" || address != "host-gateway" && net.ParseIP(address) == nil {
			f.at("extra_hosts").add("invalid value %.80q: must be NAME:ADDRESS", line)
		}
	}
	list(f, "dns", s.DNS)
	for _, a := range s.DNS {
		if net.ParseIP(a) == nil {
			f.at("dns").add("invalid IP address %.50q", a)
		}
	}
	f.at("egress").check(s.validEgress())
	list(f, "dns_search", s.DNSSearch)
	list(f, "dns_options", s.DNSOptions)
}

func (n NetworkUse) validate(f findings) {
	list(f, "aliases", n.Aliases)
	for _, a := range []string{n.IPv4Address, n.IPv6Address} {
		if a != "" && net.ParseIP(a) == nil {
			f.add("invalid IP address %.50q", a)
		}
	}
	if n.MACAddress != "" {
		if _, err := net.ParseMAC(n.MACAddress); err != nil {
			f.add("invalid MAC address %.50q", n.MACAddress)
		}
	}
}

// exposed reports whether s has the form PORT[-PORT][/PROTOCOL].
func exposed(s string) bool {
	ports, protocol, ok := strings.Cut(s, "/")
	if ok && protocol != "tcp" && protocol != "udp" && protocol != "sctp" {
		return false
	}
	low, high, ranged := strings.Cut(ports, "-")
	if !ranged {
		high = low
	}
	a, errLow := strconv.ParseUint(low, 10, 16)
	b, errHigh := strconv.ParseUint(high, 10, 16)
	return errLow == nil && errHigh == nil && a > 0 && a <= b
}

// files validates mounts, devices, secrets and configs. Mount targets must be unique.
func (s ContainerSpec) files(f findings) {
	taken := map[string]bool{}
	target := func(field, t string) {
		if !absolute(t) || t == "/" {
			f.at(field).add("target %.80q is not an absolute path", t)
		} else if taken[t] {
			f.at(field).add("%.80q is mounted twice", t)
		}
		taken[t] = true
	}
	entries(f, "mounts", len(s.Mounts))
	for _, m := range s.Mounts {
		target("mounts", m.Target)
		m.validate(f.at("mounts"))
	}
	entries(f, "devices", len(s.Devices))
	for _, d := range s.Devices {
		if !absolute(d.Source) || !strings.HasPrefix(d.Source, "/dev/") || !absolute(d.Target) {
			f.at("devices").add(
				"invalid mapping %.80q:%.80q: the source must be under /dev and the target must be absolute",
				d.Source, d.Target)
		}
		if d.Permissions == "" || strings.Trim(d.Permissions, "rwm") != "" || len(d.Permissions) > 3 {
			f.at("devices").add("invalid permissions %.32q: must be a combination of r, w and m", d.Permissions)
		}
	}
	entries(f, "devices", len(s.CDI))
	for _, name := range s.CDI {
		if !cdiPattern.MatchString(name) {
			f.at("devices").add("invalid CDI name %.80q: must be VENDOR/CLASS=NAME, such as nvidia.com/gpu=all", name)
		}
	}
	for field, all := range map[string][]SecretUse{"secrets": s.Secrets, "configs": s.Configs} {
		entries(f, field, len(all))
		for _, use := range all {
			use.validateArchive(f, field)
			if use.Mounted() {
				target(field, use.Target)
			} else if field == "configs" {
				f.at("configs").add("%.70s: only a secret can be a variable", use.Name)
			}
			if !resourceName(use.Name) {
				f.at(field).add("invalid name %.70q: must be 1 to %d letters, digits, '.', '_' or '-', "+
					"starting with a letter or digit", use.Name, maxResource)
			}
			validUID := use.UID >= 0 && use.UID <= maxNumber
			validGID := use.GID >= 0 && use.GID <= maxNumber
			if !validUID || !validGID || use.Mode > 0o7777 {
				f.at(field).add("%.70s: uid, gid or mode is out of range", use.Name)
			}
			text(f, field, use.Version)
		}
	}
}

// TmpfsOptions returns the valid values of Mount.Options.
func TmpfsOptions() []string { return []string{"noexec", "exec", "nosuid", "suid", "nodev", "dev"} }

func (m Mount) validate(f findings) {
	switch {
	case m.Type == MountBind && !absolute(m.Source):
		f.add("source %.80q is not an absolute path", m.Source)
	case m.Type == MountVolume && m.Source != "" && !resourceName(m.Source):
		f.add("invalid volume name %.80q", m.Source)
	case m.Type == MountTmpfs && m.Source != "":
		f.add("a tmpfs mount must not have a source")
	case m.Type != MountBind && m.Type != MountVolume && m.Type != MountTmpfs:
		f.add("invalid type %.32q: must be volume, bind or tmpfs", m.Type)
	}
	if m.Size < 0 || m.Mode > 0o7777 {
		f.add("%.80s: size or mode is out of range", m.Target)
	}
	if !slices.Contains([]string{"", "private", "rprivate", "shared", "rshared", "slave", "rslave"}, m.Propagation) {
		f.add("%.80s: unknown propagation %.32q", m.Target, m.Propagation)
	}
	if m.SELinux != "" && m.SELinux != "z" && m.SELinux != "Z" {
		f.add("%.80s: selinux must be z or Z", m.Target)
	}
	if m.Subpath != "" && (strings.HasPrefix(m.Subpath, "/") || slices.Contains(strings.Split(m.Subpath, "/"), "..")) {
		f.add("%.80s: subpath %.80q is outside the volume", m.Target, m.Subpath)
	}
	if m.Delivery != "" && (!ValidDelivery(m.Delivery) || m.Type != MountBind || !PathWithin(m.Source, AppsDir)) {
		f.add("%.80s: invalid delivery %.40q", m.Target, m.Delivery)
	}
	text(f, "subpath", m.Subpath)
	m.validateSharing(f)
	for _, option := range m.Options {
		if m.Type != MountTmpfs || !slices.Contains(TmpfsOptions(), option) {
			f.add("%.80s: invalid tmpfs option %.40q", m.Target, option)
		}
	}
}

// kernel validates capabilities, namespaces and kernel limits.
func (s ContainerSpec) kernel(f findings) {
	for field, all := range map[string][]string{"cap_add": s.CapAdd, "cap_drop": s.CapDrop} {
		entries(f, field, len(all))
		for _, c := range all {
			if !capPattern.MatchString(c) {
				f.at(field).add("invalid capability %.64q", c)
			}
		}
	}
	list(f, "security_opt", s.SecurityOpt)
	for field, mode := range map[string]string{"pid_mode": s.PIDMode, "ipc_mode": s.IPCMode} {
		if mode != "" && mode != "host" {
			f.at(field).add("invalid value %.32q: only host is supported", mode)
		}
	}
	pairs(f, "sysctls", s.Sysctls)
	entries(f, "ulimits", len(s.Ulimits))
	for _, name := range slices.Sorted(maps.Keys(s.Ulimits)) {
		u := s.Ulimits[name]
		const unlimited = -1
		softAboveHard := u.Hard != unlimited && (u.Soft == unlimited || u.Soft > u.Hard)
		if name == "" || u.Soft < unlimited || u.Hard < unlimited || softAboveHard {
			f.at("ulimits").add("%.32s: invalid limits (soft %d, hard %d)", name, u.Soft, u.Hard)
		}
	}
	if s.ShmSize < 0 {
		f.at("shm_size").add("must not be negative")
	}
	number(f, "oom_score_adj", s.OOMScoreAdj, -1000, 1000)
	if _, err := strconv.ParseUint(s.Umask, 8, 9); s.Umask != "" && (err != nil || len(s.Umask) != 4) {
		f.at("umask").add("must be between 0000 and 0777")
	}
}

func (a Amount) validate(f findings) {
	if !(a.CPU >= 0 && a.CPU <= 4096) {
		f.at("cpu").add("invalid value %g: must be between 0 and 4096", a.CPU)
	}
	if a.Memory < 0 {
		f.at("memory").add("must not be negative")
	}
	if a.PIDs < -1 {
		f.at("pids").add("invalid value %d: must be a number of processes, or -1 for no limit", a.PIDs)
	}
}

func (h HealthCheck) validate(f findings) {
	entries(f, "test", len(h.Test))
	for _, arg := range h.Test {
		text(f, "test", arg)
	}
	switch {
	case len(h.Test) == 0:
	case h.Test[0] == "NONE" && len(h.Test) == 1:
	case (h.Test[0] == "CMD" || h.Test[0] == "CMD-SHELL") && len(h.Test) > 1:
	default:
		f.at("test").add("must be CMD or CMD-SHELL followed by a command, or NONE")
	}
	duration(f, "interval", h.Interval)
	duration(f, "timeout", h.Timeout)
	duration(f, "start_period", h.StartPeriod)
	duration(f, "start_interval", h.StartInterval)
	number(f, "retries", h.Retries, 0, 1000)
}

func (r Restart) validate(f findings) {
	if !slices.Contains([]RestartPolicy{RestartAlways, RestartOnFailure, RestartNo, RestartUnlessStopped}, r.Policy) {
		f.add("unknown policy %.32q", r.Policy)
	}
	number(f, "max_attempts", r.MaxAttempts, 0, maxNumber)
	duration(f, "delay", r.Delay)
	duration(f, "window", r.Window)
}
