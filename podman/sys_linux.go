package podman

import (
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// Constants from inotify(7).
const (
	inModify     = unix.IN_MODIFY
	inCloseWrite = unix.IN_CLOSE_WRITE
	inMovedTo    = unix.IN_MOVED_TO
	inDelete     = unix.IN_DELETE
	inOnlyDir    = unix.IN_ONLYDIR
	inOverflow   = unix.IN_Q_OVERFLOW
	inIgnored    = unix.IN_IGNORED
	inEventSize  = unix.SizeofInotifyEvent
)

// peer returns the PID of the listener that conn is connected to, or 0 if it is unknown.
func peer(conn net.Conn) int32 {
	var who *unix.Ucred
	if raw, err := conn.(*net.UnixConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { who, _ = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	}
	if who == nil {
		return 0
	}
	return who.Pid
}

// SignalProcess sends s to process pid, provided that the process still belongs to container id.
func SignalProcess(proc string, pid int, id string, s unix.Signal) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if err == nil {
		defer unix.Close(fd)
		if InContainer(proc, pid, id) {
			err = unix.PidfdSendSignal(fd, s, nil, 0)
		}
	}
	if err == nil || errors.Is(err, unix.ESRCH) { // ESRCH: already exited
		return nil
	}
	return fmt.Errorf("send %s to process %d: %w", unix.SignalName(s), pid, err)
}

// openProcess returns a pidfd for awaitExit, or nil if the process does not exist.
func openProcess(pid int) *os.File {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil
	}
	_ = unix.SetNonblock(fd, true) // cannot fail for a valid descriptor
	return os.NewFile(uintptr(fd), "pidfd")
}

// awaitExit blocks until the process exits or the pidfd is closed.
func awaitExit(pidfd *os.File) {
	if raw, err := pidfd.SyscallConn(); err == nil {
		_ = raw.Read(func(fd uintptr) bool {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			return n > 0
		})
	}
}

func socketPair() ([2]int, error) {
	return unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
}

func newInotify() (int, error) { return unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK) }

func addWatch(fd int, path string, events uint32) (int, error) {
	return unix.InotifyAddWatch(fd, path, events)
}
