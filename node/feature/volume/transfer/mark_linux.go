package transfer

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// mark marks the directory at path, which must have no symlinks.
func mark(path string) error {
	dir, _, err := pinDir(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Fsetxattr(int(dir.Fd()), markAttribute, []byte("1"), 0); !errors.Is(err, unix.ENOTSUP) {
		return errors.Join(os.NewSyscallError("setxattr", err), dir.Sync())
	}
	return nil
}
