package compose_test

import (
	"maps"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func warnedKeys(r compose.Result) []string {
	var out []string
	for _, w := range r.Warnings {
		if !w.Minor {
			out = append(out, w.Key)
		}
	}
	slices.Sort(out)
	return out
}

func TestEmptyCommandAndEntrypoint(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web: {image: a, command: []}
  job: {image: a, entrypoint: [], command: [sleep, "1"]}
`)
	if web := service(t, r, "web").Spec; web.Command != nil || web.Entrypoint != nil {
		t.Errorf("web: entrypoint %q, command %q", web.Entrypoint, web.Command)
	}
	if job := service(t, r, "job").Spec; job.Command != nil || !slices.Equal(job.Entrypoint, []string{"sleep", "1"}) {
		t.Errorf("job: entrypoint %q, command %q", job.Entrypoint, job.Command)
	}
	if got := warnedKeys(r); !slices.Equal(got, []string{"services.web.command"}) {
		t.Errorf("warnings for %q", got)
	}
}

// A node fills in the placeholders that it knows, and leaves a program's own templates alone.
func TestOnlyKnownSwarmTemplatesAreExpanded(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `name: agents
services:
  agent:
    image: a
    hostname: "agent-{{.Task.Slot}}"
    environment: {WHERE: "{{.Service.Name}} on {{ .Node.Hostname }}", OWN: "{{.Title}}", OS: "{{.Node.Platform.OS}}"}
    deploy: {endpoint_mode: dnsrr}
  plain: {image: a, environment: {OWN: "{{.Title}}"}, deploy: {endpoint_mode: vip}}
`)
	i := r.App.Instance(service(t, r, "agent"))
	i.Slot = "2"
	hash := i.Spec.Hash()
	got := workload.Plan{Name: "board3", Instances: []workload.Instance{i}}.OnNode()[0].Spec
	if want := map[string]string{"WHERE": "agents_agent on board3", "OWN": "{{.Title}}", "OS": "{{.Node.Platform.OS}}"}; !maps.Equal(got.Env, want) || got.Hostname != "agent-2" {
		t.Errorf("hostname %q, environment %q", got.Hostname, got.Env)
	}
	if i.Spec.Hash() != hash || service(t, r, "plain").Spec.Templates {
		t.Errorf("the plan's spec: %+v", i.Spec)
	}
	if got := warnedKeys(r); !slices.Equal(got, []string{"services.agent.deploy.endpoint_mode", "services.agent.environment.OS"}) {
		t.Errorf("warnings for %q", got)
	}
}
