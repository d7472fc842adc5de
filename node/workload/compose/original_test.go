package compose_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// aligned returns the text of r for app, and checks that it loads as app without its project.
func aligned(t *testing.T, r compose.Result, app workload.App) string {
	t.Helper()
	from := compose.Original{Text: r.Text, Configs: map[string]string{}}
	for _, f := range r.Files {
		from.Configs[compose.ConfigID(f.Name, f.Content)] = f.Name
	}
	o := compose.Options{Dir: t.TempDir(), ProjectName: app.Name}
	text := from.Align(t.Context(), o, app)
	o.Files, o.Stdin = []string{"-"}, strings.NewReader(text)
	if diff := compose.Diff(app, load(t, o).App); len(diff) > 0 {
		t.Errorf("the file differs from the app in %v:\n%s", diff, text)
	}
	return text
}

func TestAlignMakesTheTextMatchTheApp(t *testing.T) {
	const file = `# My shop.
x-common: &common
  restart: always

services:
  # The front.
  my_web:
    <<: *common
    image: nginx:1 # pinned
    environment:
      - MODE=fast # or slow
      - TZ=${TZ:-UTC}
    ports:
      - 8080:80 # public
    configs: [site]

  # Rarely needed.
  debug:
    image: busybox
    profiles: [debug]
    volumes: ["data:/data"]

volumes:
  data:
configs:
  site: {content: hello}
`
	for name, c := range map[string]struct {
		own, want []string // replacements in the file
		later     func(*workload.Service)
	}{
		"unchanged": {own: []string{"image: ", "image:    "}, want: []string{"image: ", "image:    "}},
		"CRLF":      {own: []string{"\n", "\r\n"}},
		"variables": {own: []string{"=fast", "=${MODE:?}", "8080", "${PORT}", "nginx:1", "nginx:$TAG"}},
		"env_file":  {own: []string{"    ports:", "    env_file: more.env\n    ports:"}, want: []string{"UTC}\n", "UTC}\n      - PRICE=5$$\n"}},
		"updated":   {later: func(s *workload.Service) { s.Spec.Image = "example.org/nginx:2" }, want: []string{"nginx:1", "example.org/nginx:2"}},
		"scaled":    {later: func(s *workload.Service) { s.Replicas = 3 }, want: []string{"[site]\n", "[site]\n    deploy:\n      replicas: 3\n"}},
		"config file": {own: []string{"content: hello", "file: more.env"},
			want: []string{"[site]", "[{source: shop_site, target: /site}]", "site: {content: hello}", "shop_site:\n    external: true"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := load(t, compose.Options{ProjectName: "shop"}, "compose.yaml", strings.NewReplacer(c.own...).Replace(file),
				".env", "MODE=fast\nPORT=8080\nTAG=1\n", "more.env", "PRICE='5$'\n")
			if c.later != nil {
				c.later(&r.App.Services[0])
			}
			if diff := cmp.Diff(strings.NewReplacer(c.want...).Replace(file), aligned(t, r, r.App)); diff != "" {
				t.Errorf("aligned file (-want +got):\n%s", diff)
			}
		})
	}
}

// A client can store any text with an app, but cannot make the editor show something other than what runs.
func TestAlignNeverShowsAnotherApp(t *testing.T) {
	app := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: nginx}}").App
	aligned(t, compose.Result{Text: "services: {web: {image: other, privileged: true}, more: {image: other}}"}, app)
	for _, text := range []string{"", "[", "text", "a: &a [*a]", "a: 1\n---\nb: 2"} {
		if got := (compose.Original{Text: text}).Align(t.Context(), compose.Options{Dir: t.TempDir()}, app); got != "" {
			t.Errorf("%q became %q", text, got)
		}
	}
}

func TestEveryFileCanBeAligned(t *testing.T) {
	runtest.Slow(t)
	files, _ := filepath.Glob("../../../testdata/apps/*.yaml")
	env := map[string]string{"GRAFANA_PASSWORD": "secret", "NEXTCLOUD_DB_PASSWORD": "secret"}
	for _, file := range append(files, "../../../testdata/iot/compose.yaml") {
		t.Run(filepath.Base(file), func(t *testing.T) {
			r := load(t, compose.Options{Files: []string{file}, Env: env})
			t.Log(aligned(t, r, r.App))
		})
	}
}
