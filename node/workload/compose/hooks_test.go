package compose_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestHooksAreRead(t *testing.T) {
	r := load(t, compose.Options{Env: map[string]string{"FROM": "shell"}}, "base.yaml", `
services:
  base:
    pre_start: [{command: migrate --all, environment: [FROM, A=step]}]
`, "compose.yaml", `
services:
  web:
    extends: {file: base.yaml, service: base}
    image: a
    user: "1000"
    scale: 2
    environment: {A: service, B: service}
    volumes: [data:/data, {type: volume, target: /w, x-piccolo: {scratch: w, mode: "2777", group: 7}}]
    pre_start:
      - {image: tools, command: [chown, hunter2], privileged: true, per_replica: true, volumes: ["other:/data:ro"]}
      - {image: tools, per_replica: true, mem_limit: 64m, secrets: [token], x-piccolo: {inherit: false, secret_env: {B: token}}}
    post_start: [{command: warm up, user: root, environment: {KEY: hunter2}}]
    pre_stop: [{command: [flush], working_dir: /data}]
volumes: {data: {}, other: {}}
secrets: {token: {external: true}}
`)
	s := service(t, r, "web").Spec
	for n, want := range []string{
		"a 1000 [migrate --all] map[A:step B:service FROM:shell] [data /w] 0",
		"tools 1000 [chown hunter2] map[A:service B:service] [other /w] 0",
		"tools  [] map[] [] 2",
	} {
		step, mounts := s.Step(n+1), []string{}
		for _, m := range step.Mounts {
			mounts = append(mounts, map[bool]string{true: m.Target, false: m.Source}[m.Source == ""])
		}
		contains(t, fmt.Sprintf("%s %s %v %v %v %d", step.Image, step.User, step.Command, step.Env, mounts, len(step.Secrets)), want)
	}
	contains(t, fmt.Sprint(r.Warnings), "pre_start.0: runs before each replica")
	contains(t, r.App.HostAccess(), "privileged in a hook")
	roundTrip(t, r.App)
	pinned, _ := r.App.WithImages(func(ref string) (workload.Image, bool) {
		return workload.Image{Digest: "sha256:1"}, ref == "tools:latest"
	}, nil)
	contains(t, fmt.Sprint(pinned.Services[0].Spec.Images(), s.Images()), "[a tools:latest@sha256:1] [a tools]")
	if hidden := fmt.Sprint(r.App.Redacted()); strings.Contains(hidden, "hunter2") {
		t.Errorf("redacted app = %s, want no password", hidden)
	}
}

func TestInvalidHooksAreRefused(t *testing.T) {
	for keys, want := range map[string]string{
		`pre_start: [{user: root}]`:                                   "pre_start: hook 1: needs a command",
		`post_start: [{command: []}]`:                                 "post_start: hook 1: needs a command",
		`pre_stop: [{command: a, working_dir: here}]`:                 "not an absolute path",
		`pre_start: [{command: a, dns: 192.0.2.1}]`:                   "pre_start.0.dns: is not supported in a hook; set it on the service",
		`pre_start: [{command: a, uts: host}]`:                        "pre_start.0.uts: is not supported",
		`pre_start: [{command: a, env_file: gone.env}]`:               "gone.env not found",
		`pre_start: [{command: a, umask: 01000}]`:                     "umask: must be between 0000 and 0777",
		`pre_start: [{command: a, volumes: ["~/here:/here"]}]`:        "mount them in the service",
		`pre_start: [{command: a, comand: b}]`:                        "pre_start.0.comand: is not a valid Compose key; did you mean command?",
		`pre_start: [{command: a, volumes: ["./here:/here"]}]`:        "mount them in the service",
		`pre_start: [{command: a, volumes: ["gone:/data"]}]`:          "undefined volume gone",
		`pre_start: [{command: a, x-piccolo: {pin: b}}]`:              "use inherit, secret_env or timeout",
		`pre_start: [{command: a, x-piccolo: {timeout: 5}}]`:          "must be a duration",
		`post_start: [{command: a, x-piccolo: {timeout: 999h}}]`:      "at most 720h",
		`post_start: [{command: a, x-piccolo: {pin: b}}]`:             "accepts only a timeout",
		`per_replica: true`:                                           "is not a valid Compose key",
		`volumes: [{type: volume, target: /w, x-piccolo: {mode: 7}}]`: "invalid x-piccolo",
		`volumes: [{type: tmpfs, target: /w, x-piccolo: {group: 7}}]`: "invalid x-piccolo",
	} {
		refused(t, compose.Options{Dir: project(t, "compose.yaml", "services: {web: {image: a, "+keys+"}}")}, want)
	}
}

func TestHookTimeoutsAreReadAndExported(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `
services:
  web:
    image: a
    pre_start: [{command: migrate, x-piccolo: {timeout: 10m}}]
    post_start: [{command: warm, x-piccolo: {timeout: 30s}}]
`)
	contains(t, service(t, r, "web").Spec.HookTime().String(), "10m30s")
	contains(t, fmt.Sprint(r.Warnings), "also after a restart")
	roundTrip(t, r.App)
}

func TestStepIsItsServiceWithItsOwnKeys(t *testing.T) {
	const keys = `
    image: a
    entrypoint: [start]
    command: [serve]
    user: "1000"
    working_dir: /app
    cap_add: [CHOWN]
    privileged: true
    read_only: true
    mem_limit: 64m
    umask: 027
    ulimits: {nofile: 100}
    dns: 192.0.2.1
    tmpfs: /run
    environment: {A: service}
    env_file: [{path: service.env, format: raw}]
`
	type spec = workload.ContainerSpec
	for hook, change := range map[string]func(*spec){
		`{}`:                             func(*spec) {},
		`{dns: 192.0.2.1}`:               func(*spec) {},
		`{command: migrate}`:             func(s *spec) { s.Command = []string{"migrate"} },
		`{image: b}`:                     func(s *spec) { s.Image = "b" },
		`{image: b, user: ""}`:           func(s *spec) { s.Image, s.User = "b", "" },
		`{user: "", working_dir: ""}`:    func(s *spec) { s.User, s.WorkingDir = "", "" },
		`{entrypoint: null}`:             func(s *spec) { s.Entrypoint = nil },
		`{image: b, command: null}`:      func(s *spec) { s.Image, s.Command = "b", nil },
		`{privileged: false}`:            func(s *spec) { s.Privileged = false },
		`{read_only: false}`:             func(s *spec) { s.ReadOnly = false },
		`{cap_add: [KILL]}`:              func(s *spec) { s.CapAdd = []string{"CHOWN", "KILL"} },
		`{cpus: 2, pids_limit: 9}`:       func(s *spec) { s.Limits = workload.Amount{CPU: 2, Memory: 64 << 20, PIDs: 9} },
		`{umask: 0, shm_size: 1m}`:       func(s *spec) { s.Umask, s.ShmSize = "0000", 1<<20 },
		`{ulimits: {core: 1}}`:           func(s *spec) { s.Ulimits["core"] = workload.Ulimit{Soft: 1, Hard: 1} },
		`{env_file: hook.env}`:           func(s *spec) { s.Env["B"], s.Env["D"] = "hook", "hook" },
		`{environment: {A: hook}}`:       func(s *spec) { s.Env["A"] = "hook" },
		`{tmpfs: "/run:noexec,size=1m"}`: func(s *spec) { s.Mounts[0].Size, s.Mounts[0].Options = 1<<20, []string{"noexec"} },
		`{volumes: ["/srv/tools:/run:ro"]}`: func(s *spec) {
			s.Mounts[0] = workload.Mount{Type: workload.MountBind, Source: "/srv/tools", Target: "/run", ReadOnly: true, CreatePath: true}
		},
	} {
		t.Run(hook, func(t *testing.T) {
			r := load(t, compose.Options{}, "compose.yaml", "services:\n  web:"+keys+"    pre_start: ["+hook+"]",
				"service.env", "B=service\nC='raw'\n", "hook.env", "A=hook\nB=hook\nD=hook\n")
			got := service(t, r, "web").Spec.Step(1)
			want := spec{
				Image: "a", Entrypoint: []string{"start"}, Command: []string{"serve"}, User: "1000", WorkingDir: "/app",
				CapAdd: []string{"CHOWN"}, Privileged: true, ReadOnly: true, Limits: workload.Amount{Memory: 64 << 20},
				Umask: "0027", Ulimits: map[string]workload.Ulimit{"nofile": {Soft: 100, Hard: 100}},
				DNS: []string{"192.0.2.1"}, Mounts: []workload.Mount{{Type: workload.MountTmpfs, Target: "/run"}},
				Env: map[string]string{"A": "service", "B": "service", "C": "'raw'"},
			}
			change(&want)
			if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(spec{}, "Networks", "Health", "StopGrace"), cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
			roundTrip(t, r.App)
		})
	}
}

func TestStoredStepThatInheritsLessSurvivesAnExport(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml",
		"services: {web: {image: a, entrypoint: [start], command: [serve], user: app, working_dir: /app}}")
	r.App.Services[0].Spec.PreStart = []workload.Hook{{Image: "b"}, {Command: []string{"migrate"}}}
	roundTrip(t, r.App)
}

func TestStepStoresOnlyWhatDiffersFromItsService(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `
services:
  web:
    image: a
    user: app
    cap_add: [CHOWN]
    mem_limit: 64m
    environment: {A: service}
    pre_start: [{command: [migrate], environment: {A: service}}]
`)
	want := []workload.Hook{{Command: []string{"migrate"}, Env: map[string]string{"A": "service"}}}
	if diff := cmp.Diff(want, service(t, r, "web").Spec.PreStart); diff != "" {
		t.Errorf("the container of a deployed file would get another name; -want +got:\n%s", diff)
	}
}

func TestStepOfAnUploadReadsNoFileOutsideIt(t *testing.T) {
	outside := filepath.Join(project(t, "other.env", "A=b"), "other.env")
	for _, key := range []string{"env_file", "label_file"} {
		dir := project(t, "compose.yaml", "services: {web: {image: a, pre_start: [{command: a, "+key+": "+outside+"}]}}")
		t.Chdir(dir)
		refused(t, compose.Options{Dir: dir, Within: dir}, "pre_start.0."+key+": refers to a file that was not uploaded")
	}
}
