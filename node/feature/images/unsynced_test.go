package images

import (
	"context"
	"errors"
	"os"
	"testing"

	"piccolo.io/piccolo/podman"
)

// checkCounter counts the verifications of present images and of new pulls.
type checkCounter struct {
	Engine
	checks int
}

func (c *checkCounter) CheckImageWithProgress(ctx context.Context, ref string, progress func(string)) error {
	err := c.Engine.CheckImageWithProgress(ctx, ref, progress)
	if !errors.Is(err, podman.ErrImageNotFound) {
		c.checks++
	}
	return err
}

func (c *checkCounter) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	if o.Suspect {
		c.checks++
	}
	return c.Engine.Pull(ctx, ref, o, progress)
}

func TestUnsyncedImageIsCheckedAfterARestart(t *testing.T) {
	for name, tc := range map[string]struct {
		incomplete, sync, syncFails, pullDuringSync, damaged bool
		checks, pulls                                        int
	}{
		"synced":              {sync: true},
		"unsynced but intact": {checks: 1},
		"failed sync":         {sync: true, syncFails: true, checks: 1},
		"pull during sync":    {sync: true, pullDuringSync: true, checks: 1},
		"damaged":             {damaged: true, checks: 2, pulls: 1},
		"incomplete":          {incomplete: true, checks: 1, pulls: 1},
	} {
		t.Run(name, func(t *testing.T) {
			const ref = "redis:7"
			r, image := newRig(t), podman.Image{ID: "1", OS: "linux", Architecture: "arm64"}
			pull := func(policy podman.PullPolicy) error {
				_, err := r.Pull(t.Context(), ref, podman.PullOptions{Policy: policy}, nil)
				return err
			}
			if tc.incomplete && pull(podman.PullMissing) == nil {
				t.Fatal("pulled an image that the registry does not have")
			}
			if r.engine.remote[ref] = image; !tc.incomplete {
				must(t, pull(podman.PullMissing))
			}
			r.opts.Flush = func(context.Context) error {
				if tc.syncFails {
					return os.ErrDeadlineExceeded
				} else if tc.pullDuringSync {
					return pull(podman.PullAlways)
				}
				return nil
			}
			if tc.sync && (r.Sync(t.Context()) != nil) != tc.syncFails {
				t.Fatal("Sync does not return the result of the flush")
			}

			var err error
			r.store.pulls, err = openUnsyncedPulls(r.store.pulls.dir)
			must(t, err)
			counter := &checkCounter{Engine: r.engine}
			r.opts.Engine, r.opts.Flush = counter, func(context.Context) error { return nil }
			r.engine.damaged[image.ID], r.engine.pulled = tc.damaged, nil
			for range 2 { // as the runner does for each replica
				if err = pull(podman.PullNever); errors.Is(err, podman.ErrImageNotFound) {
					err = pull(podman.PullMissing)
				}
				must(t, err)
			}
			if counter.checks != tc.checks || len(r.engine.pulled) != tc.pulls || r.engine.damaged[image.ID] {
				t.Errorf("%d checks, %d pulls, damaged: %v; want %d and %d", counter.checks, len(r.engine.pulled), r.engine.damaged, tc.checks, tc.pulls)
			}
			must(t, r.Sync(t.Context()))
			if left, _ := os.ReadDir(r.store.pulls.dir); len(left) > 0 || r.Unsynced() {
				t.Errorf("markers after a sync: %v", left)
			}
		})
	}
}
