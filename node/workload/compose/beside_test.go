package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// Services are placed together that name each other.
func TestLinkedServicesAreDetected(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  depends: {image: a, depends_on: [db_main]}
  linked: {image: a, links: ["db_main:store"]}
  environment: {image: a, environment: {URL: "postgres://me:pw@db_main:5432/shop"}}
  alias: {image: a, command: ["--host=the-db", "--user=x"]}
  config: {image: a, configs: [scrape]}
  file: {image: a, volumes: ['./scrape.yml:/scrape.yml']}
  nobody: {image: a, environment: {NAME: db_main2, SELF: nobody}}
  elsewhere: {image: a, environment: {DB: db_main}, networks: [other]}
  host: {image: a, environment: {DB: db_main}, network_mode: host}
  localhost: {image: a, depends_on: [broker, nobody], network_mode: host}
  broker: {image: a, ports: ['1883:1883']}
  gateway: {image: a, depends_on: [host]}
  db_main: {image: a, container_name: the-db}
networks: {other: }
configs: {scrape: {content: "targets: ['db_main:9187']"}}
`, "scrape.yml", "targets: ['db_main:9187']")
	for _, s := range r.App.Services {
		want := map[string]string{"depends": "db-main", "linked": "db-main", "environment": "db-main", "alias": "db-main", "config": "db-main", "file": "db-main", "localhost": "broker", "host": "broker", "gateway": "host"}[s.Name]
		if got := strings.Join(s.Placement.Beside, " "); got != want {
			t.Errorf("%s is beside %q, want %q", s.Name, got, want)
		}
	}
	r = load(t, compose.Options{}, "compose.yaml", "services: {proxy: {image: a, volumes: ['/var/run/docker.sock:/s:ro']}, web: {image: a}, host: {image: a, network_mode: host}}\n")
	if got := service(t, r, "proxy").Placement.Beside; len(got) != 1 || got[0] != "web" {
		t.Errorf("the proxy is beside %q", got)
	}
}

// A service that reaches its own board by name is placed with the services on the host's network.
func TestHostGatewayPlacesServicesTogether(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  hub: {image: a, network_mode: host}
  flows: {image: a, extra_hosts: ["host.docker.internal:host-gateway"]}
  many: {image: a, extra_hosts: ["host.docker.internal:host-gateway"], scale: 2}
  other: {image: a, extra_hosts: ["printer:10.0.0.9"]}
`)
	flows, hub := service(t, r, "flows"), service(t, r, "hub")
	flows.Spec.Networks[0].Cluster = true
	if got := strings.Join(flows.Placement.Beside, " "); got != "hub" || r.App.Reaches(flows, hub) {
		t.Errorf("flows is beside %q; reaches hub from any board: %t", got, r.App.Reaches(flows, hub))
	}
	if got := service(t, r, "other").Placement.Beside; len(got) > 0 {
		t.Errorf("other is beside %q", got)
	}
	if len(r.Warnings) != 1 || r.Warnings[0].Key != "services.many.extra_hosts" {
		t.Errorf("warnings: %v", r.Warnings)
	}
}
