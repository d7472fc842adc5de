package compose_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestHosts(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  exposed: {image: a, expose: ["3000"], x-piccolo: {host: Blog.Example.org.}}
  published: {image: a, ports: ["81:8080", "8080", "53:53/udp"], x-piccolo: {host: shop, certificate: shop-tls}}
  told: {image: a, ports: ["81:8080", "82:8081"], x-piccolo: {host: api.example.org, port: "9000"}}
  behind: {image: a, x-piccolo: {host: rpc, port: 1, protocol: h2c, trusted_proxies: [10.0.0.2, "fd00::/8"]}}
  plain: {image: a, ports: ["83:80"]}
`)
	for name, want := range map[string]workload.Web{
		"exposed": {Host: "blog.example.org", Port: 3000}, "published": {Host: "shop", Port: 8080, Secret: "shop-tls"}, "told": {Host: "api.example.org", Port: 9000},
		"behind": {Host: "rpc", Port: 1, H2C: true, TrustedProxies: "10.0.0.2,fd00::/8"},
	} {
		if got := service(t, r, name).Web; got == nil || *got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
	if got := service(t, r, "plain").Web; got != nil {
		t.Errorf("%+v without a host", got)
	}
	for setting, want := range map[string]string{"trusted_proxies: [router]": `invalid trusted proxy "router"`, "protocol: h3": "must be http, or h2c"} {
		dir := project(t, "compose.yaml", "services: {a: {image: a, x-piccolo: {host: a, port: 1, "+setting+"}}}")
		refused(t, compose.Options{Dir: dir}, want)
	}
}
