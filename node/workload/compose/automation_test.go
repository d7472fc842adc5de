package compose_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

func TestRulesAndSignalsAreRead(t *testing.T) {
	r := load(t, compose.Options{}, "login", "me:secret", ".env", "MAX=5", "compose.yaml", `
x-piccolo:
  timezone: Europe/Berlin
  mqtt: {service: my_broker, secret: login}
  signals:
    gear: {topic: car/gear, default: drive, expires: 10s}
    away: {default: false}
    queue: {metric: jobs_waiting, default: 0}
secrets:
  login: {file: login}
services:
  my_broker:
    image: mosquitto
    labels: {ofelia.job-exec.a.schedule: "@daily"}
    gpus: all
    devices: [vendor.com/tpu=0]
  dump:
    image: postgres
    x-piccolo:
      priority: low
      egress: []
      rules: [{at: "30 2 * * 7", do: run, timeout: 1h}, {name: often, every: 5m, do: run}]
  cloud:
    image: nextcloud
    volumes: [data:/data]
    x-piccolo:
      rules:
        - {at: "*/5 * * * *", do: exec, command: [php, cron.php]}
        - {at: "0 4 * * *", do: update, wait: 72h}
  display:
    image: display
    x-piccolo:
      priority: high
      rules: [{when: 'signals.gear == "park"', for: 2s, do: enable}]
  api:
    image: api
    x-piccolo:
      metrics: 9100
      egress: ["192.168.1.20:502", "internet:443"]
      autoscale: {min: 2, max: "${MAX}", cpu: 70}
volumes:
  data:
`)
	dump, api, display := service(t, r, "dump"), service(t, r, "api"), service(t, r, "display")
	for _, c := range [][2]any{
		{r.App.Timezone, "Europe/Berlin"},
		{r.App.Broker, &workload.Broker{Service: "my-broker", Port: 1883, Secret: "my-shop_login"}},
		{len(r.Files), 1},
		{r.App.Signals, map[string]workload.Signal{
			"gear": {Default: "drive", Topic: "car/gear", Expires: topology.Duration(10 * time.Second)},
			"away": {Default: false}, "queue": {Default: 0.0, Service: "api", Metric: "jobs_waiting"},
		}},
		{dump.Rules[0], workload.Rule{Name: "run", At: "30 2 * * 7", Do: workload.DoRun, Timeout: topology.Duration(time.Hour)}},
		{dump.Spec.Restart.Policy, workload.RestartNo},
		{r.App.Clone().Service("dump").Spec.Egress, []string{}},
		{api.Spec.Egress, []string{"192.168.1.20:502", "internet:443"}},
		{[]int{dump.Spec.OOMScoreAdj, display.Spec.OOMScoreAdj, api.Replicas}, []int{500, -500, 2}},
		{api.Autoscale, &workload.Autoscale{Min: 2, Max: 5, CPU: 70}},
		{r.App.Instance(display).Gate, workload.GateRule},
		{r.App.Instance(display).BrokerSecret, "my-shop_login"},
		{r.App.Instance(dump).BrokerSecret, ""},
		{service(t, r, "my-broker").Spec.CDI, []string{"nvidia.com/gpu=all", "vendor.com/tpu=0"}},
	} {
		if diff := cmp.Diff(c[1], c[0]); diff != "" {
			t.Errorf("loaded settings (-want +got):\n%s", diff)
		}
	}
	contains(t, texts(r.Warnings), "compose.yaml:22: services.dump.x-piccolo.rules.1: starts a container more often",
		"compose.yaml:29: services.cloud.x-piccolo.rules.1: the tag latest", "add a healthcheck", "the labels of ofelia")
}

func TestCDINameIsNotCutAtAColon(t *testing.T) {
	in := strings.NewReader(`{name: ai, services: {detect: {image: x, devices: ["nvidia.com/gpu=0:1"]}}}`)
	_, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: in, Dir: t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "a CDI device cannot have a target") {
		t.Errorf("got %v, want an error that a CDI device cannot have a target", err)
	}
}
