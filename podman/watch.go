package podman

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sys/unix"
)

// Snapshot is the state of Podman and all its containers at one point in time.
type Snapshot struct {
	// Up is true if Podman is responding and Containers is current. Otherwise Err is the cause, and Containers is the
	// last known state; containers keep running without the Podman service.
	Up bool
	// Err is nil if Up. It matches ErrDown, or ErrRejected or ErrBadAnswer if Podman responds but listing fails.
	Err error
	// Version is the last seen Podman version, such as "5.4.2". It is empty before the first contact.
	Version string
	// Containers lists all containers, running or not, sorted by name. Do not modify them.
	Containers []Container
}

// steady is how long a session must last to reset the reconnect backoff.
const steady = 5 * time.Second

// Watch calls deliver with a snapshot after the first attempt to contact Podman, and again after every change, until
// ctx is done. Calls are never concurrent: changes during a call are merged into the next snapshot.
//
// Watch queries Podman only after a change, so that a socket-activated service can stay idle. Container exits are
// detected immediately, and other changes after Timeouts.Settle. The exit of a standalone Podman service is detected
// immediately, a socket without a listener within Timeouts.Listen, and a hung Podman when a request times out.
// Container.Health is only as recent as the last change.
func (e *Engine) Watch(ctx context.Context, deliver func(Snapshot)) {
	w := &watcher{engine: e, log: e.log, deliver: deliver, known: map[string]sighting{}}
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = min(100*time.Millisecond, e.limits.Reconnect)
	pause.RandomizationFactor = 0.3
	pause.Multiplier = 2
	// Leave room for the jitter, which is added to the interval.
	pause.MaxInterval = time.Duration(float64(e.limits.Reconnect) / 1.3)
	defer e.Close()
	var retried time.Time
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
			// The service keeps the old files open, so wait for it to exit.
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
			// The service may only have restarted, so ping it before reporting it as down.
			_, err = e.ping(ctx, e.limits.Ping)
		} else if w.up && !errors.Is(err, ErrTimeout) && time.Since(retried) > steady {
			// One request can fail while Podman is healthy, for example as the idle service exits.
			w.log.Info("podman request failed; retrying", "error", err)
			retried = time.Now()
			continue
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

// sighting is an inspected container, with its expected row key and the time of the inspection.
type sighting struct {
	container Container
	row       rowKey
	at        time.Time
}

// watcher holds the state of a Watch call. Only that call's goroutine accesses it.
type watcher struct {
	engine  *Engine
	log     *slog.Logger
	deliver func(Snapshot)

	known     map[string]sighting
	version   string
	changed   bool      // since the last delivery
	delivered bool      // a snapshot has been delivered
	up        bool      // Up in the last snapshot
	held      time.Time // when listing started to time out; zero if it works
	reason    string
}

func (w *watcher) down(err error) {
	if w.delivered && !w.up && w.reason == err.Error() {
		return
	}
	w.log.Warn("podman is down", "error", err)
	w.delivered = true
	w.up = false
	w.reason = err.Error()
	w.deliver(w.snapshot(err))
}

func (w *watcher) publish() {
	if w.delivered && w.up && !w.changed {
		return
	}
	if !w.up {
		w.log.Info("podman is up", "socket", w.engine.socket, "version", w.version, "containers", len(w.known))
	}
	w.delivered = true
	w.up = true
	w.reason = ""
	w.changed = false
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

// inspectChanged inspects the containers in events that were not inspected since their last event, and deletes the
// entries it has handled. An inspection times out while Podman is starting the container. That entry is kept without
// delaying the others; the ping detects whether Podman is hung.
func (w *watcher) inspectChanged(ctx context.Context, events map[string]time.Time) error {
	maps.DeleteFunc(events, func(id string, last time.Time) bool { return w.known[id].at.After(last) })
	// A list follows when a locked container is released.
	maps.DeleteFunc(events, func(id string, _ time.Time) bool { return w.engine.containerLocks.released(id) != nil })
	var rows []row
	for id := range events {
		rows = append(rows, row{ID: id}) // without a state, so that inspect does not rely on the row
	}
	at := time.Now()
	out, err := w.engine.details(ctx, rows, w.engine.limits.Call, ErrTimeout)
	if err != nil {
		return err
	}
	for i, d := range out {
		switch {
		case errors.Is(d.err, ErrTimeout):
			continue
		case errors.Is(d.err, ErrNotFound):
			w.forget(rows[i].ID)
		case d.err != nil:
			// One broken container must not hide the others.
			w.log.Warn("cannot inspect container", "error", d.err)
		default:
			w.remember(d.container, d.container.key(), at)
		}
		delete(events, rows[i].ID)
	}
	return nil
}

// relist updates the known containers from Podman's list, inspecting only those whose row has changed. Listing blocks
// while Podman starts a container. After limit, it returns ErrTimeout and leaves the known containers unchanged.
func (w *watcher) relist(ctx context.Context, limit time.Duration) error {
	saved := w.engine.lastKnown.ids() // before the list, so that it has no container that is newer
	locked, others := w.engine.containerLocks.exclude("id")
	rows, err := w.engine.rows(ctx, others, limit)
	if err != nil {
		return err
	}
	listed := make(map[string]bool, len(rows))
	for id := range locked {
		listed[id] = true
	}
	var changed []row
	for _, r := range rows {
		listed[r.ID] = true
		if w.known[r.ID].row != r.key() {
			changed = append(changed, r)
		}
	}
	at := time.Now()
	details, err := w.engine.details(ctx, changed, limit, nil)
	if err != nil {
		return err
	}
	for i, d := range details {
		switch r := changed[i]; {
		case errors.Is(d.err, ErrNotFound):
			delete(listed, r.ID)
		case d.err != nil:
			w.log.Warn("cannot inspect container", "error", d.err)
			w.remember(r.container(), rowKey{}, time.Time{})
		default:
			// Store the inspected name and state, so that a change back to the listed values is detected.
			seen := r.key()
			seen.name = d.container.Name
			seen.state = d.container.State
			w.remember(d.container, seen, at)
		}
	}
	for id := range w.known {
		if !listed[id] {
			w.forget(id)
		}
	}
	for _, id := range saved {
		if !listed[id] {
			w.engine.lastKnown.remove(id)
		}
	}
	return nil
}

func (w *watcher) remember(c Container, r rowKey, at time.Time) {
	old, seen := w.known[c.ID]
	w.changed = w.changed || !seen || !reflect.DeepEqual(old.container, c)
	w.known[c.ID] = sighting{container: c, row: r, at: at}
}

func (w *watcher) forget(id string) {
	if _, seen := w.known[id]; seen {
		delete(w.known, id)
		w.changed = true
	}
}

// maxPending limits the number of pending inspections. Above it, one full list replaces them.
const maxPending = 256

// session tracks changes until Podman fails, and returns the cause.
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

	// Start watching before the first list, so that no change is missed.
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

// errServiceEnded means that a Podman service without socket activation has exited.
var errServiceEnded = errors.New("podman service exited")

// attend blocks until a standalone service exits, then returns errServiceEnded. For a socket-activated service it
// returns nil immediately, because an open connection would keep the service awake.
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
	// After one request the connection counts as idle, and Podman leaves it open.
	if _, err := io.WriteString(conn, "GET /v4.0.0/libpod/_ping HTTP/1.1\r\nHost: d\r\n\r\n"); err == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
	return errServiceEnded
}

// listening reports whether /proc/net/unix shows a listener on socket. Checking the file is not enough, because systemd
// leaves it behind, and connecting would wake the service.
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

// exit is a container exit recorded by conmon.
type exit struct {
	id string
	at time.Time
}

// mailbox carries events from traces to the watcher. Sending never blocks.
type mailbox struct {
	exits   chan exit
	changes chan struct{} // unspecified change that requires a full list
}

func (m mailbox) ended(x exit) {
	select {
	case m.exits <- x:
	default:
		wake(m.changes)
	}
}

// keep delivers the first snapshot, calls delivered, and then tracks changes until ctx is done or Podman fails.
func (w *watcher) keep(ctx context.Context, m mailbox, delivered func()) error {
	limits := w.engine.limits
	pending := map[string]time.Time{}
	full := true
	settled := time.NewTimer(limits.Settle) // debounces writes to Podman's database
	settled.Stop()
	defer settled.Stop()
	changes := m.changes
	gate := time.NewTimer(0) // exits are only queued until it fires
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
			full = false
			open = false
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
			pending[x.id] = x.at
			if len(pending) > maxPending {
				clear(pending)
				full = true
			}
		case <-changes:
			// One command causes many writes, so wait for them to settle.
			changes = nil
			settled.Reset(limits.Settle)
		case <-settled.C:
			changes = m.changes
			full = true
		case <-w.engine.unlocked:
			full = true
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

// locate adds watches for the storage directories that Podman reports, in case they are not the defaults.
func (w *watcher) locate(ctx context.Context, t *traces, m mailbox) {
	info, err := w.engine.Info(ctx)
	if err == nil {
		var more bool
		more, err = t.add(info.Store.GraphRoot, filepath.Join(info.Store.GraphRoot, "libpod"), info.Store.RunRoot)
		if more {
			wake(m.changes)
		}
	}
	if err != nil && ctx.Err() == nil {
		w.log.Warn("cannot locate Podman's storage; watching only the default directories", "error", err)
	}
}

// refresh updates the known containers and publishes any change. again is true if listing timed out and should be
// retried. Once listing has been timing out for Timeouts.Act, refresh returns the error.
func (w *watcher) refresh(ctx context.Context, pending map[string]time.Time, full bool) (again bool, err error) {
	if full && !w.up {
		if err := w.firstList(ctx); err != nil {
			return false, err
		}
		w.held = time.Time{}
	} else if full {
		switch err := w.relist(ctx, w.engine.limits.Call); {
		case err == nil:
			w.held = time.Time{}
		case !errors.Is(err, ErrTimeout):
			return false, err
		case w.held.IsZero():
			w.held = time.Now()
		case time.Since(w.held) > w.engine.limits.Act:
			return false, err
		default:
			w.findLocked(ctx)
		}
		again = !w.held.IsZero()
	}
	if err := w.inspectChanged(ctx, pending); err != nil {
		return again, err
	}
	w.publish()
	return again, nil
}

// Default directories of Podman and conmon. containers.conf can move exitsDir, and Podman does not report where. An
// exit is then detected only through the database, after Podman has cleaned up the container.
const (
	exitsDir    = "/run/libpod/exits"
	defaultRun  = "/run/containers/storage"
	defaultRoot = "/var/lib/containers/storage"
)

// databases lists the database files of Podman 4 and 5, and SQLite's write-ahead log.
var databases = []string{"bolt_state.db", "db.sql", "db.sql-wal"}

// errStateMoved means that a watched directory was removed, as by "podman system reset", or hidden by a mount.
var errStateMoved error = &refusal{text: "podman storage was replaced; reconnecting in a few seconds", also: ErrDown}

// traces uses inotify(7) to watch the files that Podman writes when a container changes. This works even while the
// Podman service is not running.
type traces struct {
	root   string
	fd     int
	file   *os.File
	mounts *os.File // /proc/self/mountinfo; nil if unavailable

	mu      sync.Mutex
	watched map[string]int // watch descriptors by directory
}

// watchTraces starts watching Podman's default directories.
func watchTraces(root string) (*traces, error) {
	fd, err := newInotify()
	if err != nil {
		return nil, fmt.Errorf("watch Podman's files: %w", err)
	}
	t := &traces{root: root, fd: fd, file: os.NewFile(uintptr(fd), "inotify"), watched: map[string]int{}}
	mountInfo := filepath.Join(root, "proc/self/mountinfo")
	if fd, err := unix.Open(mountInfo, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0); err == nil {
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

// followMounts blocks until a mount hides a watched directory, then returns errStateMoved. It returns nil when t is
// closed.
func (t *traces) followMounts() error {
	if t.mounts == nil {
		return nil
	}
	conn, err := t.mounts.SyscallConn()
	if err != nil {
		return fmt.Errorf("watch mounts: %w", err)
	}
	moved := false
	// The callback runs after each change to the mount table; see proc_pid_mountinfo(5).
	_ = conn.Read(func(uintptr) bool {
		moved = t.moved()
		return moved
	})
	if moved {
		return errStateMoved
	}
	return nil
}

// moved reports whether a watched path now refers to a different directory.
func (t *traces) moved() bool {
	t.mu.Lock()
	before := maps.Clone(t.watched)
	t.mu.Unlock()
	if _, err := t.add(slices.Collect(maps.Keys(before))...); err != nil {
		return false // t is closed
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

// add watches dirs and reports whether any watch is new. It skips directories that do not exist.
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

// read forwards inotify events to m until t is closed or a watch is lost.
func (t *traces) read(m mailbox) error {
	buffer := make([]byte, 16<<10)
	for {
		n, err := t.file.Read(buffer)
		if err != nil {
			return fmt.Errorf("watch Podman's files: %w", err)
		}
		for mask, name := range inotifyEvents(buffer[:n]) {
			if err := t.dispatch(mask, name, m); err != nil {
				return err
			}
		}
	}
}

// inotifyEvents yields the mask and file name of each event in b, which holds whole events.
func inotifyEvents(b []byte) iter.Seq2[uint32, string] {
	return func(yield func(uint32, string) bool) {
		for len(b) >= inEventSize {
			end := inEventSize + binary.NativeEndian.Uint32(b[12:])
			if !yield(binary.NativeEndian.Uint32(b[4:]), string(bytes.TrimRight(b[inEventSize:end], "\x00"))) {
				return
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
		m.ended(exit{id: name, at: time.Now()})
	case mask&inModify != 0 && slices.Contains(databases, name):
		wake(m.changes)
	}
	return nil
}

// isID reports whether name is a container ID. conmon writes each exit file under a temporary name first.
func isID(name string) bool {
	id, err := hex.DecodeString(name)
	return err == nil && len(id) == 32
}
