//go:build !linux

package machine

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns the time since boot.
func Uptime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // available on every system
	return time.Duration(t.Nano())
}

// RoundTrip returns 0. It is supported only on Linux.
func RoundTrip(net.Conn) time.Duration { return 0 }

func isCached(string) (bool, error)  { return true, nil }
func loadFile(string)                {}
func pinFile(string) (func(), error) { return nil, errors.ErrUnsupported }

func syncFileSystem(string) error { return errors.ErrUnsupported }

// FolderEvents requires inotify(7) and is supported only on Linux.
type FolderEvents struct{ C chan struct{} }

func WatchFolders() (*FolderEvents, error) { return nil, errors.ErrUnsupported }
func (*FolderEvents) Follow([]string) bool { return false }

// WatchWrites is not supported.
func WatchWrites(chan struct{}) (*FolderEvents, error) { return nil, errors.ErrUnsupported }

// Add does nothing.
func (*FolderEvents) Add(string) bool { return false }
func (*FolderEvents) Close()          {}
