//go:build !linux

package machine

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Uptime is how long ago the machine was started.
func Uptime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // every system has it
	return time.Duration(t.Nano())
}

// RoundTrip is 0: only Linux tells it.
func RoundTrip(net.Conn) time.Duration { return 0 }

func syncFileSystem(string) error { return errors.ErrUnsupported }

// FolderEvents need inotify(7).
type FolderEvents struct{ C chan struct{} }

func WatchFolders() (*FolderEvents, error) { return nil, errors.ErrUnsupported }
func (*FolderEvents) Follow([]string) bool { return false }
func (*FolderEvents) Close()               {}
