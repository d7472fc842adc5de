package machine

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns the time since boot from CLOCK_BOOTTIME. It never jumps and, unlike Go's monotonic clock, includes
// time spent suspended.
func Uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(fmt.Sprintf("read CLOCK_BOOTTIME: %v", err)) // available since Linux 2.6.39
	}
	return time.Duration(t.Nano())
}

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // read-only
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("sync file system of %s: %w", dir, err)
	}
	return nil
}

// RoundTrip returns the minimum round-trip time that the kernel has measured on a TCP connection, or 0 if it is
// unavailable. Load on the peer process does not affect it.
func RoundTrip(conn net.Conn) (shortest time.Duration) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				shortest = time.Duration(min(info.Min_rtt, info.Rtt)) * time.Microsecond
			}
		})
	}
	return shortest
}
