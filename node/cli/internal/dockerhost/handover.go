package dockerhost

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// StateDir has the journal. It is not the node's data directory, because the machine may be no node.
	StateDir    = "/var/lib/piccolo-from-docker"
	journalFile = "move.json"
	// lockPoll is the interval at which a process asks for the lock while another one has it. The only event for its
	// release is a blocking flock, which neither Ctrl-C nor a deadline can end.
	lockPoll = 200 * time.Millisecond
)

// Journal is what another process needs to settle a move.
type Journal struct {
	App string `json:"app"`
	// Cluster is the caller's own record of how to reach the cluster, and of what it has staged there.
	Cluster json.RawMessage `json:"cluster"`
	// Docker is the engine's Host, and Root its data directory.
	Docker string `json:"docker"`
	Root   string `json:"root"`
	// Stopped lists the containers, in the order of their dependencies, from just before the first one is changed.
	Stopped []Stopped `json:"stopped,omitempty"`
	// Deployed means that the app may exist.
	Deployed bool `json:"deployed,omitempty"`

	// startTimeout replaces portTimeout in tests.
	startTimeout time.Duration
}

// Cluster is the other side of a move.
type Cluster interface {
	// Serves waits for the app's verdict, and reports whether the app has taken over. It fails if that is unknown.
	Serves(ctx context.Context) (bool, error)
	// Remove removes the app if it exists, and waits until its containers are gone.
	Remove(ctx context.Context) error
	// Discard deletes the staged files, if it can.
	Discard(ctx context.Context)
}

// Guard settles a move whose command has died. It is nil on a machine without systemd.
type Guard interface {
	Install(ctx context.Context) error
	Remove(ctx context.Context) error
}

// Handover is this machine's only move, while this process has the lock.
type Handover struct {
	// Journal is the zero value if no move is in progress.
	Journal Journal

	lock  *os.File
	guard Guard
}

// Open waits for the lock of a state directory, and reads the journal that another process may have left. It calls
// waiting once if the lock is taken.
func Open(ctx context.Context, dir string, guard Guard, waiting func()) (*Handover, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	h := &Handover{lock: lock, guard: guard}
	if err = h.acquire(ctx, waiting); err == nil {
		err = h.load()
	}
	if err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}

func (h *Handover) acquire(ctx context.Context, waiting func()) error {
	for first := true; ; first = false {
		err := syscall.Flock(int(h.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return err
		}
		if first {
			waiting()
		}
		if !wake.Sleep(ctx, lockPoll) {
			return context.Cause(ctx)
		}
	}
}

// Close releases the lock. The guard then settles the move, unless it has ended.
func (h *Handover) Close() { _ = h.lock.Close() }

func (h *Handover) path() string { return filepath.Join(h.lock.Name(), journalFile) }

func (h *Handover) load() error {
	text, err := os.ReadFile(h.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err == nil {
		err = json.Unmarshal(text, &h.Journal)
	}
	if err != nil {
		return api.Conflictf("cannot read the journal of an earlier move: %w", err).
			WithHint("start that project in either Docker or the cluster, and delete %s", h.path())
	}
	return nil
}

// save makes a journal the current one, once it is on the disk.
func (h *Handover) save(j Journal) error {
	text, _ := json.Marshal(j) // cannot fail
	if err := disk.WriteFile(h.path(), text); err != nil {
		return fmt.Errorf("cannot write the journal: %w", err)
	}
	h.Journal = j
	return nil
}

// Begin records a move, and installs the guard. Call Finish or GoBack afterward, even if it fails.
func (h *Handover) Begin(ctx context.Context, j Journal) error {
	if err := errors.Join(h.save(j), disk.SyncDir(filepath.Dir(h.lock.Name()))); err != nil || h.guard == nil {
		return err
	}
	return h.guard.Install(ctx)
}

// Stop stops the project's containers, and keeps Docker from starting them at boot.
func (h *Handover) Stop(ctx context.Context, p *Project) error {
	if err := p.CheckUnchanged(ctx); err != nil {
		return err
	}
	j := h.Journal
	var err error
	if j.Stopped, err = p.describe(ctx); err != nil {
		return err
	}
	if err := h.save(j); err != nil {
		return err
	}
	if err := j.setRestartPolicies(ctx, func(Stopped) RestartPolicy { return RestartPolicy{Name: "no"} }); err != nil {
		return err
	}
	return j.stopContainers(ctx)
}

// Deploying must be called before the app is deployed.
func (h *Handover) Deploying() error {
	j := h.Journal
	j.Deployed = true
	return h.save(j)
}

// Finish ends the move, and leaves Docker's containers as they are now.
func (h *Handover) Finish(ctx context.Context) error {
	if err := os.Remove(h.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	h.Journal = Journal{}
	if err := disk.SyncDir(h.lock.Name()); err != nil || h.guard == nil {
		return err
	}
	return h.guard.Remove(ctx)
}

// GoBack removes the app, lets Docker serve as before, and ends the move. It may be repeated after an error.
func (h *Handover) GoBack(ctx context.Context, c Cluster) error {
	j := h.Journal
	if j.Deployed {
		if err := c.Remove(ctx); err != nil {
			return fmt.Errorf("cannot remove app %s: %w", j.App, err)
		}
		j.Deployed = false
		if err := h.save(j); err != nil {
			return err
		}
	}
	if len(j.Stopped) > 0 {
		var failure error
		j.Stopped, failure = j.resume(ctx)
		if err := errors.Join(failure, h.save(j)); err != nil {
			return err
		}
	}
	c.Discard(ctx)
	return h.Finish(ctx)
}

// Settle ends a move that another process has left. moved means that the app has taken over.
func (h *Handover) Settle(ctx context.Context, c Cluster) (moved bool, err error) {
	if h.Journal.Deployed {
		if moved, err = c.Serves(ctx); err != nil {
			return false, fmt.Errorf("cannot find out whether app %s runs: %w", h.Journal.App, err)
		}
	}
	if moved {
		return true, h.Finish(ctx)
	}
	return false, h.GoBack(ctx, c)
}
