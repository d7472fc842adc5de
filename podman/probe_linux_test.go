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

func TestProbesRecordReadinessButNotHealth(t *testing.T) {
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
	opts, c := HealthOptions{Dir: t.TempDir()}, Container{ID: "web", PID: os.Getpid(), Addresses: []netip.Addr{loopback()}}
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

func TestProbeReachesOnlyContainerAddress(t *testing.T) {
	hosts := make(chan string, 10)
	record := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { hosts <- r.Host })
	plain, secure := httptest.NewServer(record), httptest.NewTLSServer(record)
	defer plain.Close()
	defer secure.Close()
	portOf := func(s *httptest.Server) string { return s.URL[strings.LastIndex(s.URL, ":")+1:] }
	here, h := []netip.Addr{loopback()}, NewHealthChecker(HealthOptions{Dir: t.TempDir()})
	for _, c := range []struct {
		addresses []netip.Addr
		test      []string
		host      string // empty if no request may arrive
	}{
		{here, []string{"HTTP", portOf(plain)}, "localhost:" + portOf(plain)},
		{here, []string{"HTTP", portOf(plain) + "/x", "shop.test"}, "shop.test"},
		{here, []string{"HTTPS", portOf(secure) + "/x", "shop.test"}, "shop.test"},
		{here, []string{"HTTP", portOf(secure)}, ""},
		{here, []string{"HTTP", "1@" + plain.Listener.Addr().String()}, ""}, // from an image
		{nil, []string{"HTTP", portOf(plain)}, ""},                          // although the process has the host's addresses
	} {
		result, err := h.Healthcheck(t.Context(), Container{ID: "web", PID: os.Getpid(), StartedAt: time.Now(), Addresses: c.addresses}, c.test, time.Minute)
		host := ""
		if len(hosts) > 0 {
			host = <-hosts
		}
		if err != nil || result.Passed != (c.host != "") || host != c.host {
			t.Errorf("%q: %+v, %v, with host %q", c.test, result, err, host)
		}
	}
}

func TestConmonIsNotInAContainer(t *testing.T) {
	proc := t.TempDir()
	write := func(name, text string) {
		ok(t, os.MkdirAll(filepath.Dir(filepath.Join(proc, name)), 0o700))
		ok(t, os.WriteFile(filepath.Join(proc, name), []byte(text), 0o600))
	}
	write("self/status", "Name:\tpiccolo\nNSpid:\t5\n")
	write("20/stat", "20 (app) S 10 20 20")
	write("10/cmdline", "conmon\x00-c\x00box\x00-r\x00/bin/crun\x00-b\x00/bundle\x00")
	for pids, want := range map[string]bool{"10": true, "10\t7": false} {
		write("10/status", "Name:\tconmon\nNSpid:\t"+pids+"\n")
		if _, err := findRuntime(proc, Container{ID: "box", PID: 20}); (err == nil) != want {
			t.Errorf("a parent with the PIDs %q: %v", pids, err)
		}
	}
}

func TestProbePrefersBridgedAddress(t *testing.T) {
	const routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\n" +
		"eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\npodman1\t0000590A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n"
	all := []netip.Addr{netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("10.89.0.2")}
	if got := preferBridged(all, routes, func(link string) bool { return link == "podman1" }); got != all[1] {
		t.Errorf("preferBridged = %v, want %v", got, all[1])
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
			t.Errorf("contains(%q) = %v, %v, want true only for `in`, and an error only under `out`", subpath, found, err)
		}
	}
}
