package compose_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

// The expected values in this file are those of `docker compose config`.

func TestProjectIsFound(t *testing.T) {
	dir := project(t, "compose.yaml", "services: {web: {image: 'x:${TAG}'}}", ".env", "TAG=top",
		"a/b/keep", "", "own/.env", "TAG=own", "own/prod.env", "TAG=prod", "../other/keep", "")
	for _, c := range []struct{ in, variable, value, image string }{
		{".", "", "", "x:top"},
		{"a/b", "", "", "x:top"},
		{"own", "", "", "x:own"},
		{"own", "COMPOSE_ENV_FILES", ".env,prod.env", "x:prod"},
		{"../other", "COMPOSE_FILE", "../my_shop/compose.yaml", "x:top"},
	} {
		t.Chdir(filepath.Join(dir, c.in))
		o := compose.Options{Env: map[string]string{c.variable: c.value}}
		r, err := compose.Load(t.Context(), o)
		runtest.OK(t, err)
		id, err := compose.Identify(o)
		if image := service(t, r, "web").Spec.Image; err != nil || r.App.Name != "my-shop" || id.App != "my-shop" || image != c.image {
			t.Errorf("%+v: app %s, identified as %s, image %s, %v", c, r.App.Name, id.App, image, err)
		}
	}
	if _, err := compose.Identify(compose.Options{Dir: "."}); !errors.Is(err, compose.ErrNoFile) {
		t.Errorf("without a file: %v, want ErrNoFile", err)
	}
	if id, err := compose.Identify(compose.Options{Dir: ".", ProjectName: "barn"}); err != nil || id.App != "barn" {
		t.Errorf("with only a name: %+v, %v", id, err)
	}
}

// Names are also read from a project that cannot be deployed.
func TestIdentifyReadsNamesOfAnInvalidProject(t *testing.T) {
	dir := project(t, ".env", "N=home", "more.yaml", "name: other\nservices: {db: {container_name: pg}}",
		"compose.yaml", "name: ${N}_lab\ninclude: [more.yaml]\nservices: {My_HA: {container_name: '${N}assistant', uts: host, image: '${I:?}'}, x: {container_name: db, profiles: [p]}}")
	id, err := compose.Identify(compose.Options{Dir: dir})
	want := map[string]string{"My_HA": "my-ha", "my-ha": "my-ha", "homeassistant": "my-ha", "db": "db", "pg": "db", "x": "x"}
	if err != nil || id.App != "home-lab" || !maps.Equal(id.Services, want) {
		t.Errorf("Identify = %+v, %v; want home-lab with the services %v", id, err, want)
	}
}

func TestSelectionNarrowsTheProject(t *testing.T) {
	dir := project(t, "Dockerfile", "FROM scratch", "compose.yaml", `services:
  db: {image: x, configs: [c]}
  my_web: {image: x, depends_on: [db]}
  other: {build: .}
  tool: {image: x, profiles: [debug], depends_on: [my_web]}
configs: {c: {content: x}}`)
	for want, o := range map[string]compose.Options{
		"[] [] [tool] 1 1":                 {},
		"[my-web] [my-web db] [tool] 1 0":  {Services: []string{"my_web"}},
		"[my-web] [my-web] [tool] 0 0":     {Services: []string{"my-web"}, NoDeps: true},
		"[tool] [tool my-web db] [] 1 0":   {Services: []string{"tool"}},
		"[other db] [other db] [tool] 1 1": {Services: []string{"other", "db", "db"}},
	} {
		o.Dir = dir
		r := load(t, o)
		if got := fmt.Sprint(r.Named, r.Selected, r.Disabled, len(r.Files), len(r.Builds)); got != want {
			t.Errorf("%v: got %s, want %s", o.Services, got, want)
		}
	}
	refused(t, compose.Options{Dir: dir, Services: []string{"wbe"}}, "service or file wbe not found", "db, my_web, other, tool")
}

func TestRawEnvFileIsReadLiterally(t *testing.T) {
	const file = "services: {web: {image: x, env_file: [{path: raw.env, format: raw}]}}"
	r := load(t, compose.Options{Env: map[string]string{"FROM": "env"}}, "compose.yaml", file, "raw.env", "\ufeffA=$b \"c\" # d \n  # c\n  B= x\r\nFROM\nNONE\nE=\n\n")
	if got := service(t, r, "web").Spec.Env; !maps.Equal(got, map[string]string{"A": `$b "c" # d `, "B": " x", "E": "", "FROM": "env"}) {
		t.Errorf("environment = %q, want the values exactly as written", got)
	}
	r = load(t, compose.Options{}, "raw.env", "A=$a\nB=raw\nC=raw", "plain.env", "B=${A}", "compose.yaml",
		"services: {web: {image: x, environment: {C: own}, env_file: [{path: raw.env, format: raw}, plain.env, {path: none, required: false}]}}")
	if got := service(t, r, "web").Spec.Env; !maps.Equal(got, map[string]string{"A": "$a", "B": "$a", "C": "own"}) {
		t.Errorf("with other files: got %q", got)
	}
	refused(t, compose.Options{Dir: project(t, "compose.yaml", file)}, "compose.yaml:1", "raw.env not found")
	for _, bad := range []string{"A B=1", "=1", "A=\xff"} {
		refused(t, compose.Options{Dir: project(t, "compose.yaml", file, "raw.env", "OK=1\n"+bad)}, "raw.env: line 2")
	}
}
