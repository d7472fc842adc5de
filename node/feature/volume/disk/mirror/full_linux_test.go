package mirror

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestFullNodeCanTakeOverAndWriteAsRoot(t *testing.T) {
	c, a, b := pair(t, mib)
	c.must(b.stop())
	if err := unix.Mount("tmpfs", b.dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Skip("cannot mount a file system:", err)
	}
	defer unix.Unmount(b.dir, unix.MNT_DETACH)
	b.start()
	c.await("the new copy", func() bool { return c.disk("b").Status().Holds != 0 })
	kept := c.fill(c.writer(), 0, chunkSize)
	c.equal()
	c.await("a base", func() bool { return len(c.disk("b").Log().History().Chains) > 0 })
	if err := os.WriteFile(filepath.Join(b.dir, "junk"), make([]byte, 8*mib), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal("the file system is not full:", err)
	}
	c.fill(c.writer(), mib/2, mib/2)
	c.await("a problem", func() bool { return strings.Contains(c.disk("b").Status().Problem, "no space") })
	if s := c.disk("b").Status(); !s.Usable || s.Holds != 0 {
		t.Fatalf("b's status = %+v, want a usable image and no ticket", s)
	}
	a.isolated.Store(true)
	c.edit(func(r *state.Record) { r.Promote("b", true) })
	c.expect(c.writer(), 0, kept)
	a.isolated.Store(false)
	c.fill(c.writer(), 0, mib)
	c.equal()
	c.must(b.stop())
}
