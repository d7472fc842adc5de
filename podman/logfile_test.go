package podman_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
)

// conmon writes a log file as Podman's monitor does, and a Podman that knows only this container stands beside it.
type conmon struct {
	t       *testing.T
	path    string
	file    *os.File
	running atomic.Bool
	socket  string
}

func startConmon(t *testing.T, driver string) *conmon {
	return startConmonAt(t, driver, filepath.Join(t.TempDir(), "ctr.log"))
}

func startConmonAt(t *testing.T, driver, path string) *conmon {
	c := &conmon{t: t, path: path}
	c.running.Store(true)
	c.begin(c.path)
	t.Cleanup(func() { c.file.Close() })
	c.socket = serve(t, podmanHeader("4.3.1", func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/containers/c1/json") {
			t.Errorf("asked for %s", r.URL)
		}
		state := map[bool]string{true: "running", false: "exited"}[c.running.Load()]
		_ = json.NewEncoder(w).Encode(map[string]any{
			"Id": "c1", "State": map[string]any{"Status": state},
			"HostConfig": map[string]any{"LogConfig": map[string]any{"Type": driver, "Path": c.path}},
		})
	}))
	return c
}

func (c *conmon) begin(path string) {
	c.t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	ok(c.t, err)
	c.file = f
}

func (c *conmon) write(text string) {
	if _, err := c.file.WriteString(text); err != nil {
		c.t.Error(err)
	}
}

// rotate begins a new file in place of the full one.
func (c *conmon) rotate() {
	c.file.Close()
	c.begin(c.path + ".tmp")
	if err := os.Rename(c.path+".tmp", c.path); err != nil {
		c.t.Error(err)
	}
}

// end closes the log before Podman can know of the end.
func (c *conmon) end() {
	c.file.Close()
	time.AfterFunc(5*time.Millisecond, func() { c.running.Store(false) })
}

func record(second int, kind, text string) string {
	return fmt.Sprintf("2026-03-01T12:00:%02d.123456789+01:00 stdout %s %s\n", second, kind, text)
}

// Nothing is lost when the end of the file is met within a line, or the file is replaced.
func TestFollowLosesNoLinesWhileWritten(t *testing.T) {
	c := startConmon(t, "k8s-file")
	half := record(2, "P", strings.Repeat("x", 9000))
	c.write(record(1, "F", "one") + half[:5000])
	next := []func(){
		func() { c.write(half[5000:] + record(2, "F", "y") + record(3, "F", "three")) },
		func() {},
		func() { c.rotate(); c.write(record(4, "F", "four")) },
		func() { c.write(record(5, "F", "five")); c.end() },
		func() {},
	}
	var got []string
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	err := engine(t, c.socket, podman.Timeouts{}).Logs(ctx, "c1", podman.LogOptions{Follow: true}, func(l podman.LogLine) error {
		got = append(got, l.Text)
		if want := time.Date(2026, 3, 1, 11, 0, len(got), 123456789, time.UTC); !l.Time.Equal(want) {
			t.Errorf("line %d is of %s, want %s", len(got), l.Time, want)
		}
		// The follower goes on reading when this returns, so it has met the half line before the rest comes.
		time.AfterFunc(20*time.Millisecond, next[len(got)-1])
		return nil
	})
	if want := []string{"one", strings.Repeat("x", 9000) + "y", "three", "four", "five"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, got %d lines: %.300q", err, len(got), got)
	}
}

// TestHugeTailMeansAll: Podman allocates for as many lines as it is asked for.
func TestHugeTailMeansAll(t *testing.T) {
	for tail, want := range map[int]string{100_000: "100000", 100_001: "", 100_000_000: ""} {
		asked := make(chan string, 1)
		socket := serve(t, podmanHeader("4.3.1", func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/json") {
				fmt.Fprint(w, "{}")
				return
			}
			asked <- r.URL.Query().Get("tail")
		}))
		ok(t, engine(t, socket, podman.Timeouts{}).Logs(t.Context(), "c1", podman.LogOptions{Tail: tail}, nil))
		if got := <-asked; got != want {
			t.Errorf("tail %d: Podman was asked for %q, want %q", tail, got, want)
		}
	}
}

// The last lines are found in a file that is longer than what is searched at once.
func TestFollowFindsTailOfLongFile(t *testing.T) {
	c := startConmon(t, "json-file")
	for i := range 60 {
		c.write(record(i, "P", strings.Repeat("x", 8000)) + record(i, "F", fmt.Sprint(i)))
	}
	c.file.Close()
	for _, test := range []struct {
		opts        podman.LogOptions
		first, many int
	}{
		{podman.LogOptions{}, 0, 60}, {podman.LogOptions{Tail: 1}, 59, 1}, {podman.LogOptions{Tail: 20}, 40, 20}, {podman.LogOptions{Tail: 60}, 0, 60},
		{podman.LogOptions{Tail: 100}, 0, 60}, {podman.LogOptions{Tail: 20, Since: time.Date(2026, 3, 1, 11, 0, 50, 0, time.UTC)}, 50, 10},
		{podman.LogOptions{Until: time.Date(2026, 3, 1, 11, 0, 10, 0, time.UTC)}, 0, 10},
	} {
		test.opts.Follow = true
		var got []string
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		err := engine(t, c.socket, podman.Timeouts{}).Logs(ctx, "c1", test.opts, func(l podman.LogLine) error {
			if got = append(got, strings.TrimLeft(l.Text, "x")); len(got) == test.many {
				cancel()
			}
			return nil
		})
		cancel()
		if len(got) != test.many || got[0] != fmt.Sprint(test.first) {
			t.Errorf("%+v: %v, got %d lines: %.300q; want %d from %d on", test.opts, err, len(got), got, test.many, test.first)
		}
	}
}
