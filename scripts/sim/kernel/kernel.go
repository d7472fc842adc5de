//go:build sim

package kernel

import (
	"math/rand/v2"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

var (
	// mu guards all hosts, processes and files. It is never held while waiting.
	mu     sync.Mutex
	random *rand.Rand
	hosts  = map[netip.Addr]*Host{}
	cuts   = map[[2]*Host]bool{}

	handlers [len(syscall.SimTraps)]handler
)

// handler replaces a system call of a process.
type handler func(p *Process, c syscall.SimCall) (uintptr, syscall.Errno)

// handle replaces system calls. Bit n of pointers marks argument n as a pointer.
func handle(pointers uint8, h handler, traps ...uintptr) {
	for _, trap := range traps {
		handlers[trap], syscall.SimTraps[trap] = h, 1<<7|pointers
	}
}

func fails(err syscall.Errno) handler {
	return func(*Process, syscall.SimCall) (uintptr, syscall.Errno) { return 0, err }
}

// Start installs the hooks for the rest of the program's life. The seed selects the delays.
func Start(seed uint64) error {
	random = rand.New(rand.NewPCG(seed, 0))
	syscall.SimSyscall = func(c syscall.SimCall) (uintptr, syscall.Errno) {
		if p := current(); p != nil {
			return handlers[c.Trap](p, c)
		}
		return c.Real()
	}
	handle(0, fails(unix.EPERM), unix.SYS_MOUNT, unix.SYS_UMOUNT2, unix.SYS_FSOPEN, unix.SYS_UNSHARE, unix.SYS_SETNS, unix.SYS_SETTIMEOFDAY, unix.SYS_REBOOT)
	handle(0, fails(0), unix.SYS_MLOCK, unix.SYS_MLOCK2)
	stopCleanups()
	handleSockets()
	handleFiles()
	handleClocks()
	handleChildren()
	return startPoller()
}

// stopCleanups blocks the goroutine that runs the functions of runtime.AddCleanup, of which there is one for up to seven
// threads. It is outside the bubble, so it must not use the daemons' channels.
func stopCleanups() {
	blocked := make(chan struct{})
	runtime.AddCleanup(new([64]byte), func(c chan struct{}) { close(c); select {} }, blocked)
	runtime.GC()
	<-blocked
}

// Between returns a random duration.
func Between(least, most time.Duration) time.Duration {
	mu.Lock()
	defer mu.Unlock()
	return least + time.Duration(random.Int64N(int64(most-least)))
}

// Host is a machine.
type Host struct {
	ip      netip.Addr
	root    string
	port    uint16 // the last ephemeral one
	booted  time.Time
	stalled time.Time // until when syncs block
	// ahead is the number of seconds that the wall clock is ahead of the bubble's. time.Now reads it, also while mu is held.
	ahead atomic.Int64
}

// NewHost adds a machine that keeps its private paths below root.
func NewHost(ip netip.Addr, root string) *Host {
	mu.Lock()
	defer mu.Unlock()
	hosts[ip] = &Host{ip: ip, root: root, port: 32768, booted: time.Now()}
	return hosts[ip]
}

// Boot resets the host's boot clock.
func (h *Host) Boot() { change(func() { h.booted = time.Now() }) }

// Stall blocks the host's syncs for some time.
func (h *Host) Stall(d time.Duration) { change(func() { h.stalled = time.Now().Add(d) }) }

// Cut holds up all traffic between two hosts until Heal.
func Cut(a, b *Host) { change(func() { cuts[[2]*Host{a, b}], cuts[[2]*Host{b, a}] = a != b, a != b }) }

// Heal ends all cuts.
func Heal() { change(func() { clear(cuts) }) }

// change calls f, and wakes all goroutines that wait for a file.
func change(f func()) {
	mu.Lock()
	defer mu.Unlock()
	f()
	for _, file := range files {
		file.changed.Broadcast()
	}
}

// Process is a group of goroutines on a host.
type Process struct {
	host *Host
	dir  string
	dead bool
}

// NewProcess returns a process with a working directory.
func (h *Host) NewProcess(dir string) *Process { return &Process{host: h, dir: dir} }

func current() *Process {
	p, _ := runtime.SimOwner().(*Process)
	return p
}

// Do calls f in the process. The goroutines that f starts stay there.
func (p *Process) Do(f func()) {
	defer runtime.SimSetOwner(runtime.SimOwner())
	runtime.SimSetOwner(p)
	f()
}

// Kill breaks the process's connections and refuses new ones. The caller must still stop its goroutines.
func (p *Process) Kill() {
	change(func() {
		p.dead = true
		for fd, f := range files {
			if f.owner == p && f.connected {
				_ = unix.Shutdown(fd, unix.SHUT_RDWR) // the peer may have closed it
			}
		}
	})
}
