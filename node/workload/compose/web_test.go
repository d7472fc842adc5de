package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestHostsAreReadWithTheirPorts(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", `services:
  exposed: {image: a, expose: ["3000"], x-piccolo: {host: Blog.Example.org.}}
  published: {image: a, ports: ["81:8080", "8080", "53:53/udp"], x-piccolo: {host: shop, certificate: shop-tls}}
  told: {image: a, ports: ["81:8080", "82:8081"], x-piccolo: {host: api.example.org, port: "9000"}}
  behind: {image: a, x-piccolo: {host: rpc, port: 1, protocol: h2c, trusted_proxies: [10.0.0.2, "fd00::/8"]}}
  unifi: {image: a, x-piccolo: {host: unifi, port: 1, protocol: https}}
  private: {image: a, x-piccolo: {host: lan, port: 1, allow_from: [10.0.0.0/8, "::1"], basic_auth: users}}
  sso: {image: a, x-piccolo: {host: sso, port: 1, forward_auth: "http://Log_In:4180/auth"}}
  named: {image: a, x-piccolo: {host: named, port: 1, forward_auth: {address: "https://auth.sso/?a=b", headers: [Remote-User, X-Id]}}}
  Log_In: {image: a}
  plain: {image: a, ports: ["83:80"]}
`)
	for name, want := range map[string]workload.Web{
		"exposed": {Host: "blog.example.org", Port: 3000}, "published": {Host: "shop", Port: 8080, Secret: "shop-tls"}, "told": {Host: "api.example.org", Port: 9000},
		"private": {Host: "lan", Access: workload.WebAccess{Port: 1, AllowFrom: "10.0.0.0/8,::1", BasicAuth: "users"}},
		"sso":     {Host: "sso", Access: workload.WebAccess{Port: 1, ForwardAuth: workload.ForwardAuth{Address: "http://log-in:4180/auth"}}},
		"named":   {Host: "named", Access: workload.WebAccess{Port: 1, ForwardAuth: workload.ForwardAuth{Address: "https://auth.sso/?a=b", Headers: "Remote-User,X-Id"}}},
		"unifi":   {Host: "unifi", Port: 1, TLS: true},
		"behind":  {Host: "rpc", Port: 1, H2C: true, TrustedProxies: "10.0.0.2,fd00::/8"},
	} {
		if got := service(t, r, name).Web; got == nil || *got != want {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
	if got := service(t, r, "plain").Web; got != nil {
		t.Errorf("%+v without a host", got)
	}
	for setting, want := range map[string]string{
		"trusted_proxies: [router]": `invalid trusted proxy "router"`, "protocol: h3": "must be http, https, or h2c",
		"allow_from: [lan]": `invalid client "lan"`, "allow_from: []": "must list", "allow_from: null": "must list", "allow_from: '${UNSET}'": "must list",
		"basic_auth: null": "name of a secret", "basic_auth: 'ann:x'": "name of a secret",
		"forward_auth: null": "URL of a service", "forward_auth: '${UNSET}'": "URL of a service", "forward_auth: {headers: [A]}": "URL of a service",
		"forward_auth: 'a:80'": "URL of a service", "forward_auth: 'http://192.0.2.1/'": "URL of a service", "forward_auth: 'http://u:p@a/'": "URL of a service",
		"forward_auth: 'https://auth.example.org/'": "URL of a service", "forward_auth: 'http://a:0/'": "URL of a service",
		"forward_auth: {url: 'http://a'}": "unknown key url", "forward_auth: {address: 'http://a', headers: [host]}": "invalid header",
		"forward_auth: {address: 'http://a', headers: 'X-*'}": "invalid header", "forward_auth: 'http://a', basic_auth: users": "cannot be combined",
	} {
		dir := project(t, "compose.yaml", "services: {a: {image: a, x-piccolo: {host: a, port: 1, "+setting+"}}}")
		refused(t, compose.Options{Dir: dir}, want)
	}
}

func TestPasswordsCanComeFromTheProject(t *testing.T) {
	r := load(t, compose.Options{}, "users", "ann:x", "compose.yaml",
		"services: {a: {image: a, ports: ['81:80'], x-piccolo: {host: a, basic_auth: users}}}\nsecrets: {users: {file: users}}")
	if len(r.Files) != 1 || len(r.App.Renamed(workload.KindSecret, r.Files[0].Name, "stored").Uses(workload.KindSecret, "stored")) != 1 {
		t.Errorf("got files %v for %+v", r.Files, r.App.Services[0].Web)
	}
	if !strings.Contains(fmt.Sprint(r.Warnings), "port 80 is also reachable directly") {
		t.Errorf("got warnings %v", r.Warnings)
	}
}
