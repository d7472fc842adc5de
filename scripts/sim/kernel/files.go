//go:build sim

package kernel

import (
	"bytes"
	"os"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// private lists the beginnings of the paths that each host has to itself. It also hides the real machine's processes and load.
var private = strings.Fields(`/var/lib /var/log /run /srv /mnt /boot /etc/containers /etc/piccolo /proc/sys/kernel/random/boot_id
	/proc/loadavg /proc/pressure /proc/net /proc/self/smaps /proc/1 /proc/2 /proc/3 /proc/4 /proc/5 /proc/6 /proc/7 /proc/8 /proc/9`)

// Path returns the real path of a file of the host.
func (h *Host) Path(path string) string {
	for _, prefix := range private {
		if strings.HasPrefix(path, prefix) {
			return h.root + path
		}
	}
	return path
}

func handleFiles() {
	handle(0b10, withPaths(1), unix.SYS_OPENAT, unix.SYS_MKDIRAT, unix.SYS_MKNODAT, unix.SYS_UNLINKAT, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2,
		unix.SYS_FCHOWNAT, unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2, unix.SYS_INOTIFY_ADD_WATCH)
	handle(0b110, withPaths(1), unix.SYS_NEWFSTATAT, unix.SYS_UTIMENSAT, unix.SYS_OPENAT2)
	handle(0b10010, withPaths(1), unix.SYS_STATX)
	handle(0b1010, withPaths(1, 3), unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_LINKAT)
	handle(0b101, withPaths(2), unix.SYS_SYMLINKAT)
	handle(0b11, withPaths(0), unix.SYS_STATFS, unix.SYS_LISTXATTR, unix.SYS_LLISTXATTR, unix.SYS_REMOVEXATTR, unix.SYS_LREMOVEXATTR)
	handle(0b111, withPaths(0), unix.SYS_GETXATTR, unix.SYS_LGETXATTR, unix.SYS_SETXATTR, unix.SYS_LSETXATTR)
	handle(0b110, func(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		n, err := withPaths(1)(p, c)
		if err != 0 {
			return 0, err
		}
		target := unsafe.Slice((*byte)(c.Ptr[2]), n)
		if n == c.Arg[3] { // the caller tries again with a larger buffer
			return n, 0
		}
		return uintptr(copy(target, bytes.TrimPrefix(target, []byte(p.host.root)))), 0
	}, unix.SYS_READLINKAT)
	handle(0b1, func(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		return uintptr(copy(unsafe.Slice((*byte)(c.Ptr[0]), c.Arg[1]), p.dir+"\x00")), 0
	}, unix.SYS_GETCWD)
	handle(0, syncCard, unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNCFS)
	handle(0, flock, unix.SYS_FLOCK)
	handle(0b1101, ppoll, unix.SYS_PPOLL)
}

// withPaths returns a handler that translates the paths in some arguments. Unless a path is the first argument, it follows
// the descriptor of its directory.
func withPaths(arguments ...int) handler {
	return func(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		for _, i := range arguments {
			given := unix.BytePtrToString((*byte)(c.Ptr[i]))
			path := given
			if path != "" && path[0] != '/' && (i == 0 || int32(c.Arg[i-1]) == unix.AT_FDCWD) {
				path = p.dir + "/" + path
			}
			if path = p.host.Path(path); path != given {
				c.Ptr[i] = unsafe.Pointer(unsafe.StringData(path + "\x00"))
			}
			if creates(c) && !simulated(path) {
				panic("the simulation would create " + path + " on the real machine: add it to the private paths")
			}
		}
		return c.Real()
	}
}

func creates(c syscall.SimCall) bool {
	return c.Trap == unix.SYS_MKDIRAT || c.Trap == unix.SYS_OPENAT && c.Arg[2]&unix.O_CREAT != 0
}

// simulated reports whether a real path belongs to this run. All hosts and runs would share any other.
func simulated(path string) bool {
	return !strings.HasPrefix(path, "/") || strings.HasPrefix(path, os.TempDir()+"/") || strings.HasPrefix(path, "/proc/self/fd/")
}

// syncCard takes as long as an SD card.
func syncCard(p *Process, _ syscall.SimCall) (uintptr, syscall.Errno) {
	mu.Lock()
	stall := max(0, time.Until(p.host.stalled))
	mu.Unlock()
	time.Sleep(stall + Between(time.Millisecond, 15*time.Millisecond))
	return 0, 0
}

// flock and ppoll wait by sleeping, because the clock stops during a real system call.
func flock(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	waits := c.Arg[1]&unix.LOCK_NB == 0
	for c.Arg[1] |= unix.LOCK_NB; ; time.Sleep(10 * time.Millisecond) {
		if r, err := c.Real(); err != unix.EWOULDBLOCK || !waits {
			return r, err
		}
	}
}

func ppoll(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	timeout, began := (*unix.Timespec)(c.Ptr[2]), time.Now()
	for c.Ptr[2] = unsafe.Pointer(new(unix.Timespec)); ; time.Sleep(100 * time.Millisecond) {
		if n, err := c.Real(); n != 0 || timeout != nil && int64(time.Since(began)) >= timeout.Nano() {
			return n, err
		}
	}
}
