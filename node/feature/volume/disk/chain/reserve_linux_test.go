package chain

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/disk"
)

func TestLogBeyondItsLimitKeepsTheReserveAsRoot(t *testing.T) {
	f, dir := newFixture(t, 1<<20), t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=24m"); err != nil {
		t.Skip("cannot mount a file system:", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	f.Close()
	f.open(dir, 1<<20)
	image := &memory{data: make([]byte, 22<<20)}
	f.source.Read(image.data)
	_, err := f.Base(t.Context(), image, int64(len(image.data)), nil)
	if !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a base that takes the reserve: got %v, want ENOSPC", err)
	}
	frame := Frame{Whole: true}
	frame.Put(0, image.data[:64*BlockSize])
	for range 100 {
		if err = errors.Join(f.Append(&frame), f.Sync()); err != nil {
			break
		}
	}
	if free, _, _ := disk.Space(dir); !errors.Is(err, unix.ENOSPC) || free < 3<<20 {
		t.Errorf("appending ended with %v and %d bytes free", err, free)
	}
}
