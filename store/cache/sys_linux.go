package cache

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncData makes a file's content durable, but not its modification time, which would commit the journal.
func syncData(f *os.File) error { return os.NewSyscallError("fdatasync", unix.Fdatasync(int(f.Fd()))) }
