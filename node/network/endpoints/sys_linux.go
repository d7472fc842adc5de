package endpoints

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/podman"
)

// watch calls exited when the process exits, which Podman reports only seconds later on a busy node. Closing the
// returned file cancels the watch.
func (p process) watch(exited func()) (*os.File, error) {
	fd, err := unix.PidfdOpen(p.pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("cannot open process %d: %w", p.pid, err)
	}
	file := os.NewFile(uintptr(fd), "process")
	if !podman.InContainer("/proc", p.pid, p.container) {
		file.Close()
		return nil, fmt.Errorf("process %d no longer belongs to the container: %w", p.pid, unix.ESRCH)
	}
	conn, err := file.SyscallConn()
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("cannot watch process %d: %w", p.pid, err)
	}
	go func() { // returns when the process exits or the file is closed
		err := conn.Read(func(fd uintptr) bool {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			return err == nil && n > 0
		})
		if err == nil {
			exited()
		}
	}()
	return file, nil
}
