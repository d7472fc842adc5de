package distribution

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/doubling"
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

// StandbyReport names the part of a node's report that lists the standby images which the node lacks.
const StandbyReport = "missing-standby-images"

// MissingStandby returns the standby images that a node has yet to pull. Nodes of format 5 and older report none.
func MissingStandby(h *feature.Host, node string) []string {
	images, _ := feature.Reported[[]string](h, node, StandbyReport)
	return images
}

// FetchStandby keeps the images of the services that the node may have to take over in Podman, until ctx is done.
func (k *Images) FetchStandby(ctx context.Context) error {
	delay := doubling.New(standbyAgain, time.Hour)
	for ctx.Err() == nil {
		k.mu.Lock()
		images := k.standby
		k.mu.Unlock()
		if k.keepStandby(ctx, images) {
			delay.Reset()
			continue
		}
		// A failed pull may itself change Podman's storage, so only a new plan cuts this delay short.
		select {
		case <-k.standbyChanged:
		case <-time.After(delay.NextBackOff()):
		case <-ctx.Done():
		}
	}
	return nil
}

// keepStandby pulls the images, and returns false if that fails. Otherwise it waits until the plan's standby images
// change, or those in Podman do, as after `podman image prune`.
func (k *Images) keepStandby(ctx context.Context, images map[string]string) bool {
	var storageChanged <-chan struct{}
	if len(images) > 0 {
		events, err := machine.WatchFolders()
		if err != nil {
			k.opts.Logger.Warn("cannot watch Podman's images; a removed standby image is not noticed", "error", err)
		} else {
			defer events.Close()
			events.Follow(imageDirs(k.opts.PodmanRoot))
			storageChanged = events.C
		}
	}
	if !k.pullStandby(ctx, images) {
		return false
	}
	select {
	case <-k.standbyChanged:
	case <-storageChanged:
	case <-ctx.Done():
	}
	return true
}

// imageDirs returns the directory in which Podman lists its images, which is named after the storage driver. Until
// Podman has created it, the result is its parent.
func imageDirs(podmanRoot string) []string {
	if dirs, _ := filepath.Glob(filepath.Join(podmanRoot, "*-images")); len(dirs) > 0 {
		return dirs
	}
	return []string{podmanRoot}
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

// pullStandby reports whether all the images are present in the end. It keeps the node's StandbyReport current.
func (k *Images) pullStandby(ctx context.Context, images map[string]string) bool {
	missing := map[string]bool{}
	report := func() { k.opts.Report(StandbyReport, slices.Sorted(maps.Keys(missing))) }
	for ref := range images {
		if _, err := k.local.Image(ctx, ref); errors.Is(err, podman.ErrImageNotFound) {
			missing[ref] = true
		}
	}
	report()

	complete := true
	for ref, platform := range images {
		err := k.pullInTurn(ctx, ref, podman.PullOptions{Policy: podman.PullMissing, Platform: platform})
		if err != nil && ctx.Err() == nil {
			k.opts.Logger.Warn("cannot pull the image of a service that may move to this node",
				"image", ref, "error", err)
			complete = false
		}
		if err == nil && missing[ref] {
			delete(missing, ref)
			report()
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
