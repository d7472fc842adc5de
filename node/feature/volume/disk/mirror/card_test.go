package mirror

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// This file has the faults of a card, and the checks that follow them.

// damage overwrites a block of a file, without changing its size or time.
func (n *node) damage(name string, offset int64) {
	n.damaged = true
	f, err := os.OpenFile(filepath.Join(n.dir, name), os.O_WRONLY, 0)
	n.c.must(err)
	info, err := f.Stat()
	n.c.must(err)
	_, err = f.WriteAt(noise(blockSize)[:min(blockSize, info.Size()-offset)], offset)
	n.c.must(errors.Join(err, f.Close(), os.Chtimes(f.Name(), info.ModTime(), info.ModTime())))
}

func (n *node) damageLog(random *rand.Rand) {
	entries, err := os.ReadDir(filepath.Join(n.dir, "log"))
	n.c.must(err)
	info, err := entries[random.IntN(len(entries))].Info()
	n.c.must(err)
	n.damage("log/"+info.Name(), random.Int64N(max(info.Size(), 1))/blockSize*blockSize)
}

// clone copies the directory of a node that is off.
func (n *node) clone() string {
	dir := n.c.t.TempDir()
	n.cloned = true
	image, err := os.Stat(filepath.Join(n.dir, imageName))
	n.c.must(errors.Join(err, os.CopyFS(dir, os.DirFS(n.dir))))
	n.c.must(os.Chtimes(filepath.Join(dir, imageName), image.ModTime(), image.ModTime()))
	n.c.t.Cleanup(func() { _ = n.stop() }) // before the directory is deleted
	return dir
}

func (n *node) shutDown() {
	n.c.must(n.stop())
	n.c.must(n.memory.Truncate(0))
}

func (n *node) unplug() { n.powerCut(seeded()) }

// cycle turns a protected disk's nodes and the master off, calls meanwhile, and starts them again.
func (c *cluster) cycle(off func(*node), meanwhile func()) {
	c.freeze()
	for _, id := range c.current().Nodes() {
		off(c.nodes[id])
	}
	meanwhile()
	for _, id := range slices.Backward(c.current().Nodes()) {
		c.nodes[id].start()
	}
	// The master boots last, so that no node is late unless it is isolated.
	if r := c.current(); !slices.ContainsFunc(r.Nodes(), func(id string) bool { return c.nodes[id].isolated.Load() }) {
		c.await("the nodes to meet", func() bool { return c.disk(r.Writer).Ready() || c.disk(r.Writer).Status().Failed })
	}
	c.setMaster(true)
}

// freeze stops the master at a time when all copies are current, and the record has the writer's run.
func (c *cluster) freeze() {
	c.await("a settled record", func() bool {
		c.setMaster(true)
		w := c.protected()
		c.setMaster(false)
		r := c.current()
		return r.Run == w.Status().Run && !slices.ContainsFunc(r.Copies, func(o state.Copy) bool { return !o.Current || o.Run != r.Run })
	})
}

// scrub checks the node's image and log. The effects show whether it found anything.
func (n *node) scrub() {
	d := n.c.disk(n.id)
	d.applying.Lock()
	defer d.applying.Unlock()
	if w := d.writer; w != nil {
		_ = d.scrub(w.ctx, w.image, w.check)
	} else {
		_ = d.scrub(d.replica.ctx, d.replica.image, d.replica.scrubChunk)
	}
}

// awaitProgress waits until the writer has stored its last flush, and stores its sums.
func (c *cluster) awaitProgress(d *Disk) {
	c.must(d.writer.image.saveSums())
	c.await("the stored progress", func() bool {
		d.writer.saving.Lock()
		defer d.writer.saving.Unlock()
		return d.writer.loadProgress().Flushed == d.Mark().Seq
	})
}

// replay reads the growing chain as a backup does.
func (c *cluster) replay(d *Disk) ([]byte, error) {
	growing, _ := d.Log().History().Growing()
	image := make(memoryImage, d.Size())
	return image, d.Answer(c.t.Context(), Query{Do: DoReadAll, Chain: growing, To: growing.End.Position}, func(_ Reply, data ...io.Reader) error {
		_, err := chain.Replay(io.MultiReader(data...), image, d.Size())
		return err
	})
}

func (c *cluster) awaitHistory(n *node) {
	c.t.Helper()
	c.await("a chain that gives the image on "+n.id, func() bool {
		image, err := c.replay(c.disk(n.id))
		return err == nil && bytes.Equal(image, n.image())
	})
}

// consistent checks that every copy equals the writer, and that replaying its chain gives that image.
func (c *cluster) consistent() {
	c.t.Helper()
	c.equal()
	for _, id := range c.current().Nodes()[1:] {
		c.awaitHistory(c.nodes[id])
	}
}

func (c *cluster) awaitDamage(n *node, want state.Damage) {
	c.t.Helper()
	c.await("damage to be "+string(want), func() bool { return c.disk(n.id).Status().Damage == want })
}
