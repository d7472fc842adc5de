package machine

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Uptime is how long ago the machine was started, by CLOCK_BOOTTIME: it never jumps,
// and goes on while the machine is suspended, unlike Go's own monotonic time.
func Uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(fmt.Sprintf("read CLOCK_BOOTTIME: %v", err)) // every Linux since 2.6.39 has it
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
	defer func() { _ = f.Close() }() // only read
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("write the file system of %s to its disk: %w", dir, err)
	}
	return nil
}

// RoundTrip is the shortest that the kernel has seen on a TCP connection, 0 if it does not tell. A busy program at the
// other end adds nothing to it.
func RoundTrip(conn net.Conn) (shortest time.Duration) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails if the connection is closed
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				shortest = time.Duration(min(info.Min_rtt, info.Rtt)) * time.Microsecond
			}
		})
	}
	return shortest
}
