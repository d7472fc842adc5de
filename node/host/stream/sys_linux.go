package stream

import (
	"cmp"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SetUserTimeout makes the kernel close a TCP connection if sent data stays unacknowledged for d.
func SetUserTimeout(c syscall.RawConn, d time.Duration) error {
	var refused error
	err := c.Control(func(fd uintptr) {
		refused = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond))
	})
	return cmp.Or(err, refused)
}
