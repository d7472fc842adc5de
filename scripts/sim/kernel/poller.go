//go:build sim

package kernel

import (
	"net/netip"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The results that internal/poll expects.
const pollReady, pollClosing, pollTimeout = 0, 1, 2

// file is a socket, or another descriptor that Go polls.
type file struct {
	fd      int
	changed sync.Cond
	waiters [2]int // these three are indexed by direction
	ready   [2]bool
	due     [2]time.Time
	closing bool
	timer   *time.Timer // of a timerfd

	// The rest is set for sockets.
	owner                 *Process
	inet, udp             bool
	local, remote         netip.AddrPort
	peer                  *Host
	connecting, connected bool
	broken                bool // a write has failed
	err                   syscall.Errno
}

var files = map[int]*file{}

func newFile(fd int) *file {
	f := &file{fd: fd}
	f.changed.L, files[fd] = &mu, f
	return f
}

func (f *file) cut() bool { return !f.broken && f.peer != nil && cuts[[2]*Host{f.owner.host, f.peer}] }

const reading, writing = 0, 1

func direction(mode int) int {
	if mode == 'r' {
		return reading
	}
	return writing
}

// poller replaces the runtime's, which uses real time. Its context for a descriptor is the number plus one.
type poller struct {
	epoll  int
	events [128]unix.EpollEvent
}

func startPoller() error {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	p := &poller{epoll: epoll}
	syscall.SimPoller, runtime.SimIdle = p, p.wake
	return err
}

// wake reports whether it has woken a goroutine. It runs when all are blocked.
func (p *poller) wake() (woken bool) {
	if !mu.TryLock() { // a finalizer closes a file
		return true
	}
	defer mu.Unlock()
	n, _, err := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.epoll), uintptr(unsafe.Pointer(&p.events)), uintptr(len(p.events)), 0, 0, 0)
	if err != 0 {
		return true
	}
	for _, e := range p.events[:n] {
		f := files[int(e.Fd)]
		for d, mask := range [2]uint32{unix.EPOLLIN | unix.EPOLLRDHUP, unix.EPOLLOUT} {
			if f != nil && e.Events&(mask|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
				f.ready[d] = true
				if f.waiters[d] > 0 {
					woken = true
					f.changed.Broadcast()
				}
			}
		}
	}
	return woken || int(n) == len(p.events)
}

func (p *poller) Open(fd uintptr) (uintptr, int) {
	e := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(fd)}
	if err := unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, int(fd), &e); err != nil {
		return 0, int(err.(syscall.Errno))
	}
	mu.Lock()
	defer mu.Unlock()
	if files[int(fd)] == nil {
		newFile(int(fd))
	}
	return fd + 1, 0
}

func (p *poller) Close(ctx uintptr) {
	_ = unix.EpollCtl(p.epoll, unix.EPOLL_CTL_DEL, int(ctx-1), nil) // it was added
	mu.Lock()
	defer mu.Unlock()
	forget(int(ctx - 1))
}

func (*poller) Unblock(ctx uintptr) {
	mu.Lock()
	defer mu.Unlock()
	f := files[int(ctx-1)]
	f.closing = true
	f.changed.Broadcast()
}

func (*poller) SetDeadline(ctx uintptr, d int64, mode int) {
	var at time.Time
	if d != 0 {
		at = time.Now().Add(time.Duration(d))
	}
	mu.Lock()
	defer mu.Unlock()
	f := files[int(ctx-1)]
	if mode != 'w' {
		f.due[reading] = at
	}
	if mode != 'r' {
		f.due[writing] = at
	}
	f.changed.Broadcast()
}

// Reset precedes each read or write. A cut holds up reads.
func (*poller) Reset(ctx uintptr, mode int) int {
	mu.Lock()
	defer mu.Unlock()
	f, d := files[int(ctx-1)], direction(mode)
	f.ready[d] = false
	return f.await(d, func() bool { return d == writing || !f.cut() })
}

// Wait adds the network's latency. It must end as soon as the file is closed, because the clock stops while Close waits for it.
func (*poller) Wait(ctx uintptr, mode int) int {
	latency := Between(200*time.Microsecond, time.Millisecond)
	mu.Lock()
	defer mu.Unlock()
	f, d := files[int(ctx-1)], direction(mode)
	result := f.await(d, func() bool { return (f.ready[d] || f.connecting) && !f.cut() })
	f.ready[d] = false
	if result == pollReady && f.connecting {
		f.finishConnect()
	}
	if result != pollReady || f.peer == nil || f.peer == f.owner.host {
		return result
	}
	arrival := time.Now().Add(latency)
	defer time.AfterFunc(latency, f.wake).Stop()
	for !f.closing && !f.broken && time.Now().Before(arrival) {
		f.changed.Wait()
	}
	return result
}

func (f *file) wake() {
	mu.Lock()
	defer mu.Unlock()
	f.changed.Broadcast()
}

// await waits until done returns true, the deadline passes or the file is closed. The caller holds mu.
func (f *file) await(d int, done func() bool) int {
	for {
		switch due := f.due[d]; {
		case f.closing:
			return pollClosing
		case !due.IsZero() && !time.Now().Before(due):
			return pollTimeout
		case done():
			return pollReady
		}
		var alarm *time.Timer
		if !f.due[d].IsZero() {
			alarm = time.AfterFunc(time.Until(f.due[d]), f.wake)
		}
		f.waiters[d]++
		f.changed.Wait()
		f.waiters[d]--
		if alarm != nil {
			alarm.Stop()
		}
	}
}
