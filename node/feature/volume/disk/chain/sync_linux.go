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

// StartWriting makes the kernel begin to write a file's changes, without waiting for it. The next sync reports errors.
func StartWriting(f *os.File) {
	_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
}

// FinishWriting waits until the card has received a file's changes. It flushes nothing, and takes the errors that the
// next sync would report.
func FinishWriting(f *os.File) error {
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	return os.NewSyscallError("sync_file_range", err)
}
