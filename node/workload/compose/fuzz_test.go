package compose_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

// FuzzLoad feeds what may come from anywhere: it never panics, and what it takes
// is valid.
func FuzzLoad(f *testing.F) {
	for _, pattern := range []string{"/*.yaml", "/bad/*.yaml"} {
		files, err := filepath.Glob(apps + pattern)
		runtest.OK(f, err)
		for _, file := range files {
			b, err := os.ReadFile(file)
			runtest.OK(f, err)
			f.Add(b)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > 16<<10 || bytes.Contains(b, []byte("dev")) || bytes.Contains(b, []byte("proc")) {
			t.Skip("not to read a device that never ends")
		}
		r, err := compose.Load(t.Context(), compose.Options{Dir: t.TempDir(), Files: []string{"-"}, Stdin: bytes.NewReader(b), ProjectName: "fuzz"})
		if err == nil {
			err = r.App.Validate()
			if err != nil {
				t.Errorf("it was taken and is not valid: %v\n%s", err, b)
			}
		}
	})
}

// TestAcceptedAppIsValid draws services out of parts that are good each for itself.
func TestAcceptedAppIsValid(t *testing.T) {
	parts := []string{
		"ports: ['80:80', '53:53/udp']", "ports: ['8000-8002:9000-9002']", "expose: [80, '81-82/udp']", "network_mode: host", "networks: [one]",
		"volumes: [vol:/data, /etc/localtime:/etc/localtime:ro]", "tmpfs: /tmp", "tmpfs: ['/run:size=1m']", "devices: [/dev/ttyUSB0]",
		"restart: on-failure:3", "healthcheck: {test: 'true'}", "healthcheck: {disable: true}", "healthcheck: {test: [CMD, x], interval: 1s}",
		"deploy: {mode: global}", "deploy: {replicas: 0}", "deploy: {resources: {limits: {cpus: '.5', memory: 1g}}}", "scale: 3",
		"deploy: {placement: {constraints: [node.role==worker]}}", "x-piccolo: {exclusive: true, offline: {stop_after: 1m}}",
		"ulimits: {nofile: 7, core: -1}", "sysctls: {a.b: 1}", "extra_hosts: ['a:1.2.3.4', 'b=::1']", "dns: 1.1.1.1", "secrets: [key]",
		"configs: [{source: conf, target: /c, mode: 0400}]", "labels: [a=b]", "environment: {A: 1, B: true, C: ''}", "command: a 'b c'",
		"pid: host", "pids_limit: -1", "mem_limit: 1g", "cpus: 1.5", "logging: {driver: journald}", "platform: linux/arm64", "init: true",
		"user: '1:2'", "stop_grace_period: 1m30s", "shm_size: 64m", "oom_score_adj: -500", "hostname: a.b", "cap_add: [ALL]", "depends_on: [base]",
	}
	rapid.Check(t, func(t *rapid.T) {
		file := "volumes: {vol: {}}\nnetworks: {one: {}}\nsecrets: {key: {external: true}}\nconfigs: {conf: {content: x}}\nservices:\n  base: {image: b}\n"
		for _, name := range rapid.SliceOfNDistinct(rapid.StringMatching(`[a-z][a-z0-9_]{0,8}[a-z0-9]`), 1, 4, rapid.ID).Draw(t, "names") {
			file += "  " + name + "x:\n    image: img:1\n"
			for _, p := range rapid.SliceOfNDistinct(rapid.SampledFrom(parts), 0, 8, func(p string) string { return p[:4] }).Draw(t, "parts") {
				file += "    " + p + "\n"
			}
		}
		r, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: bytes.NewBufferString(file), ProjectName: "drawn"})
		if err != nil {
			t.Skip(err) // parts that exclude each other
		}
		if err := r.App.Validate(); err != nil {
			t.Errorf("the loaded app is invalid: %v\n%s", err, file)
		}
	})
}

// FuzzExtends is FuzzLoad for files that others name, of which compose-go
// expects more.
func FuzzExtends(f *testing.F) {
	f.Add([]byte("services: {web: {image: a, ports: ['80:80']}}"))
	f.Add([]byte("services: {web: 7}"))
	f.Add([]byte("services: {web: {image: a}}\nvolumes: {v: 80}"))
	f.Add([]byte("services: {web: {volumes: [7], depends_on: {a: 7}, secrets: {}}}"))
	f.Add([]byte("services: {web: {image: a, extends: {service: web}}}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > 16<<10 || bytes.Contains(b, []byte("dev")) || bytes.Contains(b, []byte("proc")) {
			t.Skip("not to read a device that never ends")
		}
		for _, main := range []string{"services: {a: {extends: {file: base.yaml, service: web}}}", "include: [base.yaml]"} {
			dir := t.TempDir()
			for name, content := range map[string][]byte{"base.yaml": b, "compose.yaml": []byte(main)} {
				runtest.OK(t, os.WriteFile(filepath.Join(dir, name), content, 0o644))
			}
			if r, err := compose.Load(t.Context(), compose.Options{Dir: dir, ProjectName: "fuzz"}); err == nil {
				if err := r.App.Validate(); err != nil {
					t.Errorf("it was taken and is not valid: %v\n%s", err, b)
				}
			}
		}
	})
}
