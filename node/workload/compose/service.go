package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// defaultGrace is Compose's time between the stop signal and SIGKILL.
const defaultGrace = 10 * time.Second

// service is one that is being converted.
type service struct {
	*project
	written string
	in      types.ServiceConfig
	out     workload.Service
}

func (s *service) fail(message, hint string, path ...string) {
	s.project.fail(message, hint, append([]string{"services", s.written}, path...)...)
}

func (s *service) warnAt(message, hint string, path ...string) {
	s.project.warnAt(message, hint, append([]string{"services", s.written}, path...)...)
}

func (s *service) convert() {
	in, spec := s.in, &s.out.Spec
	*spec = workload.ContainerSpec{
		Image: in.Image, Platform: in.Platform, Command: in.Command, Entrypoint: in.Entrypoint, Env: map[string]string{},
		Labels: in.Labels, Annotations: in.Annotations, Hostname: in.Hostname, Domainname: in.DomainName,
		User: in.User, GroupAdd: in.GroupAdd, WorkingDir: in.WorkingDir, TTY: in.Tty, StdinOpen: in.StdinOpen,
		Init: in.Init != nil && *in.Init, Expose: in.Expose, DNS: in.DNS, DNSSearch: in.DNSSearch, DNSOptions: in.DNSOpts,
		Privileged: in.Privileged, CapAdd: in.CapAdd, CapDrop: in.CapDrop, SecurityOpt: in.SecurityOpt,
		ReadOnly: in.ReadOnly, Sysctls: in.Sysctls, Ulimits: map[string]workload.Ulimit{}, ShmSize: int64(in.ShmSize), OOMScoreAdj: int(in.OomScoreAdj),
		StopSignal: in.StopSignal, StopGrace: topology.Duration(defaultGrace),
	}
	if in.Deploy != nil && len(in.Deploy.Labels) > 0 { // a proxy such as Traefik looks for them at the containers
		spec.Labels = maps.Clone(in.Deploy.Labels)
		maps.Copy(spec.Labels, in.Labels)
	}
	if in.StopGracePeriod != nil {
		spec.StopGrace = topology.Duration(*in.StopGracePeriod)
	}
	s.image()
	s.process()
	s.environment()
	s.templates()
	s.namespaces()
	s.ulimits()
	s.known()
	s.logging()
	s.health()
	s.networking()
	s.mounts()
	s.devices()
	s.secrets()
	s.deploy()
	s.dependencies()
	s.extension()
	s.binds()
}

// misspelt reports whether the service has a key that Compose does not know: the
// image's, perhaps.
func (s *service) misspelt() bool {
	return slices.ContainsFunc(s.errors, func(f Finding) bool { return f.Service == s.written && f.Message == noSuchKey })
}

// process is the command: an empty one is not the same as none.
func (s *service) process() {
	noEntrypoint := s.in.Entrypoint != nil && len(s.in.Entrypoint) == 0
	switch {
	case noEntrypoint && len(s.in.Command) == 0:
		s.fail("the image's entrypoint cannot be taken away", "name the program here", "entrypoint")
	case s.in.Command != nil && len(s.in.Command) == 0 && len(s.in.Entrypoint) == 0:
		s.warnAt("is empty, so the image's command is used", "to run without it, name the program with entrypoint", "command")
	}
	for key, args := range map[string][]string{"command": s.in.Command, "entrypoint": s.in.Entrypoint} {
		if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, nonBreaking) }) {
			s.warnAt("has a non-breaking space, as web pages have them, which separates no words", "type an ordinary one", key)
		}
	}
	if len(s.in.Command) == 0 {
		s.out.Spec.Command = nil
	}
	if len(s.in.Entrypoint) == 0 {
		s.out.Spec.Entrypoint = nil
	}
	if noEntrypoint { // an entrypoint without a command replaces both of the image's
		s.out.Spec.Entrypoint, s.out.Spec.Command = s.out.Spec.Command, nil
	}
}

// templates has nodes fill in Swarm's placeholders, and warns of those that they do not know.
func (s *service) templates() {
	check := func(text string, path ...string) {
		known, unknown := workload.Placeholders(text)
		s.out.Spec.Templates = s.out.Spec.Templates || len(known) > 0
		if len(unknown) > 0 {
			s.warnAt(unknown[0]+" is not filled in", "the placeholders are .Node.ID, .Node.Hostname, .Service.Name, .Task.ID, .Task.Name and .Task.Slot", path...)
		}
	}
	check(s.out.Spec.Hostname, "hostname")
	for _, name := range slices.Sorted(maps.Keys(s.out.Spec.Env)) {
		check(s.out.Spec.Env[name], "environment", name)
	}
	for _, v := range s.in.Volumes {
		if known, unknown := workload.Placeholders(v.Source + v.Target); len(known)+len(unknown) > 0 {
			s.warnAt("a template in a mount is not filled in", "only environment and hostname take templates", "volumes")
		}
	}
}

// environment has the variables that have a value.
func (s *service) environment() {
	for _, file := range s.in.EnvFiles {
		if err := s.checkLineEnds(file.Path); err != nil {
			s.fail(err.Error(), "", "env_file")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.in.Environment)) {
		value := s.in.Environment[name]
		if value == nil {
			s.warnAt(fmt.Sprintf("%s has no value here and is left out", name), "", "environment", name)
			continue
		}
		if !utf8.ValidString(*value) {
			s.fail(fmt.Sprintf("%s has a letter that is not in UTF-8", name), "save the file that it comes from as text in UTF-8", "environment", name)
			continue
		}
		s.out.Spec.Env[name] = *value
	}
}

// namespaces are the container's own or the node's.
func (s *service) namespaces() {
	switch s.in.Pid {
	case "":
	case "host":
		s.out.Spec.PIDMode = "host"
	default:
		s.fail(fmt.Sprintf("%q is not supported", s.in.Pid), "only host is", "pid")
	}
	switch s.in.Ipc {
	case "", "private", "shareable":
	case "host":
		s.out.Spec.IPCMode = "host"
	default:
		s.fail(fmt.Sprintf("%q is not supported", s.in.Ipc), "only host is", "ipc")
	}
}

func (s *service) ulimits() {
	for name, u := range s.in.Ulimits {
		if u == nil {
			continue
		}
		soft, hard := int64(u.Soft), int64(u.Hard)
		if u.Single != 0 {
			soft, hard = int64(u.Single), int64(u.Single)
		}
		s.out.Spec.Ulimits[name] = workload.Ulimit{Soft: soft, Hard: hard}
	}
}

// logging is with the drivers and options that Podman has.
func (s *service) logging() {
	const unboundedLog, boundLog = "a log file without a bound would fill the card: it holds 10 MB", "for another size write max-size under options, such as 100m"
	if s.in.Logging == nil {
		return
	}
	out := &workload.Logging{Driver: s.in.Logging.Driver}
	switch out.Driver {
	case "", "json-file", "k8s-file", "journald", "none", "passthrough":
	case "local":
		out.Driver = ""
		s.warnAt("local is Docker's: Podman's own driver is used", "", "logging", "driver")
	default:
		s.warnAt(fmt.Sprintf("Podman has no driver %s: its own is used", out.Driver), "a collector finds the logs in the journal with driver: journald", "logging", "driver")
		return // its options mean nothing to another one
	}
	options := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(s.in.Logging.Options)) {
		value := s.in.Logging.Options[name]
		switch {
		case name == "tag" && out.Driver != "journald":
			s.warnAt("only Podman's driver journald has one: it is left out", "", "logging", "options", name)
		case name == "max-size" && value == "-1": // Docker's word for no bound
			if !strings.HasSuffix(out.Driver, "-file") {
				continue
			}
			s.warnAt(unboundedLog, boundLog, "logging", "options", name)
		case name == "max-size" && !isSize(value):
			s.fail(fmt.Sprintf("%q is not a size", value), "write it as 10m", "logging", "options", name)
		case name == "max-size", name == "tag":
			options[name] = value
		default:
			s.warnAt("Podman has no such option: it is left out", "", "logging", "options", name)
		}
	}
	if _, bounded := s.in.Logging.Options["max-size"]; !bounded && strings.HasSuffix(out.Driver, "-file") {
		s.warnAt(unboundedLog, boundLog, "logging", "driver")
	}
	if len(options) > 0 {
		out.Options = options
	}
	if out.Driver != "" || out.Options != nil {
		s.out.Spec.Logging = out
	}
}

func isSize(text string) bool {
	n, err := units.RAMInBytes(text)
	return err == nil && n > 0
}

// health is the file's check with Compose's defaults, or what changes of the
// image's.
func (s *service) health() {
	in := s.in.HealthCheck
	if in == nil {
		return
	}
	if in.Disable || len(in.Test) > 0 && in.Test[0] == "NONE" {
		s.out.Spec.Health = &workload.HealthCheck{Test: []string{"NONE"}}
		return
	}
	out := &workload.HealthCheck{Test: in.Test, StartPeriod: length(in.StartPeriod)}
	if len(in.Test) > 0 {
		if in.Test[0] != "CMD" && in.Test[0] != "CMD-SHELL" || len(in.Test) < 2 {
			s.fail("it is CMD or CMD-SHELL and a command, or NONE", "", "healthcheck", "test")
			return
		}
		out.Interval, out.Timeout = topology.Duration(30*time.Second), topology.Duration(30*time.Second)
		out.StartInterval, out.Retries = topology.Duration(5*time.Second), 3
	}
	for _, d := range []struct {
		in  *types.Duration
		out *topology.Duration
	}{{in.Interval, &out.Interval}, {in.Timeout, &out.Timeout}, {in.StartInterval, &out.StartInterval}} {
		if length(d.in) != 0 {
			*d.out = length(d.in)
		}
	}
	if in.Retries != nil && *in.Retries > 0 {
		out.Retries = int(min(*in.Retries, 1<<30))
	}
	s.out.Spec.Health = out
}

func length(d *types.Duration) topology.Duration {
	if d == nil {
		return 0
	}
	return topology.Duration(*d)
}

// dependencies are by name.
func (s *service) dependencies() {
	for _, written := range slices.Sorted(maps.Keys(s.in.DependsOn)) {
		d := s.in.DependsOn[written]
		name, ok := s.names[written]
		if !ok {
			off, disabled := s.compose.DisabledServices[written]
			switch {
			case disabled && !d.Required:
			case disabled:
				s.fail(fmt.Sprintf("%s is not enabled", written), "use --profile "+strings.Join(off.Profiles, " or "), "depends_on", written)
			default:
				s.fail(fmt.Sprintf("there is no service %s", written), "", "depends_on", written)
			}
			continue
		}
		if _, _, own := s.sources.at("services", s.written, "depends_on", written, "restart"); d.Restart && own {
			s.warnAt("is not done: what depends on a service stays when that is restarted", "", "depends_on", written, "restart")
		}
		out := workload.Dependency{Service: name, Condition: workload.Condition(d.Condition), Optional: !d.Required}
		if out.Condition == "" {
			out.Condition = workload.ConditionStarted
		}
		s.out.DependsOn = append(s.out.DependsOn, out)
	}
	slices.SortFunc(s.out.DependsOn, func(a, b workload.Dependency) int { return strings.Compare(a.Service, b.Service) })
}

// secrets are mounted as files, configs as well.
func (s *service) secrets() {
	for _, use := range s.in.Secrets {
		o, defined := s.compose.Secrets[use.Source]
		if out, ok := s.file(workload.KindSecret, types.FileReferenceConfig(use), types.FileObjectConfig(o), defined, "/run/secrets/"); ok {
			s.out.Spec.Secrets = append(s.out.Spec.Secrets, out)
		}
	}
	for _, use := range s.in.Configs {
		o, defined := s.compose.Configs[use.Source]
		if out, ok := s.file(workload.KindConfig, types.FileReferenceConfig(use), types.FileObjectConfig(o), defined, "/"); ok {
			s.out.Spec.Configs = append(s.out.Spec.Configs, out)
		}
	}
}

func (s *service) file(kind workload.FileKind, use types.FileReferenceConfig, o types.FileObjectConfig, defined bool, below string) (workload.SecretUse, bool) {
	section := string(kind) + "s"
	if !defined {
		s.fail(fmt.Sprintf("the %s %s is not defined", kind, use.Source), "define it below "+section+"; one that the cluster has is external: true", section, "~"+use.Source)
		return workload.SecretUse{}, false
	}
	name, ok := s.object(kind, use.Source, o)
	out := workload.SecretUse{Name: name, Target: use.Target, Mode: 0o444}
	switch {
	case out.Target == "":
		out.Target = below + use.Source
	case !strings.HasPrefix(out.Target, "/"):
		out.Target = below + out.Target
	}
	if use.Mode != nil {
		out.Mode = uint32(*use.Mode)
	}
	for _, id := range []struct {
		text string
		to   *int
		key  string
	}{{use.UID, &out.UID, "uid"}, {use.GID, &out.GID, "gid"}} {
		if id.text == "" {
			continue
		}
		n, err := strconv.Atoi(id.text)
		if err != nil || n < 0 {
			s.fail(fmt.Sprintf("%s %q is not a number", id.key, id.text), "use the number that the user has in the image", section, "~"+use.Source)
			continue
		}
		*id.to = n
	}
	return out, ok
}

// defaultPeriod is the kernel's, in microseconds, of which a quota of a processor is a part.
const defaultPeriod = 100_000

// defaultMonitor is Swarm's time that a new instance must run.
const defaultMonitor = 5 * time.Second

// deploy is how many instances there are, where, and how they are replaced.
func (s *service) deploy() {
	d := s.in.Deploy
	if d == nil {
		d = &types.DeployConfig{}
	}
	if d.EndpointMode != "" && d.EndpointMode != "vip" {
		s.warnAt(d.EndpointMode+" is not carried out: the service's name leads to one address for all instances", "tasks."+s.out.Name+" lists the instances' own addresses", "deploy", "endpoint_mode")
	}
	s.mode(d)
	s.placement(d.Placement)
	s.resources(d.Resources)
	s.restart(d.RestartPolicy)
	s.out.Update = s.update(d.UpdateConfig, workload.FailureRollback, "update_config")
	s.out.Rollback = s.update(d.RollbackConfig, workload.FailurePause, "rollback_config")
}

func (s *service) mode(d *types.DeployConfig) {
	s.out.Mode = workload.ModeReplicated
	switch d.Mode {
	case "", "replicated":
		s.out.Replicas = s.in.GetScale()
		if s.in.Scale != nil && d.Replicas != nil && *s.in.Scale != *d.Replicas {
			s.fail(fmt.Sprintf("scale is %d and deploy.replicas is %d", *s.in.Scale, *d.Replicas), "remove one", "scale")
		}
		if s.out.Replicas > 1 && s.in.ContainerName != "" {
			s.warnAt(fmt.Sprintf("the alias leads to all %d instances", s.out.Replicas), "", "container_name")
		}
	case "global":
		s.out.Mode = workload.ModeGlobal
		if s.in.Scale != nil || d.Replicas != nil {
			s.fail("a global service has one instance on each node, not a number of them", "remove replicas, or the mode", "deploy", "mode")
		}
	case "replicated-job", "global-job":
		s.fail(fmt.Sprintf("%q is not supported", d.Mode), "use restart: on-failure: a service that has ended well stays so", "deploy", "mode")
	default:
		s.fail(fmt.Sprintf("%q is not supported", d.Mode), "use replicated or global", "deploy", "mode")
	}
}

// placement is in Swarm's words.
func (s *service) placement(in types.Placement) {
	for _, text := range in.Constraints {
		c, err := constraint(text)
		if err != nil {
			s.fail(err.Error(), "", "deploy", "placement", "constraints", "~"+text)
			continue
		}
		s.out.Placement.Constraints = append(s.out.Placement.Constraints, c)
	}
	for _, pref := range in.Preferences {
		if pref.Spread == "node.id" || pref.Spread == "node.hostname" {
			continue // instances are spread over nodes anyway
		}
		label, ok := strings.CutPrefix(pref.Spread, "node.labels.")
		if pref.Spread == workload.SiteConstraint {
			label, ok = topology.SiteLabel, true
		}
		if !ok || label == "" {
			s.fail(fmt.Sprintf("spread %q is not supported", pref.Spread), "spread goes over nodes by itself, and over a label with node.labels.LABEL", "deploy", "placement", "preferences")
			continue
		}
		s.out.Placement.Spread = append(s.out.Placement.Spread, label)
	}
	s.out.Placement.MaxPerNode = int(min(in.MaxReplicas, 1<<30))
}

// constraint reads one of Swarm's: KEY==VALUE or KEY!=VALUE.
func constraint(text string) (workload.Constraint, error) {
	key, value, ok := strings.Cut(text, "==")
	not := false
	if k, v, other := strings.Cut(text, "!="); other && (!ok || len(k) < len(key)) {
		key, value, ok, not = k, v, true, true
	}
	c := workload.Constraint{Key: strings.TrimSpace(key), Value: strings.TrimSpace(value), Not: not}
	if !ok {
		return c, fmt.Errorf("constraint %q is neither KEY==VALUE nor KEY!=VALUE", text)
	}
	switch c.Key {
	case "node.role":
		role := map[string]string{"manager": "master", "worker": "sub", "master": "master", "sub": "sub"}[c.Value]
		if role == "" {
			return c, fmt.Errorf("constraint %q: a role is master (Swarm's manager) or sub (worker)", text)
		}
		c.Value = role
	case "node.platform.arch":
		if arch, ok := map[string]string{"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armhf": "arm", "armv6l": "arm", "i386": "386"}[c.Value]; ok {
			c.Value = arch
		}
	case "node.id", "node.hostname", "node.platform.os", workload.SiteConstraint:
	default:
		label, ok := strings.CutPrefix(c.Key, "node.labels.")
		if engine, old := strings.CutPrefix(c.Key, "engine.labels."); old {
			return c, fmt.Errorf("constraint %q: nodes have no engine's labels: use node.labels.%s", text, engine)
		}
		if !ok || label == "" {
			return c, fmt.Errorf("constraint %q: the key is node.id, node.hostname, node.role, node.platform.os, node.platform.arch, node.site or node.labels.LABEL", text)
		}
	}
	return c, nil
}

// resources are Swarm's, or Compose's older keys.
func (s *service) resources(r types.Resources) {
	limits, reservations := &s.out.Spec.Limits, &s.out.Spec.Reservations
	if r.Limits != nil {
		*limits = workload.Amount{CPU: exact(r.Limits.NanoCPUs.Value()), Memory: int64(r.Limits.MemoryBytes), PIDs: r.Limits.Pids}
	}
	if r.Reservations != nil {
		*reservations = workload.Amount{CPU: exact(r.Reservations.NanoCPUs.Value()), Memory: int64(r.Reservations.MemoryBytes)}
	}
	if s.in.CPUS == 0 && s.in.CPUQuota > 0 { // Docker's older way to say the same
		s.in.CPUS = float32(s.in.CPUQuota) / float32(cmp.Or(s.in.CPUPeriod, defaultPeriod))
	}
	if cpu := exact(s.in.CPUS); cpu != 0 {
		if limits.CPU != 0 && limits.CPU != cpu {
			s.fail("cpus and deploy.resources.limits.cpus differ", "remove one", "cpus")
		}
		limits.CPU = cpu
	}
	for _, old := range []struct {
		key, other string
		value      int64
		to         *int64
	}{
		{"mem_limit", "deploy.resources.limits.memory", int64(s.in.MemLimit), &limits.Memory},
		{"mem_reservation", "deploy.resources.reservations.memory", int64(s.in.MemReservation), &reservations.Memory},
		{"pids_limit", "deploy.resources.limits.pids", s.in.PidsLimit, &limits.PIDs},
	} {
		if old.value == 0 {
			continue
		}
		if *old.to != 0 && *old.to != old.value {
			s.fail(old.key+" and "+old.other+" differ", "remove one", old.key)
		}
		*old.to = old.value
	}
}

// exact is the decimal number that was written, which compose-go keeps in 32 bits.
func exact(f float32) float64 {
	d, _ := strconv.ParseFloat(strconv.FormatFloat(float64(f), 'g', -1, 32), 64) // what was formatted can be parsed
	return d
}

// restart is always where the file says nothing: a service heals.
func (s *service) restart(policy *types.RestartPolicy) {
	out := &s.out.Spec.Restart
	out.Policy = workload.RestartAlways
	name, attempts, counted := strings.Cut(s.in.Restart, ":")
	switch name {
	case "":
	case "no", "always", "on-failure", "unless-stopped":
		out.Policy = workload.RestartPolicy(name)
	default:
		s.fail(fmt.Sprintf("%q is not a policy", s.in.Restart), `use "no", always, on-failure[:ATTEMPTS] or unless-stopped`, "restart")
	}
	if counted {
		n, err := strconv.Atoi(attempts)
		if err != nil || n < 0 || name != "on-failure" {
			s.fail(fmt.Sprintf("%q is not a policy", s.in.Restart), "a number of attempts goes with on-failure", "restart")
		}
		out.MaxAttempts = min(n, 1<<30)
	}
	if policy == nil {
		return
	}
	switch policy.Condition {
	case "", "any", "always": // Docker Compose takes the words of restart, too
		out.Policy, out.MaxAttempts = workload.RestartAlways, 0
	case "unless-stopped":
		out.Policy, out.MaxAttempts = workload.RestartUnlessStopped, 0
	case "none", "no":
		out.Policy, out.MaxAttempts = workload.RestartNo, 0
	case "on-failure":
		out.Policy, out.MaxAttempts = workload.RestartOnFailure, 0
	default:
		s.fail(fmt.Sprintf("%q is not a condition", policy.Condition), "use any, on-failure or none", "deploy", "restart_policy", "condition")
	}
	if policy.MaxAttempts != nil {
		out.MaxAttempts = int(min(*policy.MaxAttempts, 1<<30))
	}
	out.Delay, out.Window = length(policy.Delay), length(policy.Window)
}

// update is with Swarm's defaults, but for the failure's action.
func (s *service) update(in *types.UpdateConfig, action workload.FailureAction, key string) workload.Update {
	out := workload.Update{Parallelism: 1, Monitor: topology.Duration(defaultMonitor), FailureAction: action}
	if in == nil {
		return out
	}
	if in.Parallelism != nil {
		out.Parallelism = int(min(*in.Parallelism, 1<<30))
	}
	out.Delay = topology.Duration(in.Delay)
	if in.Monitor != 0 {
		out.Monitor = topology.Duration(in.Monitor)
	}
	out.MaxFailureRatio = exact(in.MaxFailureRatio)
	switch a := workload.FailureAction(in.FailureAction); {
	case a == "":
	case a == workload.FailurePause, a == workload.FailureContinue, a == workload.FailureRollback && action == workload.FailureRollback:
		out.FailureAction = a
	default:
		s.fail(fmt.Sprintf("%q is not supported", in.FailureAction), "use pause or continue, or rollback for an update", "deploy", key, "failure_action")
	}
	switch o := workload.Order(in.Order); o {
	case "", workload.OrderStartFirst, workload.OrderStopFirst:
		out.Order = o
	default:
		s.fail(fmt.Sprintf("%q is not an order", in.Order), "use start-first or stop-first", "deploy", key, "order")
	}
	return out
}
