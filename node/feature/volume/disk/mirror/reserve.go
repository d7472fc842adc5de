package mirror

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
)

// claim is like allocate, but leaves the node's reserve free. The disks of a node take turns, so that no two count on
// the same free space.
func (o Options) claim(f *os.File, size int64) error {
	disks, err := os.Open(filepath.Dir(o.Dir))
	if err != nil {
		return err
	}
	defer disks.Close()
	if err := unix.Flock(int(disks.Fd()), unix.LOCK_EX); err != nil {
		return os.NewSyscallError("flock", err)
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := chain.CheckReserve(o.Dir, size-info.Size()); err != nil {
		return err
	}
	return allocate(f, size)
}
