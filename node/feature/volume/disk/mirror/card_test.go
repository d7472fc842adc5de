package mirror

import (
	"bytes"
	"errors"
	"fmt"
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
	name := "log/" + entries[random.IntN(len(entries))].Name()
	n.damage(name, random.Int64N(max(n.used(name), 1))/blockSize*blockSize)
}

// used returns the size of a file without its filler.
func (n *node) used(name string) int64 {
	data, err := os.ReadFile(filepath.Join(n.dir, name))
	n.c.must(err)
	for len(data) > 0 && data[len(data)-1] == chain.Filler {
		data = data[:len(data)-1]
	}
	return int64(len(data))
}

func segmentName(at chain.Position) string { return fmt.Sprintf("log/%010d.segment", at>>24) }

// tearLog loses a part of the frames after end. Appended ones are cut short. The last one that replaces filler gets gaps.
func (n *node) tearLog(end chain.Position, random *rand.Rand) {
	const sector, header = 512, 44
	path, synced := filepath.Join(n.dir, segmentName(end)), int(end&(1<<24-1))
	data, err := os.ReadFile(path)
	if _, later := os.Stat(filepath.Join(n.dir, segmentName(end+1<<24))); err != nil || later == nil || len(data) <= synced {
		return
	}
	last, tail := synced, synced
	for tail+header <= len(data) && data[tail+8] != chain.Filler {
		last, tail = tail, tail+header+int(le.Uint32(data[tail+4:]))
	}
	if tail >= len(data) {
		n.c.must(os.Truncate(path, int64(synced+random.IntN(len(data)-synced))))
		return
	}
	for at := last / sector * sector; at < tail; at += sector {
		if random.IntN(3) == 0 {
			copy(data[max(at, last):tail], bytes.Repeat([]byte{chain.Filler}, at+sector-max(at, last)))
		}
	}
	n.c.must(os.WriteFile(path, data, 0o600))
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
