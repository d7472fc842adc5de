package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/topology"
)

const (
	// FirstAddress is what a lab gives to its first board.
	FirstAddress = "10.77.0.11"
	// pollPause lies between two looks of Poll.
	pollPause = 20 * time.Millisecond
)

// ErrOff: a board has no power.
var ErrOff = errors.New("the board is off")

// Host is one board of a lab, seen from this machine: its files through /proc/PID/root, and its processes by their
// pids here. Its API is asked over its own socket, so that no fault of the network comes between.
type Host struct {
	Name, Address string
	// Link is the link profile that the daemon starts with. Empty selects the default.
	Link     string
	dir      string // its state in the lab
	callTime time.Duration

	mu  sync.Mutex
	pid int          // of the init that api leads to
	api *client.HTTP // nil before the first call
}

// Init is the pid of the board's init, here; ErrOff while it has none.
func (h *Host) Init() (int, error) {
	text, err := os.ReadFile(filepath.Join(h.dir, "init.pid"))
	if err != nil {
		return 0, ErrOff
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// Client talks to the board's daemon. A board that was started again has another socket.
func (h *Host) Client() (*client.HTTP, error) {
	pid, err := h.Init()
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.api != nil && h.pid == pid {
		return h.api, nil
	}
	if h.api != nil {
		h.api.Close()
	}
	h.pid = pid
	h.api, err = client.NewHTTP(client.HTTPOptions{Socket: fmt.Sprintf("/proc/%d/root/run/piccolo/piccolo.sock", pid), Timeout: h.callTime})
	return h.api, err
}

// Close ends the connection of Client.
func (h *Host) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.api != nil {
		h.api.Close()
	}
}

// Daemon is the pid of the board's piccolo daemon, 0 if there is none.
func (h *Host) Daemon() (int, error) {
	init, err := h.Init()
	if err != nil {
		return 0, err
	}
	return Daemon(init)
}

// Signal reaches the daemon if there is one.
func (h *Host) Signal(s syscall.Signal) error {
	pid, err := h.Daemon()
	if err != nil || pid == 0 {
		return err
	}
	return syscall.Kill(pid, s)
}

// DaemonEnded waits until no daemon runs.
func (h *Host) DaemonEnded(ctx context.Context) error {
	return Poll(ctx, time.Minute, "the daemon of "+h.Name+" has ended", func() error {
		pid, err := h.Daemon()
		if err == nil && pid != 0 {
			err = fmt.Errorf("process %d runs", pid)
		}
		return err
	})
}

// Console is what the board's processes have written since the lab began, without the lines that hold a token.
func (h *Host) Console() (string, error) {
	text, err := os.ReadFile(filepath.Join(h.dir, "console.log"))
	lines := strings.Split(string(text), "\n")
	for i, l := range lines {
		if strings.Contains(l, "pic1.") || strings.Contains(l, "pica.") {
			lines[i] = "(a line with a token)"
		}
	}
	return strings.Join(lines, "\n"), err
}

// LastWords is how Console ends.
func (h *Host) LastWords(lines int) string {
	text, err := h.Console()
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// NodeReady waits until the host says that a node of its cluster is Ready.
func (h *Host) NodeReady(ctx context.Context, limit time.Duration, name string) error {
	return Poll(ctx, limit, name+" is Ready", func() error {
		conn, err := h.Client()
		if err != nil {
			return err
		}
		n, err := conn.Node(ctx, name)
		if err == nil && n.Value.Status != topology.StatusReady {
			err = fmt.Errorf("it is %s", n.Value.Status)
		}
		return err
	})
}

// MastersVote waits until so many masters of the host's cluster have a vote. Of two, the second never gets one.
func (h *Host) MastersVote(ctx context.Context, limit time.Duration, masters int) error {
	return Poll(ctx, limit, fmt.Sprintf("%d masters vote", masters), func() error {
		conn, err := h.Client()
		if err != nil {
			return err
		}
		nodes, err := conn.Nodes(ctx)
		voters := 0
		for _, n := range nodes.Value {
			if n.Seat == topology.SeatVoter {
				voters++
			}
		}
		if err == nil && voters != masters {
			err = fmt.Errorf("%d vote", voters)
		}
		return err
	})
}

// Poll tries until it succeeds, with a deadline: for what has no event outside the cluster.
func Poll(ctx context.Context, limit time.Duration, what string, try func() error) error {
	return poll(ctx, limit, what, func(time.Duration) time.Duration { return pollPause }, try)
}

// poll is Poll with a pause that depends on how long the last try took. No pause goes beyond the limit, and a try follows each.
func poll(ctx context.Context, limit time.Duration, what string, pause func(time.Duration) time.Duration, try func() error) error {
	for end := time.Now().Add(limit); ; {
		began := time.Now()
		err := try()
		if err == nil {
			return nil
		}
		if left := time.Until(end); left <= 0 || Sleep(ctx, min(pause(time.Since(began)), left)) != nil {
			return fmt.Errorf("wait until %s: not within %s: %w", what, limit, err)
		}
	}
}

// LoadAverage returns this machine's load over 1, 5 and 15 minutes, or zeros if it is unknown.
func LoadAverage() (load [3]float64) {
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load[0], &load[1], &load[2])
	return load
}
