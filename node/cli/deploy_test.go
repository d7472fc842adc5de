package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// TestDeployAgainWaits checks that a deploy without changes waits for a rollout that is still in progress.
func TestDeployAgainWaits(t *testing.T) {
	b := newBench(t)
	b.daemon.deploying = true
	b.serve()
	file := b.write("compose.yaml", "name: shop\nservices: {web: {image: localhost/web:1}}\n")
	b.want(0, b.do(t.Context(), "deploy", file), "App shop is running: revision 2, 2 of 2 instances are ready.\nhttp://10.0.0.1:8080", "")
	b.want(0, b.do(t.Context(), "deploy", file, "--detach"), "App shop is unchanged: revision 2.", "")
}

func TestNotesDoNotRepeatAKey(t *testing.T) {
	f := compose.Finding{Key: "services.a.volumes", Message: "./a is here"}
	if got := deploy.Notes([]compose.Finding{f, f}, ""); len(got) != 1 || !strings.HasSuffix(got[0], "(and 1 more like it)") {
		t.Errorf("got %q", got)
	}
}

// Minor findings are hidden and similar ones are merged, except with -o wide.
func TestNotesAreMergedUnlessWide(t *testing.T) {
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
		a.Settings = settings.Values{"output": output}
		a.apps.PrintNotes(all)
		if lines := strings.Count(out.String(), "\n"); !strings.HasPrefix(out.String(), want) || output == "table" && lines != 2 || output == "wide" && lines != len(all) {
			t.Errorf("notes with -o %s:\n%s\nwant the prefix %q, and 2 lines (all notes if wide)", output, &out, want)
		}
	}
}

func TestScaleOfAStoppedApp(t *testing.T) {
	b := newBench(t)
	b.daemon.stopped = true
	b.serve()
	const want = "App shop is stopped. Run `piccolo app start shop` to start it at revision 2.\n"
	b.want(0, b.do(t.Context(), "app", "scale", "shop", "web=3"), want, "")
	b.want(0, b.do(t.Context(), "app", "scale", "shop", "web=3", "--detach"), want, "")
}

// A master that has just started lists no apps yet. That must not be reported as a removed app.
func TestDeploySurvivesAMasterRestart(t *testing.T) {
	f := newFakeServer()
	for app, want := range map[string]string{"shop": "", "gone": "app gone was removed in the meantime"} {
		var asked atomic.Int64
		ready := make(chan struct{})
		mux := http.NewServeMux()
		mux.HandleFunc("GET /api/v1/apps/{app}", func(w http.ResponseWriter, r *http.Request) {
			switch n := asked.Add(1); {
			case n < 5: // more than the client's own retries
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
		b := newBench(t)
		b.serveWith(mux)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // the retries take about a second
		defer cancel()
		st, err := newApp(Streams{Out: io.Discard, Err: io.Discard}, Environment{}).apps.FollowApp(ctx, b.client(), api.Deployment{App: app, Revision: 2})
		if got := fmt.Sprint(err); want == "" && (err != nil || st.State != workload.AppRunning) || want != "" && got != want {
			t.Errorf("following %s returned %+v, %v; want the error %q, or Running if that is empty", app, st, err, want)
		}
	}
}

func TestStartAfterARollback(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/apps/shop/start", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(api.Deployment{App: "shop", Revision: 2})
	})
	mux.HandleFunc("GET /api/v1/apps/shop", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(workload.AppStatus{Name: "shop", Revision: 2, Running: 1, State: workload.AppRolledBack, Verdict: workload.VerdictRolledBack})
	})
	b := newBench(t)
	b.serveWith(mux)
	b.want(0, b.do(t.Context(), "app", "start", "shop"), "App shop is already running: revision 1.", "")
}

// A page is cut to the terminal's size; otherwise the next one could not overwrite it.
func TestPagesAreCutToTheTerminal(t *testing.T) {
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
		if got := display.Cut(page, c.columns, c.rows); got != c.want {
			t.Errorf("%d x %d: %q, want %q", c.columns, c.rows, got, c.want)
		}
	}
}
