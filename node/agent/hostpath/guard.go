package hostpath

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/mountinfo"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// callTimeout is how long a short call may take before its file system counts as silent.
	callTimeout = 10 * time.Second
	// probeValid is how long the answer of a share is trusted, so that one operation needs only one probe.
	probeValid = time.Second
	// workTimeout is how long a transfer waits for a silent file system, which may only be busy or waking up.
	workTimeout = time.Minute
)

// SilentError means that a mounted file system does not respond.
type SilentError struct {
	// Point is the mount point, and Source the share or device.
	Point, Source string
}

func (e *SilentError) Error() string {
	text := e.Point + " (" + e.Source + ") is not responding"
	return strings.ToValidUTF8(text, "?")
}

// Guard keeps a hung file system from holding up its callers. A system call cannot be canceled, so it runs on a
// goroutine that the caller abandons after callTimeout. The file system is then silent until that call returns, and
// further calls fail at once, which bounds the number of blocked threads.
//
// A Guard is safe for concurrent use. A nil *Guard makes all calls directly.
type Guard struct {
	mountinfo string
	// probe returns once the server of the share at a mount point has answered.
	probe func(ctx context.Context, point string)
	// recovered is called when an abandoned call has returned.
	recovered func()
	// life ends when the daemon stops.
	life context.Context
	stop context.CancelFunc

	mu        sync.Mutex
	abandoned map[device]int       // the number of calls that are still blocked
	probed    map[device]time.Time // when a share last answered
}

func newGuard(mountinfo string, recovered func()) *Guard {
	life, stop := context.WithCancel(context.Background())
	return &Guard{
		mountinfo: mountinfo,
		probe:     probeShare,
		recovered: recovered,
		life:      life,
		stop:      stop,
		abandoned: map[device]int{},
		probed:    map[device]time.Time{},
	}
}

// Call returns the result of f, which makes a few system calls on path, or a *SilentError. In that case f may still be
// running, so it must not write to the caller's variables.
func Call[T any](g *Guard, path string, f func() (T, error)) (zero T, _ error) {
	if g == nil {
		return f()
	}
	table, err := readMounts(g.mountinfo)
	if err != nil {
		return zero, err
	}
	files := guardedFiles{guard: g, table: table}
	resolved, err := securejoin.SecureJoinVFS("/", path, files)
	if err != nil {
		return zero, err
	}
	return callAt(files, resolved, f)
}

// Reach returns a *SilentError if a file system on the way to path does not respond, and otherwise nil.
func (g *Guard) Reach(path string) error {
	_, err := Call(g, path, func() (struct{}, error) { return struct{}{}, nil })
	if silent, ok := errors.AsType[*SilentError](err); ok {
		return silent
	}
	return nil
}

// Work returns the result of f, which works on path for any length of time. It does not start f on a silent file
// system. It cancels f when ctx is done or the file system has been silent for workTimeout, and abandons it if it has
// not returned callTimeout later.
func Work[T any](ctx context.Context, g *Guard, path string, f func(context.Context) (T, error)) (zero T, _ error) {
	if g == nil {
		return f(ctx)
	}
	if err := g.Reach(path); err != nil {
		return zero, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(g.awaitSilence(ctx, path)) }()
	work := begin(func() (T, error) { return f(ctx) })
	select {
	case <-work.done:
		return work.value, work.err
	case <-ctx.Done():
	}
	select {
	case <-work.done:
		return work.value, work.err
	case <-time.After(callTimeout):
		return zero, context.Cause(ctx)
	}
}

// awaitSilence returns a *SilentError once path has been silent for workTimeout, or nil when ctx is done.
func (g *Guard) awaitSilence(ctx context.Context, path string) error {
	answered := time.Now()
	for wake.Sleep(ctx, callTimeout) {
		err := g.Reach(path)
		if err == nil {
			answered = time.Now()
		} else if time.Since(answered) >= workTimeout {
			return err
		}
	}
	return nil
}

// attempt is a function that runs on its own goroutine. Its results are valid once done is closed.
type attempt[T any] struct {
	done  chan struct{}
	value T
	err   error
}

func begin[T any](f func() (T, error)) *attempt[T] {
	a := &attempt[T]{done: make(chan struct{})}
	go func() {
		defer close(a.done)
		a.value, a.err = f()
	}()
	return a
}

// guardedFiles is the host's file system, as a securejoin.VFS.
type guardedFiles struct {
	guard *Guard
	table mountTable
}

func (f guardedFiles) Lstat(name string) (os.FileInfo, error) {
	return callAt(f, name, func() (os.FileInfo, error) { return os.Lstat(name) })
}

func (f guardedFiles) Readlink(name string) (string, error) {
	return callAt(f, name, func() (string, error) { return os.Readlink(name) })
}

// callAt is Call for a path without symbolic links.
func callAt[T any](files guardedFiles, path string, f func() (T, error)) (zero T, _ error) {
	point, _ := files.table.over(filepath.Clean(path))
	if point == "/" || point == "" { // nothing works without the root file system
		return f()
	}
	g := files.guard
	mount := files.table[point]
	silent := &SilentError{Point: point, Source: mount.Source}
	if g.isSilent(mount) {
		return zero, silent
	}
	call := begin(func() (T, error) {
		g.awaitServer(mount)
		if err := g.life.Err(); err != nil {
			return *new(T), err
		}
		return f()
	})
	select {
	case <-call.done:
		return call.value, call.err
	case <-g.life.Done():
		return zero, g.life.Err()
	case <-time.After(callTimeout):
		g.abandon(deviceOf(mount), call.done)
		return zero, silent
	}
}

// abandon marks a file system as silent until done is closed.
func (g *Guard) abandon(d device, done <-chan struct{}) {
	count := func(change int) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.abandoned[d] += change
		if g.abandoned[d] == 0 {
			delete(g.abandoned, d)
		}
	}
	count(+1)
	go func() {
		<-done
		count(-1)
		g.recovered()
	}()
}

func (g *Guard) isSilent(m *mountinfo.Info) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.abandoned[deviceOf(m)] > 0
}

func (g *Guard) anySilent() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.abandoned) > 0
}

// awaitServer returns once the server of a file system has answered. The call itself may succeed from the kernel's
// cache, and Podman would then hang on the share.
func (g *Guard) awaitServer(m *mountinfo.Info) {
	hasServer := slices.Contains(remote, m.FSType) || strings.HasPrefix(m.FSType, "fuse")
	if !hasServer {
		return
	}
	g.mu.Lock()
	maps.DeleteFunc(g.probed, func(_ device, at time.Time) bool { return time.Since(at) >= probeValid })
	_, answered := g.probed[deviceOf(m)]
	g.mu.Unlock()
	if answered {
		return
	}
	g.probe(g.life, m.Mountpoint)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.probed[deviceOf(m)] = time.Now()
}

// probeShare asks for a share's free space, which the kernel does not cache, until the server answers or ctx is done.
// It uses a child process, because a process with an unanswered FUSE request cannot exit, even after SIGKILL. The
// daemon could then not be restarted.
func probeShare(ctx context.Context, point string) {
	for {
		stat := exec.CommandContext(ctx, "stat", "-f", "-c", "", point)
		stat.Env = []string{"LC_ALL=C"}
		output, _ := stat.CombinedOutput() // any other failure is an answer too
		if !lostServer(string(output)) || !wake.Sleep(ctx, callTimeout/2) {
			return
		}
	}
}

// lostServer reports whether the output of stat has an error with which a soft mount gives up on its server.
func lostServer(output string) bool {
	lost := []syscall.Errno{syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ETIMEDOUT, syscall.ENOTCONN, syscall.EIO}
	return slices.ContainsFunc(lost, func(e syscall.Errno) bool {
		return strings.Contains(strings.ToLower(output), e.Error())
	})
}

func deviceOf(m *mountinfo.Info) device { return device{major: m.Major, minor: m.Minor} }
