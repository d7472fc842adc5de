package compose_test

import (
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// TestReleasedFilesKeepTheirMeaning has the files that newer releases of compose-go and go-shellwords read differently.
// docs/dev/contributing.md lists the versions that it holds back.
func TestReleasedFilesKeepTheirMeaning(t *testing.T) {
	t.Setenv("HOME", "/home/pi")
	options := compose.Options{}
	r := load(t, options, "compose.yaml", `
services:
  web:
    image: a
    command: printf a\nb
    volumes: ["~data:/data"]
    environment: {A: service}
    pre_start: [{image: b, per_replica: true, x-piccolo: {inherit: false}}]
    post_start: [{command: [warm]}]
`, "compose.override.yaml", `
services:
  web:
    post_start: [{command: [warm]}]
`)
	spec := service(t, r, "web").Spec
	if want := []string{"printf", "anb"}; !slices.Equal(spec.Command, want) {
		t.Errorf("command = %q, want %q", spec.Command, want)
	}
	if got, want := spec.Mounts[0].Source, "/home/pi/data"; got != want {
		t.Errorf("source of the mount = %q, want %q", got, want)
	}
	if step := spec.Step(1); len(step.Env) > 0 || len(step.Command) > 0 {
		t.Errorf("a step that inherits nothing has the environment %v and the command %q", step.Env, step.Command)
	}
	if got := len(spec.PostStart); got != 2 {
		t.Errorf("got %d post_start hooks, want one from each file", got)
	}
}

func TestExportDoesNotFoldLongLines(t *testing.T) {
	value := strings.Repeat("word ", 40) + "end"
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, environment: {A: "+value+"}}}")
	text, err := compose.Export(r.App)
	if err != nil || !strings.Contains(text, value) {
		t.Errorf("Export = %q, %v, want the value on one line", text, err)
	}
}
