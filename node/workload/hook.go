package workload

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// MaxHooks limits the hooks of each kind in a service.
const MaxHooks = 20

// MaxHookTimeout limits Hook.Timeout.
const MaxHookTimeout = 30 * 24 * time.Hour

// Hook is a command at a point in a container's life. A post_start or pre_stop hook runs in that container. A pre_start
// hook, called a step, runs in a temporary one.
type Hook struct {
	Command    []string          `json:"command,omitempty"`
	User       string            `json:"user,omitempty"`
	WorkingDir string            `json:"working_dir,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	Privileged bool              `json:"privileged,omitempty"`
	// Timeout is how long the hook may run before it fails, or 0 for the default.
	Timeout topology.Duration `json:"timeout,omitempty"`

	// The remaining fields are for steps. A step's own mounts, secrets and configs are in the service's lists, where
	// placement and permission checks find them; see Mount.Step.

	// Image defaults to the service's.
	Image       string   `json:"image,omitempty"`
	Entrypoint  []string `json:"entrypoint,omitempty"`
	CapAdd      []string `json:"cap_add,omitempty"`
	CapDrop     []string `json:"cap_drop,omitempty"`
	SecurityOpt []string `json:"security_opt,omitempty"`
	ReadOnly    bool     `json:"read_only,omitempty"`
	Limits      Amount   `json:"limits,omitzero"`

	Ulimits map[string]Ulimit `json:"ulimits,omitempty"`
	ShmSize int64             `json:"shm_size,omitempty"`
	Umask   string            `json:"umask,omitempty"`
	// Cleared lists the Compose keys whose empty value replaces the service's: privileged, read_only, user and
	// working_dir.
	Cleared []string `json:"cleared,omitempty"`
	// Isolated means that the step inherits only what the containers of a pod share: the network, the host name, the
	// namespaces and the groups.
	Isolated bool `json:"isolated,omitempty"`
}

// Hooks returns the container's hooks by their Compose keys.
func (s ContainerSpec) Hooks() map[string][]Hook {
	return map[string][]Hook{"pre_start": s.PreStart, "post_start": s.PostStart, "pre_stop": s.PreStop}
}

// HasHooks reports whether the container has any hook.
func (s ContainerSpec) HasHooks() bool { return len(s.PreStart)+len(s.PostStart)+len(s.PreStop) > 0 }

// HookTime returns the sum of the timeouts that are set on the hooks of a start.
func (s ContainerSpec) HookTime() time.Duration {
	var sum time.Duration
	for _, h := range slices.Concat(s.PreStart, s.PostStart) {
		sum += time.Duration(h.Timeout)
	}
	return sum
}

// SameCommand reports whether two hooks differ at most in their images and timeouts.
func (h Hook) SameCommand(o Hook) bool {
	h.Image = o.Image
	h.Timeout = o.Timeout
	return ContainerSpec{PreStart: []Hook{h}}.Hash() == ContainerSpec{PreStart: []Hook{o}}.Hash()
}

// Images returns the container's image, followed by those of its steps.
func (s ContainerSpec) Images() []string {
	all := []string{s.Image}
	for _, h := range s.PreStart {
		if h.Image != "" && !slices.Contains(all, h.Image) {
			all = append(all, h.Image)
		}
	}
	return all
}

// MapImages returns a copy of the spec in which f has replaced each of its Images.
func (s ContainerSpec) MapImages(f func(image string) string) ContainerSpec {
	s.Image = f(s.Image)
	s.PreStart = slices.Clone(s.PreStart)
	for n, h := range s.PreStart {
		if h.Image != "" {
			s.PreStart[n].Image = f(h.Image)
		}
	}
	return s
}

// Only returns a copy of the spec with only the mounts, secrets and configs of a step, or with the container's own for
// step 0.
func (s ContainerSpec) Only(step int) ContainerSpec {
	all := s
	s.Mounts = nil
	s.Secrets = usesOfStep(all.Secrets, step)
	s.Configs = usesOfStep(all.Configs, step)
	for _, m := range all.Mounts {
		if m.Step == step {
			m.Step = 0
			s.Mounts = append(s.Mounts, m)
		}
	}
	return s
}

func usesOfStep(uses []SecretUse, step int) (out []SecretUse) {
	for _, u := range uses {
		if u.Step == step {
			u.Step = 0
			out = append(out, u)
		}
	}
	return out
}

// Declared returns what a step sets itself. Steps count from 1.
func (s ContainerSpec) Declared(step int) ContainerSpec {
	own := s.Only(step)
	out := s.PreStart[step-1].spec(s.Image)
	out.Mounts = own.Mounts
	out.Secrets = own.Secrets
	out.Configs = own.Configs
	return out
}

func (h Hook) spec(image string) ContainerSpec {
	return ContainerSpec{
		Image:       cmp.Or(h.Image, image),
		Command:     h.Command,
		Entrypoint:  h.Entrypoint,
		User:        h.User,
		WorkingDir:  h.WorkingDir,
		Env:         h.Env,
		Privileged:  h.Privileged,
		CapAdd:      h.CapAdd,
		CapDrop:     h.CapDrop,
		SecurityOpt: h.SecurityOpt,
		ReadOnly:    h.ReadOnly,
		Limits:      h.Limits,
		Ulimits:     h.Ulimits,
		ShmSize:     h.ShmSize,
		Umask:       h.Umask,
	}
}

// Step returns the spec of a step's container: what it declares, and what it inherits from the service.
func (s ContainerSpec) Step(step int) ContainerSpec {
	h := s.PreStart[step-1]
	out := s.Declared(step)
	out.Hostname = s.Hostname
	out.Domainname = s.Domainname
	out.GroupAdd = s.GroupAdd
	out.PIDMode = s.PIDMode
	out.IPCMode = s.IPCMode
	out.Networks = s.Networks
	out.NetworkMode = s.NetworkMode
	out.ExtraHosts = s.ExtraHosts
	out.Egress = s.Egress
	out.Sysctls = s.Sysctls
	out.DNS = s.DNS
	out.DNSSearch = s.DNSSearch
	out.DNSOptions = s.DNSOptions
	out.StopGrace = s.StopGrace
	out.OOMScoreAdj = s.OOMScoreAdj
	out.Health = &HealthCheck{Test: []string{"NONE"}}
	if h.Isolated {
		return out
	}
	inherits := func(key string) bool { return !slices.Contains(h.Cleared, key) }
	if h.Image == "" && inherits("user") { // another image may not have it
		out.User = cmp.Or(h.User, s.User)
	}
	if h.Image == "" && inherits("working_dir") {
		out.WorkingDir = cmp.Or(h.WorkingDir, s.WorkingDir)
	}
	out.Devices = s.Devices
	out.CDI = s.CDI
	out.ShmSize = cmp.Or(h.ShmSize, s.ShmSize)
	out.Umask = cmp.Or(h.Umask, s.Umask)
	out.Limits = cmp.Or(h.Limits, s.Limits)
	out.Privileged = h.Privileged || s.Privileged && inherits("privileged")
	out.ReadOnly = h.ReadOnly || s.ReadOnly && inherits("read_only")
	if len(out.Ulimits) == 0 {
		out.Ulimits = s.Ulimits
	}
	if len(out.CapAdd) == 0 {
		out.CapAdd = s.CapAdd
	}
	if len(out.CapDrop) == 0 {
		out.CapDrop = s.CapDrop
	}
	if len(out.SecurityOpt) == 0 {
		out.SecurityOpt = s.SecurityOpt
	}
	s = s.Only(0)
	out.Env = map[string]string{}
	maps.Copy(out.Env, s.Env)
	maps.Copy(out.Env, h.Env)
	taken := map[string]bool{} // targets and variables
	for name := range h.Env {
		taken[name] = true
	}
	for _, u := range slices.Concat(out.Secrets, out.Configs) {
		taken[u.Target+u.Env] = true
	}
	for _, m := range out.Mounts {
		taken[m.Target] = true
	}
	hidden := func(u SecretUse) bool { return taken[u.Target+u.Env] }
	out.Secrets = append(out.Secrets, slices.DeleteFunc(s.Secrets, hidden)...)
	out.Configs = append(out.Configs, slices.DeleteFunc(s.Configs, hidden)...)
	out.Mounts = append(out.Mounts, slices.DeleteFunc(s.Mounts, func(m Mount) bool { return taken[m.Target] })...)
	return out
}

// hookAccess is hostAccess for the container's hooks.
func (s ContainerSpec) hookAccess(app string) string {
	for _, h := range slices.Concat(s.PreStart, s.PostStart, s.PreStop) {
		if what := h.spec("").hostAccess(app); what != "" {
			return what + " in a hook"
		}
	}
	return ""
}

func (s ContainerSpec) validateHooks(f findings) {
	hooks := s.Hooks()
	for _, key := range slices.Sorted(maps.Keys(hooks)) {
		if len(hooks[key]) > MaxHooks {
			f.at(key).add("has %d hooks: the limit is %d", len(hooks[key]), MaxHooks)
			continue
		}
		for n, h := range hooks[key] {
			f := f.at(key).at(fmt.Sprint("hook ", n+1))
			own := h.spec(s.Image)
			if key == "pre_start" {
				own = s.Declared(n + 1)
			}
			hasOwnProgram := h.Image != "" || len(h.Entrypoint) > 0 || h.Isolated
			commandOptional := key == "pre_start" && hasOwnProgram
			if len(h.Command) == 0 && !commandOptional {
				f.add("needs a command")
			}
			if h.Timeout != 0 && key == "pre_stop" {
				f.add("cannot have a timeout: use stop_grace_period")
			}
			if h.Timeout < 0 || time.Duration(h.Timeout) > MaxHookTimeout {
				f.add("timeout must be positive, and at most %s", MaxHookTimeout)
			}
			own.process(f)
			own.files(f)
			own.kernel(f)
			own.secretEnv(f.at("secret_env"))
			own.Limits.validate(f.at("limits"))
		}
	}
	missing := func(step int) bool { return step < 0 || step > len(s.PreStart) }
	if slices.ContainsFunc(s.Mounts, func(m Mount) bool { return missing(m.Step) }) ||
		slices.ContainsFunc(slices.Concat(s.Secrets, s.Configs), func(u SecretUse) bool { return missing(u.Step) }) {
		f.at("pre_start").add("a mount, secret or config refers to a hook that does not exist")
	}
}

// validateSharing validates Scratch and Group.
func (m Mount) validateSharing(f findings) {
	if m.Scratch != "" && (m.Type != MountVolume || m.Source != "" || !resourceName(m.Scratch)) {
		f.add("%.80s: scratch must be a name, and needs a volume without a source", m.Target)
	}
	if m.Group < 0 || m.Group > maxNumber || m.Group > 0 && m.Type != MountVolume {
		f.add("%.80s: group must be a group ID, and needs a volume", m.Target)
	}
}

// Shared reports whether the node sets the mode or group of the mounted volume.
func (m Mount) Shared() bool { return m.Type == MountVolume && (m.Mode != 0 || m.Group != 0) }
