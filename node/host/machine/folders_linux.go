package machine

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
)

// FolderEvents uses inotify(7) to report when directory entries are added or removed and when files are written.
type FolderEvents struct {
	// C receives a value after a change. Multiple changes are coalesced.
	C       chan struct{}
	fd      int
	file    *os.File
	watched map[string]int // watch descriptors by path
	reader  sync.WaitGroup
	// also holds further events of directories.
	also uint32

	mu     sync.Mutex
	newest int // the highest watch descriptor that Add has seen
}

// WatchFolders returns a watcher with no paths. Use Follow to add them.
func WatchFolders() (*FolderEvents, error) { return watchFolders(make(chan struct{}, 1), 0) }

// WatchWrites is like WatchFolders, but also reports writes to the files in a watched directory. c becomes C.
func WatchWrites(c chan struct{}) (*FolderEvents, error) {
	return watchFolders(c, unix.IN_MODIFY|unix.IN_CLOSE_WRITE)
}

func watchFolders(c chan struct{}, also uint32) (*FolderEvents, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("watch directories: %w", err)
	}
	e := &FolderEvents{
		fd:      fd,
		file:    os.NewFile(uintptr(fd), "inotify"),
		watched: map[string]int{},
		also:    also,
		C:       c,
	}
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

// Follow watches the given directories and files and reports whether any watch is new. The kernel drops the watches of
// deleted paths by itself.
func (e *FolderEvents) Follow(paths []string) (more bool) {
	before := e.watched
	e.watched = map[string]int{}
	for _, path := range paths {
		watch, err := e.watch(path)
		if err != nil {
			continue
		}
		e.watched[path] = watch
		more = more || before[path] != watch // also true if the path was recreated
	}
	return more
}

// Add watches one more directory or file, and reports whether the watch is new. Unlike Follow, it touches no other
// path, and is safe for concurrent use.
func (e *FolderEvents) Add(path string) bool {
	watch, err := e.watch(path)
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil || watch <= e.newest { // the kernel numbers watches in ascending order
		return false
	}
	e.newest = watch
	return true
}

// watch returns the watch descriptor of a path, which is the same if it is watched already.
func (e *FolderEvents) watch(path string) (int, error) {
	const entries = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVED_FROM | unix.IN_MOVED_TO
	watch, err := unix.InotifyAddWatch(e.fd, path, entries|e.also|unix.IN_ONLYDIR)
	if errors.Is(err, unix.ENOTDIR) {
		return unix.InotifyAddWatch(e.fd, path, unix.IN_CLOSE_WRITE)
	}
	return watch, err
}

// Close stops the watcher.
func (e *FolderEvents) Close() {
	e.file.Close()
	e.reader.Wait()
}
