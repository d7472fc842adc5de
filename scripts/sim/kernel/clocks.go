//go:build sim

package kernel

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// bubbleStart is the Unix time at which the clock of a bubble begins, less a second, because a monotonic reading is never 0.
const bubbleStart = 946684800 - 1

func handleClocks() {
	time.SimNow = readClocks
	handle(0b10, func(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		mu.Lock()
		defer mu.Unlock()
		*(*unix.Timespec)(c.Ptr[1]) = unix.NsecToTimespec(int64(time.Since(p.host.booted)))
		return 0, 0
	}, unix.SYS_CLOCK_GETTIME)
	handle(0, func(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		return syscall.SimCall{Trap: unix.SYS_EVENTFD2, Arg: [6]uintptr{0, c.Arg[1]}}.Real()
	}, unix.SYS_TIMERFD_CREATE)
	handle(0b1100, setTimer, unix.SYS_TIMERFD_SETTIME)
}

// readClocks returns the caller's wall clock, and the monotonic clock that all hosts share.
func readClocks(sec int64, nsec int32) (wallSec, mono int64) {
	mono = (sec-bubbleStart)*int64(time.Second) + int64(nsec)
	if p := current(); p != nil {
		sec += p.host.ahead.Load()
	}
	return sec, mono
}

// StepClock moves the host's wall clock by whole seconds. Timers are not affected.
func (h *Host) StepClock(by time.Duration) { h.ahead.Add(int64(by / time.Second)) }

// setTimer supports only single, absolute times on the boot clock.
func setTimer(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	mu.Lock()
	defer mu.Unlock()
	fd, at := int(c.Arg[0]), time.Duration((*unix.ItimerSpec)(c.Ptr[2]).Value.Nano())
	f := files[fd]
	if f == nil {
		return 0, unix.EBADF
	}
	if f.timer != nil {
		f.timer.Stop()
	}
	if at != 0 {
		f.timer = time.AfterFunc(time.Until(p.host.booted.Add(at)), func() {
			mu.Lock()
			defer mu.Unlock()
			if files[fd] == f {
				_, _ = unix.Write(fd, []byte{1, 0, 0, 0, 0, 0, 0, 0})
			}
		})
	}
	return 0, 0
}
