package distribution

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// standbyTimeout limits the pull of one standby image. standbyAgain is the delay before a failed pull is retried.
	standbyTimeout = 2 * time.Hour
	standbyAgain   = time.Minute
	// standbyStall is how long a pull may run without progress.
	standbyStall = 3 * time.Minute
	// planTimeout is how long Prefetch waits for a plan.
	planTimeout = 10 * time.Second
)

// FetchStandby pulls the images of the services that the node may have to take over, until ctx is done.
func (k *Images) FetchStandby(ctx context.Context) error {
	for delay := standbyAgain; ; {
		var again <-chan time.Time
		if k.pullStandby(ctx) {
			delay = standbyAgain
		} else {
			again = time.After(delay)
			delay = min(2*delay, time.Hour)
		}
		select {
		case <-k.standbyChanged:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

// setStandby records the images of a plan's standby services.
func (k *Images) setStandby(services []workload.Instance) {
	images := map[string]string{}
	for _, i := range services {
		if i.Spec.PullPolicy != workload.PullNever {
			images[i.Spec.Image] = i.Spec.Platform
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !maps.Equal(images, k.standby) {
		k.standby = images
		wake.Up(k.standbyChanged)
	}
}

// pullStandby reports whether all standby images are present.
func (k *Images) pullStandby(ctx context.Context) bool {
	k.mu.Lock()
	images := k.standby
	k.mu.Unlock()
	complete := true
	for ref, platform := range images {
		err := k.pullInTurn(ctx, ref, podman.PullOptions{Policy: podman.PullMissing, Platform: platform})
		if err != nil && ctx.Err() == nil {
			k.opts.Logger.Warn("cannot pull the image of a service that may move to this node",
				"image", ref, "error", err)
			complete = false
		}
	}
	return complete
}

// Prefetch ensures that the node has the image of a standby service. It first waits for a plan that lists the image,
// because the masters give out a registry's credentials only then.
func (k *Images) Prefetch(ctx context.Context, spec workload.ContainerSpec) error {
	o := podman.PullOptions{Policy: podman.PullNever, Platform: spec.Platform}
	_, err := k.local.Pull(ctx, spec.Image, o, nil)
	switch {
	case spec.PullPolicy == workload.PullAlways:
		o.Policy = podman.PullAlways
	case err == nil || spec.PullPolicy == workload.PullNever:
		return err
	default:
		o.Policy = podman.PullMissing
	}
	waiting, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	for waiting.Err() == nil {
		k.mu.Lock()
		listed := slices.Contains(k.refs, spec.Image)
		applied := k.applied
		k.mu.Unlock()
		if listed {
			break
		}
		select {
		case <-applied:
		case <-waiting.Done():
		}
	}
	return k.pullInTurn(ctx, spec.Image, o)
}

// pullInTurn pulls one standby image at a time, so that none is downloaded twice.
func (k *Images) pullInTurn(ctx context.Context, ref string, o podman.PullOptions) error {
	select {
	case k.standbyTurn <- struct{}{}:
		defer func() { <-k.standbyTurn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, standbyTimeout)
	defer cancel()
	stall := time.AfterFunc(standbyStall, cancel)
	_, err := k.local.Pull(ctx, ref, o, func(string) { stall.Reset(standbyStall) })
	if !stall.Stop() && err != nil {
		return fmt.Errorf("pull image %s: no progress for %s", ref, standbyStall)
	}
	if err == nil && k.local.Unsynced() {
		if err := k.Sync(ctx); err != nil {
			k.opts.Logger.Warn("cannot sync Podman's storage after a pull", "image", ref, "error", err)
		}
	}
	return err
}
