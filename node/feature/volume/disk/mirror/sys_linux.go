package mirror

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const directIO = unix.O_DIRECT

// allocate extends f to size and reserves the blocks, if the file system can.
func allocate(f *os.File, size int64) error {
	var err error = unix.EINTR
	for errors.Is(err, unix.EINTR) {
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		return f.Truncate(size)
	}
	return err
}

// uncache makes the next reads of f come from the card.
func uncache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // only advice
}

// freeMemory returns a part of a mapped memfd to the kernel. It reads as zeros afterwards.
func freeMemory(mapped []byte) {
	_ = unix.Madvise(mapped, unix.MADV_REMOVE) // otherwise it only stays in use
}
