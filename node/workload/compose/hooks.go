package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// addHookRules adds the rules for hooks to those of a service.
func addHookRules(service map[string]rule) {
	service["pre_start"] = rule{keys: stepRules(service)}
	service["post_start"] = rule{keys: used("command", "user", "privileged", "working_dir", "environment")}
	service["pre_stop"] = service["post_start"]
}

// hooks converts the service's hooks. keys is the service in the merged files.
func (s *service) hooks(keys map[string]any) {
	spec := &s.out.Spec
	for key, to := range map[string]*[]workload.Hook{"post_start": &spec.PostStart, "pre_stop": &spec.PreStop} {
		for n, h := range map[string][]types.ServiceHook{"post_start": s.in.PostStart, "pre_stop": s.in.PreStop}[key] {
			in := types.ContainerSpec{
				Command:     h.Command,
				User:        h.User,
				Privileged:  h.Privileged,
				WorkingDir:  h.WorkingDir,
				Environment: h.Environment,
			}
			converter, hook := s.hook(in, key, n)
			converter.execExtension(h.Extensions[extension], &hook)
			*to = append(*to, hook)
		}
	}
	for n, step := range stepsOf(keys) {
		s.step(n, step)
		if !s.in.PreStart[n].PerReplica {
			s.warnAt("runs before each replica starts, also after a restart, reboot or move, not once for the service",
				"set per_replica: true if that is safe, or use a separate service "+
					"and depends_on with condition: service_completed_successfully", "pre_start", index(n))
		}
	}
}

// hookTimeout parses the timeout of the hook that s converts.
func (s *service) hookTimeout(value any) topology.Duration {
	text, _ := value.(string)
	d, err := time.ParseDuration(text)
	s.must(err == nil && d > 0, "must be a duration such as 10m", "timeout")
	return topology.Duration(d)
}

// execExtension converts the x-piccolo of a post_start hook, which may be nil.
func (s *service) execExtension(value any, out *workload.Hook) {
	if value == nil {
		return
	}
	settings, _ := value.(map[string]any)
	if len(settings) != 1 || settings["timeout"] == nil {
		s.fail("accepts only a timeout", "use {timeout: 10m}", extension)
		return
	}
	out.Timeout = s.hookTimeout(settings["timeout"])
}

// hook converts the keys that all hooks have. It also returns the converter for the others.
func (s *service) hook(in types.ContainerSpec, key string, n int) (*service, workload.Hook) {
	h := &service{project: s.project, written: s.written, hookPath: []string{key, index(n)}}
	h.in.ContainerSpec = in
	h.in.Environment = in.Environment.Resolve(s.env.Resolve)
	h.readEnvFiles()
	h.out.Spec.Env = map[string]string{}
	h.out.Spec.Command = in.Command
	h.out.Spec.Entrypoint = in.Entrypoint
	h.process()
	h.environment()
	h.templates()
	spec := h.out.Spec
	s.out.Spec.Templates = s.out.Spec.Templates || spec.Templates
	if len(h.in.EnvFiles) > 0 { // the hook has the service's variables too; see narrowStep
		maps.DeleteFunc(spec.Env, func(name, value string) bool {
			ofService, set := s.out.Spec.Env[name]
			return set && ofService == value && !isIsolated(s.in.PreStart[n].Extensions)
		})
	}
	if len(spec.Env) == 0 {
		spec.Env = nil
	}
	return h, workload.Hook{
		Command:    spec.Command,
		Entrypoint: spec.Entrypoint,
		User:       in.User,
		WorkingDir: in.WorkingDir,
		Env:        spec.Env,
		Privileged: in.Privileged,
	}
}

// step converts the pre_start hook with the index n. keys is that hook in the merged files.
func (s *service) step(n int, keys map[string]any) {
	in := s.in.PreStart[n]
	h, out := s.hook(in.ContainerSpec, "pre_start", n)
	h.out.Spec.Ulimits = map[string]workload.Ulimit{}
	h.ulimits()
	h.known()
	h.mounts()
	h.secrets()
	h.resources(types.Resources{})
	x, _ := in.Extensions[extension].(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(x)) {
		if key == "secret_env" {
			h.secretEnv(x[key])
			continue
		}
		if key == "timeout" {
			out.Timeout = h.hookTimeout(x[key])
			continue
		}
		inherits, ok := boolean(x[key])
		out.Isolated = h.must(key == "inherit", "unknown key: use inherit, secret_env or timeout", key) &&
			h.must(ok, "must be true or false", key) &&
			!inherits
	}
	own := h.out.Spec
	spec := &s.out.Spec
	out.Image = only(in.Image != spec.Image, in.Image) // the service's image may be built, or updated by a rule
	out.Limits = own.Limits
	out.CapAdd = in.CapAdd
	out.CapDrop = in.CapDrop
	out.SecurityOpt = in.SecurityOpt
	out.ReadOnly = in.ReadOnly
	out.Ulimits = only(len(own.Ulimits) > 0, own.Ulimits)
	out.ShmSize = int64(in.ShmSize)
	out.Umask = umaskText(in.Umask)
	out.Cleared = clearedKeys(out, *spec, keys)
	spec.PreStart = append(spec.PreStart, out)
	for _, m := range own.Mounts {
		if m.Type == workload.MountBind && !s.mountSources[m.Source] { // it was written as a relative path
			h.fail("a hook cannot have its own project files",
				"mount them in the service, whose mounts the hook inherits",
				"volumes", "~"+m.Target)
			continue
		}
		m.Step = n + 1
		spec.Mounts = append(spec.Mounts, m)
	}
	filesByList := map[*[]workload.SecretUse][]workload.SecretUse{
		&spec.Secrets: own.Secrets,
		&spec.Configs: own.Configs,
	}
	for to, uses := range filesByList {
		for _, u := range uses {
			u.Step = n + 1
			*to = append(*to, u)
		}
	}
}

// mountExtension converts the x-piccolo of a volume's mount.
func (s *service) mountExtension(in types.ServiceVolumeConfig, out *workload.Mount) {
	value := in.Extensions[extension]
	if value == nil {
		return
	}
	keys, ok := value.(map[string]any)
	for key, value := range keys {
		text, quoted := value.(string)
		var n uint64
		var err error
		switch key {
		case "scratch":
			out.Scratch = text
			ok = ok && text != ""
		case "mode":
			n, err = strconv.ParseUint(text, 8, 12)
			out.Mode = uint32(n)
			ok = ok && quoted
		case "group":
			n, err = strconv.ParseUint(fmt.Sprint(value), 10, 31)
			out.Group = int(n)
		default:
			ok = false
		}
		ok = ok && err == nil
	}
	if !ok || in.Type != types.VolumeTypeVolume {
		s.fail("has an invalid x-piccolo",
			`a mount of type volume accepts {scratch: NAME, mode: "2770", group: 2000}`,
			"volumes", "~"+in.Target)
	}
}

// describeHooks adds the hooks of a service to its description d, and their files to configs and secrets.
func describeHooks(service workload.Service, d, configs, secrets doc) {
	for key, hooks := range service.Spec.Hooks() {
		var list []any
		for n, h := range hooks {
			out := doc{
				"command":     h.Command,
				"user":        h.User,
				"working_dir": h.WorkingDir,
				"environment": h.Env,
				"privileged":  h.Privileged,
			}
			out[extension] = doc{"timeout": h.Timeout}
			list = append(list, out)
			if key != "pre_start" {
				continue
			}
			own := service.Spec.Only(n + 1)
			variables := doc{}
			for _, u := range own.Secrets {
				if u.Env != "" {
					variables[u.Env] = u.Name
				}
			}
			maps.Copy(out, doc{
				"image":        cmp.Or(h.Image, only(h.Isolated, service.Spec.Image)),
				"entrypoint":   h.Entrypoint,
				"per_replica":  true,
				"cap_add":      h.CapAdd,
				"cap_drop":     h.CapDrop,
				"security_opt": h.SecurityOpt,
				"read_only":    h.ReadOnly,
				"cpus":         h.Limits.CPU,
				"mem_limit":    sizeText(h.Limits.Memory),
				"pids_limit":   h.Limits.PIDs,
				"ulimits":      h.Ulimits,
				"shm_size":     sizeText(h.ShmSize),
				"umask":        h.Umask,
				"secrets":      describeFiles(own.Secrets, "/run/secrets/", secrets),
				"configs":      describeFiles(own.Configs, "/", configs),
				extension:      doc{"inherit": unless(!h.Isolated, true), "secret_env": variables, "timeout": h.Timeout},
			})
			describeMounts(own.Mounts, out)
			describeUninherited(service.Spec, n+1, out)
		}
		d[key] = list
	}
}
