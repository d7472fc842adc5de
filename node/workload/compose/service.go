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
	"piccolo.io/piccolo/topology/lean"
)

// defaultGrace is Compose's default time between the stop signal and SIGKILL.
const defaultGrace = 10 * time.Second

// service holds the state for converting one service.
type service struct {
	*project
	// architectures has the constraints that the masters added for an image which the service keeps.
	architectures []workload.Constraint
	written       string
	// hookPath is the key and index of the hook that is being converted, if any.
	hookPath []string
	in       types.ServiceConfig
	out      workload.Service
}

func (s *service) fail(message, hint string, path ...string) {
	s.project.fail(message, hint, slices.Concat([]string{"services", s.written}, s.hookPath, path)...)
}

func (s *service) warnAt(message, hint string, path ...string) {
	s.project.warnAt(message, hint, slices.Concat([]string{"services", s.written}, s.hookPath, path)...)
}

// warnAlways is like warnAt for a finding that every deploy must show.
func (s *service) warnAlways(message, hint string, path ...string) {
	f := s.finding(message, hint, slices.Concat([]string{"services", s.written}, s.hookPath, path)...)
	f.Warning = true
	s.warn(f)
}

func (s *service) convert() {
	in := s.in
	spec := &s.out.Spec
	*spec = workload.ContainerSpec{
		Image:       in.Image,
		Platform:    in.Platform,
		Command:     in.Command,
		Entrypoint:  in.Entrypoint,
		Env:         map[string]string{},
		Labels:      in.Labels,
		Annotations: in.Annotations,
		Hostname:    in.Hostname,
		Domainname:  in.DomainName,
		User:        in.User,
		GroupAdd:    in.GroupAdd,
		WorkingDir:  in.WorkingDir,
		TTY:         in.Tty,
		StdinOpen:   in.StdinOpen,
		Init:        in.Init != nil && *in.Init,
		Expose:      in.Expose,
		DNS:         in.DNS,
		DNSSearch:   in.DNSSearch,
		DNSOptions:  in.DNSOpts,
		Privileged:  in.Privileged,
		CapAdd:      in.CapAdd,
		CapDrop:     in.CapDrop,
		SecurityOpt: in.SecurityOpt,
		ReadOnly:    in.ReadOnly,
		Sysctls:     in.Sysctls,
		Ulimits:     map[string]workload.Ulimit{},
		ShmSize:     int64(in.ShmSize),
		OOMScoreAdj: int(in.OomScoreAdj),
		Umask:       umaskText(in.Umask),
		StopSignal:  in.StopSignal,
		StopGrace:   topology.Duration(defaultGrace),
	}
	if in.Deploy != nil && len(in.Deploy.Labels) > 0 { // proxies such as Traefik read these labels from the containers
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
	s.foreignLabels()
	s.binds()
}

// misspelled reports whether the service has an unknown key, which may be a misspelling of image.
func (s *service) misspelled() bool { return slices.Contains(s.withUnknownKeys, s.written) }

// process converts command and entrypoint, for which an empty list differs from an absent key.
func (s *service) process() {
	noEntrypoint := s.in.Entrypoint != nil && len(s.in.Entrypoint) == 0
	switch {
	case noEntrypoint && len(s.in.Command) == 0:
		s.fail("the image's entrypoint cannot be cleared", "specify the executable to run", "entrypoint")
	case s.in.Command != nil && len(s.in.Command) == 0 && len(s.in.Entrypoint) == 0:
		s.warnAt("is empty, so the image's command is used",
			"set entrypoint to run without the image's command", "command")
	}
	for key, args := range map[string][]string{"command": s.in.Command, "entrypoint": s.in.Entrypoint} {
		if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, nonBreaking) }) {
			s.warnAlways("contains a non-breaking space, which does not separate arguments",
				"replace it with a regular space", key)
		}
	}
	if len(s.in.Command) == 0 {
		s.out.Spec.Command = nil
	}
	if len(s.in.Entrypoint) == 0 {
		s.out.Spec.Entrypoint = nil
	}
	if noEntrypoint { // setting only the entrypoint overrides the image's entrypoint and command
		s.out.Spec.Entrypoint = s.out.Spec.Command
		s.out.Spec.Command = nil
	}
}

// templates enables the expansion of Swarm placeholders and warns about unsupported ones.
func (s *service) templates() {
	check := func(text string, path ...string) {
		known, unknown := workload.Placeholders(text)
		s.out.Spec.Templates = s.out.Spec.Templates || len(known) > 0
		if len(unknown) > 0 {
			s.warnAt(unknown[0]+" is not expanded",
				"the supported placeholders are .Node.ID, .Node.Hostname, .Service.Name, .Task.ID, "+
					".Task.Name and .Task.Slot", path...)
		}
	}
	check(s.out.Spec.Hostname, "hostname")
	for _, name := range slices.Sorted(maps.Keys(s.out.Spec.Env)) {
		check(s.out.Spec.Env[name], "environment", name)
	}
	for _, v := range s.in.Volumes {
		if known, unknown := workload.Placeholders(v.Source + v.Target); len(known)+len(unknown) > 0 {
			s.warnAt("templates in mounts are not expanded",
				"only environment and hostname support templates", "volumes")
		}
	}
}

// environment converts the environment, omitting variables without a value.
func (s *service) environment() {
	for _, file := range s.in.EnvFiles {
		if err := s.checkLineEnds(file.Path); err != nil {
			s.fail(err.Error(), "", "env_file")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.in.Environment)) {
		value := s.in.Environment[name]
		if value == nil {
			s.warnAt(fmt.Sprintf("%s has no value and is omitted", name), "", "environment", name)
			continue
		}
		if !utf8.ValidString(*value) {
			s.fail(fmt.Sprintf("%s contains invalid UTF-8", name),
				"save the file that sets it as UTF-8 text",
				"environment", name)
			continue
		}
		s.out.Spec.Env[name] = *value
	}
}

// namespaces converts the PID and IPC modes.
func (s *service) namespaces() {
	switch s.in.Pid {
	case "", "host":
		s.out.Spec.PIDMode = s.in.Pid
	default:
		s.fail(fmt.Sprintf("%q is not supported", s.in.Pid), "use host or remove the key", "pid")
	}
	switch s.in.Ipc {
	case "", "private", "shareable":
	case "host":
		s.out.Spec.IPCMode = "host"
	default:
		s.fail(fmt.Sprintf("%q is not supported", s.in.Ipc), "use host or remove the key", "ipc")
	}
}

// umaskText returns a umask, which may be nil, as workload.ContainerSpec has it.
func umaskText(mask *uint32) string {
	if mask == nil {
		return ""
	}
	return fmt.Sprintf("%04o", *mask)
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

// logging converts the log drivers and options that Podman supports.
func (s *service) logging() {
	const (
		unboundedLog = "the log file is limited to 10 MB so that it cannot fill the disk"
		boundLog     = "set max-size under options to change the limit, such as 100m"
	)
	if s.in.Logging == nil {
		return
	}
	out := &workload.Logging{Driver: s.in.Logging.Driver}
	switch out.Driver {
	case "", "json-file", "k8s-file", "journald", "none", "passthrough":
	case "local":
		out.Driver = ""
		s.warnAt("local is a Docker-only driver: using Podman's default driver", "", "logging", "driver")
	default:
		s.warnAt(fmt.Sprintf("Podman does not support the %s driver: using its default driver", out.Driver),
			"use driver: journald to let a collector read the logs from the journal",
			"logging", "driver")
		return // the options are specific to that driver
	}
	options := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(s.in.Logging.Options)) {
		value := s.in.Logging.Options[name]
		switch {
		case name == "tag" && out.Driver != "journald":
			s.warnAt("is supported only by the journald driver and is ignored", "", "logging", "options", name)
		case name == "max-size" && value == "-1": // unlimited in Docker
			if !strings.HasSuffix(out.Driver, "-file") {
				continue
			}
			s.warnAt(unboundedLog, boundLog, "logging", "options", name)
		case name == "max-size" && !isSize(value):
			s.fail(fmt.Sprintf("invalid size %q", value), "use a value such as 10m", "logging", "options", name)
		case name == "max-size", name == "tag":
			options[name] = value
		default:
			s.warnAt("is not supported by Podman and is ignored", "", "logging", "options", name)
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

// health converts the health check. A check with a test gets Compose's defaults. One without a test only overrides
// settings of the image's check.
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
			s.fail("must be CMD or CMD-SHELL followed by a command, or NONE", "", "healthcheck", "test")
			return
		}
		out.Interval = topology.Duration(30 * time.Second)
		out.Timeout = topology.Duration(30 * time.Second)
		out.StartInterval = topology.Duration(5 * time.Second)
		out.Retries = 3
	}
	out.Interval = cmp.Or(length(in.Interval), out.Interval)
	out.Timeout = cmp.Or(length(in.Timeout), out.Timeout)
	out.StartInterval = cmp.Or(length(in.StartInterval), out.StartInterval)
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

// dependencies converts depends_on, sorted by service name.
func (s *service) dependencies() {
	for _, written := range slices.Sorted(maps.Keys(s.in.DependsOn)) {
		d := s.in.DependsOn[written]
		name, ok := s.names[written]
		if !ok {
			off, disabled := s.compose.DisabledServices[written]
			switch {
			case disabled && !d.Required:
			case disabled:
				s.fail(fmt.Sprintf("%s is not enabled", written),
					"use --profile "+strings.Join(off.Profiles, " or "),
					"depends_on", written)
			default:
				s.fail(fmt.Sprintf("undefined service %s", written), "", "depends_on", written)
			}
			continue
		}
		if slices.Contains(s.jobNames, written) {
			s.fail("a dependency on a job is not supported",
				"make "+written+" a service, and use condition: service_completed_successfully", "depends_on", written)
		}
		if _, _, own := s.sources.at("services", s.written, "depends_on", written, "restart"); d.Restart && own {
			s.warnAt("is ignored: restarting a service does not restart its dependents",
				"", "depends_on", written, "restart")
		}
		condition := cmp.Or(workload.Condition(d.Condition), workload.ConditionStarted)
		s.out.DependsOn = append(s.out.DependsOn, workload.Dependency{
			Service:   name,
			Condition: condition,
			Optional:  !d.Required,
		})
	}
	lean.SortFunc(s.out.DependsOn, func(a, b workload.Dependency) int { return strings.Compare(a.Service, b.Service) })
}

// secrets converts secrets and configs.
func (s *service) secrets() {
	for _, use := range s.in.Secrets {
		o, defined := s.compose.Secrets[use.Source]
		reference := types.FileReferenceConfig(use)
		if out, ok := s.file(workload.KindSecret, reference, types.FileObjectConfig(o), defined, "/run/secrets/"); ok {
			s.out.Spec.Secrets = append(s.out.Spec.Secrets, out)
		}
	}
	for _, use := range s.in.Configs {
		o, defined := s.compose.Configs[use.Source]
		reference := types.FileReferenceConfig(use)
		if out, ok := s.file(workload.KindConfig, reference, types.FileObjectConfig(o), defined, "/"); ok {
			s.out.Spec.Configs = append(s.out.Spec.Configs, out)
		}
	}
}

// secretEnv converts secret_env and reports whether it is valid. Each secret is one of the file's, or else one of the
// cluster's.
func (s *service) secretEnv(value any) bool {
	all, ok := value.(map[string]any)
	for _, variable := range slices.Sorted(maps.Keys(all)) {
		name, _ := all[variable].(string)
		ok = ok && name != "" && variable != ""
		if o, defined := s.compose.Secrets[name]; defined {
			name, _ = s.object(workload.KindSecret, name, types.FileObjectConfig(o))
		}
		if ok && name != "" {
			s.out.Spec.Secrets = append(s.out.Spec.Secrets, workload.SecretUse{Name: name, Env: variable, Mode: 0o400})
		}
	}
	return s.must(ok, "must map variables to the names of secrets, such as {POSTGRES_PASSWORD: db-password}",
		"secret_env")
}

func (s *service) file(
	kind workload.FileKind,
	use types.FileReferenceConfig,
	o types.FileObjectConfig,
	defined bool,
	below string,
) (workload.SecretUse, bool) {
	section := string(kind) + "s"
	if !defined {
		s.fail(fmt.Sprintf("undefined %s %s", kind, use.Source),
			"define it under the top-level "+section+" key, with external: true if it already exists in the cluster",
			section, "~"+use.Source)
		return workload.SecretUse{}, false
	}
	name, ok := s.object(kind, use.Source, o)
	out := workload.SecretUse{Name: name, Target: cmp.Or(use.Target, use.Source), Mode: 0o444}
	if !strings.HasPrefix(use.Target, "/") {
		out.Target = below + out.Target
	}
	if use.Mode != nil {
		out.Mode = uint32(*use.Mode)
	} else if o.File != "" && use.UID+use.GID == "" && !s.keepDeployedMode(&out, o.File) {
		s.keepMode(&out, o.File)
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
			s.fail(fmt.Sprintf("%s %q is not a number", id.key, id.text),
				"use the numeric ID from the image",
				section, "~"+use.Source)
			continue
		}
		*id.to = n
	}
	return out, ok
}

// defaultPeriod is the kernel's default CPU quota period, in microseconds.
const defaultPeriod = 100_000

// defaultMonitor is Swarm's default for update_config.monitor.
const defaultMonitor = 5 * time.Second

// deploy converts the deploy section.
func (s *service) deploy() {
	d := cmp.Or(s.in.Deploy, &types.DeployConfig{})
	if d.EndpointMode != "" && d.EndpointMode != "vip" {
		s.warnAt(d.EndpointMode+" is ignored: the service name resolves to one address for all instances",
			"use tasks."+s.out.Name+" to look up the addresses of the instances",
			"deploy", "endpoint_mode")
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
			s.fail(fmt.Sprintf("scale is %d but deploy.replicas is %d", *s.in.Scale, *d.Replicas),
				"remove one", "scale")
		}
		if s.out.Replicas > 1 && s.in.ContainerName != "" {
			s.warnAt(fmt.Sprintf("the alias refers to all %d instances", s.out.Replicas), "", "container_name")
		}
	case "global":
		s.out.Mode = workload.ModeGlobal
		if s.in.Scale != nil || d.Replicas != nil {
			s.fail("a global service runs one instance per node and cannot set replicas",
				"remove replicas or mode",
				"deploy", "mode")
		}
	case "replicated-job", "global-job":
		s.fail(fmt.Sprintf("%q is not supported", d.Mode),
			"use restart: on-failure, which does not restart a service that exits successfully",
			"deploy", "mode")
	default:
		s.fail(fmt.Sprintf("%q is not supported", d.Mode), "use replicated or global", "deploy", "mode")
	}
}

// placement converts Swarm constraints and preferences.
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
			label = topology.SiteLabel
			ok = true
		}
		if !ok || label == "" {
			s.fail(fmt.Sprintf("spread %q is not supported", pref.Spread),
				"use node.labels.LABEL; instances are always spread across nodes",
				"deploy", "placement", "preferences")
			continue
		}
		s.out.Placement.Spread = append(s.out.Placement.Spread, label)
	}
	s.out.Placement.MaxPerNode = int(min(in.MaxReplicas, 1<<30))
}

// constraint parses a Swarm constraint: KEY==VALUE or KEY!=VALUE.
func constraint(text string) (workload.Constraint, error) {
	key, value, ok := strings.Cut(text, "==")
	not := false
	if k, v, other := strings.Cut(text, "!="); other && (!ok || len(k) < len(key)) {
		key = k
		value = v
		ok = true
		not = true
	}
	c := workload.Constraint{Key: strings.TrimSpace(key), Value: strings.TrimSpace(value), Not: not}
	if !ok {
		return c, fmt.Errorf("invalid constraint %q: must be KEY==VALUE or KEY!=VALUE", text)
	}
	switch c.Key {
	case "node.role":
		role := map[string]string{"manager": "master", "worker": "sub", "master": "master", "sub": "sub"}[c.Value]
		if role == "" {
			return c, fmt.Errorf("invalid constraint %q: the role must be master (manager in Swarm) or sub (worker)",
				text)
		}
		c.Value = role
	case "node.platform.arch":
		goArch := map[string]string{
			"x86_64":  "amd64",
			"aarch64": "arm64",
			"armv7l":  "arm",
			"armhf":   "arm",
			"armv6l":  "arm",
			"i386":    "386",
		}
		if arch, ok := goArch[c.Value]; ok {
			c.Value = arch
		}
	case "node.id", "node.hostname", "node.platform.os", workload.SiteConstraint:
	default:
		label, ok := strings.CutPrefix(c.Key, "node.labels.")
		if engine, old := strings.CutPrefix(c.Key, "engine.labels."); old {
			return c, fmt.Errorf("invalid constraint %q: engine labels are not supported: use node.labels.%s",
				text, engine)
		}
		if !ok || label == "" {
			return c, fmt.Errorf("invalid constraint %q: "+
				"the key must be node.id, node.hostname, node.role, node.platform.os, node.platform.arch, "+
				"node.site or node.labels.LABEL", text)
		}
	}
	return c, nil
}

// resources converts deploy.resources and the equivalent older Compose keys.
func (s *service) resources(r types.Resources) {
	limits := &s.out.Spec.Limits
	reservations := &s.out.Spec.Reservations
	if r.Limits != nil {
		*limits = workload.Amount{
			CPU:    exact(r.Limits.NanoCPUs.Value()),
			Memory: int64(r.Limits.MemoryBytes),
			PIDs:   r.Limits.Pids,
		}
	}
	if r.Reservations != nil {
		*reservations = workload.Amount{
			CPU:    exact(r.Reservations.NanoCPUs.Value()),
			Memory: int64(r.Reservations.MemoryBytes),
		}
	}
	if s.in.CPUS == 0 && s.in.CPUQuota > 0 { // cpu_quota is the older equivalent of cpus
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

// exact recovers the decimal number in the file from compose-go's float32.
func exact(f float32) float64 {
	d, _ := strconv.ParseFloat(strconv.FormatFloat(float64(f), 'g', -1, 32), 64) // a formatted float always parses
	return d
}

// restartName returns the name of a service's restart policy, or "" if it sets none.
func restartName(in types.ServiceConfig) string {
	name, _, _ := strings.Cut(in.Restart, ":")
	if in.Deploy == nil || in.Deploy.RestartPolicy == nil {
		return name
	}
	return cmp.Or(in.Deploy.RestartPolicy.Condition, name)
}

// restart converts the restart policy. It defaults to always, so that services recover on their own.
func (s *service) restart(policy *types.RestartPolicy) {
	// Docker Compose accepts each name in both keys.
	policies := map[string]workload.RestartPolicy{
		"":               workload.RestartAlways,
		"always":         workload.RestartAlways,
		"any":            workload.RestartAlways,
		"no":             workload.RestartNo,
		"none":           workload.RestartNo,
		"on-failure":     workload.RestartOnFailure,
		"unless-stopped": workload.RestartUnlessStopped,
	}
	out := &s.out.Spec.Restart
	out.Policy = cmp.Or(policies[restartName(s.in)], workload.RestartAlways)
	name, attempts, counted := strings.Cut(s.in.Restart, ":")
	if policies[name] == "" {
		s.fail(fmt.Sprintf("invalid restart policy %q", s.in.Restart),
			`use "no", always, on-failure[:ATTEMPTS] or unless-stopped`, "restart")
	}
	if counted {
		n, err := strconv.Atoi(attempts)
		if err != nil || n < 0 || name != "on-failure" {
			s.fail(fmt.Sprintf("invalid restart policy %q", s.in.Restart),
				"use on-failure:ATTEMPTS to limit the attempts", "restart")
		}
		out.MaxAttempts = min(n, 1<<30)
	}
	if policy == nil {
		return
	}
	if policies[policy.Condition] == "" {
		s.fail(fmt.Sprintf("invalid condition %q", policy.Condition),
			"use any, on-failure or none",
			"deploy", "restart_policy", "condition")
	}
	if policy.MaxAttempts != nil {
		out.MaxAttempts = int(min(*policy.MaxAttempts, 1<<30))
	}
	out.Delay = length(policy.Delay)
	out.Window = length(policy.Window)
}

// update converts update_config or rollback_config. It uses Swarm's defaults, except for the failure action.
func (s *service) update(in *types.UpdateConfig, action workload.FailureAction, key string) workload.Update {
	out := workload.Update{Parallelism: 1, Monitor: topology.Duration(defaultMonitor), FailureAction: action}
	if in == nil {
		return out
	}
	if in.Parallelism != nil {
		out.Parallelism = int(min(*in.Parallelism, 1<<30))
	}
	out.Delay = topology.Duration(in.Delay)
	out.Monitor = cmp.Or(topology.Duration(in.Monitor), out.Monitor)
	out.MaxFailureRatio = exact(in.MaxFailureRatio)
	switch a := workload.FailureAction(in.FailureAction); {
	case a == "":
	case a == workload.FailurePause, a == workload.FailureContinue,
		a == workload.FailureRollback && action == workload.FailureRollback:
		out.FailureAction = a
	default:
		s.fail(fmt.Sprintf("%q is not supported", in.FailureAction),
			"use pause or continue, or rollback for an update",
			"deploy", key, "failure_action")
	}
	switch o := workload.Order(in.Order); o {
	case "", workload.OrderStartFirst, workload.OrderStopFirst:
		out.Order = o
	default:
		s.fail(fmt.Sprintf("invalid order %q", in.Order), "use start-first or stop-first", "deploy", key, "order")
	}
	return out
}
