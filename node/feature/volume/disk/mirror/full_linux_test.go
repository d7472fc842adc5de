package mirror

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// replaceCard gives a copy's node an empty file system of size bytes, and waits until the copy is current again.
func (c *cluster) replaceCard(name string, size int) {
	c.t.Helper()
	n := c.nodes[name]
	c.must(n.stop())
	if err := unix.Mount("tmpfs", n.dir, "tmpfs", 0, "size="+strconv.Itoa(size)); err != nil {
		c.t.Skip("cannot mount a file system:", err)
	}
	c.t.Cleanup(func() { c.must(unix.Unmount(n.dir, unix.MNT_DETACH)) })
	n.start()
	c.await("the new copy", func() bool { return c.disk(name).Status().Holds != 0 })
}

func TestWriterResumesWhenItsCardHasSpaceAgainAsRoot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 1, state.Record{Size: mib})
	b := c.nodes["b"]
	c.replaceCard("b", 32*mib)
	kept := c.fill(c.writer(), 0, chunkSize)
	c.equal()
	c.nodes["a"].isolated.Store(true)
	c.await("a failover", func() bool { return c.current().Writer == "b" })
	w := c.writer()

	junk := filepath.Join(b.dir, "junk")
	b.setHook(failing("write", imageName, unix.ENOSPC))
	if err := os.WriteFile(junk, make([]byte, 32*mib), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal("the file system is not full:", err)
	}
	_, err := w.WriteAt(aligned(blockSize), chunkSize) // is held in memory, and fails in the background
	c.must(err)
	c.await("the end of the mount", b.process.Load().detached.Load)
	if s := w.Status(); !s.Failed || !strings.HasSuffix(s.Problem, "free up space on this node") {
		t.Errorf("status = %+v, want a failure with the advice to free up space", s)
	}
	if w.resume(); !w.Broken() {
		t.Error("the writer has resumed, although its card is still full")
	}

	b.setHook(nil)
	c.must(os.Remove(junk))
	c.expect(c.writer(), 0, kept)
	c.nodes["a"].isolated.Store(false)
	c.fill(c.writer(), 0, mib)
	c.equal()
	c.must(b.stop())
}

func TestFullNodeCanTakeOverAndWriteAsRoot(t *testing.T) {
	c, a, b := pair(t, mib)
	c.replaceCard("b", 8*mib)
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
