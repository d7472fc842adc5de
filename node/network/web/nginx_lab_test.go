//go:build lab

package web

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// nginxConfig serves the restricted host by default. Its locations ignore case, like a server on Windows or macOS.
const nginxConfig = `daemon off; master_process off; pid pid; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	server {
		listen %[1]s default_server;
		server_name wiki.test;
		location / { return 200 PRIVATE; }
		location ~* ^/public(/|$) { return 200 public; }
	}
	server {
		listen %[1]s;
		server_name shop.test;
		location / { return 200 public; }
		location ~* ^/(admin|api/keys)(/|$) { return 200 PRIVATE; }
	}
}`

// startNginx runs nginx on loopback.
func startNginx(t *testing.T) []Instance {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	runtest.OK(t, l.Close())
	dir := t.TempDir()
	runtest.OK(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, nginxConfig, l.Addr()), 0o600))
	nginx := exec.Command("/usr/sbin/nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Stderr = os.Stderr
	if err := nginx.Start(); err != nil {
		t.Fatalf("%v: run `scripts/deps web`", err)
	}
	t.Cleanup(func() {
		_ = nginx.Process.Kill()
		_ = nginx.Wait()
	})
	runtest.Until(t, "nginx answers", func() bool {
		status, _, _ := sendRaw(l.Addr().String(), "/", "shop.test")
		return status == http.StatusOK
	})
	return at(l)
}

func TestSpellingsWithNginx(t *testing.T) { withEachLogin(t, testSpellingsWithNginx) }

func testSpellingsWithNginx(t *testing.T, login workload.WebAccess) {
	nginx := startNginx(t)
	proxy := restricted(t, nginx, login)
	oneOf := func(words string) *rapid.Generator[string] { return rapid.SampledFrom(strings.Split(words, " ")) }
	hosts := rapid.Custom(func(t *rapid.T) string {
		return oneOf("shop.test wiki.test SHOP.Test shop.test. wiki.test. [shop.test]").Draw(t, "name") + oneOf("   :80 : :80,wiki.test :x").Draw(t, "port")
	})
	segments := rapid.Custom(func(t *rapid.T) string {
		return oneOf(`/ / / / // %2f %2F \ %5c %252f`).Draw(t, "separator") +
			oneOf("admin public .. api/keys . x api keys ADMIN %61dmin %2e%2e .%2E %2e Public").Draw(t, "name") +
			oneOf("        ;a . %20 # ? %3f %00").Draw(t, "suffix")
	})
	tried, private, passed := 0, 0, 0
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			host, target := hosts.Draw(t, "host"), "/"+strings.TrimPrefix(strings.Join(rapid.SliceOfN(segments, 1, 4).Draw(t, "path"), ""), "/")
			if form := oneOf("      http:// http:http://").Draw(t, "form"); form != "" {
				target = form + hosts.Draw(t, "authority") + target
			}
			status, body, err := sendRaw(proxy, target, host)
			if err != nil || strings.Contains(body, "PRIVATE") {
				t.Fatalf("GET %s with Host %s: status %d, %q, %v", target, host, status, body, err)
			}
			_, direct, _ := sendRaw(nginx[0].Address.String(), target, host)
			if tried++; direct == "PRIVATE" {
				private++
			} else if body == "public" {
				passed++
			}
		}
	})
	t.Logf("of %d requests, nginx answers %d with a private page, and %d others got a public page through the proxy", tried, private, passed)
	if private < tried/20 || passed < tried/50 {
		t.Error("too few of the generated requests are meaningful")
	}
}
