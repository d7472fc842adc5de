package cli

import (
	"bytes"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
)

// A recorded time in the future is shown as a clock error.
func TestFutureTimeIsShownAsClockError(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC)
	if got := display.AgoInPast(now.Add(-3*time.Hour), now); got != "3h ago" {
		t.Errorf("a past time is shown as %q, want 3h ago", got)
	}
	if got := display.AgoInPast(now.Add(3*time.Hour), now); !strings.Contains(got, "2026-11-20 ") || !strings.HasSuffix(got, "(this node's clock is behind)") {
		t.Errorf("a future time is shown as %q, want its date and a note about the clock", got)
	}
	var printed bytes.Buffer
	a, later := newApp(Streams{Err: &printed}, Environment{}), now.Add(time.Hour)
	a.Now = func() time.Time { return now }
	if a.PrintStaleNotice(&later); !strings.Contains(printed.String(), "(this node's clock is behind): this node's local view") {
		t.Errorf("notice = %q, want a note about the clock", printed.String())
	}
}

// A status costs the node much more than its version. TestAgesByTheNodesClock has a node of format 5.
func TestNodesClockIsReadFromItsVersion(t *testing.T) {
	t.Parallel()
	f := newFakeServer()
	f.now = time.Unix(0, 0).Add(60 * 24 * time.Hour)
	mux := http.NewServeMux()
	mux.Handle("/", f.handler())
	mux.HandleFunc("GET /api/v1/version", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, http.StatusOK, "application/json", api.Version{Now: f.now.Add(time.Second)})
	})
	mux.HandleFunc("GET /api/v1/status", func(http.ResponseWriter, *http.Request) { t.Error("ps asked for the status") })
	socket := filepath.Join(t.TempDir(), "p.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: mux}
	defer server.Close()
	go server.Serve(listener)

	var out, errs bytes.Buffer
	code := Run(t.Context(), []string{"piccolo", "--server", "unix://" + socket, "ps"}, Streams{Out: &out, Err: &errs}, Environment{})
	if want := " 10m ago "; code != 0 || !strings.Contains(out.String(), want) {
		t.Errorf("exit code %d, without %q:\n%s%s", code, want, &out, &errs)
	}
}

// Ages are computed with the node's clock, however far off it is.
func TestAgesByTheNodesClock(t *testing.T) {
	t.Parallel()
	f := newFakeServer()
	f.now = time.Unix(0, 0).Add(60 * 24 * time.Hour)
	socket := filepath.Join(t.TempDir(), "p.sock")
	f.listen(t, socket)
	for args, want := range map[string]string{"status": "Online for 5h", "ps": " 10m ago ", "app ls": " 3h ", "app show shop": " 3m ago "} {
		var out, errs bytes.Buffer
		code := Run(t.Context(), append([]string{"piccolo", "--server", "unix://" + socket}, strings.Fields(args)...), Streams{Out: &out, Err: &errs}, Environment{})
		if code != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("%s: exit code %d, without %q:\n%s%s", args, code, want, &out, &errs)
		}
	}
}
