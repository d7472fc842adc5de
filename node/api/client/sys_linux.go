package client

import (
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout makes the kernel close the connection if sent data stays unacknowledged for d.
func setUserTimeout(fd uintptr, d time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond))
}
