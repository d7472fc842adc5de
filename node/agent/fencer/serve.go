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

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/podman"
)

// longestWait is how long a guard that has targets does not look at the clock: its
// timers stand still while the board is suspended, and the lease does not.
const longestWait = 5 * time.Second

// listenerFD is the descriptor on which a guard's process finds its listener.
const listenerFD = 3

// Main is a guard's process. When ctx ends and its daemon is gone, it ends the
// containers first.
func Main(ctx context.Context, log *slog.Logger) error {
	f := os.NewFile(listenerFD, "listener")
	l, err := net.FileListener(f)
	f.Close()
	if err != nil {
		return fmt.Errorf("guard: descriptor %d is no listener: %w (the daemon starts it; it is not for people)", listenerFD, err)
	}
	return serve(ctx, l, &state{signal: signalAll, log: log})
}

// told is what one connection has brought; a nil word is its end.
type told struct {
	conn *caller
	word *Word
}

// caller is a daemon's connection; a later one is of a newer daemon.
type caller struct {
	net.Conn
	number int
}

// serve works until no daemon is connected and nothing is left to be done.
func serve(ctx context.Context, l net.Listener, w *state) error {
	news, done := make(chan told), make(chan struct{})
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
	beside.Go(func() { accept(l, conns, done) })
	var newest, calls int
	ending := ctx.Done()
	began := time.Now()
	for {
		now := machine.Uptime()
		next, over := w.step(now) // before the first word it is over, too
		if over && (newest > 0 || time.Since(began) > longestWait) {
			return nil
		}
		wait := longestWait
		if next > 0 {
			wait = min(wait, max(next-now, 0))
		}
		select {
		case <-ending:
			w.hurried, ending = now, nil
		case conn := <-conns:
			calls++
			c := &caller{conn, calls}
			open[c] = true
			beside.Go(func() { read(c, news, done) })
		case n := <-news:
			switch {
			case n.word != nil && n.conn.number >= newest:
				newest = n.conn.number
				w.update(*n.word)
			case n.word == nil && n.conn.number == newest:
				w.held = false
			}
			if n.word == nil {
				n.conn.Close()
				delete(open, n.conn)
			}
		case <-time.After(wait):
		}
	}
}

func accept(l net.Listener, conns chan<- net.Conn, done <-chan struct{}) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		select {
		case conns <- c:
		case <-done:
			c.Close()
			return
		}
	}
}

// maxWord bounds one word in bytes: a node runs at most some hundred instances.
const maxWord = 1 << 20

// read passes on the words of one daemon, each of which is a line.
func read(c *caller, news chan<- told, done <-chan struct{}) {
	pass := func(w *Word) bool {
		select {
		case news <- told{c, w}:
			return true
		case <-done:
			return false
		}
	}
	lines := bufio.NewScanner(c)
	lines.Buffer(nil, maxWord)
	for lines.Scan() {
		var w Word
		if json.Unmarshal(lines.Bytes(), &w) != nil || !pass(&w) {
			break
		}
	}
	pass(nil)
}

// Word is what a daemon tells its guard. The newest counts, and what it does not
// name any more is forgotten.
type Word struct {
	// Until is when the lease ends, by CLOCK_BOOTTIME.
	Until time.Duration `json:"until"`
	// Targets are the containers that may not run longer.
	Targets []Target `json:"charges"`
}

// Target is one container.
type Target struct {
	// Container is Podman's full id.
	Container string `json:"container"`
	// Grace is what it may take to end. Signal asks it to; SIGTERM where empty.
	Grace  time.Duration `json:"grace"`
	Signal string        `json:"signal,omitempty"`
}

const (
	// killAfter is how long after its grace a container is killed. A daemon that
	// lives does so earlier; the masters wait longer.
	killAfter = 4 * time.Second
	// again is the pause between two attempts.
	again = time.Second
	// lateStarts is how long a guard whose daemon is gone waits for a container that
	// Podman was asked to start, and starts when it goes on.
	lateStarts = time.Minute
	// hurriedGrace bounds the grace when this process is to end, too.
	hurriedGrace = 10 * time.Second
)

// state is what a guard knows and does.
type state struct {
	word Word
	// held: the daemon whose word it is lives, as far as is known.
	held bool
	// hurried is when this process was told to end, 0 for not yet. Without a daemon
	// the containers end before it.
	hurried time.Duration
	// asked are the containers that were sent their signal.
	asked map[string]bool
	// signal sends one to all processes of a container, and returns how many there
	// are.
	signal func(container string, s unix.Signal) (int, error)
	log    *slog.Logger
}

// update takes a word.
func (w *state) update(word Word) { w.word, w.held, w.asked = word, true, map[string]bool{} }

// step does what is due, and returns when to look again, 0 for never, and whether
// nothing is left to be done. While the daemon lives, asking is its own affair.
func (w *state) step(now time.Duration) (time.Duration, bool) {
	if len(w.word.Targets) == 0 {
		return 0, !w.held
	}
	until, longest, late := w.word.Until, time.Duration(math.MaxInt64), lateStarts
	if w.hurried > 0 && !w.held {
		until, longest, late = min(until, w.hurried), hurriedGrace, 0
	}
	if now < until {
		return until, false
	}
	var next, last time.Duration
	left := 0
	for _, c := range w.word.Targets {
		at := until + min(c.Grace, longest) + killAfter
		last = max(last, at)
		switch {
		case now >= at:
			left += w.send(c, unix.SIGKILL)
			at = now + again
		case !w.held && !w.asked[c.Container]:
			w.asked[c.Container] = true
			left += w.send(c, cmp.Or(unix.SignalNum(name(c.Signal)), unix.SIGTERM))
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
		w.log.Error("an exclusive container cannot be ended", "container", c.Container, "error", err)
	case n > 0:
		w.log.Warn("an exclusive container is ended in place of its daemon", "container", c.Container, "signal", unix.SignalName(s), "processes", n)
	}
	return n
}

// name of a signal as the kernel's headers have it; Compose takes it without SIG.
func name(signal string) string {
	return "SIG" + strings.TrimPrefix(strings.ToUpper(signal), "SIG")
}

// signalAll sends a signal to all processes of a container, which are those in its
// cgroups, and returns how many there are.
func signalAll(container string, s unix.Signal) (int, error) {
	return signalIn("/proc", container, s)
}

// signalIn is signalAll by what a directory like /proc tells.
func signalIn(proc, container string, s unix.Signal) (int, error) {
	if len(container) < 12 {
		return 0, fmt.Errorf("%q is not a container's id", container)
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
