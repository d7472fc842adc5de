package podman

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// TestPullOnARMv6: Podman itself takes a Raspberry Pi Zero for arm/v7.
func TestPullOnARMv6(t *testing.T) {
	root := t.TempDir()
	socket := filepath.Join(root, "s")
	l, err := net.Listen("unix", socket)
	ok(t, err)
	asked := make(chan string, 1)
	var infos atomic.Int32
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := `{"Id":"0123","Os":"linux","Architecture":"arm"}`
		switch q := r.URL.Query(); {
		case strings.HasSuffix(r.URL.Path, "/info"):
			infos.Add(1)
			answer = `{"host":{"os":"linux","arch":"arm"}}`
		case strings.HasSuffix(r.URL.Path, "/pull"):
			asked <- q.Get("Arch") + "/" + q.Get("Variant")
		}
		w.Header().Set("Libpod-API-Version", "4.3.1")
		_, _ = io.WriteString(w, answer)
	})}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	e, err := New(Options{Socket: socket, Root: root})
	ok(t, err)
	ok(t, os.Mkdir(filepath.Join(root, "proc"), 0o700))
	const zero, pi2 = "ARMv6-compatible processor rev 7 (v6l)", "ARMv7 Processor rev 5 (v7l)"
	for _, c := range []struct{ cpu, platform, want string }{{zero, "", "arm/v6"}, {zero, "linux/arm", "arm/v6"}, {zero, "linux/arm/v5", "arm/v5"}, {pi2, "", "/"}} {
		ok(t, os.WriteFile(filepath.Join(root, "proc/cpuinfo"), []byte("model name\t: "+c.cpu+"\nCPU architecture: 7\n"), 0o600))
		if _, err := e.Pull(t.Context(), "example.org/a:1", PullOptions{Policy: PullAlways, Platform: c.platform}, nil); err != nil {
			t.Fatal(err)
		}
		if got := <-asked; got != c.want {
			t.Errorf("%s, platform %q: Podman is asked for %s, want %s", c.cpu, c.platform, got, c.want)
		}
	}
	if n := infos.Load(); n != 1 {
		t.Errorf("got %d requests for the machine's platform, want 1", n)
	}
}
