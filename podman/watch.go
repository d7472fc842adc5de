package podman

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Snapshot is the whole picture at one moment: all containers, and whether Podman answers.
type Snapshot struct {
	// Up: Podman answers and Containers is what is. If not, Containers is what was last seen (they go
	// on running without Podman's service) and Err says why.
	Up bool
	// Err matches ErrDown, or ErrRejected or ErrBadAnswer when Podman answers but cannot list. nil when Up.
	Err error
	// Version of Podman that was last seen, such as "5.4.2"; empty before the first contact.
	Version string
	// Containers, sorted by name, running or not. Do not change them.
	Containers []Container
}

// steady is how long a connection must have lasted for the next loss to be a new one.
const steady = 5 * time.Second

// Watch calls deliver with the first picture as soon as Podman answered or failed to, and then with a
// new one whenever something changed; never twice with the same. It returns when ctx ends.
//
// Podman is asked only when something has changed, so that a service which systemd starts on demand sleeps
// meanwhile. The end of a container is seen at once, every other change after Timeouts.Settle. That a service which
// runs by itself has ended is delivered at once, that nobody listens on the socket any more within Timeouts.Listen,
// and that Podman hangs when somebody asks it for something. Health is as of the last change.
//
// deliver is never called concurrently. While it runs, what happens is gathered into the next snapshot.
func (e *Engine) Watch(ctx context.Context, deliver func(Snapshot)) {
	w := &watcher{engine: e, log: e.log, deliver: deliver, known: map[string]sighting{}}
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = min(100*time.Millisecond, e.limits.Reconnect)
	pause.RandomizationFactor = 0.3
	pause.Multiplier = 2
	// Jitter is added on top of the interval, so the cap leaves room for it.
	pause.MaxInterval = time.Duration(float64(e.limits.Reconnect) / 1.3)
	defer e.Close()
	for {
		began := time.Now()
		err := w.session(ctx)
		if ctx.Err() != nil {
			return
		}
		lasted := time.Since(began) > steady
		if lasted {
			pause.Reset()
		}
		if errors.Is(err, errStateMoved) && e.listener.Load() <= 1 {
			// The service has the former files open until it ends.
			w.down(err)
			e.Close()
			select {
			case <-time.After(e.limits.Sleep):
			case <-ctx.Done():
				return
			}
			continue
		}
		if errors.Is(err, errServiceEnded) || errors.Is(err, errStateMoved) {
			// It may have been restarted only: ask before calling it down.
			_, err = e.ping(ctx, e.limits.Ping)
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			w.down(err)
		case lasted:
			continue
		}
		select {
		case <-time.After(pause.NextBackOff()):
		case <-ctx.Done():
			return
		}
	}
}

// sighting is a container, the list's row that says nothing new of it, and when it was asked for.
type sighting struct {
	container Container
	row       rowKey
	at        time.Time
}

// watcher is the state of one Watch; only the goroutine of Watch touches it.
type watcher struct {
	engine  *Engine
	log     *slog.Logger
	deliver func(Snapshot)

	known   map[string]sighting
	version string
	changed bool      // since the last delivery
	told    bool      // whether anything was delivered yet
	up      bool      // what was delivered last
	held    time.Time // since when Podman has had no time for a list; zero: it has
	reason  string
}

func (w *watcher) down(err error) {
	if w.told && !w.up && w.reason == err.Error() {
		return
	}
	w.log.Warn("podman is down", "error", err)
	w.told, w.up, w.reason = true, false, err.Error()
	w.deliver(w.snapshot(err))
}

func (w *watcher) publish() {
	if w.told && w.up && !w.changed {
		return
	}
	if !w.up {
		w.log.Info("podman is up", "socket", w.engine.socket, "version", w.version, "containers", len(w.known))
	}
	w.told, w.up, w.reason, w.changed = true, true, "", false
	w.deliver(w.snapshot(nil))
}

func (w *watcher) snapshot(err error) Snapshot {
	s := Snapshot{Up: err == nil, Err: err, Version: w.version, Containers: make([]Container, 0, len(w.known))}
	for _, k := range w.known {
		s.Containers = append(s.Containers, k.container)
	}
	sortByName(s.Containers)
	return s
}

// inspectChanged inspects the containers with the given ids, unless that was done since their last event, and takes
// out of events what it has settled. One that Podman holds while it starts stays: the others do not wait for
// it, and whether Podman hangs its signs of life tell.
func (w *watcher) inspectChanged(ctx context.Context, events map[string]time.Time) error {
	maps.DeleteFunc(events, func(id string, last time.Time) bool { return w.known[id].at.After(last) })
	ids, at := slices.Collect(maps.Keys(events)), time.Now()
	out := make([]detail, len(ids))
	g, asking := errgroup.WithContext(ctx)
	g.SetLimit(maxInspects)
	for i, id := range ids {
		g.Go(func() error {
			c, err := w.engine.inspect(asking, id, nil, w.engine.limits.Call)
			out[i] = detail{c, err}
			if answered(err) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrTimeout) {
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for i, d := range out {
		switch {
		case errors.Is(d.err, ErrTimeout):
			continue
		case errors.Is(d.err, ErrNotFound):
			w.forget(ids[i])
		case d.err != nil:
			// One broken container must not hide the others.
			w.log.Warn("container cannot be inspected", "error", d.err)
		default:
			w.remember(d.container, d.container.key(), at)
		}
		delete(events, ids[i])
	}
	return nil
}

// relist brings the picture in line with Podman's list. It inspects only what looks different from the
// last list. Podman gives none while it starts a container: the first picture waits for that, and later the
// others do not, for which ErrTimeout says that the picture is as it was.
func (w *watcher) relist(ctx context.Context) error {
	limit := w.engine.limits.Act
	if w.up {
		limit = w.engine.limits.Call
	}
	rows, err := w.engine.rows(ctx, nil, limit)
	if err != nil {
		return err
	}
	listed := make(map[string]bool, len(rows))
	var changed []row
	for _, r := range rows {
		listed[r.ID] = true
		if w.known[r.ID].row != r.key() {
			changed = append(changed, r)
		}
	}
	at := time.Now()
	details, err := w.engine.details(ctx, changed, limit)
	if err != nil {
		return err
	}
	for i, d := range details {
		switch r := changed[i]; {
		case errors.Is(d.err, ErrNotFound):
			delete(listed, r.ID)
		case d.err != nil:
			w.log.Warn("container cannot be inspected", "error", d.err)
			w.remember(r.container(), rowKey{}, time.Time{})
		default:
			// As inspected: it may be what the list said again before the next one.
			seen := r.key()
			seen.name, seen.state = d.container.Name, d.container.State
			w.remember(d.container, seen, at)
		}
	}
	for id := range w.known {
		if !listed[id] {
			w.forget(id)
		}
	}
	return nil
}

func (w *watcher) remember(c Container, r rowKey, at time.Time) {
	old, seen := w.known[c.ID]
	if !seen || !reflect.DeepEqual(old.container, c) {
		w.changed = true
	}
	w.known[c.ID] = sighting{c, r, at}
}

func (w *watcher) forget(id string) {
	if _, seen := w.known[id]; seen {
		delete(w.known, id)
		w.changed = true
	}
}

// maxPending bounds the containers that wait to be inspected. Beyond it one list replaces them.
const maxPending = 256

// session keeps the picture up to date until Podman fails, and returns why it could not go on.
func (w *watcher) session(parent context.Context) error {
	if err := w.engine.usable(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoStorage, err)
	}
	version, err := w.engine.ping(parent, w.engine.limits.Ping)
	if err != nil {
		return err
	}
	w.version = version
	select {
	case <-w.engine.suspectDown:
	default:
	}
	var helpers sync.WaitGroup
	ctx, stop := context.WithCancelCause(parent)
	defer helpers.Wait()
	defer stop(nil)

	// Before the list is made, so that nothing falls between them.
	t, err := watchTraces(w.engine.root)
	if err != nil {
		return err
	}
	defer t.close()
	m := mailbox{exits: make(chan exit, maxPending), changes: make(chan struct{}, 1)}
	helpers.Go(func() { stop(t.read(m)) })
	helpers.Go(func() {
		if err := t.followMounts(); err != nil {
			stop(err)
		}
	})
	helpers.Go(func() {
		if err := w.engine.attend(ctx); err != nil {
			stop(err)
		}
	})

	err = w.keep(ctx, m, func() { helpers.Go(func() { w.locate(ctx, t, m) }) })
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// errServiceEnded: a Podman service that nobody wakes again has ended.
var errServiceEnded = errors.New("podman's service has ended")

// attend returns errServiceEnded when the service ends, and nil at once for one that systemd starts for whoever
// asks: an open connection would keep that awake.
func (e *Engine) attend(ctx context.Context) error {
	if e.listener.Load() <= 1 {
		return nil
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", e.socket)
	if err != nil {
		return fmt.Errorf("%w: %w", errServiceEnded, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	// After an answer the connection is an idle one, which Podman leaves open.
	if _, err := io.WriteString(conn, "GET /v4.0.0/libpod/_ping HTTP/1.1\r\nHost: d\r\n\r\n"); err == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
	return errServiceEnded
}

// listening reports whether the kernel knows of a listener at a socket's path. systemd leaves the socket's file there
// when it stops listening, and a connection would wake the service.
func listening(socket string) bool {
	if dir, err := filepath.EvalSymlinks(filepath.Dir(socket)); err == nil {
		socket = filepath.Join(dir, filepath.Base(socket))
	}
	table, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return false
	}
	for line := range bytes.Lines(table) {
		f := bytes.Fields(line) // number, references, protocol, flags, type, state, inode, path
		if len(f) == 8 && string(f[7]) == socket && string(f[3]) == "00010000" {
			return true
		}
	}
	return false
}

// exit is the end of a container's run that conmon has noted.
type exit struct {
	id string
	at time.Time
}

// mailbox carries what the traces tell to the watcher. Putting never waits.
type mailbox struct {
	exits   chan exit
	changes chan struct{} // anything may have changed: only a list tells
}

func (m mailbox) ended(x exit) {
	select {
	case m.exits <- x:
	default:
		wake(m.changes)
	}
}

// keep lists, delivers, calls delivered, and then follows the changes until ctx ends or Podman fails.
func (w *watcher) keep(ctx context.Context, m mailbox, delivered func()) error {
	limits := w.engine.limits
	pending, full := map[string]time.Time{}, true
	settled := time.NewTimer(limits.Settle) // after changes of Podman's database
	settled.Stop()
	defer settled.Stop()
	changes := m.changes
	gate := time.NewTimer(0) // while it runs, exits are only gathered
	defer gate.Stop()
	listen := time.NewTicker(limits.Listen)
	defer listen.Stop()
	open := false
	for {
		if open && (full || len(pending) > 0) {
			again, err := w.refresh(ctx, pending, full)
			if err != nil {
				return err
			}
			if again {
				wake(m.changes)
			}
			full, open = false, false
			if delivered != nil {
				delivered()
				delivered = nil
			}
			gate.Reset(limits.Debounce)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-gate.C:
			open = true
		case x := <-m.exits:
			if pending[x.id] = x.at; len(pending) > maxPending {
				clear(pending)
				full = true
			}
		case <-changes:
			// One command writes many times.
			changes = nil
			settled.Reset(limits.Settle)
		case <-settled.C:
			changes, full = m.changes, true
		case <-listen.C:
			if !listening(w.engine.socket) {
				wake(w.engine.suspectDown)
			}
		case <-w.engine.suspectDown:
			if _, err := w.engine.ping(ctx, limits.Ping); err != nil {
				return err
			}
		}
	}
}

// locate watches the places where Podman says that it keeps its state, where they are others than those that are
// watched already.
func (w *watcher) locate(ctx context.Context, t *traces, m mailbox) {
	info, err := w.engine.Info(ctx)
	if err == nil {
		var more bool
		if more, err = t.add(info.Store.GraphRoot, filepath.Join(info.Store.GraphRoot, "libpod"), info.Store.RunRoot); more {
			wake(m.changes)
		}
	}
	if err != nil && ctx.Err() == nil {
		w.log.Warn("it is not known where Podman keeps its state; changes are seen only if that is the usual place", "error", err)
	}
}

// refresh brings the picture up to date. again: Podman had no time for a list, which it has not had for less
// than Timeouts.Act.
func (w *watcher) refresh(ctx context.Context, pending map[string]time.Time, full bool) (again bool, err error) {
	if full {
		switch err := w.relist(ctx); {
		case err == nil:
			w.held = time.Time{}
		case !w.up || !errors.Is(err, ErrTimeout):
			return false, err
		case w.held.IsZero():
			w.held = time.Now()
		case time.Since(w.held) > w.engine.limits.Act:
			return false, err
		}
		again = !w.held.IsZero()
	}
	if err := w.inspectChanged(ctx, pending); err != nil {
		return again, err
	}
	w.publish()
	return again, nil
}

// Where Podman and conmon leave their files. The runtime directory can be changed in containers.conf, and Podman
// tells it nowhere; then only its database tells of an exit, when Podman has cleaned up after it.
const (
	exitsDir    = "/run/libpod/exits"
	defaultRun  = "/run/containers/storage"
	defaultRoot = "/var/lib/containers/storage"
)

// What Podman's database is called: in versions 4 and 5, and SQLite's log beside it.
var databases = []string{"bolt_state.db", "db.sql", "db.sql-wal"}

// errStateMoved: a directory that tells of changes has gone, as after "podman system reset", or a disk was mounted
// over it.
var errStateMoved error = &refusal{text: "podman's files were replaced; it is asked again in a few seconds", also: ErrDown}

// traces tells by inotify(7) of what Podman writes whenever a container changes, also while its service sleeps.
type traces struct {
	root   string
	fd     int
	file   *os.File
	mounts *os.File // the kernel's list of what is mounted; nil where nobody tells of it

	mu      sync.Mutex
	watched map[string]int // the watches' numbers by directory
}

// watchTraces watches the places where Podman keeps its state by default.
func watchTraces(root string) (*traces, error) {
	fd, err := newInotify()
	if err != nil {
		return nil, fmt.Errorf("watch Podman's files: %w", err)
	}
	t := &traces{root: root, fd: fd, file: os.NewFile(uintptr(fd), "inotify"), watched: map[string]int{}}
	if fd, err := unix.Open(filepath.Join(root, "proc/self/mountinfo"), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0); err == nil {
		t.mounts = os.NewFile(uintptr(fd), "mountinfo")
	}
	if _, err := t.add(exitsDir, defaultRun, defaultRoot, filepath.Join(defaultRoot, "libpod")); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

func (t *traces) close() {
	t.file.Close()
	if t.mounts != nil {
		t.mounts.Close()
	}
}

// followMounts returns errStateMoved when a disk was mounted over a watched directory, and nil when the traces are closed.
func (t *traces) followMounts() error {
	if t.mounts == nil {
		return nil
	}
	conn, err := t.mounts.SyscallConn()
	if err != nil {
		return fmt.Errorf("watch what is mounted: %w", err)
	}
	moved := false
	// The kernel wakes it for each change, see proc_pid_mountinfo(5).
	_ = conn.Read(func(uintptr) bool {
		moved = t.moved()
		return moved
	})
	if moved {
		return errStateMoved
	}
	return nil
}

// moved reports whether a watched directory is another one than before.
func (t *traces) moved() bool {
	t.mu.Lock()
	before := maps.Clone(t.watched)
	t.mu.Unlock()
	if _, err := t.add(slices.Collect(maps.Keys(before))...); err != nil {
		return false // it is closed
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for dir, watch := range before {
		if t.watched[dir] != watch {
			return true
		}
	}
	return false
}

// add watches directories of Podman's state as well, and reports whether one is new. Those that are not there
// hold nothing.
func (t *traces) add(dirs ...string) (more bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := slices.Collect(maps.Values(t.watched))
	for _, dir := range dirs {
		watch, err := addWatch(t.fd, filepath.Join(t.root, dir), inModify|inMovedTo|inOnlyDir)
		switch {
		case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR):
		case err != nil:
			return more, fmt.Errorf("watch %s: %w", dir, err)
		default:
			more = more || !slices.Contains(known, watch)
			t.watched[dir] = watch
		}
	}
	return more, nil
}

// read gives what the traces tell to m, until they are closed or end.
func (t *traces) read(m mailbox) error {
	buffer := make([]byte, 16<<10)
	for {
		n, err := t.file.Read(buffer)
		if err != nil {
			return fmt.Errorf("watch Podman's files: %w", err)
		}
		for b := buffer[:n]; len(b) >= inEventSize; {
			mask := binary.NativeEndian.Uint32(b[4:])
			end := inEventSize + int(binary.NativeEndian.Uint32(b[12:]))
			name, _, _ := bytes.Cut(b[inEventSize:end], []byte{0})
			if err := t.dispatch(mask, string(name), m); err != nil {
				return err
			}
			b = b[end:]
		}
	}
}

func (t *traces) dispatch(mask uint32, name string, m mailbox) error {
	switch {
	case mask&inOverflow != 0:
		wake(m.changes)
	case mask&inIgnored != 0:
		return errStateMoved
	case mask&inMovedTo != 0 && isID(name):
		m.ended(exit{name, time.Now()})
	case mask&inModify != 0 && slices.Contains(databases, name):
		wake(m.changes)
	}
	return nil
}

// isID reports whether a file in the directory of exits is of a container: conmon writes it under another name first.
func isID(name string) bool {
	id, err := hex.DecodeString(name)
	return err == nil && len(id) == 32
}
