package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/transform"
	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// allowPreStart adds pre_start to the schema of compose-go, which predates that key. Its entries then stay in the
// model, also those of included and extended files. The rules restrict their keys.
var allowPreStart = lean.Once(func() {
	const keys = `"pre_start": {"type": "array", "items": {"$ref": "#/$defs/service"}}, ` +
		`"per_replica": {"type": ["boolean", "string"]}, `
	schema.Schema = strings.Replace(schema.Schema, `"post_start":`, keys+`"post_start":`, 1)
})

// addHookRules adds the rules for hooks to those of a service.
func addHookRules(service map[string]rule) {
	exec := used("command", "user", "privileged", "working_dir", "environment")
	stepKeys := used("image", "entrypoint", "per_replica", "secrets", "configs",
		"cap_add", "cap_drop", "security_opt", "read_only", "cpus", "mem_limit")
	step := with(stepKeys, exec)
	step["volumes"] = service["volumes"]
	service["pre_start"] = rule{keys: step}
	service["post_start"] = rule{keys: exec}
	service["pre_stop"] = rule{keys: exec}
}

// hooks converts the service's hooks. model is the service in the merged files.
func (s *service) hooks(model any) {
	spec := &s.out.Spec
	for key, to := range map[string]*[]workload.Hook{"post_start": &spec.PostStart, "pre_stop": &spec.PreStop} {
		for n, h := range map[string][]types.ServiceHook{"post_start": s.in.PostStart, "pre_stop": s.in.PreStop}[key] {
			in := types.ServiceConfig{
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
	keys, _ := model.(map[string]any)
	steps, _ := keys["pre_start"].([]any)
	for n, step := range steps {
		var in types.ServiceConfig
		keys, _ := step.(map[string]any)
		if err := guarded(func() error {
			asService := map[string]any{"services": map[string]any{"step": keys}}
			if _, err := transform.Canonical(asService, false); err != nil {
				return err
			}
			return loader.Transform(keys, &in)
		}); err != nil {
			s.fail(strings.Join(complaints(err.Error()), "; "), "", "pre_start", index(n))
			return
		}
		s.step(in, n)
		if each, _ := boolean(keys["per_replica"]); !each {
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
func (s *service) hook(in types.ServiceConfig, key string, n int) (*service, workload.Hook) {
	h := &service{project: s.project, written: s.written, hookPath: []string{key, index(n)}, in: in}
	h.in.Environment = in.Environment.Resolve(s.env.Resolve)
	h.out.Spec.Env = map[string]string{}
	h.out.Spec.Command = in.Command
	h.out.Spec.Entrypoint = in.Entrypoint
	h.process()
	h.environment()
	h.templates()
	spec := h.out.Spec
	s.out.Spec.Templates = s.out.Spec.Templates || spec.Templates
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

// step converts the pre_start hook with the index n.
func (s *service) step(in types.ServiceConfig, n int) {
	h, out := s.hook(in, "pre_start", n)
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
	spec.PreStart = append(spec.PreStart, out)
	for _, m := range own.Mounts {
		if m.Type == workload.MountBind && !path.IsAbs(m.Source) {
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
				"volumes":      mapped(own.Mounts, describeMount),
				"secrets":      describeFiles(own.Secrets, "/run/secrets/", secrets),
				"configs":      describeFiles(own.Configs, "/", configs),
				extension:      doc{"inherit": unless(!h.Isolated, true), "secret_env": variables, "timeout": h.Timeout},
			})
		}
		d[key] = list
	}
}
