package client

import (
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout ends a connection whose data is not acknowledged for that long.
func setUserTimeout(fd uintptr, d time.Duration) error {
	return unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond))
}
