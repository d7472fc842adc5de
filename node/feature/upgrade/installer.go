package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// Blobs is the blob store, which is shared with images.
type Blobs interface {
	// Hold protects blobs from eviction, including blobs not fetched yet, until release is called.
	Hold(digests ...string) (release func())
	// Fetch downloads a blob from other nodes and returns its path.
	Fetch(ctx context.Context, digest string) (path string, err error)
}

// Options configures an Installer. All fields except Begin and Snapshot are required.
type Options struct {
	Root Root
	// Version is the version of this binary, and Built is its source timestamp.
	Version string
	Built   time.Time
	Socket  string
	Blobs   Blobs
	// Begin runs [Root.Begin] outside the daemon's sandbox. It is nil if the daemon does not run under systemd.
	Begin func(context.Context, Trial) error
	// Snapshot saves a snapshot of the store on a master.
	Snapshot func(context.Context) error
	// Current reports whether masters of the given epoch have confirmed that the node's plan is current.
	Current func(epoch uint64) bool
	// Report sends progress to the masters. The argument is nil when there is no order.
	Report func(*upgradeplan.UpgradeProgress)
	Logger *slog.Logger
}

// Installer is the part of an upgrade that runs in the daemon.
type Installer struct {
	opts    Options
	changed chan struct{}

	mu    sync.Mutex
	order *upgradeplan.UpgradeOrder
	// release releases the hold on the order's blobs.
	release func()
	// refused is the last attempt that was refused, which is never retried. Only Run accesses it.
	refused upgradeplan.UpgradeProgress
}

// New returns an Installer. Call Run to start it.
func New(o Options) *Installer {
	return &Installer{opts: o, changed: make(chan struct{}, 1), release: func() {}}
}

// SetOrder sets the upgrade order from the node's plan. o is nil if the plan has none.
func (in *Installer) SetOrder(o *upgradeplan.UpgradeOrder) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if reflect.DeepEqual(in.order, o) {
		return
	}
	defer in.release() // after the next hold, so that nothing is evicted in between
	in.order = o
	in.release = func() {}
	if o != nil {
		in.release = in.opts.Blobs.Hold(append([]string{o.Tarball.Digest}, o.Serve...)...)
	}
	wake.Up(in.changed)
}

// Run executes upgrade orders until ctx is done.
func (in *Installer) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-in.changed: // drain the signal; the order is read below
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
				// Nodes that need the blob report the error.
				work.Go(func() { _, _ = in.fetch(scope, digest, func(error) {}) })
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

// pollEvery is how often the daemon reads the watcher's state during a trial.
const pollEvery = 500 * time.Millisecond

// follow executes an order as far as possible and reports each step.
func (in *Installer) follow(ctx context.Context, o upgradeplan.UpgradeOrder) {
	report := func(state upgradeplan.StepState, message string) {
		in.opts.Report(&upgradeplan.UpgradeProgress{ID: o.ID, State: state, Message: message})
	}
	for ctx.Err() == nil {
		t, unread := in.opts.Root.Trial()
		switch {
		case t.Active(), unread != nil && in.opts.Root.watched():
			report(upgradeplan.StepInstalling, "")
			wake.Sleep(ctx, pollEvery)
			continue
		case t.ID == o.ID && t.Phase == Reverted:
			report(upgradeplan.StepFailed, fmt.Sprintf("%s; the node rolled back to %s", t.Reason, t.Before.Version))
		case in.opts.Version == o.Version:
			report(upgradeplan.StepDone, "")
		case in.refused.ID == o.ID:
			report(upgradeplan.StepFailed, in.refused.Message)
		default:
			began, err := in.prepare(ctx, o, report)
			if err != nil && ctx.Err() == nil {
				in.opts.Logger.Warn("cannot upgrade this node", "version", o.Version, "error", err)
				in.refused = upgradeplan.UpgradeProgress{ID: o.ID, Message: err.Error()}
			}
			if began || err != nil {
				continue
			}
		}
		return
	}
}

// prepare checks the node and fetches the tarball. If it is this node's turn, it also begins the trial.
func (in *Installer) prepare(
	ctx context.Context, o upgradeplan.UpgradeOrder, report func(upgradeplan.StepState, string),
) (began bool, err error) {
	if in.opts.Begin == nil {
		return false, errors.New("the daemon is not running as piccolo.service: upgrade the node with install.sh")
	}
	if err := in.opts.Root.Check(o, in.opts.Built, time.Now()); err != nil {
		return false, err
	}
	t := Trial{ID: o.ID, Version: o.Version, Gate: o.Gate, Socket: in.opts.Socket}
	if o.Tarball.Digest != "" {
		if !o.Install {
			report(upgradeplan.StepFetching, "")
		}
		reportFailure := func(err error) { report(upgradeplan.StepFetching, err.Error()) }
		if t.Tarball, err = in.fetch(ctx, o.Tarball.Digest, reportFailure); err != nil {
			return false, err
		}
	}
	report(upgradeplan.StepPrepared, "")
	if !o.Install {
		return false, nil
	}
	for !in.opts.Current(o.Epoch) { // the plan may be days old or restored from a backup
		if !wake.Sleep(ctx, pollEvery) {
			return false, ctx.Err()
		}
	}
	if in.opts.Snapshot != nil {
		if err := in.opts.Snapshot(ctx); err != nil {
			return false, fmt.Errorf("cannot save a snapshot of the store: %w", err)
		}
	}
	return true, in.opts.Begin(ctx, t)
}

// missingTime is how long to retry a blob that is not found. The masters first have to fetch it from each other.
const missingTime = 5 * time.Minute

// fetch downloads a blob. It retries until ctx is done or the error is permanent.
func (in *Installer) fetch(ctx context.Context, digest string, failed func(error)) (string, error) {
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     time.Second,
		Multiplier:          2,
		RandomizationFactor: 0.2,
		MaxInterval:         time.Minute,
	}
	began := time.Now()
	path, err := backoff.Retry(ctx, func() (string, error) {
		path, err := in.opts.Blobs.Fetch(ctx, digest)
		switch {
		case errors.Is(err, images.ErrFull):
			err = backoff.Permanent(fmt.Errorf("not enough disk space for the tarball: %w", err))
		case errors.Is(err, images.ErrNotFound) && time.Since(began) > missingTime:
			err = backoff.Permanent(errors.New("no master has the tarball anymore: " +
				"run `piccolo upgrade RELEASE` to upload it again"))
		}
		return path, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0),
		backoff.WithNotify(func(err error, _ time.Duration) { failed(err) }))
	return path, backoff.LastError(err)
}
