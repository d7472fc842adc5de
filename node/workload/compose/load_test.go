package compose_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

// project writes files, NAME and CONTENT by turns, into a new directory.
func project(t *testing.T, files ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "my_shop")
	for i := 0; i+1 < len(files); i += 2 {
		name := filepath.Join(dir, files[i])
		runtest.OK(t, os.MkdirAll(filepath.Dir(name), 0o755))
		runtest.OK(t, os.WriteFile(name, []byte(files[i+1]), 0o644))
	}
	return dir
}

func load(t *testing.T, o compose.Options, files ...string) compose.Result {
	t.Helper()
	if o.Dir == "" && len(o.Files) == 0 {
		o.Dir = project(t, files...)
	}
	r, err := compose.Load(t.Context(), o)
	runtest.OK(t, err)
	return r
}

// refused checks that loading fails with a message that has each of the parts.
func refused(t *testing.T, o compose.Options, parts ...string) {
	t.Helper()
	_, err := compose.Load(t.Context(), o)
	contains(t, fmt.Sprint(err), parts...)
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, want := range parts {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in\n%s", want, text)
		}
	}
}

func service(t *testing.T, r compose.Result, name string) workload.Service {
	t.Helper()
	for _, s := range r.App.Services {
		if s.Name == name {
			return s
		}
	}
	t.Fatalf("there is no service %s in %+v", name, r.App.Services)
	return workload.Service{}
}

func texts(all []compose.Finding) string {
	var b strings.Builder
	for _, f := range all {
		b.WriteString(f.String() + "\n")
	}
	return b.String()
}

func TestFilesOfAProjectAreMerged(t *testing.T) {
	dir := project(t,
		"compose.yml", "services:\n  web:\n    image: web:${TAG}\n    env_file: web.env\n    extends: {file: base.yaml, service: base}\ninclude: [more/compose.yaml]\n",
		"docker-compose.yml", "services: {other: {image: x}}",
		"compose.override.yml", "services:\n  web:\n    environment: {LEVEL: debug}\n    ports: !override ['81:80']\n",
		"base.yaml", "services:\n  base:\n    image: base\n    restart: 'no'\n    ports: ['80:80']\n    container_name: base\n",
		"more/compose.yaml", "services:\n  cache:\n    image: cache:${TAG}\n    attach: false\n",
		"web.env", "LEVEL=info\nCOLOUR=blue\n",
		".env", "TAG=7\nCOMPOSE_PROFILES=x\n")
	r := load(t, compose.Options{Dir: dir, Env: map[string]string{"TAG": "8"}})
	if r.App.Name != "my-shop" || len(r.App.Services) != 2 {
		t.Errorf("app = %+v, want my-shop with 2 services", r.App)
	}
	web := service(t, r, "web").Spec
	if web.Image != "web:8" || web.Env["LEVEL"] != "debug" || web.Env["COLOUR"] != "blue" || web.Restart.Policy != workload.RestartNo ||
		len(web.Ports) != 1 || web.Ports[0].HostPort != 81 {
		t.Errorf("unexpected spec of web: %+v", web)
	}
	if image := service(t, r, "cache").Spec.Image; image != "cache:8" {
		t.Errorf("image of cache = %q, want cache:8", image)
	}
	contains(t, texts(r.Warnings),
		"compose.yml: is used instead of docker-compose.yml in the same directory\n",
		"base.yaml:6: services.web.container_name: ",
		"more/compose.yaml:4: services.cache.attach: ",
	)
}

func TestAppNameFollowsItsPrecedence(t *testing.T) {
	const file = "services: {web: {image: a}}"
	for _, c := range []struct {
		o    compose.Options
		file string
		want string
	}{
		{compose.Options{}, file, "my-shop"},
		{compose.Options{}, "name: farm\n" + file, "farm"},
		{compose.Options{}, "name: ${N:-field}\n" + file, "field"},
		{compose.Options{Env: map[string]string{"COMPOSE_PROJECT_NAME": "barn"}}, "name: farm\n" + file, "barn"},
		{compose.Options{ProjectName: "shed", Env: map[string]string{"COMPOSE_PROJECT_NAME": "barn"}}, file, "shed"},
	} {
		if got := load(t, c.o, "compose.yaml", c.file).App.Name; got != c.want {
			t.Errorf("%+v: app name = %s, want %s", c, got, c.want)
		}
	}
}

func TestLogsAndMetricsAreRead(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `x-piccolo: {logs: {to: loki, url: "http://h:3100", secret: login}}
services:
  web: {image: a, x-piccolo: {metrics: 9100}}
  db: {image: a, x-piccolo: {metrics: "80/stats?text=1", logs: none}}
`)
	web, db := service(t, r, "web"), service(t, r, "db")
	if web.Logs.String() != "loki http://h:3100" || web.Logs.Secret != "login" || *web.Metrics != (metrics.MetricsEndpoint{Port: 9100, Path: "/metrics"}) ||
		db.Logs.To != "none" || db.Metrics.Path != "/stats?text=1" {
		t.Errorf("web: %v, %v; db: %v, %v", web.Logs, web.Metrics, db.Logs, db.Metrics)
	}
}

func TestFileIsReadFromStandardInput(t *testing.T) {
	r := load(t, compose.Options{Dir: project(t, ".keep", ""), Files: []string{"-"}, Stdin: strings.NewReader("services: {web: {image: a, attach: true}}")})
	if len(r.App.Services) != 1 || !strings.HasPrefix(texts(r.Warnings), "standard input:1: services.web.attach: ") {
		t.Errorf("result = %+v, want 1 service and a warning about attach in standard input", r)
	}
}

func TestProfilesSelectServices(t *testing.T) {
	const file = "services:\n  web: {image: a}\n  debug: {image: b, profiles: [debug], uts: host}\n"
	if r := load(t, compose.Options{}, "compose.yaml", file); len(r.App.Services) != 1 {
		t.Errorf("services = %+v, want 1", r.App.Services)
	}
	for _, o := range []compose.Options{{Profiles: []string{"debug"}}, {Env: map[string]string{"COMPOSE_PROFILES": "x,debug"}}} {
		o.Dir = project(t, "compose.yaml", file)
		refused(t, o, "services.debug.uts")
	}
}

func TestUnsetVariableCausesAWarning(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services:\n  web:\n    image: a\n    user: \"$NOBODY\"\n    hostname: ${H:-h}\n")
	if got, want := texts(r.Warnings), "compose.yaml:4: variable NOBODY is not set: defaulting to an empty string\n"; got != want {
		t.Errorf("warnings = %q, want %q", got, want)
	}
}

func TestRestartPoliciesAreConverted(t *testing.T) {
	for line, want := range map[string]workload.Restart{
		"":                        {Policy: workload.RestartAlways},
		`restart: "no"`:           {Policy: workload.RestartNo},
		"restart: on-failure:3":   {Policy: workload.RestartOnFailure, MaxAttempts: 3},
		"restart: unless-stopped": {Policy: workload.RestartUnlessStopped},
		"deploy: {restart_policy: {condition: unless-stopped}}":                                     {Policy: workload.RestartUnlessStopped},
		"deploy: {restart_policy: {condition: always}}":                                             {Policy: workload.RestartAlways},
		"deploy: {restart_policy: {condition: none}}":                                               {Policy: workload.RestartNo},
		"deploy: {restart_policy: {condition: on-failure, delay: 2s, max_attempts: 4, window: 1m}}": {Policy: workload.RestartOnFailure, MaxAttempts: 4, Delay: topology.Duration(2 * time.Second), Window: topology.Duration(time.Minute)},
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services:\n  web:\n    image: a\n    "+line+"\n")
		if got := service(t, r, "web").Spec.Restart; got != want {
			t.Errorf("%s: restart = %+v, want %+v", line, got, want)
		}
	}
}

// No limit is another thing than none that is named.
func TestUnlimitedProcessesDifferFromTheDefault(t *testing.T) {
	for line, want := range map[string]int64{
		"":               0,
		"pids_limit: 0":  0,
		"pids_limit: -1": -1,
		"pids_limit: 50": 50,
		"deploy: {resources: {limits: {pids: -1}}}": -1,
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services:\n  web:\n    image: a\n    "+line+"\n")
		if got := service(t, r, "web").Spec.Limits.PIDs; got != want {
			t.Errorf("%s: PID limit = %d, want %d", line, got, want)
		}
		if err := r.App.Validate(); err != nil {
			t.Errorf("%s: Validate = %v, want nil", line, err)
		}
	}
}

func TestExtensionKeysAreApplied(t *testing.T) {
	const file = "services:\n  web:\n    image: a\n    volumes: [vol:/v]\n    x-piccolo:\n      "
	for line, good := range map[string]func(workload.Service) bool{
		"exclusive: true":            func(s workload.Service) bool { return s.Exclusive },
		"exclusive: ${ON:-true}":     func(s workload.Service) bool { return s.Exclusive },
		"move_after: 30s":            func(s workload.Service) bool { return time.Duration(s.MoveAfter) == 30*time.Second },
		"offline: keep":              func(s workload.Service) bool { return s.Spec.StopAfter == 0 },
		"offline: {stop_after: 10m}": func(s workload.Service) bool { return time.Duration(s.Spec.StopAfter) == 10*time.Minute },
		`offline: "stop_after: 10m"`: func(s workload.Service) bool { return time.Duration(s.Spec.StopAfter) == 10*time.Minute },
		"pin: cellar":                func(s workload.Service) bool { return s.Placement.Node == "cellar" },
		"site: farm":                 func(s workload.Service) bool { return s.Placement.Site() == "farm" },
	} {
		r := load(t, compose.Options{}, "compose.yaml", file+line+"\nvolumes: {vol: {}}\n")
		if s := service(t, r, "web"); !good(s) {
			t.Errorf("%s: not applied to service %+v", line, s)
		}
		if moves := strings.Contains(texts(r.Warnings), "cannot move"); moves != strings.HasPrefix(line, "move_after") {
			t.Errorf("%s: warnings = %s, want one that it cannot move for move_after only", line, texts(r.Warnings))
		}
	}
}

func TestConstraintsAreConverted(t *testing.T) {
	for text, want := range map[string]workload.Constraint{
		"node.labels.zone==roof":         {Key: "node.labels.zone", Value: "roof"},
		"node.labels.zone != roof":       {Key: "node.labels.zone", Value: "roof", Not: true},
		"node.role==sub":                 {Key: "node.role", Value: "sub"},
		"node.role == manager":           {Key: "node.role", Value: "master"},
		"node.role!=worker":              {Key: "node.role", Value: "sub", Not: true},
		"node.hostname!=pi4":             {Key: "node.hostname", Value: "pi4", Not: true},
		"node.platform.arch==aarch64":    {Key: "node.platform.arch", Value: "arm64"},
		"node.platform.arch==arm64":      {Key: "node.platform.arch", Value: "arm64"},
		"node.platform.os==linux":        {Key: "node.platform.os", Value: "linux"},
		"node.id==n-0123456789ab":        {Key: "node.id", Value: "n-0123456789ab"},
		"node.site!=farm":                {Key: "node.site", Value: "farm", Not: true},
		"node.labels.expression==a!=b==": {Key: "node.labels.expression", Value: "a!=b=="},
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services:\n  web:\n    image: a\n    deploy: {placement: {constraints: ['"+text+"']}}\n")
		if got := service(t, r, "web").Placement.Constraints; len(got) != 1 || got[0] != want {
			t.Errorf("%s: constraints = %+v, want only %+v", text, got, want)
		}
	}
}

func TestRelativeBindsResolveInTheProject(t *testing.T) {
	dir := project(t, "compose.yaml", "services:\n  web:\n    image: a\n    volumes: ['./conf:/conf', './data:/data', '.:/all', '/etc/localtime:/etc/localtime']\n", "conf", "x")
	r := load(t, compose.Options{Dir: dir})
	mounts := service(t, r, "web").Spec.Mounts
	if mounts[0].Source != filepath.Join(dir, "conf") || mounts[0].CreatePath || !mounts[1].CreatePath {
		t.Errorf("mounts = %+v, want conf in the project first, and CreatePath on the second only", mounts)
	}
	if len(r.Warnings) != 3 || !strings.Contains(texts(r.Warnings), "./conf refers to "+dir+"/conf on the node that runs the service") {
		t.Errorf("warnings = %s, want 3, one of them about ./conf", texts(r.Warnings))
	}
}

// TestPathsAsPeopleWriteThem: slashes too many change nothing.
func TestPathsAsPeopleWriteThem(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web:
    image: a
    volumes:
      - /mnt/media/:/media/
      - //var/run/docker.sock:/var/run/docker.sock
      - {type: bind, source: /srv//music/, target: /music/}
      - {type: volume, source: data, target: /data/}
    devices: ["/dev/dri/:/dev/dri/", /dev/snd/]
volumes: {data: {}}
`)
	web, got := service(t, r, "web").Spec, ""
	for _, m := range web.Mounts {
		got += m.Source + ":" + m.Target + " "
	}
	for _, d := range web.Devices {
		got += d.Source + ":" + d.Target + " "
	}
	if want := "/mnt/media:/media /run/podman/podman.sock:/var/run/docker.sock /srv/music:/music data:/data /dev/dri:/dev/dri /dev/snd:/dev/snd "; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestSecretsAndConfigsGetNamesAndModes(t *testing.T) {
	r := load(t, compose.Options{Env: map[string]string{"PASS": "word"}}, "compose.yaml", `services:
  web: {image: a, secrets: [own, pass, theirs], configs: [text, {source: own, target: etc/own, mode: 0640}]}
secrets:
  own: {file: key.txt}
  pass: {environment: PASS}
  theirs: {external: true, name: cluster-key}
configs:
  text: {content: "level ${LEVEL:-1}", name: web-text}
  own: {file: ./key.txt}
`, "key.txt", "key\n")
	var got []string
	for _, f := range r.Files {
		got = append(got, string(f.Kind)+" "+f.Name+" "+string(f.Content))
	}
	if want := "config my-shop_own key\n|config web-text level 1|secret my-shop_own key\n|secret my-shop_pass word"; strings.Join(got, "|") != want {
		t.Errorf("files = %q, want %q", got, want)
	}
	spec := service(t, r, "web").Spec
	if s := spec.Secrets[2]; s.Name != "cluster-key" || s.Target != "/run/secrets/theirs" || s.Mode != 0o444 {
		t.Errorf("secret = %+v, want cluster-key at /run/secrets/theirs with mode 0444", s)
	}
	if c := spec.Configs[1]; c.Name != "my-shop_own" || c.Target != "/etc/own" || c.Mode != 0o640 {
		t.Errorf("config = %+v, want my-shop_own at /etc/own with mode 0640", c)
	}
}

func TestAwaitedJobRestartsOnlyOnFailure(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web: {image: a, depends_on: {job: {condition: service_completed_successfully}, loop: {condition: service_completed_successfully}}}
  job: {image: a}
  loop: {image: a, restart: always}
`)
	if got := service(t, r, "job").Spec.Restart.Policy; got != workload.RestartOnFailure {
		t.Errorf("restart policy of job = %q, want on-failure", got)
	}
	if !strings.Contains(texts(r.Warnings), "services.loop.restart: the service always restarts, but") {
		t.Errorf("warnings = %s, want one that loop always restarts", texts(r.Warnings))
	}
}

func TestLoggingOptionsAreKeptOrReported(t *testing.T) {
	const file = `services:
  kept: {image: a, logging: {driver: journald, options: {tag: x, max-size: 10m}}}
  left: {image: a, logging: {driver: json-file, options: {tag: x, max-size: "-1", max-file: "3"}}}
  none: {image: a, logging: {options: {tag: x}}}
`
	r := load(t, compose.Options{}, "compose.yaml", file)
	if l := service(t, r, "kept").Spec.Logging; l.Options["tag"] != "x" || l.Options["max-size"] != "10m" {
		t.Errorf("logging of kept = %+v, want tag=x and max-size=10m", l)
	}
	if l := service(t, r, "left").Spec.Logging; l.Driver != "json-file" || len(l.Options) > 0 {
		t.Errorf("logging of left = %+v, want json-file without options", l)
	}
	if l := service(t, r, "none").Spec.Logging; l != nil {
		t.Errorf("logging of none = %+v, want nil", l)
	}
	contains(t, texts(r.Warnings),
		"services.left.logging.options.max-size: the log file is limited to 10 MB",
		"services.left.logging.options.tag: is supported only by the journald driver",
		"services.none.logging.options.tag")
	r = load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, logging: {driver: json-file}}, db: {image: a, logging: {driver: json-file, options: {max-size: 1m}}}}")
	if got := texts(r.Warnings); len(r.Warnings) != 1 || !strings.Contains(got, "services.web.logging.driver: the log file is limited to 10 MB so that it cannot fill the disk") {
		t.Errorf("without max-size the notes are %q", got)
	}
	r = load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, logging: {driver: loki, options: {loki-url: 'http://loki:3100', max-size: 10m}}}}")
	if l := service(t, r, "web").Spec.Logging; l != nil || !strings.Contains(texts(r.Warnings), "services.web.logging.driver: Podman does not support the loki driver: using its default driver") {
		t.Errorf("logging = %+v, warnings = %s, want nil and a warning about the loki driver", l, texts(r.Warnings))
	}
	dir := project(t, "compose.yaml", "services: {web: {image: a, logging: {options: {max-size: much}}}}")
	refused(t, compose.Options{Dir: dir}, `invalid size "much"; use a value such as 10m`)
}

// TestTakenAsComposeDoes: what changes only how fast a service is, or what happens here
// anyway, refuses no file.
func TestTakenAsComposeDoes(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web:
    image: a
    cpu_quota: 50000
    memswap_limit: 256m
    device_cgroup_rules: ["c 188:* rw"]
    deploy: {placement: {preferences: [{spread: node.id}, {spread: node.hostname}, {spread: node.labels.zone}]}}
`)
	web := service(t, r, "web")
	if web.Spec.Limits.CPU != 0.5 || strings.Join(web.Placement.Spread, " ") != "zone" {
		t.Errorf("limits = %+v, placement = %+v, want 0.5 CPUs and a spread by zone", web.Spec.Limits, web.Placement)
	}
	got := texts(r.Warnings)
	if len(r.Warnings) != 2 || !strings.Contains(got, "services.web.memswap_limit: is not supported and is ignored; mem_limit still applies") || !strings.Contains(got, "services.web.device_cgroup_rules") {
		t.Errorf("warnings = %s, want one each about memswap_limit and device_cgroup_rules", got)
	}
}

// An unnamed image is always built, and a named one only on request.
func TestNamedImageIsBuiltOnlyOnRequest(t *testing.T) {
	dir := project(t, "src/Containerfile", "FROM a\n", "compose.yaml", `services:
  plain: {build: ./src, platform: linux/arm64}
  named: {build: {context: src, args: {A: "1", B: }, cache_from: [x]}, image: app:1}
  always: {build: {dockerfile_inline: FROM b}, image: app:2, pull_policy: build}
  remote: {build: 'https://example.com/app.git'}
`)
	for all, want := range map[bool]string{false: "plain remote", true: "always named plain remote"} {
		r := load(t, compose.Options{Dir: dir, Build: all})
		var names []string
		for _, b := range r.Builds {
			names = append(names, b.Service)
			switch b.Service {
			case "plain":
				if b.Image != "localhost/my-shop-plain" || b.Dockerfile != dir+"/src/Containerfile" || b.Context != dir+"/src" || b.Platform != "linux/arm64" || service(t, r, "plain").Spec.Image != b.Image {
					t.Errorf("build = %+v, want the service's image localhost/my-shop-plain from src/Containerfile for linux/arm64", b)
				}
			case "named":
				if b.Image != "app:1" || len(b.Args) != 1 || b.Args["A"] != "1" {
					t.Errorf("build = %+v, want app:1 with only the argument A=1", b)
				}
			case "remote":
				if b.Context != "https://example.com/app.git" || b.Dockerfile != "" {
					t.Errorf("build = %+v, want the Git URL as context and no Dockerfile", b)
				}
			case "always":
				if b.Inline != "FROM b" || b.Dockerfile != "" || b.Context != dir {
					t.Errorf("build = %+v, want the inline Dockerfile and the project as context", b)
				}
			}
		}
		if got := strings.Join(names, " "); got != want || all == strings.Contains(texts(r.Warnings), "is ignored without `piccolo deploy --build`") {
			t.Errorf("built are %s, want %s\n%s", got, want, texts(r.Warnings))
		}
	}
	dir = project(t, "compose.yaml", "services: {a: {build: ./none}, b: {build: .}, c: {build: {context: ., dockerfile_inline: FROM a, ssh: [default]}}}")
	refused(t, compose.Options{Dir: dir},
		"services.a.build: build context directory none not found",
		"services.b.build: Dockerfile Dockerfile not found",
		"services.c.build.ssh: is not supported")
}

// TestBuildsThatAreNotDone: what a deploy cannot build refuses no file whose image it does not build.
func TestBuildsThatAreNotDone(t *testing.T) {
	dir := project(t, "compose.yaml", "services: {a: {image: 'app:1', build: {context: ., dockerfile_inline: FROM a, ssh: [default], privileged: true}}}")
	r := load(t, compose.Options{Dir: dir})
	if got := texts(r.Warnings); len(r.Warnings) != 1 || !strings.Contains(got, "services.a.build: is ignored without `piccolo deploy --build`") {
		t.Errorf("warnings = %s, want only that the build of a is ignored", got)
	}
	refused(t, compose.Options{Dir: dir, Build: true}, "services.a.build.ssh: is not supported")
}

// A value that is left out is the same there as on a line of its own.
func TestOmittedValueMeansTheSameInFlowStyle(t *testing.T) {
	r := load(t, compose.Options{Env: map[string]string{"TOKEN": "abc"}}, "compose.yaml",
		"services: {a: {image: x, volumes: ['data:/data'], environment: {TOKEN: , EMPTY: ''}}}\nvolumes: {data: }\n")
	if env := service(t, r, "a").Spec.Env; env["TOKEN"] != "abc" || env["EMPTY"] != "" || len(env) != 2 {
		t.Errorf("environment = %q, want TOKEN=abc and an empty EMPTY", env)
	}
}

// TestFilesOfThisBoard: what mounts files of a board of the cluster stays on it,
// unless the file says where it runs.
func TestFilesOfThisBoard(t *testing.T) {
	dir := project(t, "compose.yaml", `services:
  here: {image: a, volumes: ['./data:/data', './conf:/conf:ro']}
  absolute: {image: a, volumes: ['${PWD}/conf:/conf']}
  nothing: {image: a, volumes: ['/etc/localtime:/etc/localtime:ro', 'vol:/v']}
  made: {image: a, volumes: ['/no/such/thing:/data']}
  two: {image: a, volumes: ['./data:/data'], scale: 2}
  each: {image: a, volumes: ['./data:/data'], deploy: {mode: global}}
  pinned: {image: a, volumes: ['./data:/data'], x-piccolo: {pin: other}}
  moving: {image: a, volumes: ['./data:/data'], x-piccolo: {move_after: 5s}}
  chosen: {image: a, volumes: ['./data:/data'], deploy: {placement: {constraints: [node.labels.zone==roof]}}}
  device: {image: a, volumes: ['./data:/data'], devices: [/dev/no-such-thing]}
  old: {image: a, volumes: ['./data:/data']}
  away: {image: a, volumes: ['./data:/data', './more:/more', '/no/such/other:/other', '~/beside:/beside']}
volumes: {vol: }
`, "conf", "x")
	t.Setenv("HOME", t.TempDir())
	r := load(t, compose.Options{Dir: dir, Env: map[string]string{"PWD": dir}, Keep: func(app, service string) compose.Home {
		if app != "my-shop" || service == "old" {
			return compose.Home{}
		}
		if service == "device" { // new
			return compose.Home{Node: "board1", Here: true}
		}
		return compose.Home{Node: "board1", Here: service != "away", Paths: map[string]string{"/data": "/srv/shop/data", "/other": "/srv/other", "/beside": "/home/pi/beside"}}
	}})
	for _, s := range r.App.Services {
		want := map[string]string{"here": "board1", "absolute": "board1", "made": "board1", "pinned": "other", "away": "board1"}[s.Name]
		if s.Placement.Node != want {
			t.Errorf("%s is on %q, want %q", s.Name, s.Placement.Node, want)
		}
	}
	if m := service(t, r, "away").Spec.Mounts; m[0].Source != "/srv/shop/data" || m[1].Source != filepath.Join(dir, "more") || m[2].Source != "/no/such/other" || m[3].Source != "/home/pi/beside" {
		t.Errorf("elsewhere it mounts %+v", m)
	}
	if m := service(t, r, "here").Spec.Mounts; m[0].Source != filepath.Join(dir, "data") {
		t.Errorf("here it mounts %+v", m)
	}
	if len(r.Dirs) != 2 || r.Dirs[0] != filepath.Join(dir, "data") || r.Dirs[1] != "/no/such/thing" {
		t.Errorf("to be made: %q", r.Dirs)
	}
	if want := "compose.yaml:2: services.here.volumes: ./data is a host path, so the service stays with its files, which are on board1 unless they were moved"; !strings.Contains(texts(r.Warnings), want) {
		t.Errorf("warnings = %s, want one that the service stays with ./data", texts(r.Warnings))
	}
}

// TestFilesThatAreCarried: a file of the project that a service only reads goes to
// the boards, which have it not.
func TestFilesThatAreCarried(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services:\n  web: {image: a, volumes: ['./conf/in it.sh:/etc/init.sh:ro', './conf-in it.sh:/etc/other.sh:ro', './conf/in it.sh:/w', './conf:/d:ro']}\n",
		"conf/in it.sh", "text", "conf-in it.sh", "other")
	web := service(t, r, "web").Spec
	if len(r.Files) != 2 || r.Files[0].Name != "my-shop_conf-in-it.sh" || !r.Files[0].Own || string(r.Files[0].Content) != "text" || string(r.Files[1].Content) != "other" {
		t.Errorf("files = %+v, want the app's own my-shop_conf-in-it.sh with text, and another with other", r.Files)
	}
	if len(web.Configs) != 2 || web.Configs[0].Target != "/etc/init.sh" || web.Configs[0].Mode != 0o644 || len(web.Mounts) != 2 || web.Mounts[0].Target != "/w" {
		t.Errorf("configs = %+v, mounts = %+v, want 2 of each, starting with /etc/init.sh (0644) and /w", web.Configs, web.Mounts)
	}
}
