package podman_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func isDown(want error) func(podman.Snapshot) bool {
	return func(s podman.Snapshot) bool { return !s.Up && errors.Is(s.Err, want) }
}

func isUp(s podman.Snapshot) bool { return s.Up }

// named accepts a snapshot in which the container with the given id has the given name.
func named(id, name string) func(podman.Snapshot) bool {
	return podmantest.Sees(id, func(c podman.Container) bool { return c.Name == name })
}

func TestWatchFaultByFault(t *testing.T) {
	boom := errors.New("boom")
	for name, c := range map[string]struct {
		fault func(*podmantest.Fake)
		want  error
	}{
		"list hangs":   {func(f *podmantest.Fake) { f.Hang(podmantest.OpList) }, podman.ErrTimeout},
		"list fails":   {func(f *podmantest.Fake) { f.Fail(podmantest.OpList, boom) }, podman.ErrRejected},
		"all freezes":  {func(f *podmantest.Fake) { f.Freeze() }, podman.ErrTimeout},
		"service ends": {func(f *podmantest.Fake) { f.Stop() }, podman.ErrRefused},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := podmantest.NewFake(t, "")
			id := f.Run(t, podmantest.Spec{Name: "web"})
			w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{
				Call: 200 * time.Millisecond, Act: 200 * time.Millisecond, Ping: 200 * time.Millisecond, Reconnect: 100 * time.Millisecond,
			}))
			w.Until(t, "the first picture", podmantest.In(id, podman.StateRunning))
			c.fault(f)
			f.Put(podman.Container{ID: id, Name: "changed meanwhile", State: podman.StateExited})
			s, _ := w.Until(t, "Podman to be down", isDown(c.want))
			if _, known := podmantest.Find(s, id); !known {
				t.Error("the last known container is lost")
			}
			f.Thaw()
			ok(t, f.Start())
			w.Until(t, "the new picture", named(id, "changed meanwhile"))
		})
	}
}

func TestWatchRetriesAFailedList(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	// Each session calls Usable first, so only one list fails.
	e, err := podman.New(podman.Options{Socket: f.Socket(), Root: f.Root(), Usable: func() error { f.Heal(podmantest.OpList); return nil }})
	ok(t, err)
	w := podmantest.Watch(t, e)
	w.Until(t, "the first snapshot", isUp)
	f.Fail(podmantest.OpList, errors.New("database is locked"))
	f.Put(podman.Container{ID: id, Name: "renamed", State: podman.StateRunning})
	if s, _ := w.Until(t, "the change", func(s podman.Snapshot) bool { return !s.Up || named(id, "renamed")(s) }); !s.Up {
		t.Errorf("Podman is reported as down: %v", s.Err)
	}
}

// TestHungCallTriggersTheWatch: a call that finds Podman hung makes the watch check it.
func TestHungCallTriggersTheWatch(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{Call: 100 * time.Millisecond, Ping: 100 * time.Millisecond})
	w := podmantest.Watch(t, e)
	w.Until(t, "the first picture", isUp)
	f.Freeze()
	if _, err := e.Version(t.Context()); !errors.Is(err, podman.ErrTimeout) {
		t.Fatalf("a frozen Podman: %v, want ErrTimeout", err)
	}
	w.Until(t, "Podman to be down", isDown(podman.ErrTimeout))
	f.Thaw()
	w.Until(t, "Podman to be up", isUp)
}

// TestWatchAsksOnlyOfChanges: one list for whatever Podman has written, an inspection of each container that looks
// different, and nothing delivered where none does.
func TestWatchAsksOnlyOfChanges(t *testing.T) {
	f := podmantest.NewFake(t, "4.3.1")
	var ids []string
	for i := range 20 {
		ids = append(ids, f.Run(t, podmantest.Spec{Name: fmt.Sprint("c", i)}))
	}
	w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{}))
	s, _ := w.Until(t, "the first picture", isUp)
	if len(s.Containers) != 20 {
		t.Fatalf("the first picture has %d containers", len(s.Containers))
	}
	podmantest.Eventually(t, "the place of the state to be known", func() bool { return f.Calls(podmantest.OpList) == 2 })
	inspects, lists := f.Calls(podmantest.OpInspect), f.Calls(podmantest.OpList)
	for range 100 {
		f.Touch()
	}
	podmantest.Eventually(t, "a list after the changes", func() bool { return f.Calls(podmantest.OpList) > lists })
	f.Act(t, podmantest.Rename, ids[0], "fence")
	w.Until(t, "the rename", named(ids[0], "fence"))
	if n := f.Calls(podmantest.OpInspect) - inspects; n != 1 {
		t.Errorf("one container changed, %d were inspected", n)
	}
	if n := f.Calls(podmantest.OpList) - lists; n > 3 {
		t.Errorf("two bursts of changes took %d lists", n)
	}
	if w.Count() != 2 {
		t.Errorf("one change after the first picture made %d snapshots", w.Count())
	}
	f.Stop()
	w.Until(t, "Podman to be down", isDown(podman.ErrDown))
	ok(t, f.Start())
	w.Until(t, "Podman to be up", isUp)
	if n := f.Calls(podmantest.OpInspect) - inspects; n != 1 {
		t.Errorf("nothing has changed since the rename, %d containers were inspected", n-1)
	}
}

// exitFiles notes the ends of containers as conmon does, for an engine that sees nothing else of the fake's state.
type exitFiles struct {
	t     *testing.T
	exits string
}

func withExitFiles(t *testing.T, f *podmantest.Fake, limits podman.Timeouts) (*podman.Engine, exitFiles) {
	root := t.TempDir() // the fake's database is not in it
	x := exitFiles{t, filepath.Join(root, "run/libpod/exits")}
	ok(t, os.MkdirAll(x.exits, 0o755))
	return newEngine(t, podman.Options{Socket: f.Socket(), Root: root, Timeouts: limits}), x
}

func (x exitFiles) ended(id string) {
	first := filepath.Join(x.exits, id+".QX12AB")
	ok(x.t, errors.Join(os.WriteFile(first, []byte("9"), 0o644), os.Rename(first, filepath.Join(x.exits, id))))
}

// TestWatchSeesExits: what conmon notes is enough to ask for the one container, before Podman has written anything.
func TestWatchSeesExits(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	e, exits := withExitFiles(t, f, podman.Timeouts{})
	w := podmantest.Watch(t, e)
	w.Until(t, "the first picture", podmantest.In(id, podman.StateRunning))
	f.Put(podman.Container{ID: id, Name: "web", State: podman.StateExited, ExitCode: 9, FinishedAt: time.Now()})
	exits.ended(id)
	w.Until(t, "the end", podmantest.In(id, podman.StateExited))
	if n := f.Calls(podmantest.OpList); n != 1 {
		t.Errorf("%d lists, want the first one only", n)
	}
}

// TestWatchRepeatsAHungInspection: it does so even while Podman returns no list.
func TestWatchRepeatsAHungInspection(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	e, exits := withExitFiles(t, f, podman.Timeouts{Call: 100 * time.Millisecond})
	w := podmantest.Watch(t, e)
	w.Until(t, "the first picture", isUp)
	f.Hang(podmantest.OpList)
	f.Hang(podmantest.OpInspect)
	asked := f.Calls(podmantest.OpInspect)
	f.Put(podman.Container{ID: id, Name: "web", State: podman.StateExited, ExitCode: 9, FinishedAt: time.Now()})
	exits.ended(id)
	podmantest.Eventually(t, "a second question", func() bool { return f.Calls(podmantest.OpInspect) >= asked+2 })
	f.Heal(podmantest.OpInspect)
	w.Until(t, "what was done meanwhile", podmantest.In(id, podman.StateExited))
}

// TestFirstSnapshotIsFast: after a power cut, no container starts before the first snapshot. Containers are therefore
// inspected concurrently, and one list request shows which of the exited ones were interrupted.
func TestFirstSnapshotIsFast(t *testing.T) {
	f := podmantest.NewFake(t, "")
	f.Hang(podmantest.OpInspect)
	began := time.Now().Add(-time.Hour)
	for i := range 20 {
		f.Put(podman.Container{ID: fmt.Sprint("c", i), Name: fmt.Sprint("c", i), State: podman.StateExited, StartedAt: began, FinishedAt: began.Add(time.Minute), CutOff: i%2 == 0})
	}
	w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{}))
	podmantest.Eventually(t, "four inspections at a time", func() bool { return f.Calls(podmantest.OpInspect) == 4 })
	f.Heal(podmantest.OpInspect)
	s, _ := w.Until(t, "the first picture", isUp)
	for i := range 20 {
		if c, _ := podmantest.Find(s, fmt.Sprint("c", i)); c.CutOff != (i%2 == 0) {
			t.Errorf("%s: cut off %v", c.Name, c.CutOff)
		}
	}
}

// TestWatchCoalescesEvents: a slow consumer and thousands of events must cost one refresh, and no change may be lost.
func TestWatchCoalescesEvents(t *testing.T) {
	f := podmantest.NewFake(t, "")
	ids := make([]string, 40)
	for i := range ids {
		ids[i] = f.Run(t, podmantest.Spec{Name: fmt.Sprint("c", i)})
	}
	entered, release := make(chan struct{}), make(chan struct{})
	last := make(chan podman.Snapshot, 10000)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	e := fakeEngine(t, f, podman.Timeouts{})
	go func() {
		defer close(done)
		first := true
		e.Watch(ctx, func(s podman.Snapshot) {
			if first {
				first = false
				close(entered)
				<-release
			}
			last <- s
		})
	}()
	defer func() { cancel(); <-done }()
	<-entered
	before := f.Calls(podmantest.OpInspect)
	for i := range 50 {
		for _, id := range ids {
			f.Act(t, podmantest.Rename, id, fmt.Sprint("round ", i))
		}
	}
	close(release)
	deadline := time.After(20 * time.Second)
	for settled := false; !settled; {
		select {
		case s := <-last:
			settled = true
			for _, id := range ids {
				settled = settled && named(id, "round 49")(s)
			}
		case <-deadline:
			t.Fatal("waited 20 s for the state after the storm")
		}
	}
	if n := f.Calls(podmantest.OpInspect) - before; n > 400 {
		t.Errorf("2000 events about 40 containers cost %d inspections", n)
	}
}

// TestWatchWaitsForStarts: Podman lists nothing while it starts containers, for many seconds after a power cut, and
// is not down.
func TestWatchWaitsForStarts(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{
		Call: 100 * time.Millisecond, Settle: 20 * time.Millisecond,
	}))
	w.Until(t, "the first picture", isUp)
	f.Hang(podmantest.OpList)
	f.Touch()
	lists := f.Calls(podmantest.OpList)
	podmantest.Eventually(t, "a time longer than Call", func() bool { return f.Calls(podmantest.OpList) > lists+2 })
	f.Put(podman.Container{ID: id, Name: "started", State: podman.StateRunning})
	f.Heal(podmantest.OpList)
	w.Until(t, "what was done meanwhile", named(id, "started"))
	if w.Count() != 2 {
		t.Errorf("two pictures in %d snapshots: a slow list was taken for the end of Podman", w.Count())
	}
}

func TestWatchShowsABrokenContainer(t *testing.T) {
	f := podmantest.NewFake(t, "")
	f.Fail(podmantest.OpInspect, errors.New("layer not known"))
	id := f.Run(t, podmantest.Spec{Name: "web"})
	w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{}))
	w.Until(t, "what the list says", podmantest.In(id, podman.StateRunning))
	f.Heal(podmantest.OpInspect)
	f.Touch()
	w.Until(t, "the whole container", podmantest.Sees(id, func(c podman.Container) bool { return !c.StartedAt.IsZero() }))
}

// TestWatchSeesAnUnpause: a container that is paused between the list and its inspection, and resumes before the next
// list, does not stay paused in the snapshot.
func TestWatchSeesAnUnpause(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	f.Hang(podmantest.OpInspect)
	w := podmantest.Watch(t, fakeEngine(t, f, podman.Timeouts{}))
	podmantest.Eventually(t, "the inspection", func() bool { return f.Calls(podmantest.OpInspect) == 1 })
	f.Hang(podmantest.OpList)
	f.Act(t, podmantest.Pause, id, "")
	f.Heal(podmantest.OpInspect)
	w.Until(t, "the container to be paused", podmantest.In(id, podman.StatePaused))
	f.Act(t, podmantest.Unpause, id, "")
	f.Heal(podmantest.OpList)
	w.Until(t, "the container to run again", podmantest.In(id, podman.StateRunning))
}

// TestWatchNoticesDisks: while Podman's disk is not mounted Podman gets no requests, and the watch follows the files of the
// disk that is mounted over the former ones. A pipe stands for the kernel's list of mounts.
func TestWatchNoticesDisks(t *testing.T) {
	f := podmantest.NewFake(t, "")
	id := f.Run(t, podmantest.Spec{Name: "web"})
	root := t.TempDir()
	exits, mounts := filepath.Join(root, "run/libpod/exits"), filepath.Join(root, "proc/self/mountinfo")
	ok(t, errors.Join(os.MkdirAll(exits, 0o755), os.MkdirAll(filepath.Dir(mounts), 0o755), unix.Mkfifo(mounts, 0o600)))
	pipe, err := os.OpenFile(mounts, os.O_RDWR, 0)
	ok(t, err)
	defer pipe.Close()
	var mounted atomic.Bool
	e, err := podman.New(podman.Options{Socket: f.Socket(), Root: root, Timeouts: podman.Timeouts{Reconnect: 50 * time.Millisecond}, Usable: func() error {
		if !mounted.Load() {
			return errors.New("/var/lib/containers is not mounted")
		}
		return nil
	}})
	ok(t, err)
	w := podmantest.Watch(t, e)
	w.Until(t, "Podman's disk to be missing", isDown(podman.ErrNoStorage))
	if n := f.Calls(podmantest.OpList); n != 0 {
		t.Errorf("Podman was asked %d times without its disk", n)
	}
	mounted.Store(true)
	w.Until(t, "the first picture", isUp)

	ok(t, errors.Join(os.Rename(exits, exits+".below"), os.Mkdir(exits, 0o755)))
	lists := f.Calls(podmantest.OpList)
	if _, err := pipe.WriteString("x"); err != nil {
		t.Fatal(err)
	}
	podmantest.Eventually(t, "a new list", func() bool { return f.Calls(podmantest.OpList) > lists })
	f.Put(podman.Container{ID: id, Name: "web", State: podman.StateExited, ExitCode: 9, FinishedAt: time.Now()})
	exitFiles{t, exits}.ended(id)
	w.Until(t, "an exit recorded on the new disk", podmantest.In(id, podman.StateExited))
}
