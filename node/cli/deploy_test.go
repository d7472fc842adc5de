package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// TestDeployAgainWaits: one that changes nothing waits for what is still under way, and does not call it well before.
func TestDeployAgainWaits(t *testing.T) {
	run := t.TempDir()
	f := newFakeServer()
	f.deploying = true
	f.listen(t, filepath.Join(run, "piccolo.sock"))
	file := filepath.Join(run, "compose.yaml")
	if err := os.WriteFile(file, []byte("name: shop\nservices: {web: {image: localhost/web:1}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		flags []string
		want  string
	}{
		{nil, "App shop is running: revision 2, 2 of 2 instances are ready.\nhttp://10.0.0.1:8080  web on board-1"},
		{[]string{"--detach"}, "App shop is unchanged: revision 2."},
	} {
		var out, errs bytes.Buffer
		args := append([]string{"piccolo", "--run-dir", run, "--config", "/dev/null", "--data-dir", run, "deploy", "-f", file}, c.flags...)
		code := Run(t.Context(), args, Streams{In: strings.NewReader(""), Out: &out, Err: &errs}, Environment{})
		if code != 0 || strings.TrimSpace(out.String()) != c.want {
			t.Errorf("%v: exit code %d, %q, %q; want %q", c.flags, code, &out, &errs, c.want)
		}
	}
}

// TestNotes: what matters is not among what does not, nor told a dozen times.
func TestNotes(t *testing.T) {
	var all []compose.Finding
	for _, service := range []string{"a", "b", "c", "d"} {
		all = append(all, compose.Finding{Key: "services." + service + ".container_name", Message: "is an alias", Minor: true},
			compose.Finding{Key: "services." + service + ".volumes", Message: "./" + service + " is here", Hint: "move it"})
	}
	all = append(all, compose.Finding{Key: "services.a.environment.KEY", Message: "KEY has no value here and is left out"},
		compose.Finding{Key: "services.b.environment.NAME", Message: "NAME has no value here and is left out"})
	for output, want := range map[string]string{
		"table": "note: services.a.volumes: ./a is here; move it (and 3 more like it; use -o wide to list them)\n" +
			"note: services.a.environment.KEY: KEY has no value here and is left out (also b.environment.NAME)\n",
		"wide": "note: services.a.container_name: is an alias\n",
	} {
		var out bytes.Buffer
		a := newApp(Streams{Err: &out}, Environment{})
		a.settings = settings{"output": output}
		a.notes(all)
		if lines := strings.Count(out.String(), "\n"); !strings.HasPrefix(out.String(), want) || output == "table" && lines != 2 || output == "wide" && lines != len(all) {
			t.Errorf("%s:\n%s", output, &out)
		}
	}
}

// TestScaleOfAStoppedApp: nobody waits for what does not start, and the way to start it is told.
func TestScaleOfAStoppedApp(t *testing.T) {
	run := t.TempDir()
	f := newFakeServer()
	f.stopped = true
	f.listen(t, filepath.Join(run, "piccolo.sock"))
	for _, flags := range [][]string{nil, {"--detach"}} {
		var out, errs bytes.Buffer
		args := append([]string{"piccolo", "--run-dir", run, "--config", "/dev/null", "--data-dir", run, "app", "scale", "shop", "web=3"}, flags...)
		code := Run(t.Context(), args, Streams{In: strings.NewReader(""), Out: &out, Err: &errs}, Environment{})
		if want := "App shop is stopped. Run `piccolo app start shop` to start it at revision 2.\n"; code != 0 || out.String() != want {
			t.Errorf("%v: exit code %d, %q, %q; want %q", flags, code, &out, &errs, want)
		}
	}
}

// TestDeployThroughARestart: a master that has just started tells of no app, and cannot say yet which there are. Only one
// that it does not have then was removed.
func TestDeployThroughARestart(t *testing.T) {
	f := newFakeServer()
	for app, want := range map[string]string{"shop": "", "gone": "app gone was removed in the meantime"} {
		var asked atomic.Int64
		ready := make(chan struct{})
		mux := http.NewServeMux()
		mux.HandleFunc("GET /api/v1/apps/{app}", func(w http.ResponseWriter, r *http.Request) {
			switch n := asked.Add(1); {
			case n < 5: // one more than the client itself asks again, and another
				f.refuse(w, api.Unavailablef("no majority of the masters answers"))
				return
			case n == 5:
				close(ready)
			}
			f.handler().ServeHTTP(w, r)
		})
		mux.HandleFunc("GET /api/v1/watch", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, "data: {\"type\":\"reset\"}\n\ndata: {\"type\":\"synced\"}\n\n")
			_ = http.NewResponseController(w).Flush()
			select {
			case <-ready:
				f.watch(w, r)
			case <-r.Context().Done():
			}
		})
		socket := filepath.Join(t.TempDir(), "d.sock")
		stop, err := serveAt(socket, mux)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(stop)
		conn, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conn.Close)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // some questions with pauses between them take one
		defer cancel()
		st, err := newApp(Streams{Out: io.Discard, Err: io.Discard}, Environment{}).followApp(ctx, conn, api.Deployment{App: app, Revision: 2})
		if got := fmt.Sprint(err); want == "" && (err != nil || st.State != workload.AppRunning) || want != "" && got != want {
			t.Errorf("%s: %+v, %v", app, st, err)
		}
	}
}

// TestPagesFit: on a terminal no line of a page takes two, and no page is longer than the terminal: the next one could
// not be drawn over it.
func TestPagesFit(t *testing.T) {
	t.Parallel()
	page := "SERVICE   REASON\nweb       \x1b[31mit ended\x1b[0m with exit code 3\ndb        -\ncache     -\n"
	for _, c := range []struct {
		columns, rows int
		want          string
	}{
		{0, 0, page},
		{80, 24, page},
		{12, 24, "SERVICE   RE\nweb       \x1b[31mit\x1b[0m\ndb        -\ncache     -\n"},
		{0, 5, page},
		{0, 4, "SERVICE   REASON\nweb       \x1b[31mit ended\x1b[0m with exit code 3\n… and 2 more\n"},
		{4, 3, "SERV\n… an\n"},
	} {
		if got := cut(page, c.columns, c.rows); got != c.want {
			t.Errorf("%d x %d: %q, want %q", c.columns, c.rows, got, c.want)
		}
	}
}

// TestTopInASmallTerminal: what does not fit is cut.
func TestTopInASmallTerminal(t *testing.T) {
	run := t.TempDir()
	newFakeServer().listen(t, filepath.Join(run, "piccolo.sock"))
	person, fd, program := terminal(t)
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 20, Col: 12}); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	ended := make(chan int, 1)
	go func() {
		ended <- Run(ctx, []string{"piccolo", "--run-dir", run, "--config", "/dev/null", "--data-dir", run, "top"}, Streams{In: program, Out: program, Err: program}, Environment{})
	}()
	var shown bytes.Buffer
	b := make([]byte, 1024)
	for !strings.Contains(shown.String(), "\x1b[") { // the second picture begins
		_ = person.SetReadDeadline(time.Now().Add(patienceOfTerminal))
		n, err := person.Read(b)
		if shown.Write(b[:n]); err != nil {
			t.Fatalf("no second picture: %v, only %q", err, shown.String())
		}
	}
	first, _, _ := strings.Cut(shown.String(), "\x1b[")
	for line := range strings.Lines(first) {
		if text := strings.TrimRight(line, "\r\n"); len([]rune(text)) > 12 {
			t.Errorf("%q takes more than one line", text)
		}
	}
	interrupt()
	select {
	case <-ended:
	case <-time.After(patienceOfTerminal):
		t.Fatal("it did not end")
	}
}
