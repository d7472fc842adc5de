package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

func TestNetworkModesAreConverted(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  plain: {image: a, network_mode: bridge, container_name: known}
  other: {image: a, links: ["plain:old"]}
  board: {image: a, network_mode: host, ports: ["80:80"]}
`)
	plain, board := service(t, r, "plain").Spec, service(t, r, "board").Spec
	if len(plain.Networks) != 1 || plain.Networks[0].Name != "default" || strings.Join(plain.Networks[0].Aliases, " ") != "known old" || plain.NetworkMode != "" {
		t.Errorf("networks = %+v, want only default, with the aliases known and old", plain.Networks)
	}
	if board.NetworkMode != "host" || board.Networks != nil || board.Ports != nil {
		t.Errorf("spec = %+v, want host mode without networks or ports", board)
	}
}

// A service may use the network of another one, as behind a VPN.
func TestServiceCanShareAnothersNetwork(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  my_vpn: {image: a, container_name: gluetun, ports: ["8080:8080"], tmpfs: ["/t:noexec,size=1m"]}
  client: {image: a, network_mode: "service:my_vpn", environment: {DB: "db:5432"}}
  other: {image: a, network_mode: "container:gluetun"}
  further: {image: a, network_mode: "service:other"}
  db: {image: a}
  board: {image: a, network_mode: host}
  beside: {image: a, network_mode: "service:board"}
`)
	for name, want := range map[string]string{"client": "service:my-vpn", "other": "service:my-vpn", "further": "service:my-vpn", "beside": "host"} {
		if got := service(t, r, name).Spec; got.NetworkMode != want || len(got.Networks) > 0 {
			t.Errorf("%s: %q on %+v, want %q", name, got.NetworkMode, got.Networks, want)
		}
	}
	if got := service(t, r, "client").Placement.Beside; strings.Join(got, " ") != "db my-vpn" {
		t.Errorf("the client is beside %q", got)
	}
	if got := service(t, r, "my-vpn").Spec.Mounts[0].Options; strings.Join(got, " ") != "noexec" {
		t.Errorf("the options of the tmpfs are %q", got)
	}
	dir := project(t, "compose.yaml", `services:
  vpn: {image: a}
  loud: {image: a, network_mode: "service:vpn", ports: ["80:80"], dns: [1.1.1.1]}
  lost: {image: a, network_mode: "container:elsewhere"}
  many: {image: a, network_mode: "service:vpn", scale: 2}
`)
	refused(t, compose.Options{Dir: dir},
		"services.loud.ports: must be set on service vpn, whose network this service shares; move it there", "services.loud.dns: must be set on service vpn",
		`services.lost.network_mode: no service matches "container:elsewhere"; define that service in the same file`, "services.many.network_mode: this service and vpn must both have at most one replica",
	)
}

// An alias that no resolver can have is not given to one.
func TestInvalidAliasIsIgnored(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, container_name: 'My Shöp', command: \"echo\u00a0once\", networks: {default: {aliases: [shop]}}, ports: [{target: 53, protocol: UDP}]}}")
	web := service(t, r, "web").Spec
	if got := strings.Join(web.Networks[0].Aliases, "+"); got != "shop" || web.Ports[0].Protocol != "udp" {
		t.Errorf("the aliases are %s, the port is %+v", got, web.Ports[0])
	}
	contains(t, texts(r.Warnings), `"My Shöp" is not a valid hostname`, "services.web.command: contains a non-breaking space")
}

// The router of a home network may have any address.
func TestGatewayMayHaveAnyAddress(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  dns: {image: a, networks: {lan: {ipv4_address: 192.168.1.5}}}
networks:
  lan: {driver: macvlan, driver_opts: {parent: eth0}, ipam: {config: [{subnet: 192.168.1.0/24, gateway: 192.168.1.254}]}}
`)
	if n := r.App.Networks["lan"]; len(r.Warnings) > 0 || strings.Join(append(n.Subnets, n.Gateways...), " ") != "192.168.1.0/24 192.168.1.254" {
		t.Errorf("warnings: %s, network = %+v, want no warnings and 192.168.1.0/24 with gateway 192.168.1.254", texts(r.Warnings), n)
	}
}

// A key that is not supported may say what is so anyway.
func TestUnsupportedKeyMayHaveItsDefault(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web: {image: a, userns_mode: host, cgroup: private, runtime: runc, networks: {n: , lan: {ipv4_address: 192.168.1.250}}}
networks:
  n:
    driver_opts: {com.docker.network.bridge.enable_icc: "true", com.docker.network.bridge.name: br-n}
    ipam: {config: [{subnet: 172.20.0.0/16, gateway: 172.20.0.1}, {subnet: 'fd00:1::/64', gateway: 'FD00:1::1'}]}
  lan: {driver: macvlan, driver_opts: {parent: eth0}, ipam: {config: [{subnet: 192.168.1.0/24, ip_range: 192.168.1.248/29}]}}
`)
	if options := r.App.Networks["n"].DriverOpts; len(r.Warnings) > 0 || len(options) != 1 || options["com.docker.network.bridge.name"] != "br-n" {
		t.Errorf("warnings: %s, driver options = %v, want no warnings and only the bridge name br-n", texts(r.Warnings), options)
	}
}

// TestHostModePublishesOnTheServicesNodes: mode: host is Compose's word for a port of the service's own nodes.
func TestHostModePublishesOnTheServicesNodes(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  web: {image: a, ports: ["80:80", {target: 81, published: "81", mode: host}, {target: 82, published: "82", mode: ingress}]}
`)
	for _, p := range service(t, r, "web").Spec.Ports {
		if p.OwnNode != (p.HostPort == 81) {
			t.Errorf("%s: OwnNode = %t, want true for port 81 only", p, p.OwnNode)
		}
	}
}

func TestAppNameThatHidesADomainIsReported(t *testing.T) {
	for app, want := range map[string]bool{"tv": true, "shop": false} {
		r := load(t, compose.Options{}, "compose.yaml", "name: "+app+"\nservices: {plex: {image: a}, sonarr: {image: a}}")
		if got := strings.Contains(texts(r.Warnings), "plex."+app+" resolves to the service"); got != want {
			t.Errorf("app %s: %s", app, texts(r.Warnings))
		}
	}
}
