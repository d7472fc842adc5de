package distribution

import (
	"context"
	"maps"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// standbyTimeout limits the pull of one standby image. standbyAgain is the delay before a failed pull is retried.
	standbyTimeout = 2 * time.Hour
	standbyAgain   = time.Minute
)

// FetchStandby pulls the images of the services that the node may have to take over, until ctx is done.
func (k *Images) FetchStandby(ctx context.Context) error {
	for delay := standbyAgain; ; {
		var again <-chan time.Time
		if k.pullStandby(ctx) {
			delay = standbyAgain
		} else {
			again, delay = time.After(delay), min(2*delay, time.Hour)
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
		limited, cancel := context.WithTimeout(ctx, standbyTimeout)
		_, err := k.local.Pull(limited, ref, podman.PullOptions{Policy: podman.PullMissing, Platform: platform}, func(string) {})
		cancel()
		if err != nil && ctx.Err() == nil {
			k.opts.Logger.Warn("cannot pull the image of a service that may fail over to this node", "image", ref, "error", err)
			complete = false
		}
	}
	return complete
}
