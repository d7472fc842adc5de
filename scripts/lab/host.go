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
	// FirstAddress is the address of a lab's first board.
	FirstAddress = "10.77.0.11"
	// pollPause lies between two looks of Poll.
	pollPause = 20 * time.Millisecond
)

// ErrOff means that a board is powered off.
var ErrOff = errors.New("the board is off")

// Host is a board as seen from this machine. Its API is called through its Unix socket, which network faults do not affect.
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

// Host returns board n, counting from 1. callTimeout limits each API call; 0 selects the client's default.
func (s Script) Host(n int, callTimeout time.Duration) *Host {
	name := fmt.Sprintf("board%d", n)
	return &Host{Name: name, Address: fmt.Sprintf("10.77.0.%d", 10+n), dir: filepath.Join(s.Dir(), "boards", name), callTime: callTimeout}
}

// Init returns the host PID of the board's init, or ErrOff.
func (h *Host) Init() (int, error) {
	text, err := os.ReadFile(filepath.Join(h.dir, "init.pid"))
	if err != nil {
		return 0, ErrOff
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// Client returns an API client for the board's daemon. Call it again after the board has rebooted.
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

// Close closes the connection opened by Client.
func (h *Host) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.api != nil {
		h.api.Close()
	}
}

// Daemon returns the host PID of the board's piccolo daemon, or 0 if there is none.
func (h *Host) Daemon() (int, error) {
	init, err := h.Init()
	if err != nil {
		return 0, err
	}
	return Daemon(init)
}

// Signal sends s to the daemon, if it is running.
func (h *Host) Signal(s syscall.Signal) error {
	pid, err := h.Daemon()
	if err != nil || pid == 0 {
		return err
	}
	return syscall.Kill(pid, s)
}

// DaemonEnded waits until no daemon runs.
func (h *Host) DaemonEnded(ctx context.Context) error {
	return Poll(ctx, time.Minute, "the daemon of "+h.Name+" has exited", func() error {
		pid, err := h.Daemon()
		if err == nil && pid != 0 {
			err = fmt.Errorf("process %d is still running", pid)
		}
		return err
	})
}

// Console returns the output of the board's processes since the lab started. Lines that contain a token are redacted.
func (h *Host) Console() (string, error) {
	text, err := os.ReadFile(filepath.Join(h.dir, "console.log"))
	lines := strings.Split(string(text), "\n")
	for i, l := range lines {
		if strings.Contains(l, "pic1.") || strings.Contains(l, "pica.") {
			lines[i] = "(redacted: contains a token)"
		}
	}
	return strings.Join(lines, "\n"), err
}

// LastWords returns the last lines of Console.
func (h *Host) LastWords(lines int) string {
	text, err := h.Console()
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// NodeReady waits until the host reports the named node as Ready.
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

// MastersVote waits until the host's cluster has this many voting masters. A cluster of two masters has only one voter.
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
			err = fmt.Errorf("found %d voters", voters)
		}
		return err
	})
}

// Poll calls try until it succeeds or the limit expires. what describes the condition in the error.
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
			return fmt.Errorf("timed out after %s waiting until %s: %w", limit, what, err)
		}
	}
}

// LoadAverage returns this machine's load over 1, 5 and 15 minutes, or zeros if it is unknown.
func LoadAverage() (load [3]float64) {
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load[0], &load[1], &load[2])
	return load
}
