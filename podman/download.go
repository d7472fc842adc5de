package podman

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// Downloaded returns the bytes that the current pull has received. It returns 0 if there is none, or if Podman is
// configured to download to another directory than /var/tmp or tmp in its storage.
func (e *Engine) Downloaded() int64 { return e.downloaded.Load() }

// watchDownload measures a pull until stop is called, and calls progress whenever more has arrived. Podman's own
// stream is silent for the whole of a layer, but its temporary files grow. report calls progress under the same lock.
func (e *Engine) watchDownload(progress func(string)) (report func(string), stop func()) {
	var mu sync.Mutex
	report = func(line string) {
		mu.Lock()
		defer mu.Unlock()
		progress(line)
	}
	earlier := e.downloadDirs()
	done := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		defer e.downloaded.Store(0)
		for tick, last := time.Tick(time.Second), int64(0); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			existedBefore := func(dir string) bool { return slices.Contains(earlier, dir) }
			n := sizeOfFiles(slices.DeleteFunc(e.downloadDirs(), existedBefore))
			e.downloaded.Store(n)
			if n > last {
				report(fmt.Sprintf("received %d bytes", n))
			}
			last = n
		}
	})
	return report, func() { close(done); watching.Wait() }
}

// downloadDirs returns the directories of Podman's pulls, which are named storageN or container_images_storageN.
func (e *Engine) downloadDirs() []string {
	dirs, _ := filepath.Glob(filepath.Join(e.root, "/var/tmp/*storage[0-9]*"))
	moved, _ := filepath.Glob(filepath.Join(e.root, e.storageDir(), "tmp/*storage[0-9]*"))
	return append(dirs, moved...)
}

func sizeOfFiles(dirs []string) (n int64) {
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // the pull may just have ended
		for _, e := range entries {
			if info, err := e.Info(); err == nil {
				n += info.Size()
			}
		}
	}
	return n
}
