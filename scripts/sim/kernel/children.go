//go:build sim

package kernel

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Program replaces an executable file. It returns the exit code. A signal cancels ctx and closes the files.
type Program func(ctx context.Context, args []string, stdin, stdout, stderr *os.File) int

// Programs holds all that can be started, by the base name of the file. Fill it before Start.
var Programs = map[string]Program{}

type child struct {
	signal context.CancelFunc
	exited chan struct{}
	code   int
}

// firstPID is above Linux's limit.
const firstPID = 1 << 23

var children []*child

func handleChildren() {
	syscall.SimStart = startChild
	handle(0, fails(unix.ESRCH), unix.SYS_PIDFD_OPEN)
	handle(0, onChild(func(ch *child, _ syscall.SimCall) { ch.signal() }, 0), unix.SYS_KILL)
	handle(0b10100, onChild(func(ch *child, _ syscall.SimCall) { <-ch.exited }, 1), unix.SYS_WAITID)
	handle(0b1010, onChild(func(ch *child, c syscall.SimCall) {
		<-ch.exited
		*(*int32)(c.Ptr[1]) = int32(ch.code << 8)
	}, 0), unix.SYS_WAIT4)
}

// onChild returns a handler for a call that has a PID in the given argument.
func onChild(do func(*child, syscall.SimCall), argument int) handler {
	return func(_ *Process, c syscall.SimCall) (uintptr, syscall.Errno) {
		mu.Lock()
		all, i := children, c.Arg[argument]-firstPID
		mu.Unlock()
		if i >= uintptr(len(all)) {
			return 0, unix.ESRCH
		}
		do(all[i], c)
		return c.Arg[argument], 0
	}
}

func startChild(path string, args []string, attr *syscall.ProcAttr) (int, error) {
	program, parent := Programs[filepath.Base(path)], current()
	if program == nil || parent == nil {
		return 0, unix.ENOENT
	}
	ctx, cancel := context.WithCancel(context.Background())
	var std [3]*os.File
	for i := range std {
		fd, err := unix.Dup(int(attr.Files[i]))
		if err != nil {
			cancel()
			return 0, err
		}
		_ = unix.SetNonblock(fd, true) // the descriptor is valid
		std[i] = os.NewFile(uintptr(fd), path)
		context.AfterFunc(ctx, func() { std[i].Close() })
	}
	ch := &child{signal: cancel, exited: make(chan struct{})}
	go parent.host.NewProcess(cmp.Or(attr.Dir, parent.dir)).Do(func() {
		defer close(ch.exited)
		defer cancel()
		ch.code = program(ctx, args[1:], std[0], std[1], std[2])
	})
	mu.Lock()
	defer mu.Unlock()
	children = append(children, ch)
	return firstPID + len(children) - 1, nil
}
