package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

// Blobs is the store that images use.
type Blobs interface {
	// Hold keeps blobs, also those that are still to come, until release is called.
	Hold(digests ...string) (release func())
	// Fetch brings one from the other nodes, and returns its file.
	Fetch(ctx context.Context, digest string) (path string, err error)
}

// Options of an Installer. All fields are needed, but for Begin and Snapshot.
type Options struct {
	Root Root
	// Version of this program, and Built the time of its source.
	Version string
	Built   time.Time
	Socket  string
	Blobs   Blobs
	// Begin runs [Root.Begin] outside of the daemon's sandbox. Nil if systemd does not run the daemon.
	Begin func(context.Context, Trial) error
	// Snapshot saves the store on a master.
	Snapshot func(context.Context) error
	// Current reports whether masters of this epoch say that the node's plan is the newest.
	Current func(epoch uint64) bool
	// Report tells the masters; nil when there is no order.
	Report func(*workload.UpgradeProgress)
	Logger *slog.Logger
}

// Installer is the daemon's part in an upgrade.
type Installer struct {
	opts    Options
	changed chan struct{}

	mu    sync.Mutex
	order *workload.UpgradeOrder
	// release ends the hold on the order's blobs.
	release func()
	// refused is Run's: an attempt that was refused stays so.
	refused workload.UpgradeProgress
}

// New starts nothing.
func New(o Options) *Installer {
	return &Installer{opts: o, changed: make(chan struct{}, 1), release: func() {}}
}

// SetOrder takes that of the node's plan, nil for none.
func (in *Installer) SetOrder(o *workload.UpgradeOrder) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if reflect.DeepEqual(in.order, o) {
		return
	}
	defer in.release() // after the next hold, so that nothing is evicted in between
	in.order, in.release = o, func() {}
	if o != nil {
		in.release = in.opts.Blobs.Hold(append([]string{o.Tarball.Digest}, o.Serve...)...)
	}
	wake.Up(in.changed)
}

// Run follows the orders until ctx ends.
func (in *Installer) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-in.changed: // the order is read next
		default:
		}
		in.mu.Lock()
		order := in.order
		in.mu.Unlock()
		scope, cancel := context.WithCancel(ctx)
		var work sync.WaitGroup
		if order == nil || order.ID == "" {
			in.opts.Report(nil)
		} else {
			work.Go(func() { in.follow(scope, *order) })
		}
		if order != nil {
			for _, digest := range order.Serve {
				work.Go(func() { _, _ = in.fetch(scope, digest, func(error) {}) }) // who lacks it says so
			}
		}
		select {
		case <-in.changed:
		case <-ctx.Done():
		}
		cancel()
		work.Wait()
	}
	return nil
}

// pollEvery is how often the daemon reads what the watcher writes, during a trial only.
const pollEvery = 500 * time.Millisecond

// follow carries an order out as far as it goes, and reports each step.
func (in *Installer) follow(ctx context.Context, o workload.UpgradeOrder) {
	report := func(state workload.StepState, message string) {
		in.opts.Report(&workload.UpgradeProgress{ID: o.ID, State: state, Message: message})
	}
	for ctx.Err() == nil {
		t, unread := in.opts.Root.Trial()
		switch {
		case t.Active(), unread != nil && in.opts.Root.watched():
			report(workload.StepInstalling, "")
			wake.Sleep(ctx, pollEvery)
			continue
		case t.ID == o.ID && t.Phase == Reverted:
			report(workload.StepFailed, fmt.Sprintf("%s, and the board went back to %s", t.Reason, t.Before.Version))
		case in.opts.Version == o.Version:
			report(workload.StepDone, "")
		case in.refused.ID == o.ID:
			report(workload.StepFailed, in.refused.Message)
		default:
			began, err := in.prepare(ctx, o, report)
			if err != nil && ctx.Err() == nil {
				in.opts.Logger.Warn("this board is not upgraded", "version", o.Version, "error", err)
				in.refused = workload.UpgradeProgress{ID: o.ID, Message: err.Error()}
			}
			if began || err != nil {
				continue
			}
		}
		return
	}
}

// prepare checks and fetches, and begins the trial if it is this node's turn.
func (in *Installer) prepare(ctx context.Context, o workload.UpgradeOrder, report func(workload.StepState, string)) (began bool, err error) {
	if in.opts.Begin == nil {
		return false, errors.New("its daemon does not run as piccolo.service: upgrade it with install.sh")
	}
	if err := in.opts.Root.Check(o, in.opts.Built, time.Now()); err != nil {
		return false, err
	}
	t := Trial{ID: o.ID, Version: o.Version, Gate: o.Gate, Socket: in.opts.Socket}
	if o.Tarball.Digest != "" {
		if !o.Install {
			report(workload.StepFetching, "")
		}
		if t.Tarball, err = in.fetch(ctx, o.Tarball.Digest, func(err error) { report(workload.StepFetching, err.Error()) }); err != nil {
			return false, err
		}
	}
	if report(workload.StepPrepared, ""); !o.Install {
		return false, nil
	}
	for !in.opts.Current(o.Epoch) { // the plan may be days old, or out of a backup
		if !wake.Sleep(ctx, pollEvery) {
			return false, ctx.Err()
		}
	}
	if in.opts.Snapshot != nil {
		if err := in.opts.Snapshot(ctx); err != nil {
			return false, fmt.Errorf("no snapshot of its store could be saved: %w", err)
		}
	}
	return true, in.opts.Begin(ctx, t)
}

// missingTime is how long a blob may be on no master: they fetch it from each other first.
const missingTime = 5 * time.Minute

// fetch tries until ctx ends, but for what waiting does not mend.
func (in *Installer) fetch(ctx context.Context, digest string, failed func(error)) (string, error) {
	wait := &backoff.ExponentialBackOff{InitialInterval: time.Second, Multiplier: 2, RandomizationFactor: 0.2, MaxInterval: time.Minute}
	began := time.Now()
	return backoff.Retry(ctx, func() (string, error) {
		path, err := in.opts.Blobs.Fetch(ctx, digest)
		switch {
		case errors.Is(err, images.ErrFull):
			err = backoff.Permanent(fmt.Errorf("its card has no room for the tarball: %w", err))
		case errors.Is(err, images.ErrNotFound) && time.Since(began) > missingTime:
			err = backoff.Permanent(errors.New("no master has the tarball any more: `piccolo upgrade RELEASE` sends it again"))
		}
		return path, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0), backoff.WithNotify(func(err error, _ time.Duration) { failed(err) }))
}
