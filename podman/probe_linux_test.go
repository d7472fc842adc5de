package podman

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestProbes(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/busy", http.StatusFound)
		case "/busy":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/slow":
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	port := server.URL[strings.LastIndex(server.URL, ":")+1:]
	opts, c := HealthOptions{Dir: t.TempDir()}, Container{ID: "web", PID: os.Getpid()} // as if on the host network
	h := NewHealthChecker(opts)
	check := func(kind, path string, timeout time.Duration, want bool) HealthResult {
		t.Helper()
		got, err := h.CheckReady(t.Context(), c, []string{kind, port + path}, timeout)
		if next := NewHealthChecker(opts); err != nil || got.Passed != want || next.WasReady(c) != want || next.WasHealthy(c) {
			t.Errorf("%s %s: %+v, %v; recorded as ready: %v", kind, path, got, err, next.WasReady(c))
		}
		return got
	}
	check("TCP", "", time.Minute, true)
	check("HTTP", "", time.Minute, true)
	if got := check("HTTP", "/busy?key=1", time.Minute, false); got.Output != "GET /busy returned status 503" {
		t.Errorf("output %q", got.Output)
	}
	check("HTTP", "/moved", time.Minute, true)
	if got := check("HTTP", "/slow", 50*time.Millisecond, false); !got.TimedOut {
		t.Errorf("got %+v, want a timeout", got)
	}
	server.Close()
	check("TCP", "", time.Minute, false)
}

func TestPreferBridged(t *testing.T) {
	const routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\n" +
		"eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\npodman1\t0000590A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n"
	all := []netip.Addr{netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("10.89.0.2")}
	if got := preferBridged(all, routes, func(link string) bool { return link == "podman1" }); got != all[1] {
		t.Errorf("got %v", got)
	}
}

func TestSubpathStaysInItsVolume(t *testing.T) {
	v := Volume{Mountpoint: t.TempDir()}
	for name, to := range map[string]string{"in": ".", "out": t.TempDir()} {
		if err := os.Symlink(to, filepath.Join(v.Mountpoint, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, subpath := range []string{"in", "in/new", "out", "out/new"} {
		if found, err := v.contains(subpath); found != (subpath == "in") || (err != nil) != strings.HasPrefix(subpath, "out") {
			t.Errorf("%s: %v, %v", subpath, found, err)
		}
	}
}
