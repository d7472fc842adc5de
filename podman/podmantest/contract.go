package podmantest

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/podman"
)

// Contract runs everything that the podman room promises against h, which must have no containers yet
// and is left without any.
func Contract(t *testing.T, h Harness) {
	c := &contract{h: h, e: newEngine(t, h, podman.Timeouts{Ping: 2 * time.Second})}
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"service", c.service},
		{"run", c.run},
		{"exit code", c.exitCode},
		{"not found", c.notFound},
		{"stats", c.stats},
		{"stop, start, remove", c.stopStart},
		{"pause and rename", c.pauseRename},
		{"crash and restart policy", c.crash},
		{"create, start, stop, remove", c.acts},
		{"stop with grace", c.stubborn},
		{"refusals", c.refusals},
		{"images", c.images},
		{"an image with a health check", c.checkedImage},
		{"pulls", c.pulls},
		{"a whole image", c.checkImage},
		{"networks", c.networks},
		{"volumes", c.volumes},
		{"logs", c.logs},
		{"logs of a caller that has gone", c.logsEnd},
		{"health checks", c.checks},
		{"exec", c.execs},
		{"exec on a terminal", c.terminal},
		{"exec of a caller that has gone", c.execEnds},
		{"silent when nothing changes", c.silence},
		{"service killed and started", c.killed},
		{"service frozen", c.frozen},
	} {
		if !t.Run(part.name, part.run) {
			return // the next part would start from a broken state
		}
	}
}

type contract struct {
	h Harness
	e *podman.Engine
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newEngine(t testing.TB, h Harness, limits podman.Timeouts) *podman.Engine {
	t.Helper()
	e, err := podman.New(podman.Options{Socket: h.Socket(), Root: h.Root(), Timeouts: limits})
	ok(t, err)
	t.Cleanup(e.Close)
	return e
}

func (c *contract) context(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

// start runs a container that is removed at the end of the part.
func (c *contract) start(t *testing.T, s Spec) string {
	t.Helper()
	id := c.h.Run(t, s)
	t.Cleanup(func() {
		if _, err := c.e.Inspect(context.Background(), id); !errors.Is(err, podman.ErrNotFound) {
			c.h.Act(t, Remove, id, "")
		}
	})
	return id
}

func (c *contract) service(t *testing.T) {
	ctx := c.context(t)
	version, err := c.e.Version(ctx)
	ok(t, err)
	info, err := c.e.Info(ctx)
	ok(t, err)
	hasStore := info.Store.GraphRoot != "" && info.Store.RunRoot != ""
	hasHost := info.Host.OS != "" && info.Host.Arch != "" && info.Host.NetworkBackend != ""
	if version == "" || !hasStore || !hasHost {
		t.Errorf("version %q, info incomplete: %+v", version, info)
	}
	if backend, err := c.e.NetworkBackend(ctx); backend != info.Host.NetworkBackend {
		t.Errorf("containers are connected by %q, %v, want %q", backend, err, info.Host.NetworkBackend)
	}
	if all, err := c.e.List(ctx); err != nil || len(all) != 0 {
		t.Errorf("a new Podman lists %v, error %v", all, err)
	}
}

func (c *contract) run(t *testing.T) {
	ports := []podman.Port{
		{HostIP: "0.0.0.0", HostPort: 8080, ContainerPort: 80, Protocol: "tcp"},
		{HostIP: "127.0.0.1", HostPort: 5001, ContainerPort: 5000, Protocol: "udp"},
	}
	before := time.Now().Add(-time.Second) // clocks of the service and of the test are one clock
	id := c.start(t, Spec{Name: "web", Labels: map[string]string{"piccolo.test": "a b=c"}, Ports: ports})
	got, err := c.e.Inspect(c.context(t), "web")
	ok(t, err)
	hasImage := got.Image == Image && len(got.ImageID) == 64
	if got.ID != id || got.Name != "web" || !hasImage || got.PID <= 0 {
		t.Errorf("identity of the container %s: %+v", id, got)
	}
	if got.State != podman.StateRunning || got.Health != podman.HealthNone || got.ExitCode != 0 || got.Restarts != 0 {
		t.Errorf("condition of a new container: %+v", got)
	}
	if diff := cmp.Diff(ports, got.Ports); diff != "" {
		t.Errorf("ports (-want +got):\n%s", diff)
	}
	if got.Labels["piccolo.test"] != "a b=c" {
		t.Errorf("labels are %v", got.Labels)
	}
	if got.CreatedAt.Before(before) || got.StartedAt.Before(got.CreatedAt) || !got.FinishedAt.IsZero() {
		t.Errorf("created %s, started %s, finished %s", got.CreatedAt, got.StartedAt, got.FinishedAt)
	}
	all, err := c.e.List(c.context(t))
	ok(t, err)
	if diff := cmp.Diff([]podman.Container{got}, all, addresses()); diff != "" {
		t.Errorf("List and Inspect differ (-inspect +list):\n%s", diff)
	}
}

func (c *contract) exitCode(t *testing.T) {
	w := Watch(t, c.e)
	id := c.start(t, Spec{Name: "once", Exit: 7})
	s, _ := w.Until(t, "the container to end", In(id, podman.StateExited))
	got, _ := Find(s, id)
	if got.ExitCode != 7 || got.PID != 0 || got.FinishedAt.IsZero() {
		t.Errorf("a container that ended with 7: %+v", got)
	}
}

func (c *contract) notFound(t *testing.T) {
	for _, id := range []string{"nobody", "a/b", "../json", "ä %2f", "x?y#z"} {
		if _, err := c.e.Inspect(c.context(t), id); err == nil || errors.Is(err, podman.ErrDown) {
			t.Errorf("inspecting %q: error %v", id, err)
		}
	}
	if _, err := c.e.Inspect(c.context(t), "nobody"); !errors.Is(err, podman.ErrNotFound) {
		t.Errorf("inspecting an unknown container: error %v, want ErrNotFound", err)
	}
}

func (c *contract) stats(t *testing.T) {
	one := c.start(t, Spec{Name: "one"})
	two := c.start(t, Spec{Name: "two"})
	c.start(t, Spec{Name: "ended", Exit: 3})
	all, err := c.e.Stats(c.context(t))
	ok(t, err)
	if len(all) != 2 || all[0].ID != one || all[1].ID != two {
		t.Fatalf("two containers run, measured are %+v", all)
	}
	for _, u := range all {
		if u.MemoryBytes == 0 || u.MemoryLimit < u.MemoryBytes || u.CPUPercent < 0 || u.CPUPercent > 100*1024 {
			t.Errorf("implausible: %+v", u)
		}
	}
}

func (c *contract) stopStart(t *testing.T) {
	w := Watch(t, c.e)
	id := c.start(t, Spec{Name: "web"})
	s, _ := w.Until(t, "the container to run", In(id, podman.StateRunning))
	first, _ := Find(s, id)
	c.h.Act(t, Stop, id, "")
	w.Until(t, "the container to be stopped", Sees(id, func(c podman.Container) bool {
		return c.State == podman.StateExited && c.PID == 0 && !c.FinishedAt.IsZero()
	}))
	c.h.Act(t, Start, id, "")
	w.Until(t, "the container to run again", Sees(id, func(c podman.Container) bool {
		return c.State == podman.StateRunning &&
			c.StartedAt.After(first.StartedAt) &&
			c.PID != first.PID &&
			c.ExitCode == 0
	}))
	c.h.Act(t, Remove, id, "")
	w.Until(t, "the container to be gone", func(s podman.Snapshot) bool {
		_, found := Find(s, id)
		return s.Up && !found
	})
}

func (c *contract) pauseRename(t *testing.T) {
	w := Watch(t, c.e)
	id := c.start(t, Spec{Name: "web"})
	w.Until(t, "the container to run", In(id, podman.StateRunning))
	c.h.Act(t, Pause, id, "")
	w.Until(t, "the container to be paused", In(id, podman.StatePaused))
	c.h.Act(t, Unpause, id, "")
	w.Until(t, "the container to run again", In(id, podman.StateRunning))
	c.h.Act(t, Rename, id, "site")
	renamed := func(c podman.Container) bool { return c.Name == "site" }
	w.Until(t, "the container to have its new name", Sees(id, renamed))
}

func (c *contract) crash(t *testing.T) {
	w := Watch(t, c.e)
	kept := c.start(t, Spec{Name: "kept", Restart: true})
	lost := c.start(t, Spec{Name: "lost"})
	s, _ := w.Until(t, "both containers to run", func(s podman.Snapshot) bool {
		return In(kept, podman.StateRunning)(s) && In(lost, podman.StateRunning)(s)
	})
	first, _ := Find(s, kept)
	c.h.Act(t, Crash, lost, "")
	w.Until(t, "the container without a policy to have ended with 137", Sees(lost, func(c podman.Container) bool {
		return c.State == podman.StateExited && c.ExitCode == 137 && c.Restarts == 0
	}))
	c.h.Act(t, Crash, kept, "")
	w.Until(t, "the other container to run again, restarted once", Sees(kept, func(c podman.Container) bool {
		return c.State == podman.StateRunning && c.Restarts == 1 && c.PID != first.PID && !c.FinishedAt.IsZero()
	}))
}

// silence also shows that what is already true is delivered at once to a second watch.
func (c *contract) silence(t *testing.T) {
	id := c.start(t, Spec{Name: "web", Health: true})
	c.h.Act(t, Check, id, "")
	w := Watch(t, newEngine(t, c.h, podman.Timeouts{Settle: 20 * time.Millisecond}))
	w.Until(t, "the first picture", In(id, podman.StateRunning))
	before := w.Count()
	// Nothing of these changes the container; the rename that follows proves that they were seen.
	c.h.Act(t, Check, id, "")
	c.h.Act(t, Check, id, "")
	c.h.Act(t, Rename, id, "fence")
	w.Until(t, "the rename", Sees(id, func(c podman.Container) bool { return c.Name == "fence" }))
	if n := w.Count() - before; n != 1 {
		t.Errorf("one change, %d snapshots", n)
	}
}

func (c *contract) killed(t *testing.T) {
	w := Watch(t, c.e)
	id := c.start(t, Spec{Name: "web"})
	s, _ := w.Until(t, "the container to run", In(id, podman.StateRunning))
	web, _ := Find(s, id)
	n := w.Count()
	began := time.Now()
	c.h.Service(t, ServiceKill)
	s, at := w.After(t, n, "Podman to be down", func(s podman.Snapshot) bool { return !s.Up })
	t.Logf("service killed → down: %s", at.Sub(began).Round(time.Millisecond))
	if !errors.Is(s.Err, podman.ErrDown) {
		t.Errorf("the reason is %v, want one that matches ErrDown", s.Err)
	}
	// A question that the dying service had already accepted ends with a reset; the next one is plain.
	s, _ = w.Until(t, "a refused connection", func(s podman.Snapshot) bool { return errors.Is(s.Err, podman.ErrRefused) })
	if got, _ := Find(s, id); !cmp.Equal(got, web, addresses()) {
		t.Errorf("the last known container is lost: %s", cmp.Diff(web, got, addresses()))
	}
	if _, err := c.e.Version(c.context(t)); !errors.Is(err, podman.ErrRefused) || podman.Hint(err) == "" {
		t.Errorf("Version of a dead Podman: %v", err)
	}
	n = w.Count()
	began = time.Now()
	c.h.Service(t, ServiceStart)
	s, at = w.After(t, n, "the container to be seen again, the same process", Sees(id, func(c podman.Container) bool {
		return c.State == podman.StateRunning && c.PID == web.PID
	}))
	t.Logf("command to start the service → full snapshot: %s", at.Sub(began).Round(time.Millisecond))
	if len(s.Containers) != 1 || s.Err != nil || s.Version == "" {
		t.Errorf("after the restart: %+v", s)
	}
	c.h.Act(t, Stop, id, "")
	w.Until(t, "changes to be seen again", In(id, podman.StateExited))
}

// frozen checks that a request detects a hung Podman.
func (c *contract) frozen(t *testing.T) {
	w := Watch(t, c.e)
	id := c.start(t, Spec{Name: "web"})
	w.Until(t, "the container to run", In(id, podman.StateRunning))
	c.h.Service(t, ServiceFreeze)
	thawed := false
	defer func() {
		if !thawed { // else the cleanup would hang
			c.h.Service(t, ServiceThaw)
		}
	}()
	short := newEngine(t, c.h, podman.Timeouts{Act: 50 * time.Millisecond})
	if _, err := short.List(c.context(t)); !errors.Is(err, podman.ErrTimeout) {
		t.Errorf("List of a frozen Podman: %v", err)
	}
	n := w.Count()
	c.h.Act(t, Crash, id, "")
	if _, err := c.e.Version(c.context(t)); !errors.Is(err, podman.ErrTimeout) {
		t.Errorf("Version of a frozen Podman: %v", err)
	}
	s, _ := w.After(t, n, "Podman to be down", func(s podman.Snapshot) bool { return !s.Up })
	if !errors.Is(s.Err, podman.ErrTimeout) || !errors.Is(s.Err, podman.ErrDown) {
		t.Errorf("the reason is %v, want ErrTimeout", s.Err)
	}
	n = w.Count()
	began := time.Now()
	c.h.Service(t, ServiceThaw)
	thawed = true
	_, at := w.After(t, n, "the container's end to be seen", In(id, podman.StateExited))
	t.Logf("service thawed → full snapshot: %s", at.Sub(began).Round(time.Millisecond))
}

// create makes a container that is removed at the end of the part.
func (c *contract) create(t *testing.T, s podman.Spec) string {
	t.Helper()
	if s.Image == "" {
		s.Image = Image
	}
	id, err := c.e.Create(c.context(t), s)
	ok(t, err)
	t.Cleanup(func() {
		if err := c.e.Remove(context.Background(), id, true, true); err != nil {
			t.Error(err)
		}
	})
	return id
}

func (c *contract) startNow(t *testing.T, id string) {
	t.Helper()
	ok(t, c.e.Start(c.context(t), id))
}

// startReady starts a container and waits until its program listens to signals.
func (c *contract) startReady(t *testing.T, id string) {
	t.Helper()
	since := time.Now().Add(-time.Second)
	c.startNow(t, id)
	ready := errors.New("ready")
	if err := c.e.Logs(c.context(t), id, podman.LogOptions{Follow: true, Since: since}, func(l podman.LogLine) error {
		if l.Text == "ready" {
			return ready
		}
		return nil
	}); !errors.Is(err, ready) {
		t.Fatalf("waited for the program to be ready: %v", err)
	}
}

func (c *contract) inspect(t *testing.T, id string) podman.Container {
	t.Helper()
	got, err := c.e.Inspect(c.context(t), id)
	ok(t, err)
	return got
}

func (c *contract) acts(t *testing.T) {
	ctx := c.context(t)
	id := c.create(t, podman.Spec{
		Name: "web", Labels: map[string]string{"a": "b c"}, StopTimeout: 3 * time.Second, LogDriver: "k8s-file",
		Ports: []podman.Port{{HostPort: 8081, ContainerPort: 80, Protocol: "tcp"}},
	})
	got := c.inspect(t, "web")
	matchesSpec := got.Labels["a"] == "b c" && got.Image == Image && got.StopTimeout == 3*time.Second
	if got.ID != id || got.State != podman.StateCreated || got.Health != podman.HealthNone || !matchesSpec {
		t.Errorf("a container that was created: %+v", got)
	}
	if _, err := c.e.Create(ctx, podman.Spec{Name: "web", Image: Image}); !errors.Is(err, podman.ErrConflict) {
		t.Errorf("a name that is taken: %v, want ErrConflict", err)
	}
	if err := c.e.Stop(ctx, id, time.Second); err != nil {
		t.Errorf("stop of one that was never started: %v", err)
	}
	for range 2 {
		ok(t, c.e.Init(ctx, id))
	}
	if got = c.inspect(t, id); got.State != podman.StateCreated || !got.StartedAt.IsZero() {
		t.Errorf("a container that was initialized: %+v", got)
	}
	for range 2 {
		c.startReady(t, id)
	}
	got = c.inspect(t, id)
	if got.State != podman.StateRunning || len(got.Ports) != 1 || got.Ports[0].HostPort != 8081 {
		t.Errorf("a container that was started: %+v", got)
	}
	if err := c.e.Remove(ctx, id, false, false); !errors.Is(err, podman.ErrConflict) {
		t.Errorf("remove of one that runs: %v, want ErrConflict", err)
	}
	for range 2 {
		ok(t, c.e.Stop(ctx, id, 10*time.Second))
	}
	if got = c.inspect(t, id); got.State != podman.StateExited || got.ExitCode != 0 || got.CutOff {
		t.Errorf("a container that was stopped: %+v", got)
	}
	for range 2 {
		ok(t, c.e.Remove(ctx, id, false, true))
	}
	for what, err := range map[string]error{
		"start": c.e.Start(ctx, id), "stop": c.e.Stop(ctx, id, 0),
	} {
		if !errors.Is(err, podman.ErrNotFound) {
			t.Errorf("%s of one that is not there: %v, want ErrNotFound", what, err)
		}
	}
}

func (c *contract) stubborn(t *testing.T) {
	ctx := c.context(t)
	id := c.create(t, podman.Spec{Name: "mule", Command: []string{"stubborn"}, LogDriver: "k8s-file"})
	c.startReady(t, id)
	began := time.Now()
	ok(t, c.e.Stop(ctx, id, 200*time.Millisecond))
	if took := time.Since(began); took < time.Second {
		t.Errorf("a grace of 200 ms is rounded up to a second, yet it was over after %s", took)
	}
	if got := c.inspect(t, id); got.State != podman.StateExited || got.ExitCode != 137 {
		t.Errorf("a container that had to be killed: %+v", got)
	}
	c.startNow(t, id)
	if err := c.e.Remove(ctx, id, true, false); err != nil {
		t.Errorf("remove of one that runs, by force: %v", err)
	}
}

func (c *contract) refusals(t *testing.T) {
	ctx := c.context(t)
	c.startNow(t, c.create(t, podman.Spec{
		Name:  "first",
		Ports: []podman.Port{{HostPort: 8082, ContainerPort: 80, Protocol: "tcp"}},
	}))
	second := c.create(t, podman.Spec{
		Name:  "second",
		Ports: []podman.Port{{HostPort: 8082, ContainerPort: 80, Protocol: "tcp"}},
	})
	if err := c.e.Start(ctx, second); !errors.Is(err, podman.ErrPortInUse) || !strings.Contains(err.Error(), "8082") {
		t.Errorf("a port that is taken: %v, want ErrPortInUse with the port", err)
	}
	for what, x := range map[string]struct {
		spec podman.Spec
		want error
	}{
		"no image":   {podman.Spec{Image: "localhost/nothing:1"}, podman.ErrImageNotFound},
		"no network": {podman.Spec{Networks: []podman.NetworkUse{{Name: "nowhere"}}}, podman.ErrNetworkNotFound},
		"no device":  {podman.Spec{Devices: []podman.Device{{Source: "/dev/nothing"}}}, podman.ErrRejected},
		"no signal":  {podman.Spec{StopSignal: "SIGNONSENSE"}, podman.ErrBadSpec},
	} {
		x.spec.Name = "refused"
		if x.spec.Image == "" {
			x.spec.Image = Image
		}
		if id, err := c.e.Create(ctx, x.spec); !errors.Is(err, x.want) {
			t.Errorf("%s: %q, %v, want %v", what, id, err, x.want)
		} else {
			t.Logf("%s: %v", what, err)
		}
		if _, err := c.e.Inspect(ctx, "refused"); !errors.Is(err, podman.ErrNotFound) {
			t.Errorf("%s: it left something behind: %v", what, err)
		}
	}
}

func (c *contract) images(t *testing.T) {
	ctx := c.context(t)
	image, err := c.e.Image(ctx, Image)
	ok(t, err)
	identified := len(image.ID) == 64 &&
		strings.HasPrefix(image.Digest, "sha256:") &&
		slices.Contains(image.Names, Image)
	described := image.Size != 0 && image.OS == "linux" && image.Architecture != "" && !image.CreatedAt.IsZero()
	if !identified || !described || image.HealthCheck != nil {
		t.Errorf("the image is %+v", image)
	}
	if _, err := c.e.Image(ctx, "localhost/nothing:1"); !errors.Is(err, podman.ErrImageNotFound) ||
		!errors.Is(err, podman.ErrNotFound) {
		t.Errorf("an image that is not there: %v", err)
	}
	ok(t, c.e.Tag(ctx, Image, "localhost/other/name:2"))
	all, err := c.e.Images(ctx)
	if err != nil || len(all) != 2 || all[0].ID != image.ID ||
		!slices.Contains(all[0].Names, "localhost/other/name:2") {
		t.Errorf("one image with two names and another are listed as %+v, %v", all, err)
	}
	for range 2 {
		ok(t, c.e.RemoveImage(ctx, "localhost/other/name:2"))
	}
	id := c.create(t, podman.Spec{Name: "user"})
	if err := c.e.RemoveImage(ctx, image.ID); !errors.Is(err, podman.ErrInUse) {
		t.Errorf("an image with a container: %v, want ErrInUse", err)
	}
	if err := c.e.Remove(ctx, id, true, true); err != nil {
		t.Error(err)
	}
}

// checkedImage has what an image can say of the containers made of it.
func (c *contract) checkedImage(t *testing.T) {
	ctx := c.context(t)
	image, err := c.e.Image(ctx, CheckedImage)
	ok(t, err)
	h := image.HealthCheck
	if h == nil || !slices.Equal(h.Test, []string{"CMD", "/app", "health"}) || h.Interval != time.Hour || h.Retries != 1 {
		t.Errorf("its health check is %+v", h)
	}
	if !slices.Equal(image.Volumes, []string{"/cache"}) {
		t.Errorf("the image is %+v", image)
	}
	own := c.create(t, podman.Spec{Name: "own", Image: CheckedImage})
	none := c.create(t, podman.Spec{
		Name:   "none",
		Image:  CheckedImage,
		Health: &podman.HealthCheck{Test: []string{"NONE"}},
	})
	c.startNow(t, own)
	c.startNow(t, none)
	if got, err := c.e.Inspect(ctx, own); err != nil || len(got.Volumes) != 1 || got.VolumeAt["/cache"] != got.Volumes[0] {
		t.Errorf("the container's volumes are %q, want the image's: %v", got.Volumes, err)
	}
	for _, id := range []string{own, none} {
		if err := c.e.Remove(ctx, id, true, true); err != nil {
			t.Error(err)
		}
	}
	if all, err := c.e.Volumes(ctx); err != nil || len(all) != 0 {
		t.Errorf("the image's volume stays: %+v, %v", all, err)
	}
}

func (c *contract) pulls(t *testing.T) {
	ctx := c.context(t)
	image, err := c.e.Pull(ctx, Image, podman.PullOptions{}, nil)
	if err != nil || !slices.Contains(image.Names, Image) {
		t.Errorf("an image that is here: %+v, %v", image, err)
	}
	otherPlatform := podman.PullOptions{Policy: podman.PullNever, Platform: "linux/riscv64"}
	if _, err := c.e.Pull(ctx, Image, otherPlatform, nil); !errors.Is(err, podman.ErrWrongPlatform) {
		t.Errorf("an image for another machine: %v, want ErrWrongPlatform", err)
	}
	neverPull := podman.PullOptions{Policy: podman.PullNever}
	if _, err := c.e.Pull(ctx, "localhost/nothing:1", neverPull, nil); !errors.Is(err, podman.ErrImageNotFound) {
		t.Errorf("never, and not here: %v, want ErrImageNotFound", err)
	}
	// Nothing listens there, either on the loopback of the real Podman or in the fake.
	_, err = c.e.Pull(ctx, "127.0.0.1:9/nothing:1", podman.PullOptions{}, nil)
	if !errors.Is(err, podman.ErrNoRegistry) {
		t.Errorf("a registry that is not there: %v, want ErrNoRegistry", err)
	}
	t.Log(err)
	for _, o := range []podman.PullOptions{{Policy: "sometimes"}, {Platform: "arm"}} {
		if _, err := c.e.Pull(ctx, "localhost/nothing:1", o, nil); !errors.Is(err, podman.ErrBadSpec) {
			t.Errorf("%+v: %v, want ErrBadSpec", o, err)
		}
	}
}

func (c *contract) networks(t *testing.T) {
	ctx := c.context(t)
	want := podman.Network{
		Name: "front", DNS: true, Labels: map[string]string{"a": "b"},
		Subnets: []podman.Subnet{{Subnet: "10.99.7.0/24", Gateway: "10.99.7.1"}},
	}
	t.Cleanup(func() { _ = c.e.RemoveNetwork(context.Background(), want.Name) })
	for range 2 {
		got, err := c.e.EnsureNetwork(ctx, want)
		ok(t, err)
		matchesSpec := got.Name == want.Name && got.Labels["a"] == "b" && slices.Equal(got.Subnets, want.Subnets)
		if !matchesSpec || got.Driver != "bridge" || !got.DNS || got.Internal {
			t.Errorf("the network is %+v", got)
		}
	}
	atOnce(t, func() error {
		_, err := c.e.EnsureNetwork(ctx, podman.Network{Name: "crowded"})
		return err
	})
	if err := c.e.RemoveNetwork(ctx, "crowded"); err != nil {
		t.Error(err)
	}
	other := want
	other.Internal = true
	if _, err := c.e.EnsureNetwork(ctx, other); !errors.Is(err, podman.ErrConflict) ||
		!strings.Contains(err.Error(), "internal") {
		t.Errorf("a network of another shape: %v, want ErrConflict that says what differs", err)
	}
	all, err := c.e.Networks(ctx)
	if err != nil || !slices.ContainsFunc(all, func(n podman.Network) bool { return n.Name == "front" }) ||
		!slices.ContainsFunc(all, func(n podman.Network) bool { return n.Name == "podman" }) {
		t.Errorf("networks are %+v, %v", all, err)
	}
	id := c.create(t, podman.Spec{
		Name:     "on",
		Networks: []podman.NetworkUse{{Name: "front", Aliases: []string{"db"}, IPv4: "10.99.7.9", MAC: "02:00:00:00:00:09"}},
	})
	c.startNow(t, id)
	if err := c.e.RemoveNetwork(ctx, "front"); !errors.Is(err, podman.ErrInUse) {
		t.Errorf("a network with a container: %v, want ErrInUse", err)
	}
	ok(t, c.e.Remove(ctx, id, true, true))
	for range 2 {
		if err := c.e.RemoveNetwork(ctx, "front"); err != nil {
			t.Error(err)
		}
	}
}

// atOnce holds that several may do the same at one time.
func atOnce(t *testing.T, do func() error) {
	t.Helper()
	failures := make(chan error)
	for range 4 {
		go func() { failures <- do() }()
	}
	for range 4 {
		if err := <-failures; err != nil {
			t.Error(err)
		}
	}
}

func (c *contract) volumes(t *testing.T) {
	ctx := c.context(t)
	want := podman.Volume{Name: "data", Labels: map[string]string{"a": "b"}}
	for range 2 {
		got, err := c.e.EnsureVolume(ctx, want)
		ok(t, err)
		if got.Name != "data" || got.Driver != "local" || got.Labels["a"] != "b" || got.Mountpoint == "" {
			t.Errorf("the volume is %+v", got)
		}
	}
	atOnce(t, func() error {
		_, err := c.e.EnsureVolume(ctx, podman.Volume{Name: "crowded"})
		return err
	})
	inMemory := podman.Volume{Name: "data", Options: map[string]string{"type": "tmpfs", "device": "tmpfs"}}
	if _, err := c.e.EnsureVolume(ctx, inMemory); !errors.Is(err, podman.ErrConflict) {
		t.Errorf("a volume of another shape: %v, want ErrConflict", err)
	}
	id := c.create(t, podman.Spec{Name: "keeper", Mounts: []podman.Mount{
		{Type: podman.MountVolume, Source: "data", Target: "/data"}, {Type: podman.MountVolume, Target: "/nameless"},
	}})
	all, err := c.e.Volumes(ctx)
	if err != nil || len(all) != 3 {
		t.Errorf("two volumes with and one without a name are %+v, %v", all, err)
	}
	ok(t, c.e.Remove(ctx, id, true, true))
	if all, err = c.e.Volumes(ctx); err != nil || len(all) != 2 || all[0].Name != "crowded" || all[1].Name != "data" {
		t.Errorf("after the container is gone: %+v, %v", all, err)
	}
}

// addresses lets cmp compare the addresses of containers.
func addresses() cmp.Option { return cmp.Comparer(func(a, b netip.Addr) bool { return a == b }) }
