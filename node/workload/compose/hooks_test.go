package compose_test

import (
	"fmt"
	"strings"
	"testing"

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
		"tools  [chown hunter2] map[A:service B:service] [other /w] 0",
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
		`pre_start: [{command: a, env_file: /etc/passwd}]`:            "pre_start.0.env_file: is not supported",
		`pre_start: [{command: a, comand: b}]`:                        "comand",
		`pre_start: [{command: a, volumes: ["./here:/here"]}]`:        "mount them in the service",
		`pre_start: [{command: a, volumes: ["gone:/data"]}]`:          "undefined volume gone",
		`pre_start: [{command: a, x-piccolo: {pin: b}}]`:              "use inherit, secret_env or timeout",
		`pre_start: [{command: a, x-piccolo: {timeout: 5}}]`:          "must be a duration",
		`post_start: [{command: a, x-piccolo: {timeout: 999h}}]`:      "at most 720h",
		`post_start: [{command: a, x-piccolo: {pin: b}}]`:             "accepts only a timeout",
		`per_replica: true`:                                           "is not supported",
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
