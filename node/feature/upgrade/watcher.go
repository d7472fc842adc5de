package upgrade

import (
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/gofrs/flock"

	"piccolo.io/piccolo/node/host/unit"
)

const serviceName = "piccolo-upgrade.service"

//go:embed piccolo-upgrade.service
var serviceFile []byte

const (
	// sampleEvery is shorter than systemd's restart delay, because systemd reports the exit reason only until the
	// restart.
	sampleEvery = 250 * time.Millisecond
	// installTime is the timeout for unpacking and installing. It allows for the slowest SD card.
	installTime = 3 * time.Minute
)

// Begin saves the installed files and hands the trial to piccolo-upgrade.service, which runs a copy of this binary. If
// Begin fails, the daemon and its files are unchanged.
func (r Root) Begin(ctx context.Context, t Trial) error {
	if err := os.MkdirAll(r.path(stateDir), 0o700); err != nil {
		return err
	}
	lock := r.lock()
	defer lock.Close()
	held, err := lock.TryLock()
	last, _ := r.Trial() // an unreadable trial counts as inactive
	if err != nil {
		return err
	} else if !held || last.Active() {
		return errors.New("another upgrade of this node is in progress")
	}
	if t.Before, err = baseline(ctx, t.Socket); err != nil {
		return err
	}
	t.Phase = Begun
	t.Previous = last.Previous
	t.Kept = Kept{Version: t.Before.Version, Dir: keptPrefix + rand.Text()[:8]}
	if err := r.keepFiles(t); err != nil {
		return errors.Join(fmt.Errorf("save the old binary: %w", err), r.cleanUp(t.Previous))
	}
	if err := unit.Add(ctx, serviceName, serviceFile); err != nil {
		return errors.Join(err, r.cleanUp(t.Previous))
	}
	if err := r.save(t); err != nil {
		return errors.Join(err, r.cleanUp(t.Previous))
	}
	if err := unit.Restart(ctx, serviceName); err != nil {
		t.Phase = Reverted
		t.Reason = err.Error()
		return errors.Join(err, r.save(t), r.cleanUp(t.Previous))
	}
	return nil
}

// lock returns the file lock that must be held to write the state.
func (r Root) lock() *flock.Flock { return flock.New(r.state("lock")) }

func baseline(ctx context.Context, socket string) (Baseline, error) {
	s, err := sampleBoard(ctx, socket)
	switch {
	case err != nil:
		return Baseline{}, err
	case s.unanswered != nil:
		return Baseline{}, fmt.Errorf("the daemon is not responding, so the new binary could not be verified: %w",
			s.unanswered)
	case !s.attached:
		return Baseline{}, errors.New("the node cannot reach a majority of the masters, " +
			"so the new binary could not be verified")
	}
	b := Baseline{
		Version:    s.version,
		Status:     s.node.Status,
		Plan:       s.plan,
		Memory:     s.memory,
		Invocation: s.service.Invocation,
	}
	for _, i := range s.instances {
		if healthy(i) {
			b.Running = append(b.Running, i.ID)
		}
	}
	return b, nil
}

func (r Root) keepFiles(t Trial) error {
	self, err := os.Executable()
	if err == nil {
		err = errors.Join(r.cleanUp(t.Previous), os.WriteFile(r.path(bootMark), nil, 0o600))
	}
	if err == nil {
		err = replaceFile(self, r.state(watcherFile))
	}
	if err == nil {
		err = mirror(string(r), r.state(t.Kept.Dir))
	}
	return err
}

// cleanUp removes the files that only an active trial needs. It removes the watcher last, because the unit starts at
// boot as long as that file exists.
func (r Root) cleanUp(previous Kept) error {
	entries, err := os.ReadDir(r.path(stateDir))
	for _, e := range entries {
		if name := e.Name(); name == unpackDir || strings.HasPrefix(name, keptPrefix) && name != previous.Dir {
			err = errors.Join(err, os.RemoveAll(r.state(name)))
		}
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(r.state(watcherFile))
}

// Watch runs the node's trial to completion from its current phase. It rolls back a trial that was interrupted, for
// example by a power cut, because the new binary may be the cause. After an error, call Watch again.
func (r Root) Watch(ctx context.Context, logger *slog.Logger) error {
	lock := r.lock()
	defer lock.Close()
	if _, err := lock.TryLockContext(ctx, sampleEvery); err != nil {
		return err
	}
	t, err := r.Trial()
	if err != nil {
		return err
	}
	_, err = os.Stat(r.path(bootMark))
	switch rebooted := err != nil; {
	case t.Phase == Begun && !rebooted:
		t.Phase = Trying
		logger.Info("upgrading", "from", t.Before.Version, "to", t.Version)
		t.Reason = r.try(ctx, t)
		t.Phase = Passed
		if t.Reason != "" {
			t.Phase = Reverting
		}
	case (t.Phase == Begun || t.Phase == Trying) && rebooted:
		t.Phase = Reverting
		t.Reason = "the node lost power or rebooted during the upgrade"
	case t.Phase == Trying:
		t.Phase = Reverting
		t.Reason = serviceName + " was interrupted"
	}
	if ctx.Err() != nil { // shutting down; the next boot handles the trial
		return ctx.Err()
	}
	if t.Phase == Reverting {
		logger.Error("rolling back", "to", t.Before.Version, "reason", t.Reason)
		if err := r.revert(ctx, t); err != nil {
			return fmt.Errorf("roll back to %s: %w", t.Before.Version, err)
		}
		t.Phase = Reverted
	}
	logger.Info("upgrade finished", "version", t.Version, "result", t.Phase)
	return r.finish(t)
}

// try installs the new binary, restarts the daemon and monitors it. It returns the reason to roll back, or "" on
// success.
func (r Root) try(ctx context.Context, t Trial) (failure string) {
	err := r.save(t)
	if err == nil && t.Tarball == "" {
		err = r.restore(t.Previous)
	} else if err == nil {
		limited, cancel := context.WithTimeout(ctx, installTime)
		defer cancel()
		err = r.installTarball(limited, t.Tarball)
	}
	if err == nil {
		var old unit.Run // the daemon may have restarted since the baseline
		old, err = unit.CurrentRun(ctx)
		t.Before.Invocation = old.Invocation
	}
	if err == nil {
		err = unit.Restart(ctx, unit.Name)
	}
	if err != nil {
		return "installation failed: " + err.Error()
	}
	g := gate{Trial: t}
	restarted := time.Now()
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		s, err := sampleBoard(ctx, t.Socket)
		if err != nil {
			s.unanswered = err
		}
		if passed, failure := g.judge(s, time.Since(restarted)); passed || failure != "" {
			return failure
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err().Error()
		}
	}
}

// revert restores the old files and restarts the daemon, unless the old daemon never stopped.
func (r Root) revert(ctx context.Context, t Trial) error {
	_ = os.RemoveAll(r.state(unpackDir)) // free space in case the disk is full
	_ = r.save(t)                        // if this fails, a power cut only changes the reported reason
	if err := r.restore(t.Kept); err != nil {
		return err
	}
	if run, err := unit.CurrentRun(ctx); err == nil && run.Active && run.Invocation == t.Before.Invocation {
		return unit.Reload(ctx)
	}
	return unit.Restart(ctx, unit.Name)
}

// finish saves the result and cleans up. It is idempotent.
func (r Root) finish(t Trial) error {
	if t.Phase == Passed && t.Tarball != "" {
		t.Previous = t.Kept
	} else if t.Phase == Passed {
		t.Previous = Kept{}
	}
	if t.Phase != "" {
		if err := r.save(t); err != nil {
			return err
		}
	}
	return r.cleanUp(t.Previous)
}
