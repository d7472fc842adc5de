package chain

import (
	"os"

	"golang.org/x/sys/unix"
)

// SyncData syncs a file without its time stamps, which would cost a commit of the file system's journal.
func SyncData(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = unix.Fdatasync(int(fd)) }); closed != nil {
		return closed
	}
	return os.NewSyscallError("fdatasync", err)
}
