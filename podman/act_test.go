package podman_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func create(t *testing.T, e *podman.Engine, s podman.Spec) string {
	t.Helper()
	if s.Image == "" {
		s.Image = podmantest.Image
	}
	id, err := e.Create(t.Context(), s)
	ok(t, err)
	return id
}

// TestCreateReplacesLeftoverStorage: a power cut leaves the storage of a container that Podman knows no more, and with
// it the name. What Podman does know keeps its name.
func TestCreateReplacesLeftoverStorage(t *testing.T) {
	for _, known := range []bool{false, true} {
		taken := true
		e := engine(t, serve(t, podmanHeader("4.3.1", func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodDelete:
				taken = false
				_, _ = io.WriteString(w, `[{"Id":"web","RawInput":""}]`)
			case r.Method == http.MethodPost && taken:
				w.WriteHeader(http.StatusInternalServerError)
				_, _ = io.WriteString(w, `{"cause":"that name is already in use","message":"creating container storage: the container name \"web\" is already in use by 13ec31d58930"}`)
			case r.Method == http.MethodPost:
				w.WriteHeader(http.StatusCreated)
				_, _ = io.WriteString(w, `{"Id":"27f2d9dd9854"}`)
			case known && strings.HasSuffix(r.URL.Path, "/containers/web/json"):
				_, _ = io.WriteString(w, `{"Id":"13ec31d58930","Name":"web"}`)
			case strings.HasSuffix(r.URL.Path, "/containers/web/json"):
				w.WriteHeader(http.StatusNotFound)
				_, _ = io.WriteString(w, `{"cause":"no such container","message":"no container with name or ID \"web\" found: no such container"}`)
			default:
				_, _ = io.WriteString(w, `{"Id":"5f0c41c2b1a8"}`) // its image
			}
		})), podman.Timeouts{})
		id, err := e.Create(t.Context(), podman.Spec{Name: "web", Image: "app"})
		if known != errors.Is(err, podman.ErrConflict) || known == (id != "") || known != taken {
			t.Errorf("known %t: made %q, %v; the name is taken: %t", known, id, err, taken)
		}
	}
}

// TestActionsHaveDeadlines: an action has a longer timeout than a query, and a stop also gets its grace period.
func TestActionsHaveDeadlines(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{Call: 100 * time.Millisecond, Act: 100 * time.Millisecond, Transfer: 100 * time.Millisecond})
	id := create(t, e, podman.Spec{Name: "web"})
	logged := create(t, e, podman.Spec{Name: "logged"}) // reading logs inspects the container, and id may be removed by then
	serial := 0
	fresh := func() string { // what hung happens afterwards
		serial++
		return fmt.Sprint("n", serial)
	}
	for op, act := range map[string]func(context.Context) error{
		podmantest.OpCreate: func(ctx context.Context) error {
			_, err := e.Create(ctx, podman.Spec{Name: fresh(), Image: podmantest.Image})
			return err
		},
		podmantest.OpStart:  func(ctx context.Context) error { return e.Start(ctx, id) },
		podmantest.OpStop:   func(ctx context.Context) error { return e.Stop(ctx, id, 0) },
		podmantest.OpRemove: func(ctx context.Context) error { return e.Remove(ctx, id, true, true) },
		podmantest.OpImage:  func(ctx context.Context) error { _, err := e.Image(ctx, podmantest.Image); return err },
		podmantest.OpPull: func(ctx context.Context) error {
			_, err := e.Pull(ctx, "x.example/a", podman.PullOptions{}, nil)
			return err
		},
		podmantest.OpRemoveImage: func(ctx context.Context) error { return e.RemoveImage(ctx, "x") },
		podmantest.OpSave:        func(ctx context.Context) error { return e.CheckImage(ctx, podmantest.Image) },
		podmantest.OpCreateNetwork: func(ctx context.Context) error {
			_, err := e.EnsureNetwork(ctx, podman.Network{Name: fresh()})
			return err
		},
		podmantest.OpCreateVolume: func(ctx context.Context) error {
			_, err := e.EnsureVolume(ctx, podman.Volume{Name: fresh()})
			return err
		},
		podmantest.OpLogs: func(ctx context.Context) error {
			return e.Logs(ctx, logged, podman.LogOptions{}, func(podman.LogLine) error { return nil })
		},
	} {
		f.Hang(op)
		if err := act(t.Context()); !errors.Is(err, podman.ErrTimeout) {
			t.Errorf("%s hangs: %v, want ErrTimeout", op, err)
		}
		f.Heal(op)
		f.Fail(op, errors.New("the card is gone"))
		if err := act(t.Context()); !errors.Is(err, podman.ErrRejected) || !strings.Contains(err.Error(), "the card is gone") {
			t.Errorf("%s fails: %v, want ErrRejected with Podman's words", op, err)
		}
		f.Heal(op)
	}
}

// Podman's own timer of health checks needs systemd: it is off, whether the check is the file's or the image's.
func TestPodmanRunsNoHealthChecksAndNoRestarts(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{})
	for name, s := range map[string]podman.Spec{
		"own":   {Health: &podman.HealthCheck{Test: []string{"CMD", "x"}, Interval: time.Minute, StartInterval: time.Second}},
		"image": {Image: podmantest.CheckedImage},
		"none":  {},
	} {
		s.Name = name
		var made struct {
			Health struct {
				Test     []string
				Interval time.Duration
				Timeout  time.Duration
			} `json:"healthconfig"`
			Startup any    `json:"startupHealthConfig"`
			Restart string `json:"restart_policy"`
		}
		ok(t, json.Unmarshal(f.Made(create(t, e, s)), &made))
		if len(made.Health.Test) == 0 || made.Health.Interval != 0 || made.Startup != nil || made.Restart != "no" {
			t.Errorf("%s: Podman received %+v", name, made)
		}
		if name != "none" && made.Health.Timeout == 0 {
			t.Errorf("%s: with no timeout every check fails in Podman", name)
		}
	}
}

// A board need not have /etc/timezone, and nothing is made in its place.
func TestMountOfTheTimeZone(t *testing.T) {
	f := podmantest.NewFake(t, "")
	made := f.Made(create(t, fakeEngine(t, f, podman.Timeouts{}), podman.Spec{Name: "a", Mounts: []podman.Mount{
		{Type: podman.MountBind, Source: "/etc/timezone", Target: "/etc/timezone", ReadOnly: true, CreatePath: true},
	}}))
	_, err := os.Stat("/etc/timezone")
	if mounted := strings.Contains(string(made), "/etc/timezone"); mounted != (err == nil) {
		t.Errorf("it is mounted: %t; on this machine: %v", mounted, err)
	}
}

func TestAPartOfAVolumeNeedsPodman5(t *testing.T) {
	for version, want := range map[string]error{"4.3.1": podman.ErrBadSpec, "5.4.2": nil} {
		e := engine(t, podmantest.NewFake(t, version).Socket(), podman.Timeouts{})
		_, err := e.Create(t.Context(), podman.Spec{Name: "a", Image: podmantest.Image, Mounts: []podman.Mount{
			{Type: podman.MountVolume, Source: "v", Target: "/v", Subpath: "part"},
		}})
		if !errors.Is(err, want) {
			t.Errorf("Podman %s: %v, want %v", version, err, want)
		}
	}
}

func TestPullFillsTheName(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{})
	f.RefusePull("redis:7", `short-name "redis:7" did not resolve to an alias and no unqualified-search registries are defined`)
	f.Publish(podman.Image{Names: []string{"docker.io/library/redis:7"}})
	if image, err := e.Pull(t.Context(), "redis:7", podman.PullOptions{}, nil); err != nil || image.Names[0] != "docker.io/library/redis:7" {
		t.Errorf("a name without a registry: %+v, %v", image, err)
	}
}

// A frozen Podman is not an unhealthy container.
func TestHealthcheckOfAFrozenPodman(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{Ping: 50 * time.Millisecond})
	id := create(t, e, podman.Spec{Name: "a", Image: podmantest.CheckedImage})
	ok(t, e.Start(t.Context(), id))
	test := []string{"CMD", "/app", "health"}
	checker := podman.NewHealthChecker(podman.HealthOptions{Dir: t.TempDir(), Exec: e.Exec})
	f.Freeze()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if result, err := checker.Healthcheck(ctx, podman.Container{ID: id}, test, time.Minute); !errors.Is(err, podman.ErrTimeout) {
		t.Errorf("%+v, %v, want ErrTimeout", result, err)
	}
	f.Thaw()
	gone, cancelled := context.WithCancel(t.Context())
	f.Act(t, podmantest.Stall, id, "")
	time.AfterFunc(20*time.Millisecond, cancelled)
	if _, err := checker.Healthcheck(gone, podman.Container{ID: id}, test, time.Minute); !errors.Is(err, context.Canceled) || errors.Is(err, podman.ErrDown) {
		t.Errorf("a caller that has gone: %v, want context.Canceled", err)
	}
}

func TestExecEndsWithItsWriter(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{})
	id := create(t, e, podman.Spec{Name: "a"})
	ok(t, e.Start(t.Context(), id))
	typed, keyboard := io.Pipe()
	defer keyboard.Close()
	go func() { _, _ = keyboard.Write([]byte("hello")) }()
	broken := errors.New("the reader is closed")
	_, err := e.Exec(t.Context(), id, podman.ExecOptions{Command: []string{"/app", "cat"}, Stdin: typed, Stdout: writerFunc(func([]byte) (int, error) { return 0, broken })})
	if !errors.Is(err, broken) {
		t.Errorf("a writer that fails: %v, want its error", err)
	}
	f.Hang(podmantest.OpExecStart)
	hasty := fakeEngine(t, f, podman.Timeouts{Call: 100 * time.Millisecond})
	if _, err := hasty.Exec(t.Context(), id, podman.ExecOptions{Command: []string{"/app", "cat"}}); !errors.Is(err, podman.ErrTimeout) {
		t.Errorf("a command that does not begin: %v, want ErrTimeout", err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// TestCauseOfARefusedStart: a person reads why a container does not start, not which request has failed.
func TestCauseOfARefusedStart(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{})
	id := create(t, e, podman.Spec{Name: "web"})
	f.Fail(podmantest.OpStart, errors.New("crun: executable file `nosuch` not found in $PATH: No such file or directory: OCI runtime attempted to invoke a command that was not found"))
	err := e.Start(t.Context(), id)
	const want = "the container has no such command: crun: executable file `nosuch` not found in $PATH: No such file or directory"
	if !errors.Is(err, podman.ErrNoCommand) || podman.Cause(err) != want || err.Error() != "start container "+id+": "+want {
		t.Errorf("error = %v, want ErrNoCommand with the cause %q", err, want)
	}
	if around := fmt.Errorf("web: %w", err); podman.Cause(around) != around.Error() {
		t.Errorf("%q hides what is around it", podman.Cause(around))
	}
}

// TestStorageQueriesOutlastStalls checks that queries which read the card are not subject to the short timeout.
func TestStorageQueriesOutlastStalls(t *testing.T) {
	e := fakeEngine(t, podmantest.NewFake(t, ""), podman.Timeouts{Call: time.Nanosecond})
	_, volumes := e.Volumes(t.Context())
	_, networks := e.Networks(t.Context())
	_, images := e.Images(t.Context())
	if err := errors.Join(volumes, networks, images); err != nil {
		t.Error(err)
	}
}
