package fencer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/accept"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/podman"
)

// longestWait is the longest that the fencer sleeps between clock checks. Timers pause during suspend, but the lease
// does not.
const longestWait = 5 * time.Second

// listenerFD is the file descriptor of the listener that the fencing process inherits.
const listenerFD = 3

// Main runs the fencing process. If ctx is done and no daemon is connected, it stops the containers before returning.
func Main(ctx context.Context, log *slog.Logger) error {
	f := os.NewFile(listenerFD, "listener")
	l, err := net.FileListener(f)
	f.Close()
	if err != nil {
		return fmt.Errorf("guard: descriptor %d is not a listener: %w (this command is for internal use by the daemon)",
			listenerFD, err)
	}
	return serve(ctx, l, &state{signal: signalAll, log: log})
}

// received is a message received on a connection. A nil lease means that the connection closed.
type received struct {
	conn  *caller
	lease *Lease
}

// caller is a connection from a daemon. A higher number means a newer daemon.
type caller struct {
	net.Conn
	number int
}

// serve runs until no daemon is connected and no containers remain to be stopped.
func serve(ctx context.Context, l net.Listener, w *state) error {
	news := make(chan received)
	done := make(chan struct{})
	var beside sync.WaitGroup
	defer beside.Wait()
	open := map[*caller]bool{}
	defer func() {
		for c := range open {
			c.Close()
		}
	}()
	defer l.Close()
	defer close(done)
	conns := make(chan net.Conn)
	beside.Go(func() {
		accept.Loop(l, func(c net.Conn) {
			select {
			case conns <- c:
			case <-done:
				c.Close()
			}
		})
	})
	var newest, calls int
	ending := ctx.Done()
	began := time.Now()
	for {
		now := machine.Uptime()
		next, over := w.step(now) // over is also true before the first message
		if over && (newest > 0 || time.Since(began) > longestWait) {
			return nil
		}
		wait := longestWait
		if next > 0 {
			wait = min(wait, max(next-now, 0))
		}
		select {
		case <-ending:
			w.hurried = now
			ending = nil
		case conn := <-conns:
			calls++
			c := &caller{Conn: conn, number: calls}
			open[c] = true
			beside.Go(func() { read(c, news, done) })
		case n := <-news:
			switch {
			case n.lease != nil && n.conn.number >= newest:
				newest = n.conn.number
				w.update(*n.lease)
			case n.lease == nil && n.conn.number == newest:
				w.held = false
			}
			if n.lease == nil {
				n.conn.Close()
				delete(open, n.conn)
			}
		case <-time.After(wait):
		}
	}
}

// maxMessage limits the size of a message in bytes. A node runs a few hundred instances at most.
const maxMessage = 1 << 20

// read forwards the messages from one daemon, one per line.
func read(c *caller, news chan<- received, done <-chan struct{}) {
	pass := func(w *Lease) bool {
		select {
		case news <- received{conn: c, lease: w}:
			return true
		case <-done:
			return false
		}
	}
	lines := bufio.NewScanner(c)
	lines.Buffer(nil, maxMessage)
	for lines.Scan() {
		var w Lease
		if json.Unmarshal(lines.Bytes(), &w) != nil || !pass(&w) {
			break
		}
	}
	pass(nil)
}

// Lease is the lease that the daemon sends to the fencer. Each one replaces the previous one, including its targets.
type Lease struct {
	// Until is when the lease expires, on CLOCK_BOOTTIME.
	Until time.Duration `json:"until"`
	// Targets lists the containers to stop when the lease expires.
	Targets []Target `json:"charges"`
}

// Target is a container covered by the lease.
type Target struct {
	// Container is the full Podman container ID.
	Container string `json:"container"`
	// Grace is the stop grace period. Signal is the stop signal; the default is SIGTERM.
	Grace  time.Duration `json:"grace"`
	Signal string        `json:"signal,omitempty"`
}

const (
	// killAfter is the delay between the end of the grace period and SIGKILL. A running daemon kills the container
	// sooner, and the masters wait longer.
	killAfter = 4 * time.Second
	// again is the interval between kill attempts.
	again = time.Second
	// lateStarts is how long the fencer keeps watching after the daemon is gone, in case Podman completes a pending
	// container start.
	lateStarts = time.Minute
	// hurriedGrace caps the grace period when the fencer itself is shutting down.
	hurriedGrace = 10 * time.Second
)

// state is the fencer's state machine.
type state struct {
	lease Lease
	// held is true while the daemon that sent the lease is connected.
	held bool
	// hurried is when the fencer was asked to exit, or 0. If no daemon is connected, it stops the containers first.
	hurried time.Duration
	// asked holds the containers that were sent their stop signal.
	asked map[string]bool
	// signal sends s to all processes of a container and returns their number.
	signal func(container string, s unix.Signal) (int, error)
	log    *slog.Logger
}

// update replaces the lease deadline and its containers.
func (w *state) update(lease Lease) {
	w.lease = lease
	w.held = true
	w.asked = map[string]bool{}
}

// step sends the signals that are due. It returns when to call it again (0 for never) and reports whether the fencer
// can exit. While the daemon is connected, step leaves the stop signal to it and sends only SIGKILL.
func (w *state) step(now time.Duration) (time.Duration, bool) {
	if len(w.lease.Targets) == 0 {
		return 0, !w.held
	}
	until := w.lease.Until
	longest := time.Duration(math.MaxInt64)
	late := lateStarts
	if w.hurried > 0 && !w.held {
		until = min(until, w.hurried)
		longest = hurriedGrace
		late = 0
	}
	if now < until {
		return until, false
	}
	var next, last time.Duration
	left := 0
	for _, c := range w.lease.Targets {
		at := until + min(c.Grace, longest) + killAfter
		last = max(last, at)
		switch {
		case now >= at:
			left += w.send(c, unix.SIGKILL)
			at = now + again
		case !w.held && !w.asked[c.Container]:
			w.asked[c.Container] = true
			name := "SIG" + strings.TrimPrefix(strings.ToUpper(c.Signal), "SIG") // Compose allows omitting the prefix
			left += w.send(c, cmp.Or(unix.SignalNum(name), unix.SIGTERM))
		default:
			left++
		}
		if next == 0 || at < next {
			next = at
		}
	}
	return next, !w.held && left == 0 && now >= last+late
}

func (w *state) send(c Target, s unix.Signal) int {
	n, err := w.signal(c.Container, s)
	switch {
	case err != nil:
		w.log.Error("cannot stop exclusive container", "container", c.Container, "error", err)
	case n > 0:
		w.log.Warn("stopping exclusive container on behalf of the daemon",
			"container", c.Container, "signal", unix.SignalName(s), "processes", n)
	}
	return n
}

// signalAll sends s to all processes in a container's cgroups and returns their number.
func signalAll(container string, s unix.Signal) (int, error) {
	return signalIn("/proc", container, s)
}

// signalIn is like signalAll, with procfs mounted at proc.
func signalIn(proc, container string, s unix.Signal) (int, error) {
	if len(container) < 12 {
		return 0, fmt.Errorf("invalid container ID %q", container)
	}
	files, err := filepath.Glob(filepath.Join(proc, "[0-9]*", "cgroup"))
	if err != nil {
		return 0, err
	}
	n := 0
	var failed error
	for _, f := range files {
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(f)))
		if err != nil || !podman.InContainer(proc, pid, container) {
			continue
		}
		n++
		if err := podman.SignalProcess(proc, pid, container, s); err != nil {
			failed = err
		}
	}
	return n, failed
}
