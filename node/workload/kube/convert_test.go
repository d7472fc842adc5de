package kube

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

var update = flag.Bool("update", false, "rewrite the expected result")

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const sample = "../../../testdata/kubernetes/shop"

func shop(t testing.TB) string {
	text, err := os.ReadFile(sample + ".yaml")
	runtest.OK(t, err)
	return string(text)
}

func convert(t *testing.T, text string, skip ...string) (Result, error) {
	return Convert(t.Context(), []File{{"in.yaml", []byte(text)}}, Options{Skip: skip})
}

func TestConversionMatchesItsGoldenFile(t *testing.T) {
	r, err := convert(t, shop(t))
	runtest.OK(t, err)
	got := fmt.Sprintf("%s\n%v\n\n%s\n", r.Compose, &compose.Error{Findings: r.Notes}, strings.Join(r.Secrets, "\n"))
	if strings.Contains(got, "hunter2") {
		t.Fatalf("a secret is printed:\n%s", got)
	}
	if *update {
		runtest.OK(t, os.WriteFile(sample+".txt", []byte(got), 0o644))
	}
	want, err := os.ReadFile(sample + ".txt")
	runtest.OK(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("run with -update if this is intended:\n%s", diff)
	}
}

func TestUnsupportedManifestsAreRefused(t *testing.T) {
	const item = "items:\n"
	for _, c := range [][3]string{ // replace, with, error
		{"nginx:1", "{{ .Values.image }}", "helm template"},
		{"nginx:1", `"{{ .Values.image }}"`, "helm template"},
		{"policy/v1", "kustomize.config.k8s.io/v1beta1", "kubectl kustomize"},
		{"kind: Deployment\n", "", "not a Kubernetes manifest"},
		{"{name: tls}", "{name: login}", "Secret/login: is already defined"},
		{"{name: db}", "{name: db, namespace: other}", "one of other, shop with --namespace"},
		{"{name: dump}", "{name: web}", "would become service web"},
		{"replicas: 2", "replicas: two", "in.yaml:2: Deployment/web spec.replicas: must be a whole number"},
		{"  replicas", "\treplicas", "not tabs"},
		{"64Mi", "64MB", "must be a quantity"},
		{"[ALL]", "ALL", "must be a list"},
		{"memory: 1G", "memory: 32Mi", "Deployment/web as Compose"},
		{"claimName: media", "claimName: gone", `"gone" is not in the input`},
		{"storageClassName: nas}", "}", "cannot share the claim"},
		{"key: PASSWORD", "key: PASS", `has no key "PASS"`},
		{"USER: shop", "a;b: shop", "invalid name"},
		{"$(date)", "$(DB_PASSWORD)", "is a secret"},
		{"number: 80", "number: 81", `Service/front has no port "81"`},
		{"hostPath: {path: /srv/logs}", "iscsi: {lun: 1}", "type of volume"},
		{"[Egress]", "[Ingress, Egress]", "ingress rules"},
		{"0/24}", "0/24, except: [192.0.2.1/32]}", "without exceptions"},
		{item, item + "  - {apiVersion: v1, kind: RoleBinding, metadata: {name: r}, subjects: [{kind: ServiceAccount, name: default}]}\n", "Kubernetes API"},
	} {
		if r, err := convert(t, strings.Replace(shop(t), c[0], c[1], 1)); !strings.Contains(fmt.Sprint(err), c[2]) || r.Compose != "" {
			t.Errorf("%s: got %v, want %s", c[1], err, c[2])
		}
	}
}

func TestGuardedRoutesAreNotPublished(t *testing.T) {
	manifest := func(kind, metadata, spec string) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: %s, metadata: {name: %s}, spec: {%s}}\n", kind, metadata, spec)
	}
	ingress := func(metadata, host, path, more string) string {
		return manifest("Ingress", metadata, fmt.Sprintf(
			"rules: [{host: '%s', http: {paths: [{path: %s, backend: {service: {name: web, port: {number: 80}}}}]}}], %s", host, path, more))
	}
	gateway := func(more string) string {
		return manifest("HTTPRoute", "a", "hostnames: [a.test], rules: [{backendRefs: [{name: web, port: 80}], "+more+"}]")
	}
	traefik := func(match, rule, spec string) string {
		return manifest("IngressRoute", "a", "routes: [{match: 'Host(`a.test`)"+match+"', services: [{name: web, port: 80}], "+rule+"}], "+spec)
	}
	const service, auth = "selector: {app: web}, ports: [{port: 80}]", "b, annotations: {nginx.ingress.kubernetes.io/auth-type: basic}"
	app := manifest("Pod", "web, labels: {app: web}", "containers: [{name: web, image: nginx}]") + manifest("Service", "web", service)
	check := func(want bool, routes string, skip ...string) {
		t.Helper()
		r, err := convert(t, app+routes, skip...)
		published := strings.Contains(r.Compose, "host:") || strings.Contains(r.Compose, "ports:")
		if err != nil || published != want || !want && !strings.Contains(fmt.Sprint(r.Notes), "not published") {
			t.Errorf("%s\ngot %v, %v; want published: %t, with a note if not", routes, r, err, want)
		}
	}
	open := ingress("a", "a.test", "/", "")
	check(true, open+ingress("b", "a.test", "/api", ""))
	check(true, open+ingress(auth, "b.test", "/", ""))
	check(true, gateway(""))
	for parent, published := range map[string]bool{
		"{name: external, sectionName: https}": true, "{name: internal}, {name: envoy-external}": true,
		"{name: internal, namespace: network}": false, "{name: gateway}": false, "{name: traefik-gateway, sectionName: lan}": false,
	} {
		check(published, strings.Replace(gateway(""), "hostnames:", "parentRefs: ["+parent+"], hostnames:", 1))
	}
	check(true, traefik("", "", "entryPoints: [web]"))
	check(false, ingress(auth, "a.test", "/", ""))
	check(false, ingress("a", "a.test", "/", "ingressClassName: tailscale"))
	check(false, ingress("a", "a.test", "/, pathType: Exact", ""))
	check(false, open+ingress(auth, "a.test", "/admin", ""))
	check(false, open+ingress(auth, "a.test", "/admin", ""), "ingress/b")
	check(false, open+ingress(auth+", namespace: other", "*.test", "/admin", ""))
	check(false, gateway("filters: [{type: ExtensionRef}]"))
	check(false, gateway("matches: [{headers: [{name: key, value: x}]}]"))
	check(false, gateway("")+manifest("SecurityPolicy", "login", ""))
	check(false, traefik("", "middlewares: [{name: login}]", ""))
	check(false, traefik(" && ClientIP(`192.0.2.1`)", "", ""))
	check(false, traefik("", "", "tls: {options: {name: mutual}}"))
	check(false, manifest("Service", "lan", service+", type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]"))

	const nginx, chain = "nginx.ingress.kubernetes.io/", "b, annotations: {traefik.ingress.kubernetes.io/router.middlewares: "
	const login = "b, annotations: {" + nginx + "auth-type: basic, " + nginx + "auth-secret: users, " + nginx + "whitelist-source-range: 10.0.0.0/8"
	app += manifest("Middleware", "lan", "ipAllowList: {sourceRange: [10.0.0.0/8]}") + manifest("Middleware", "users", "basicAuth: {secret: users}") +
		manifest("Middleware", "deep", "ipAllowList: {sourceRange: [10.0.0.0/8], ipStrategy: {depth: 2}}") +
		"---\n{apiVersion: v1, kind: Secret, metadata: {name: users}, data: {auth: ''}}\n"
	for _, routes := range []string{
		ingress(login+"}", "a.test", "/", ""), traefik("", "middlewares: [{name: lan}, {name: users}]", ""),
		ingress(chain+"'default-lan@kubernetescrd, default-users@kubernetescrd'}", "a.test", "/", ""),
	} {
		r, err := convert(t, app+routes)
		if !regexp.MustCompile(`(?s)allow_from:\W+10.0.0.0/8.*basic_auth: \w+.users.auth`).MatchString(r.Compose) || len(r.Secrets) != 1 {
			t.Errorf("%s\ngot %v, %v; want allow_from, basic_auth and one secret", routes, r, err)
		}
	}
	check(false, open+ingress(login+"}", "a.test", "/admin", ""))
	check(false, open+ingress(login+"}", "*.test", "/admin", ""))
	check(false, ingress(login+", "+nginx+"auth-secret-type: auth-map}", "a.test", "/", ""))
	check(false, ingress(chain+"'default-lan@kubernetescrd, sso@file'}", "a.test", "/", ""))
	check(false, traefik("", "middlewares: [{name: deep}]", ""))
	check(false, traefik("", "middlewares: [{name: lan, namespace: other}]", ""))
}

func TestLoadSuggestsConvert(t *testing.T) {
	if _, err := compose.Load(t.Context(), compose.Options{Files: []string{sample + ".yaml"}}); !strings.Contains(fmt.Sprint(err), "piccolo convert") {
		t.Errorf("got %v, want an error that suggests piccolo convert", err)
	}
}

func TestMisspelledKindIsQuoted(t *testing.T) {
	_, err := convert(t, "apiVersion: apps/v1\nkind: Deploymnet\nmetadata: {name: web}\n")
	const want = `found kind "Deploymnet" (`
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want it to contain %s", err, want)
	}
}
