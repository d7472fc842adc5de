package compose_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestEmptyProfileIsEnabledUnlessAnotherIs(t *testing.T) {
	const file = `services: {a: {image: a}, b: {image: a, profiles: ["${BACKUP:-}"]}, c: {image: a, profiles: [full]}}`
	for _, c := range []struct {
		options  compose.Options
		disabled []string
	}{
		{compose.Options{}, []string{"c"}},
		{compose.Options{Services: []string{"c"}}, nil},
		{compose.Options{Profiles: []string{"full"}}, []string{"b"}},
		{compose.Options{Env: map[string]string{"COMPOSE_PROFILES": "other, full"}}, []string{"b"}},
		{compose.Options{Env: map[string]string{"COMPOSE_PROFILES": "other full"}}, []string{"b", "c"}},
	} {
		if got := load(t, c.options, "compose.yaml", file).Disabled; !slices.Equal(got, c.disabled) {
			t.Errorf("%+v: the disabled services are %q, want %q", c.options, got, c.disabled)
		}
	}
}

func TestCommandKeepsEscapedLineBreaks(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `
services:
  web:
    image: a
    command: sh -c "printf 'a\nb'"
`)
	if got, want := service(t, r, "web").Spec.Command, []string{"sh", "-c", "printf 'a\nb'"}; !slices.Equal(got, want) {
		t.Errorf("command = %q, want %q", got, want)
	}
}

func TestRepeatedEntriesCountOnce(t *testing.T) {
	const repeated = `security_opt: [no-new-privileges], group_add: ["7"], post_start: [{command: [warm]}]`
	r := load(t, compose.Options{}, "compose.yaml", `
include: [db.yaml, db.yaml]
volumes:
services:
  base: {image: a, `+repeated+`}
  web: {extends: base, ulimits: {nofile: {soft: 10, hard: 20}}, `+repeated+`}
`, "compose.override.yaml", `services: {web: {ulimits: {nofile: {hard: 30}}, `+repeated+`}}`,
		"db.yaml", `{services: {db: {image: a, volumes: ["data:/data"], `+repeated+`}}, volumes: {data: {}}}`)
	for _, name := range []string{"web", "db"} {
		s := service(t, r, name).Spec
		contains(t, fmt.Sprint(s.SecurityOpt, s.GroupAdd, len(s.PostStart)), "[no-new-privileges] [7] 1")
	}
	contains(t, fmt.Sprint(service(t, r, "web").Spec.Ulimits), "nofile:{10 30}")
}

func TestRestartPolicyCompletesRestart(t *testing.T) {
	for keys, want := range map[string]string{
		`restart: "no", deploy: {restart_policy: {delay: 5s}}`:                       "no 0",
		`restart: "on-failure:3", deploy: {restart_policy: {delay: 5s}}`:             "on-failure 3",
		`restart: "on-failure:3", deploy: {restart_policy: {condition: on-failure}}`: "on-failure 3",
		`restart: "on-failure:3", deploy: {restart_policy: {condition: any}}`:        "always 0",
		`restart: on-failure, deploy: {restart_policy: {max_attempts: 2}}`:           "on-failure 2",
		`deploy: {restart_policy: {condition: any, max_attempts: 2}}`:                "always 2",
		`deploy: {restart_policy: {delay: 5s}}`:                                      "always 0",
		`deploy: {restart_policy: {delay: 5s}}, x-piccolo: {rules: [{do: run}]}`:     "no 0",
		`restart: none`: "no 0",
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, "+keys+"}}")
		restart := service(t, r, "web").Spec.Restart
		if got := fmt.Sprint(restart.Policy, " ", restart.MaxAttempts); got != want {
			t.Errorf("%s: got %q, want %q", keys, got, want)
		}
		roundTrip(t, r.App)
	}
}

func TestNewKeysAreReadExportedAndKeptFromOlderNodes(t *testing.T) {
	for keys, format := range map[string]int{
		`umask: "077"`: 6,
		`networks: {default: {use_service_name_alias: false}}`:          6,
		`pre_start: [{command: a, shm_size: 1m}]`:                       6,
		`read_only: true, pre_start: [{command: a, read_only: false}]`:  6,
		`pre_start: [{command: a, read_only: false, tmpfs: /tmp}]`:      0,
		`volumes: [{type: tmpfs, target: /tmp, tmpfs: {mode: "1770"}}]`: 0,
	} {
		r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, "+keys+"}}")
		if got := r.App.Requires().Format; got != format {
			t.Errorf("%s: the required format is %d, want %d", keys, got, format)
		}
		roundTrip(t, r.App)
	}
	r := load(t, compose.Options{}, "compose.yaml", `
services:
  my_web:
    image: a
    umask: 0o27
    volumes: [{type: tmpfs, target: /tmp, tmpfs: {mode: "1770"}}]
    networks: {back: {}, front: {use_service_name_alias: false}}
networks: {back: {}, front: {}}
`)
	s := service(t, r, "my-web").Spec
	contains(t, fmt.Sprintf("%s %o", s.Umask, s.Mounts[0].Mode), "0027 1770")
	var names []string
	for _, claim := range r.App.NameClaims() {
		names = append(names, claim.Name+"@"+claim.Network)
	}
	if want := []string{"my-web@piccolo-my-shop-back", "my_web@piccolo-my-shop-back"}; !slices.Equal(names, want) {
		t.Errorf("names = %q, want %q", names, want)
	}
}

func TestTildeBeforeANameNeverTakesAServiceFromItsFiles(t *testing.T) {
	mounted := func(service, source, target string) compose.Past {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: source, Target: target}}
		return compose.Past{Services: []workload.Service{{Name: service, Spec: workload.ContainerSpec{Mounts: mounts}}}}
	}
	own := workload.OwnPath("my-shop", "~data")
	for name, c := range map[string]struct {
		past    compose.Past
		refused bool
	}{
		"a new app":               {compose.Past{}, false},
		"deployed in this way":    {mounted("web", own, "/data"), false},
		"running from the home":   {mounted("web", "/home/pi/data", "/data"), true},
		"renamed at once":         {mounted("old", "/home/pi/data", "/old"), true},
		"removed, with its files": {compose.Past{Paths: []string{"/home/pi/data"}}, true},
	} {
		t.Run(name, func(t *testing.T) {
			o := compose.Options{
				Dir:      project(t, "compose.yaml", "include: [web.yaml]", "web.yaml", `services: {web: {image: a, volumes: ["~data:/data"]}}`),
				Past:     func(string) compose.Past { return c.past },
				Deployed: func(string) compose.Deployed { return compose.Deployed{} },
			}
			const hint = "write ~/data for the home directory, or ./~data for the project"
			if c.refused {
				refused(t, o, "web.yaml:1: services.web.volumes: ~data is a path in the project", hint)
				return
			}
			r := load(t, o)
			contains(t, texts(r.Warnings), hint)
			contains(t, service(t, r, "web").Spec.Mounts[0].Source, own)
		})
	}
	r := load(t, compose.Options{}, "compose.yaml", `services: {web: {image: a, volumes: ["./~data:/data", "~/a:/a"]}}`)
	if notes := texts(r.Warnings); strings.Contains(notes, "home directory") {
		t.Errorf("the spellings that the hint names get the warning too:\n%s", notes)
	}
}
