package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

// Only the printed URL gives access to the server.
func TestUIRequiresThePrintedURL(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"cluster": "farm", "user": "anna", "node": r.URL.Path})
	})}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	printed, out := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		defer out.Close()
		ended <- Run(ctx, []string{"piccolo", "--server", "unix://" + socket, "ui", "--no-browser"}, Streams{In: strings.NewReader(""), Out: out, Err: out},
			Environment{Lookup: func(string) (string, bool) { return "", false }})
	}()
	text, url := "", ""
	for lines := bufio.NewScanner(printed); !strings.Contains(text, "Ctrl-C") && lines.Scan(); {
		if text += lines.Text(); strings.HasPrefix(lines.Text(), "  http://127.0.0.1:") {
			url = strings.TrimSpace(lines.Text())
		}
	}
	go func() { _, _ = io.Copy(io.Discard, printed) }()
	if url == "" || !strings.Contains(text, "farm, signed in as anna") {
		t.Fatalf("it prints %q", text)
	}
	browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	bare, key, _ := strings.Cut(url, "ui/#")
	for _, step := range [][2]string{{bare + "api/v1/nodes", "requires the key"}, {url, `"/ui/"`}, {bare + "api/v1/nodes?" + key, `"/api/v1/nodes"`}} {
		res, err := browser.Get(step[0])
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		if res.Body.Close(); !strings.Contains(string(body), step[1]) {
			t.Errorf("%s: %s, want %s", step[0], body, step[1])
		}
	}
	interrupt()
	if code := <-ended; code != 0 {
		t.Errorf("it ends with %d, want 0", code)
	}
}
