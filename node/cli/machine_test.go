package cli

import (
	"net/http"
	"testing"

	"golang.org/x/net/http/httpproxy"

	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cluster/config"
)

// The daemon uses the environment's proxy for registries and for nothing else.
func TestProxyIsForRegistries(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy.example:3128")
	t.Setenv("NO_PROXY", "registry.lan")
	proxy, err := boardcmd.ProxyFromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	for to, want := range map[string]bool{"https://quay.io/v2/": true, "https://registry.lan/v2/": false} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, to, nil)
		if err != nil {
			t.Fatal(err)
		}
		if way, err := proxy(r); err != nil || (way != nil) != want {
			t.Errorf("%s is asked through %v, %v", to, way, err)
		}
	}
	t.Setenv("NO_PROXY", "")
	if err := boardcmd.ThisMachine().Run(t.Context(), config.Options{DataDir: t.TempDir(), RunDir: t.TempDir()}); err == nil {
		t.Fatal("a machine without a cluster runs")
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://192.168.1.11:2380/raft", nil)
	if err != nil {
		t.Fatal(err)
	}
	if way, err := httpproxy.FromEnvironment().ProxyFunc()(r.URL); err != nil || way != nil {
		t.Errorf("another master is reached through %v, %v", way, err)
	}
}
