package compose_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

func TestTraefikLabelsGetAReplacementHint(t *testing.T) {
	const (
		rule   = "traefik.http.routers.r.rule: 'Host(`a.test`)', "
		socket = "volumes: ['/var/run/docker.sock:/s:ro']"
		proxy  = "proxy: {image: 'traefik:v3', " + socket + "}"
	)
	for _, c := range []struct{ labels, keys, others, want string }{
		{labels: rule, others: proxy},
		{labels: rule + "traefik.enable: 'false'"},
		{labels: rule, want: "x-piccolo: {host: a.test}"},
		{labels: rule, keys: "scale: 2", others: proxy, want: "{host: a.test}"},
		{labels: rule, others: "logs: {image: dozzle, " + socket + "}", want: "{host: a.test}"},
		{labels: rule, others: "proxy: {image: traefik, command: [--providers.swarm], " + socket + "}", want: "{host: a.test}"},
		{labels: "traefik.enable: 'true'", want: "{host: NAME}"},
		{labels: "traefik.tcp.routers.r.rule: 'HostSNI(`*`)'", want: "with ports instead"},
		{labels: "traefik.http.routers.r.rule: 'Host(`a.test`) && PathPrefix(`/api/`)', traefik.http.services.s.loadBalancer.server.port: 81",
			want: "{host: a.test, path: /api, port: 81}"},
		{labels: "traefik.http.routers.r.rule: 'Host(`a.test`) && ClientIP(`::1`)'", want: "ClientIP(`::1`), which may restrict access"},
		{labels: rule + "traefik.http.routers.r.middlewares: sso@file", want: "the middleware sso@file, which may restrict access"},
		{labels: rule + "traefik.http.routers.r.middlewares: 'lan@docker, login', traefik.http.middlewares.login.basicauth.users: 'ann:x'",
			others: "b: {image: b, labels: {traefik.http.middlewares.lan.ipAllowList.sourceRange: '10.0.0.0/8, ::1'}}",
			want:   `{host: a.test, allow_from: ["10.0.0.0/8", "::1"], basic_auth: web-users}, with USER:PASSWORD lines in the secret web-users`},
		{labels: rule + "traefik.http.routers.r.middlewares: sso@docker",
			others: "auth: {image: b, container_name: authelia, labels: {traefik.http.middlewares.sso.forwardAuth.address: 'http://authelia:9091/v?rd=x', " +
				"traefik.http.middlewares.sso.forwardAuth.trustForwardHeader: 'true', traefik.http.middlewares.sso.forwardAuth.authResponseHeaders: 'Remote-User,Remote-Name'}}",
			want: `{host: a.test, forward_auth: {address: "http://auth:9091/v?rd=x", headers: [Remote-User, Remote-Name]}}`},
		{labels: rule + "traefik.http.routers.r.middlewares: sso, traefik.http.middlewares.sso.forwardauth.address: 'http://tinyauth:3000/auth'",
			want: `{host: a.test, forward_auth: "http://SERVICE.APP:3000/auth"}, where SERVICE.APP is the login service tinyauth in this cluster`},
		{labels: rule + "traefik.http.routers.r.middlewares: 'a,b', traefik.http.middlewares.a.forwardauth.address: 'http://web/a', traefik.http.middlewares.b.basicauth.users: 'ann:x'",
			want: `{host: a.test, forward_auth: "http://web/a"}; this does not replace the middleware b, which may restrict access`},
	} {
		hint := func(keys string) string {
			file := fmt.Sprintf("services: {web: {image: a, expose: [80], labels: {%s}, %s}, %s}", c.labels, keys, c.others)
			for _, w := range load(t, compose.Options{}, "compose.yaml", file).Warnings {
				if w.Key == "services.web.labels" {
					return w.Hint
				}
			}
			return ""
		}
		got := hint(c.keys)
		if !strings.HasSuffix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: got %q, want the suffix %q", c, got, c.want)
		}
		if line := regexp.MustCompile(`x-piccolo: \{.*\}`).FindString(got); line != "" && hint(strings.Replace(line, "SERVICE.APP", "auth.sso", 1)) != "" {
			t.Errorf("the warning remains with %s", line)
		}
	}
}
