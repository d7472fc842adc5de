package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
)

// run is the event list and the stream of a daemon between two restarts.
type run struct {
	list   []api.Event
	stream []feed.Change
}

// restarting serves a daemon that restarts after the stream of each run except the last.
func restarting(t *testing.T, runs ...run) (server string) {
	b := newBench(t)
	mux := http.NewServeMux()
	var began atomic.Int64
	mux.HandleFunc("GET /api/v1/events", func(w http.ResponseWriter, _ *http.Request) {
		b.daemon.write(w, http.StatusOK, "application/json", append([]api.Event{}, runs[max(began.Load(), 1)-1].list...))
	})
	mux.HandleFunc("GET /api/v1/watch", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		n := int(began.Add(1))
		for id, c := range runs[n-1].stream {
			line, _ := json.Marshal(c)
			fmt.Fprintf(w, "id: e%d-%d\ndata: %s\n\n", n, id, line)
		}
		_ = http.NewResponseController(w).Flush()
		if n == len(runs) {
			<-r.Context().Done()
		}
	})
	b.serveWith(mux)
	return "unix://" + filepath.Join(b.dir, "run", "piccolo.sock")
}

// quietLog serves an empty event list, and streams one old and one new event.
func quietLog(t *testing.T) (server string) {
	return restarting(t, run{stream: []feed.Change{
		{Type: feed.TypeReset}, putEvent(t, event(time.Now().Add(-time.Hour), "long ago")), {Type: feed.TypeSynced}, putEvent(t, event(time.Now(), "just then")),
	}})
}

func event(at time.Time, message string) api.Event {
	return api.Event{At: at, Kind: "Plan", Node: "board-2", Message: message}
}

func putEvent(t *testing.T, e api.Event) feed.Change {
	b, err := api.JSON(e)
	if err != nil {
		t.Fatal(err)
	}
	return feed.Change{Type: feed.TypePut, Kind: feed.KindEvent, Object: b}
}

// Each event is shown once, even if the stream repeats or misses it. Events from masters have no sequence number.
func TestFollowShowsEventsOnceAcrossRestarts(t *testing.T) {
	at := func(seconds float64) time.Time {
		return time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC).Add(time.Duration(seconds * float64(time.Second)))
	}
	numbered := event(at(10), "numbered")
	numbered.Sequence = 7
	reset, synced := feed.Change{Type: feed.TypeReset}, feed.Change{Type: feed.TypeSynced}
	server := restarting(t,
		run{
			[]api.Event{event(at(0), "beyond the limit"), event(at(1), "old"), event(at(2), "ready")},
			[]feed.Change{reset, putEvent(t, event(at(2.001), "ready")), synced, putEvent(t, numbered), putEvent(t, event(at(20), "told")), putEvent(t, event(at(20.5), "told"))},
		},
		run{
			[]api.Event{
				event(at(0), "beyond the limit"), event(at(1), "old"), event(at(2), "ready"), event(at(3), "found out late"), numbered,
				event(at(20.001), "told"), event(at(20.501), "told"), event(at(30), "missed"), event(at(40), "new"), event(at(41), "between"),
			},
			[]feed.Change{reset, putEvent(t, event(at(40), "new")), synced, putEvent(t, event(at(41), "between")), putEvent(t, numbered), putEvent(t, event(at(41.5), "new")), putEvent(t, event(at(50), "last"))},
		})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	out, in := io.Pipe()
	go func() {
		Run(ctx, []string{"piccolo", "--server", server, "-o", "json", "events", "-f", "--limit", "2"}, Streams{In: strings.NewReader(""), Out: in, Err: in}, Environment{})
		in.Close()
	}()
	var got []string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var e api.Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			t.Errorf("cannot decode the event %s: %v", lines.Text(), err)
		}
		if got = append(got, e.Message); e.Message == "last" {
			cancel()
		}
	}
	want := "old, ready, numbered, told, told, found out late, missed, new, between, new, last"
	if strings.Join(got, ", ") != want {
		t.Errorf("shown: %s\nwant:  %s", strings.Join(got, ", "), want)
	}
}

// Events before --since are not shown, and --node accepts an ID.
func TestFollowOmitsEventsBeforeSince(t *testing.T) {
	server := quietLog(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	out, in := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- Run(ctx, []string{"piccolo", "--server", server, "events", "-f", "--since", "1m", "--node", "n-000000000002"}, Streams{In: strings.NewReader(""), Out: in, Err: in}, Environment{})
		in.Close()
	}()
	lines := bufio.NewScanner(out)
	if lines.Scan(); !strings.Contains(lines.Text(), "just then") {
		t.Errorf("the first line is %q", lines.Text())
	}
	cancel()
	for lines.Scan() {
		t.Errorf("another line is %q", lines.Text())
	}
	if code := <-ended; code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

// A mistyped node name is an error, not an empty list.
func TestEventsOfUnknownNodeIsAnError(t *testing.T) {
	server := quietLog(t)
	for node, want := range map[string]int{"board-2": 0, "bord-2": 3} {
		var errs strings.Builder
		if code := Run(t.Context(), []string{"piccolo", "--server", server, "events", "--node", node}, Streams{In: strings.NewReader(""), Out: io.Discard, Err: &errs}, Environment{}); code != want {
			t.Errorf("%s: exit code %d, %s", node, code, &errs)
		}
	}
}
