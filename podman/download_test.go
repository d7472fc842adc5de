package podman

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A growing layer is progress. A stalled one and the remains of an earlier pull are not.
func TestOnlyAGrowingLayerIsProgress(t *testing.T) {
	e := &Engine{root: t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		receive := func(dir string, n int) {
			dir = filepath.Join(e.root, "var/tmp", dir)
			if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/1", make([]byte, n), 0o600)); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
		}
		receive("storage1", 1000)
		var lines []string
		_, stop := e.watchDownload(func(line string) { lines = append(lines, line) })
		receive("container_images_storage2", 10)
		receive("container_images_storage2", 30)
		during := e.Downloaded()
		stop()
		if during != 30 || e.Downloaded() != 0 || !slices.Equal(lines, []string{"received 10 bytes", "received 30 bytes"}) {
			t.Errorf("%d bytes during the pull, %d after it: %q", during, e.Downloaded(), lines)
		}
	})
}
