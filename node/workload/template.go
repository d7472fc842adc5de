package workload

import (
	"maps"
	"slices"

	"piccolo.io/piccolo/topology/lean"
)

// placeholder matches a Swarm template. It ignores other text in braces, because many programs have their own Go
// templates in their environment.
var placeholder = lean.Regexp(`\{\{-? *(\.(?:Node|Service|Task)\.[A-Za-z.]+) *-?\}\}`)

func templateValues(p Plan, i Instance) map[string]string {
	return map[string]string{
		".Node.ID": p.Node, ".Node.Hostname": p.Name, ".Service.Name": i.App + "_" + i.Service,
		".Task.Slot": i.Slot, ".Task.ID": i.ID, ".Task.Name": i.ID,
	}
}

// Placeholders returns the supported and unsupported Swarm placeholders in text.
func Placeholders(text string) (known, unknown []string) {
	for _, match := range placeholder.Compiled().FindAllStringSubmatch(text, -1) {
		if _, ok := templateValues(Plan{}, Instance{})[match[1]]; ok {
			known = append(known, match[0])
		} else {
			unknown = append(unknown, match[0])
		}
	}
	return known, unknown
}

func fillIn(text string, values map[string]string) string {
	return placeholder.Compiled().ReplaceAllStringFunc(text, func(match string) string {
		if value, ok := values[placeholder.FindStringSubmatch(match)[1]]; ok {
			return value
		}
		return match
	})
}

// withTemplates returns a copy of the plan's instances with their placeholders filled in.
func (p Plan) withTemplates() []Instance {
	out := slices.Clone(p.Instances)
	for n, i := range out {
		if !i.Spec.Templates {
			continue
		}
		spec := &out[n].Spec
		values := templateValues(p, i)
		spec.Hostname = fillIn(spec.Hostname, values)
		spec.Env = fillInAll(spec.Env, values)
		for _, hooks := range []*[]Hook{&spec.PreStart, &spec.PostStart, &spec.PreStop} {
			*hooks = slices.Clone(*hooks)
			for n, h := range *hooks {
				(*hooks)[n].Env = fillInAll(h.Env, values)
			}
		}
	}
	return out
}

func fillInAll(env, values map[string]string) map[string]string {
	env = maps.Clone(env)
	for name, value := range env {
		env[name] = fillIn(value, values)
	}
	return env
}

// sampleHostname returns Hostname with short sample values for its placeholders, for validation.
func (s ContainerSpec) sampleHostname() string {
	if !s.Templates {
		return s.Hostname
	}
	samples := templateValues(Plan{Node: "n", Name: "n"}, Instance{ID: "i", App: "a", Service: "s", Slot: "1"})
	return fillIn(s.Hostname, samples)
}
