package distribution

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// oneImage is a Podman that has an image while a directory exists in its storage. Each pull waits for its result.
type oneImage struct {
	images.Engine
	dir   string
	pulls chan error
}

func (e oneImage) Image(context.Context, string) (podman.Image, error) {
	if _, err := os.Stat(e.dir); err != nil {
		return podman.Image{}, podman.ErrImageNotFound
	}
	return podman.Image{OS: "linux", Architecture: "arm64"}, nil
}

func (e oneImage) Pull(ctx context.Context, _ string, _ podman.PullOptions, _ func(string)) (podman.Image, error) {
	select {
	case err := <-e.pulls:
		if err != nil {
			return podman.Image{}, err
		}
		return podman.Image{}, os.Mkdir(e.dir, 0o700)
	case <-ctx.Done():
		return podman.Image{}, ctx.Err()
	}
}

func (oneImage) Images(context.Context) ([]podman.Image, error) { return nil, nil }
func (oneImage) Tag(context.Context, string, string) error      { return nil }

func TestPrunedStandbyImageIsReportedAndPulledAgain(t *testing.T) {
	root := t.TempDir()
	engine := oneImage{dir: filepath.Join(root, "overlay-images", "0123"), pulls: make(chan error, 1)}
	runtest.OK(t, os.Mkdir(filepath.Dir(engine.dir), 0o700))
	reports := make(chan string, 1)
	logger := slog.New(slog.DiscardHandler)
	k, err := New(Options{Dir: t.TempDir(), PodmanRoot: root, Logger: logger, Report: func(_ string, value any) {
		wake.Latest(reports, fmt.Sprint(value))
	}})
	runtest.OK(t, err)
	k.local = images.NewLocal(images.LocalOptions{
		Engine:     engine,
		Store:      k.store,
		Resolve:    func(context.Context, string) (workload.Image, bool, error) { return workload.Image{}, false, nil },
		Registries: func(imageref.Ref) []string { return nil },
		Sharing:    func(string) images.NearFunc { return nil },
		Flush:      func(context.Context) error { return nil },
		Platform:   podman.Platform{OS: "linux", Architecture: "arm64"},
		Logger:     logger,
	})
	runtest.Run(t, "the standby images", k.FetchStandby)
	last := ""
	wantMissing := func(when, want string) {
		t.Helper()
		runtest.Eventually(t, when, func() string {
			select {
			case last = <-reports:
			default:
			}
			if last != want {
				return "the report lists " + last + ", want " + want
			}
			return ""
		})
	}

	k.setStandby([]workload.Instance{{Spec: workload.ContainerSpec{Image: "dns:1"}}})
	wantMissing("during the first pull", "[dns:1]")
	engine.pulls <- nil
	wantMissing("after the first pull", "[]")

	runtest.OK(t, os.Remove(engine.dir))
	wantMissing("after a prune", "[dns:1]")
	engine.pulls <- nil
	wantMissing("after the second pull", "[]")

	engine.pulls <- errors.New("no route")
	runtest.OK(t, os.Remove(engine.dir))
	wantMissing("after a failed pull", "[dns:1]")
	k.setStandby(nil)
	wantMissing("without a standby service", "[]")
}
