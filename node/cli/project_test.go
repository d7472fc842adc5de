package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// The fake server has the apps blog and shop, each with a service named web.
func TestCommandsInAProject(t *testing.T) {
	b := newBench(t)
	b.serve()
	b.write("shop/compose.yaml", "services: {web: {image: x, container_name: front}, blog: {image: x}}")
	b.write("other/compose.yaml", "name: blog\nservices: {web: {image: x}}")
	t.Chdir(filepath.Dir(b.write("shop/conf/keep", "")))
	b.in = "piped"
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"stop", 0, "App shop is stopping"},
		{"stop web", 0, "Stopping web of app shop"},
		{"stop front", 0, "Stopping web of app shop"},
		{"stop blog", 0, "App blog is stopping"},
		{"-p shop stop blog", 0, "Stopping blog of app shop"},
		{"-p blog stop", 0, "App blog is stopping"},
		{"-p= stop", 2, "--project-name is empty"},
		{"-f ../../other/compose.yaml app stop web", 0, "Stopping web of app blog"},
		{"-f none.yaml stop", 2, "none.yaml not found"},
		{"-p shop status", 2, "unknown flag"},
		{"-p shop", 2, "unknown flag"},
		{"start -d", 0, "start shop"},
		{"restart -d front", 0, `restart shop {"services":["web"]}`},
		{"-p shop restart --all", 2, "all apps"},
		{"app show", 0, "shop"},
		{"app history", 0, "REVISION"},
		{"scale -d front=3", 0, `scale shop {"web":3}`},
		{"rollback", 2, "piccolo rollback shop"},
		{"rollback 1", 3, `no app "1"`},
		{"-p shop rollback -d 1", 0, "App shop"},
		{"-p shop rollback -d", 0, "App shop"},
		{"-p shop rollback blog", 2, "select app shop"},
		{"logs", 0, "web/1@"},
		{"logs front", 0, "web/1@"},
		{"exec front cat", 0, "piped"},
		{"cp blog:/file .", 3, "run `piccolo up blog` first"},
		{"port-forward blog 80", 3, "run `piccolo up blog` first"},
		{"run --rm nothing true", 3, `service "nothing" not found`},
		{"run blog true", 3, "run `piccolo up blog` first"},
		{"down", 2, "run `piccolo down shop`"},
		{"down --yes", 2, "APP is missing"},
		{"-p shop rm", 2, "APP is missing"},
		{"-p shop down blog", 2, "removes a whole app"},
		{"down blog", 0, "App blog removed"},
		{"-f ../compose.yaml down", 0, "App shop removed"},
	} {
		code := b.do(t.Context(), strings.Fields(c.line)...)
		printed := b.out.String() + b.err.String()
		for len(b.daemon.last) > 0 {
			printed += <-b.daemon.last
		}
		if code != c.code || !strings.Contains(printed, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", c.line, code, c.code, c.want, printed)
		}
	}
	b.want(2, b.do(t.Context(), "stop", ""), "", "APP is empty")
	a := b.app(&b.out)
	a.IsTerminal = func(any) bool { return true }
	b.want(0, a.run(t.Context(), []string{"piccolo", "down", "--yes"}), "App shop removed", "")

	// Outside a project, exec leaves the input to the calling script.
	t.Chdir(b.dir)
	if b.expect("exec shop/web cat", 0, "", ""); b.out.Len() > 0 {
		t.Errorf("the command read %q", &b.out)
	}
}

func TestRunIsAlsoAppRun(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]string{
		"run":                        "run",
		"run --data-dir /x":          "--data-dir /x run",
		"run web":                    "app run --short-form -- web",
		"-p shop run --rm web ls -l": "app run --project-name=shop --short-form --rm -- web ls -l",
		"-f a.yaml logs -f":          "logs --file=a.yaml -f",
	} {
		got, err := arrange(testProgram(), strings.Fields("piccolo "+typed))
		if err != nil || strings.Join(got[1:], " ") != want {
			t.Errorf("%s: got %q, %v, want %s", typed, got, err, want)
		}
	}
}

func TestDeploySelectedServices(t *testing.T) {
	b, c := benchWith(t, volume.Serve)
	write := func(version int) {
		b.write("shop/compose.yaml", fmt.Sprintf(`x-s: &s {image: "localhost/a:%d", scale: 0}
services:
  db: {<<: *s, volumes: ["data%[1]d:/data"]}
  web: {<<: *s, depends_on: [db]}
  worker: {<<: *s}
  tool: {<<: *s, profiles: [debug]}
volumes: {data%[1]d: }`, version))
	}
	// want lists each service with its image's tag, its number of restarts, and whether it is stopped.
	step := func(line, want string) {
		t.Helper()
		b.expect(line, 0, "", "")
		record, app, err := c.Master.Apps().App("shop")
		c.Must(err)
		var got []string
		for _, s := range app.Services {
			got = append(got, s.Name+strings.TrimPrefix(s.Spec.Image, "localhost/a")+strings.Repeat("+", record.Turns[s.Name])+map[bool]string{true: "-"}[record.Stops(s.Name)])
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("%s: got %q, want %s", line, got, want)
		}
	}
	write(1)
	t.Chdir(filepath.Dir(filepath.Dir(b.write("shop/web/Dockerfile", ""))))
	step("up -d --no-deps web", "web:1")
	step("up -d web", "db:1 web:1")
	step("up -d", "db:1 web:1 worker:1")
	write(2)
	step("up -d --no-deps web", "db:1 web:2 worker:1")
	step("stop", "db:1- web:2- worker:1-")
	step("up -d web --force-recreate", "db:2 web:2+ worker:1-")
	step("up -d web --force-recreate", "db:2 web:2++ worker:1-")
	step("up -d tool", "db:2 tool:2 web:2++ worker:1-")
	b.expect("up --dry-run", 0, "", "removes service tool")
	step("--profile debug up -d --wait --force-recreate", "db:2+ tool:2+ web:2+++ worker:2+")
	b.want(0, 0, "App shop is running", "")
	b.expect("up wbe", 2, "", "service or file wbe not found")

	// COMPOSE_FILE names the project after the file's directory, unless the app has the working directory's name.
	runtest.OK(t, os.Rename("compose.yaml", "web/compose.yaml"))
	b.write("shop/.env", "COMPOSE_FILE=web/compose.yaml")
	b.expect("up -d", 0, "App shop: revision", "")
	b.expect("down shop", 0, "removed", "")
	b.expect("up -d", 0, "App web: revision", "")
}

func TestDefaultPlatformMatchesTargetNodes(t *testing.T) {
	t.Parallel()
	node := func(name, arch, variant string) topology.Node {
		return topology.Node{Name: name, Platform: topology.Platform{OS: "linux", Arch: arch, Variant: variant}}
	}
	foreign := []topology.Node{node("a", "mips", "v7"), node("b", "riscv64", ""), node("c", "riscv64", ""), node("new", "", "")}
	mixed := append([]topology.Node{node("pc", runtime.GOARCH, "")}, foreign...)
	for _, c := range []struct {
		nodes     []topology.Node
		pin, want string
	}{
		{foreign, "", "linux/riscv64"},
		{foreign, "later", "linux/riscv64"},
		{mixed, "", ""},
		{mixed, "a", "linux/mips/v7"},
		{nil, "", ""},
	} {
		if got := appcmd.DefaultPlatform(workload.Placement{Node: c.pin}, c.nodes); got != c.want {
			t.Errorf("pinned to %q on %d nodes: got %q, want %q", c.pin, len(c.nodes), got, c.want)
		}
	}
}
