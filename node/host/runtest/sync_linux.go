package runtest

import (
	"errors"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WantSync checks that change calls fsync and returns its error. It runs change on a thread on which every fsync fails,
// so it does not see the calls of other goroutines.
func WantSync(t testing.TB, what string, change func() error) {
	t.Helper()
	var unsupported, err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that the thread exits with the goroutine
		unsupported = failSyncsOnThread()
		if unsupported == nil {
			err = change()
		}
	}()
	<-done
	if unsupported != nil {
		t.Skipf("cannot install a seccomp filter: %v", unsupported)
	}
	if !errors.Is(err, unix.EIO) {
		t.Errorf("%s while fsync fails: got %v, want %v", what, err, unix.EIO)
	}
}

func failSyncsOnThread() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // loads the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EIO)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}
