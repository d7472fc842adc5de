package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestProbesAndSecretVariablesAreRead(t *testing.T) {
	r := load(t, compose.Options{}, "token", "hunter2", "compose.yaml", `
services:
  web:
    image: a
    secrets: [token]
    x-piccolo:
      probes: {live: {command: [check, now]}, ready: {http: 8080/health, interval: 2s}}
      secret_env: {TOKEN: token, PASSWORD: shared}
secrets: {token: {file: token}}
`)
	s := service(t, r, "web").Spec
	contains(t, fmt.Sprint(s.Live.Test, s.Ready.Test), "[CMD check now] [HTTP 8080/health]")
	text := roundTrip(t, r.App)
	contains(t, text, "TOKEN: my-shop_token", "PASSWORD: shared", "interval: 2s")
	if strings.Contains(text, "hunter2") || len(r.App.Readers(workload.KindSecret, "shared")) != 1 {
		t.Errorf("app = %+v, want one reader of shared and no password in:\n%s", r.App, text)
	}
	contains(t, fmt.Sprint(r.App.Redacted().Services[0].Spec.Live.Test), "hidden")
}

func TestInvalidProbesAndSecretVariablesAreRefused(t *testing.T) {
	for keys, want := range map[string]string{
		`healthcheck: {test: "true"}, x-piccolo: {probes: {live: {tcp: 80}}}`: "x-piccolo.probes: live: cannot be combined with healthcheck",
		`network_mode: none, x-piccolo: {probes: {live: {tcp: 80}}}`:          "use command",
		`x-piccolo: {probes: {ready: {http: "db:80/x"}}}`:                     "without a host",
		`x-piccolo: {probes: {ready: {tcp: 80/x}}}`:                           "invalid target",
		`x-piccolo: {probes: {ready: {tcp: 80, http: 80}}}`:                   "exactly one",
		`x-piccolo: {probes: {ready: {https: 1, http: 80}}}`:                  "exactly one",
		`x-piccolo: {probes: {ready: {}}}`:                                    "exactly one",
		`x-piccolo: {probes: {ready: {tcp: 80, interval: -1s}}}`:              "invalid duration",
		`x-piccolo: {probes: {startup: {tcp: 80}}}`:                           "live or ready",
		`x-piccolo: {secret_env: [A]}`:                                        "must map variables",
		`environment: {A: b}, x-piccolo: {secret_env: {A: s}}`:                "A is set twice",
	} {
		refused(t, compose.Options{Dir: project(t, "compose.yaml", "services: {web: {image: a, "+keys+"}}")}, want)
	}
}

func TestOneLetterVolumeLoadsInLongSyntax(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, volumes: [{type: volume, source: d, target: /data}]}}\nvolumes: {d: {}}")
	if m := service(t, r, "web").Spec.Mounts[0]; m.Source != "d" || m.Target != "/data" {
		t.Errorf("mount = %+v, want the volume d at /data", m)
	}
}
