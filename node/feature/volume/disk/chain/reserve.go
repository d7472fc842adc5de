package chain

import (
	"fmt"
	"syscall"

	"piccolo.io/piccolo/node/host/disk"
)

// Reserve is the space that disks leave free on a node, in bytes. With that much, the node has no DiskPressure even if
// Podman's storage is on the same file system.
const Reserve = 384 << 20

// CheckReserve returns an error that wraps ENOSPC if writing that many bytes to dir would take from the node's reserve.
// On a small file system, the reserve is an eighth of its size.
func CheckReserve(dir string, bytes int64) error {
	free, size, err := disk.Space(dir)
	if reserve := min(Reserve, size/8); err == nil && free-bytes < reserve {
		return fmt.Errorf("%w: %d MiB are free, and the node keeps %d MiB for itself",
			syscall.ENOSPC, free>>20, reserve>>20)
	}
	return err
}

// mayGrow keeps the node's reserve once the log exceeds its limit, as snapshots and the newest chain can make it do.
// Only the space up to the limit was promised. unlisted is the size of an unfinished base.
func (l *Log) mayGrow(unlisted, more int64) error {
	l.mu.Lock()
	promised := l.bytes()+unlisted+more <= l.limit
	l.mu.Unlock()
	if promised {
		return nil
	}
	return CheckReserve(l.dir, more)
}
