package distribution

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/podman"
)

// listCounter is a Podman without images that counts the requests to list them.
type listCounter struct {
	images.Engine
	lists int
}

func (c *listCounter) Images(context.Context) ([]podman.Image, error) {
	c.lists++
	return nil, nil
}

// TestPruneLetsPodmanSleep checks that a plan with the same images causes no request to Podman.
func TestPruneLetsPodmanSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &listCounter{}
		k := &Images{local: images.NewLocal(images.LocalOptions{Engine: engine, Logger: slog.New(slog.DiscardHandler)})}
		for _, step := range []struct {
			name         string
			refs         []string
			grace, after time.Duration
			lists        int
		}{
			{"first plan", nil, unusedImages, 0, 1},
			{"still no images", nil, unusedImages, time.Hour, 1},
			{"new image", []string{"a:1"}, unusedImages, 0, 2},
			{"same image", []string{"a:1"}, unusedImages, time.Hour, 2},
			{"disk is crowded", []string{"a:1"}, crowdedImages, 0, 3},
			{"a day later", []string{"a:1"}, crowdedImages, unusedImages, 4},
		} {
			time.Sleep(step.after)
			if due := k.prune(t.Context(), step.refs, step.grace); !due.After(time.Now()) || engine.lists != step.lists {
				t.Errorf("%s: %d lists, want %d; next prune at %v", step.name, engine.lists, step.lists, due)
			}
		}
	})
}
