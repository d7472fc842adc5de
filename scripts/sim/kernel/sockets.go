//go:build sim

package kernel

import (
	"fmt"
	"math/bits"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bound holds the TCP sockets by their host's address and their port.
var bound = map[netip.AddrPort]*file{}

// namePrefix begins the abstract names of this program's sockets.
var namePrefix = fmt.Sprintf("\x00piccolo-sim-%d/", os.Getpid())

func handleSockets() {
	handle(0, socket, unix.SYS_SOCKET)
	handle(0, func(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		mu.Lock()
		defer mu.Unlock()
		forget(int(c.Arg[0]))
		return c.Real()
	}, unix.SYS_CLOSE)
	handle(0b110, accept, unix.SYS_ACCEPT4)
	handle(0b10, connect, unix.SYS_CONNECT)
	handle(0b10, write, unix.SYS_WRITE)
	handle(0b10, onInet(func(f *file, c syscall.SimCall) syscall.Errno { return f.bind(readAddress(c.Ptr[1])) }), unix.SYS_BIND)
	handle(0b110, onInet(func(f *file, c syscall.SimCall) syscall.Errno { return writeAddress(c, f.local) }), unix.SYS_GETSOCKNAME)
	handle(0b110, onInet(func(f *file, c syscall.SimCall) syscall.Errno { return writeAddress(c, f.remote) }), unix.SYS_GETPEERNAME)
	handle(0b1000, onInet(func(*file, syscall.SimCall) syscall.Errno { return 0 }), unix.SYS_SETSOCKOPT)
	handle(0b11000, onInet(func(f *file, c syscall.SimCall) syscall.Errno {
		if c.Arg[1] != unix.SOL_SOCKET || c.Arg[2] != unix.SO_ERROR {
			return unix.ENOPROTOOPT
		}
		*(*int32)(c.Ptr[3]) = int32(f.err)
		return 0
	}), unix.SYS_GETSOCKOPT)
}

// onInet returns a handler that passes the calls for Unix sockets to the real kernel.
func onInet(do func(*file, syscall.SimCall) syscall.Errno) handler {
	return func(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		mu.Lock()
		defer mu.Unlock()
		if f := files[int(c.Arg[0])]; f != nil && f.inet {
			return 0, do(f, c)
		}
		return c.Real()
	}
}

// write lets the reader of a broken connection see that at once. Until it does, gRPC repeats its calls without a pause, which
// stops the clock.
func write(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	n, err := c.Real()
	if err == unix.EPIPE || err == unix.ECONNRESET {
		mu.Lock()
		defer mu.Unlock()
		if f := files[int(c.Arg[0])]; f != nil {
			f.broken, f.ready[reading] = true, true
			f.changed.Broadcast()
		}
	}
	return n, err
}

func forget(fd int) {
	if f := files[fd]; f != nil && f.inet && bound[f.key()] == f {
		delete(bound, f.key())
	}
	delete(files, fd)
}

func (f *file) key() netip.AddrPort { return netip.AddrPortFrom(f.owner.host.ip, f.local.Port()) }

// socket supports Unix sockets and TCP over IPv4. A UDP socket can look up a route, but not send.
func socket(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	family := c.Arg[0]
	if family != unix.AF_INET && family != unix.AF_UNIX || c.Arg[2] == unix.IPPROTO_MPTCP {
		return 0, unix.EAFNOSUPPORT
	}
	c.Arg[0], c.Arg[2] = unix.AF_UNIX, 0
	fd, err := c.Real()
	if err == 0 {
		mu.Lock()
		defer mu.Unlock()
		f := newFile(int(fd))
		f.owner, f.inet, f.udp = p, family == unix.AF_INET, c.Arg[1]&0xf != unix.SOCK_STREAM
	}
	return fd, err
}

func (f *file) bind(at netip.AddrPort) syscall.Errno {
	h := f.owner.host
	for f.local = at; at.Port() == 0 && (f.local.Port() == 0 || bound[f.key()] != nil); {
		h.port = max(h.port+1, 32768)
		f.local = netip.AddrPortFrom(at.Addr(), h.port)
	}
	if f.udp {
		return 0
	}
	err := f.withName(unix.SYS_BIND, f.key())
	if err == 0 {
		bound[f.key()] = f
	}
	return err
}

// withName calls bind or connect with the abstract name of an address.
func (f *file) withName(trap uintptr, at netip.AddrPort) syscall.Errno {
	name := &unix.RawSockaddrUnix{Family: unix.AF_UNIX}
	n := copy(pathOf(name), namePrefix+at.String())
	_, err := syscall.SimCall{Trap: trap, Arg: [6]uintptr{uintptr(f.fd), 0, uintptr(2 + n)}, Ptr: [6]unsafe.Pointer{1: unsafe.Pointer(name)}}.Real()
	return err
}

func pathOf(name *unix.RawSockaddrUnix) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&name.Path)), len(name.Path))
}

// connect leaves a TCP connection to finishConnect, which the poller calls once no cut is in the way.
func connect(p *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	mu.Lock()
	defer mu.Unlock()
	f := files[int(c.Arg[0])]
	if f == nil || f.owner.dead {
		return 0, unix.ECONNREFUSED
	}
	if !f.inet {
		if !strings.HasPrefix(string(pathOf((*unix.RawSockaddrUnix)(c.Ptr[1]))), os.TempDir()+"/") { // a service of the real machine
			return 0, unix.ENOENT
		}
		f.connected = true
		return c.Real()
	}
	f.remote = readAddress(c.Ptr[1])
	f.peer = hosts[f.remote.Addr()]
	if f.remote.Addr() == netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
		f.peer = p.host
	}
	if f.peer == nil {
		return 0, unix.ENETUNREACH
	}
	if err := f.bind(netip.AddrPortFrom(p.host.ip, 0)); err != 0 || f.udp {
		return 0, err
	}
	f.connecting = true
	return 0, unix.EINPROGRESS
}

func (f *file) finishConnect() {
	f.connecting, f.err = false, unix.ECONNREFUSED
	if l := bound[netip.AddrPortFrom(f.peer.ip, f.remote.Port())]; l != nil && !l.owner.dead && !f.owner.dead {
		f.err = f.withName(unix.SYS_CONNECT, l.key())
	}
	f.connected = f.err == 0
}

func accept(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
	mu.Lock()
	defer mu.Unlock()
	l, own := files[int(c.Arg[0])], c
	name, size := new(unix.RawSockaddrUnix), uint32(unix.SizeofSockaddrUnix)
	if l.inet {
		own.Ptr[1], own.Ptr[2] = unsafe.Pointer(name), unsafe.Pointer(&size)
	}
	fd, err := own.Real()
	if err != 0 {
		return 0, err
	}
	f := newFile(int(fd))
	if f.owner, f.inet, f.connected = l.owner, l.inet, true; f.owner.dead {
		_ = unix.Shutdown(f.fd, unix.SHUT_RDWR) // the peer may have closed it
	}
	if !l.inet {
		return fd, 0
	}
	f.local, f.remote = l.key(), netip.MustParseAddrPort(string(pathOf(name)[len(namePrefix):size-2]))
	f.peer = hosts[f.remote.Addr()]
	return fd, writeAddress(c, f.remote)
}

func readAddress(p unsafe.Pointer) netip.AddrPort {
	a := (*unix.RawSockaddrInet4)(p)
	return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), bits.ReverseBytes16(a.Port))
}

// writeAddress returns an address in arguments 1 and 2 of a call.
func writeAddress(c syscall.SimCall, at netip.AddrPort) syscall.Errno {
	if !at.IsValid() {
		return unix.ENOTCONN
	}
	*(*unix.RawSockaddrInet4)(c.Ptr[1]) = unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: at.Addr().As4(), Port: bits.ReverseBytes16(at.Port())}
	*(*uint32)(c.Ptr[2]) = unix.SizeofSockaddrInet4
	return 0
}
