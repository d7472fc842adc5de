package machine

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
)

// FolderEvents tell that something has come into folders or left them, or that files were written, by inotify(7).
type FolderEvents struct {
	// C gets a value after changes; one stands for all since the last.
	C       chan struct{}
	fd      int
	file    *os.File
	watched map[string]int // by path, the watch's number
	reader  sync.WaitGroup
}

// WatchFolders watches no folder yet; see Follow.
func WatchFolders() (*FolderEvents, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("watch folders: %w", err)
	}
	e := &FolderEvents{fd: fd, file: os.NewFile(uintptr(fd), "inotify"), watched: map[string]int{}, C: make(chan struct{}, 1)}
	e.reader.Go(func() {
		buffer := make([]byte, 16<<10)
		for {
			if _, err := e.file.Read(buffer); err != nil {
				return
			}
			wake.Up(e.C)
		}
	})
	return e, nil
}

// Follow watches folders and files, and reports whether a new one is among them. Those that
// are gone the kernel has let go of already.
func (e *FolderEvents) Follow(paths []string) (more bool) {
	before := e.watched
	e.watched = map[string]int{}
	for _, path := range paths {
		// Watching one again is no second watch.
		watch, err := unix.InotifyAddWatch(e.fd, path, unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVED_FROM|unix.IN_MOVED_TO|unix.IN_ONLYDIR)
		if errors.Is(err, unix.ENOTDIR) {
			watch, err = unix.InotifyAddWatch(e.fd, path, unix.IN_CLOSE_WRITE)
		}
		if err != nil {
			continue
		}
		e.watched[path] = watch
		more = more || before[path] != watch // also another one of the same name
	}
	return more
}

// Close ends the watch.
func (e *FolderEvents) Close() {
	e.file.Close()
	e.reader.Wait()
}
