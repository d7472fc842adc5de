package mirror

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestGrowthKeepsTheReserveAsRoot(t *testing.T) {
	c, _, b := pair(t, mib)
	c.must(b.stop())
	if err := unix.Mount("tmpfs", b.dir, "tmpfs", 0, "size=32m"); err != nil {
		t.Skip("cannot mount a file system:", err)
	}
	defer unix.Unmount(b.dir, unix.MNT_DETACH)
	b.start()
	c.await("the new copy", func() bool { return c.disk("b").Status().Holds != 0 })
	c.edit(func(r *state.Record) { r.Size = 29 * mib })
	c.await("a refusal", func() bool { return strings.Contains(c.disk("b").Status().Problem, "keeps 4 MiB") })
	if size := c.disk("b").Size(); size != mib {
		t.Errorf("the image has grown to %d bytes", size)
	}
	c.must(b.stop())
}
