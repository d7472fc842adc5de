package podman

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile("testdata/" + name)
	ok(t, err)
	return b
}

// The files were answered by real services; the two versions must come out as the same container.
func TestRealAnswersOfBothVersions(t *testing.T) {
	for _, version := range []string{"4.3.1", "5.4.2"} {
		t.Run(version, func(t *testing.T) {
			web, err := decodeInspect(read(t, "inspect-"+version+".json"))
			ok(t, err)
			rows, err := decodeList(read(t, "list-"+version+".json"))
			ok(t, err)
			if web.Name != "web" || web.State != StateRunning || web.Health != HealthUnhealthy || web.Labels["a"] != "b" || web.PID == 0 ||
				web.Image != "localhost/app:1" || web.StartedAt.IsZero() || !web.FinishedAt.IsZero() || web.StopTimeout != 10*time.Second {
				t.Errorf("container is %+v", web)
			}
			want := []Port{{"0.0.0.0", 8080, 80, "tcp"}, {"127.0.0.1", 5000, 5000, "udp"}, {"127.0.0.1", 5001, 5001, "udp"}}
			if diff := cmp.Diff(want, web.Ports); diff != "" {
				t.Errorf("ports (-want +got):\n%s", diff)
			}
			if len(web.Addresses) != 1 || web.Addresses[0].String() != "10.88.0.2" {
				t.Errorf("addresses are %v", web.Addresses)
			}
			if !strings.HasPrefix(web.NetNS, "/run/netns/netns-") {
				t.Errorf("the network namespace is %q", web.NetNS)
			}
			states := map[string]State{}
			for _, r := range rows {
				c := r.container()
				states[c.Name] = c.State
				if c.ID == web.ID && (c.Image != web.Image || c.ImageID != web.ImageID || c.PID != web.PID || !c.CreatedAt.Equal(web.CreatedAt)) {
					t.Errorf("list says %+v, inspect %+v", c, web)
				}
				if c.ID == web.ID && r.key() != web.key() {
					t.Errorf("the row's key is %+v, the container's %+v", r.key(), web.key())
				}
				if c.Name == "ey" && c.ExitCode != 7 {
					t.Errorf("exit code is %d, want 7", c.ExitCode)
				}
			}
			if diff := cmp.Diff(map[string]State{"web": StateRunning, "ey": StateExited, "cr": StateCreated}, states); diff != "" {
				t.Errorf("states (-want +got):\n%s", diff)
			}
			usage, err := decodeStats(read(t, "stats-"+version+".json"))
			if u := usage[web.ID]; err != nil || len(usage) != 1 || u.CPUNano == 0 || u.MemUsage == 0 {
				t.Errorf("usage is %+v, error %v", usage, err)
			}
		})
	}
}

func TestPodmanStatesAreDecoded(t *testing.T) {
	for word, want := range map[string]State{
		"configured": StateCreated, "created": StateCreated, "initialized": StateCreated, "running": StateRunning,
		"stopped": StateExited, "exited": StateExited, "paused": StatePaused, "stopping": StateStopping, "removing": StateRemoving,
		"restarting": StateRestarting, "unknown": StateUnknown, "": StateUnknown, "Running": StateUnknown, "flying": StateUnknown,
	} {
		if got := toState(word); got != want {
			t.Errorf("state %q is %q, want %q", word, got, want)
		}
	}
	for word, want := range map[string]Health{"": "", "healthy": HealthHealthy, "unhealthy": HealthUnhealthy, "starting": HealthStarting, "none": "", "x": ""} {
		if got := toHealth(word); got != want {
			t.Errorf("health %q is %q, want %q", word, got, want)
		}
	}
}

func TestClassifyDistinguishesOutagesFromOtherErrors(t *testing.T) {
	dial := func(errno syscall.Errno) error {
		return &net.OpError{Op: "dial", Net: "unix", Err: os.NewSyscallError("connect", errno)}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		ctx  context.Context
		err  error
		want error
		down bool
	}{
		"no file":    {t.Context(), dial(syscall.ENOENT), ErrNoSocket, true},
		"refused":    {t.Context(), dial(syscall.ECONNREFUSED), ErrRefused, true},
		"denied":     {t.Context(), dial(syscall.EACCES), ErrDenied, true},
		"backlog":    {t.Context(), dial(syscall.EAGAIN), ErrTimeout, true},
		"deadline":   {t.Context(), context.DeadlineExceeded, context.DeadlineExceeded, true},
		"reset":      {t.Context(), dial(syscall.ECONNRESET), ErrDown, true},
		"not exist":  {t.Context(), fs.ErrNotExist, ErrNoSocket, true},
		"cancelled":  {ended, context.Canceled, context.Canceled, false},
		"bad answer": {t.Context(), ErrBadAnswer, ErrBadAnswer, false},
	} {
		err := classify(c.ctx, "list containers", c.err)
		if !errors.Is(err, c.want) || errors.Is(err, ErrDown) != c.down || !strings.HasPrefix(err.Error(), "list containers: ") {
			t.Errorf("%s: %v (down %v)", name, err, errors.Is(err, ErrDown))
		}
		if c.down && !strings.HasSuffix(err.Error(), "try: "+Hint(err)) {
			t.Errorf("%s: %q does not end with a hint", name, err)
		}
	}
}

func TestMailboxNeverWaits(t *testing.T) {
	m := mailbox{exits: make(chan exit, 2), changes: make(chan struct{}, 1)}
	for range 10 {
		m.ended(exit{id: "a"})
	}
	if len(m.exits) != 2 || len(m.changes) != 1 {
		t.Errorf("10 exits in a mailbox for 2: %d inside, %d marks of a change", len(m.exits), len(m.changes))
	}
}

// A socket's file that is left behind is no listener.
func TestStaleSocketIsNotListening(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "run")
	ok(t, os.Symlink(dir, link))
	l, err := net.Listen("unix", filepath.Join(dir, "s"))
	ok(t, err)
	if !listening(filepath.Join(link, "s")) {
		t.Error("a listener is not seen")
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	l.Close()
	if listening(filepath.Join(link, "s")) {
		t.Error("a closed socket is still reported as listening")
	}
}

// TestRefreshIsAsNewAsItsEvent: Podman is asked only for what has happened since it was asked last.
func TestRefreshIsAsNewAsItsEvent(t *testing.T) {
	e, err := New(Options{Socket: filepath.Join(t.TempDir(), "nobody")})
	ok(t, err)
	now := time.Now()
	w := &watcher{engine: e, known: map[string]sighting{"a": {at: now}}}
	if err := w.inspectChanged(t.Context(), map[string]time.Time{"a": now.Add(-time.Millisecond)}); err != nil {
		t.Errorf("an event from before the last inspection: %v", err)
	}
	if err := w.inspectChanged(t.Context(), map[string]time.Time{"a": now.Add(time.Millisecond)}); !errors.Is(err, ErrDown) {
		t.Errorf("an event from after the last inspection: %v, want a failed request to the missing socket", err)
	}
}

// A value must survive the JSON in which reports carry it, and be the same value each time it is read.
func sound(t *testing.T, c Container) {
	t.Helper()
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatalf("%+v cannot be written: %v", c, err)
	}
	var back Container
	if err := json.Unmarshal(b, &back); err != nil {
		t.Fatalf("%s cannot be read: %v", b, err)
	}
	if again, err := json.Marshal(back); err != nil || string(again) != string(b) {
		t.Fatalf("%s became %s, error %v", b, again, err)
	}
}

func FuzzDecodeInspect(f *testing.F) {
	for _, version := range []string{"4.3.1", "5.4.2"} {
		f.Add(read(f, "inspect-"+version+".json"))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		c, err := decodeInspect(body)
		if err != nil {
			if !errors.Is(err, ErrBadAnswer) {
				t.Fatalf("error is %v, want ErrBadAnswer", err)
			}
			return
		}
		if again, err := decodeInspect(body); err != nil || !reflect.DeepEqual(c, again) {
			t.Fatalf("read twice: %+v, %+v, %v", c, again, err)
		}
		if c.ID == "" || c.ExitCode != 0 && c.State != StateExited {
			t.Fatalf("container is %+v", c)
		}
		sound(t, c)
	})
}

func FuzzDecodeList(f *testing.F) {
	for _, version := range []string{"4.3.1", "5.4.2"} {
		f.Add(read(f, "list-"+version+".json"))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		rows, err := decodeList(body)
		if err != nil && !errors.Is(err, ErrBadAnswer) {
			t.Fatalf("error is %v", err)
		}
		seen := map[string]bool{}
		for _, r := range rows {
			if r.ID == "" || seen[r.ID] {
				t.Fatalf("rows are %+v", rows)
			}
			seen[r.ID] = true
			_ = r.key()
			sound(t, r.container())
		}
	})
}

func FuzzDecodeStats(f *testing.F) {
	for _, version := range []string{"4.3.1", "5.4.2"} {
		f.Add(read(f, "stats-"+version+".json"))
	}
	f.Add([]byte(`{"Error":{},"Stats":null}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		rows, err := decodeStats(body)
		if err != nil && !errors.Is(err, ErrBadAnswer) && !errors.Is(err, ErrRejected) {
			t.Fatalf("error is %v", err)
		}
		for _, r := range rows {
			if _, err := json.Marshal(r.since(usageRow{}, 1)); err != nil {
				t.Fatal(err)
			}
			if u := r.since(r, 1); u.CPUPercent != 0 {
				t.Fatalf("an idle container is measured as %+v", u)
			}
		}
	})
}

func TestImageCannotSetOwnLabels(t *testing.T) {
	own := map[string]string{"io.piccolo.app": "shop", "a": "b"}
	g, err := Spec{Name: "web", Image: "web", Labels: own}.generator()
	ok(t, err)
	labels := map[string]string{"io.piccolo.files": "{}", "io.piccolo.exclusive": "true", ownLabels: "files", "a": "image"}
	maps.Copy(labels, g.Labels)
	body, err := json.Marshal(map[string]any{"Id": "1", "Config": map[string]any{"Labels": labels}})
	ok(t, err)
	c, err := decodeInspect(body)
	ok(t, err)
	if listed := (&row{Labels: labels}).container(); !maps.Equal(c.Labels, own) || !maps.Equal(listed.Labels, own) {
		t.Errorf("inspected %v, listed %v, want %v", c.Labels, listed.Labels, own)
	}
}
