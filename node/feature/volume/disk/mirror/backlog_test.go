package mirror

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// deferLongWrites restarts the nodes, so that every long write is a burst after which the backlog waits for delay.
func (c *cluster) deferLongWrites(delay time.Duration) {
	c.burstSize = minDeferred
	c.backlogDelay = delay
	c.cycle((*node).shutDown, func() {})
	c.consistent()
}

// deferred returns a disk that is full of the returned data, all of which is in the backlog of b and stays there.
func deferred(t *testing.T) (c *cluster, a, b *node, data []byte) {
	t.Parallel()
	c = newCluster(t, time.Second, 1, state.Record{Size: 2 * mib})
	a, b = c.nodes["a"], c.nodes["b"]
	c.edit(func(r *state.Record) { r.History = 64 * mib })
	c.deferLongWrites(time.Hour)
	data = c.fill(c.writer(), 0, 2*mib)
	c.freeze()
	c.await("the backlog", func() bool { return c.disk("b").log.Backlog().Has(2*mib-blockSize, blockSize) })
	if !bytes.Equal(b.image(), make([]byte, 2*mib)) {
		t.Fatal("the copy has written the burst to its image")
	}
	return c, a, b, data
}

// failOver cuts the power of a, and returns the writer on b.
func (c *cluster) failOver() *Disk {
	c.nodes["a"].unplug()
	c.setMaster(true)
	c.await("a failover", func() bool { return c.current().Writer == "b" })
	return c.writer()
}

// restart turns a node off and on without the masters' notice. Its backlog then waits for delay.
func (n *node) restart(off func(*node), delay time.Duration) {
	n.c.setMaster(false)
	off(n)
	n.c.backlogDelay = delay
	n.start()
	n.c.setMaster(true)
}

// rollBack does to the state of a node what a start of 1.0 does.
func (n *node) rollBack() {
	n.shutDown()
	f, s, err := openState(Options{Dir: n.dir})
	n.c.must(err)
	s.Defers = false
	n.c.must(errors.Join(f.save(s), f.raw.Close()))
}

func TestZeroSum(t *testing.T) {
	if got := sumOf(make([]byte, blockSize)); got != zeroSum {
		t.Errorf("the sum of zeros is %#x", got)
	}
}

func TestNewWriterServesItsBacklogAndNeverUndoesAWrite(t *testing.T) {
	c, a, b, data := deferred(t)
	w := c.failOver()
	if c.expect(w, 0, data); !w.log.Backlog().Has(0, blockSize) {
		t.Fatal("the failover has waited for the backlog")
	}
	copy(data[mib+blockSize:], c.fill(w, mib+blockSize, blockSize))

	b.restart((*node).unplug, time.Hour)
	if c.expect(c.writer(), 0, data); !c.writer().log.Backlog().Has(0, blockSize) {
		t.Fatal("the restart has waited for the backlog")
	}
	b.restart(func(n *node) { n.unplug(); n.damage("log/index.json", 0) }, time.Hour)
	c.expect(c.writer(), 0, data)

	b.restart((*node).shutDown, quick)
	a.start()
	if c.consistent(); !bytes.Equal(b.image(), data) {
		t.Error("the image lacks the data")
	}
}

func TestCopyKeepsItsBacklogAcrossRestarts(t *testing.T) {
	for name, off := range map[string]func(*node){
		"reboot":    (*node).shutDown,
		"power cut": (*node).unplug,
		"rollback":  (*node).rollBack,
	} {
		t.Run(name, func(t *testing.T) {
			c, a, b, data := deferred(t)
			copy(data[mib:], c.fill(c.writer(), mib, blockSize))
			a.isolated.Store(true)
			off(b)
			b.start()
			c.expect(c.failOver(), 0, data)
			if damage := c.disk("b").Status().Damage; damage != "" {
				t.Errorf("the damage is %q", damage)
			}
		})
	}
}

func TestBacklogReachesTheImageAfterTheBurst(t *testing.T) {
	c, _, _ := pair(t, 2*mib)
	c.deferLongWrites(quick)
	c.fill(c.writer(), 0, 2*mib)
	c.consistent()
}

// The older release has repaired a block, and then overwritten it.
func TestBacklogDoesNotOutliveAWriterOfAnOlderRelease(t *testing.T) {
	c, _, b, data := deferred(t)
	c.failOver()
	b.restart(func(n *node) {
		n.rollBack()
		newer := noise(blockSize)
		copy(data, newer)
		d := &Disk{Options: Options{Dir: n.dir, journalSize: smallJournal}, stored: stored{Summed: true}, log: new(chain.Log)}
		im, err := d.openImage(0, true)
		c.must(err)
		_, err = im.WriteAt(newer, 0)
		c.must(errors.Join(err, im.Sync(), im.Close()))
	}, time.Hour)
	c.expect(c.writer(), 0, data)
}

func TestDamagedFrameInTheBacklogIsRepaired(t *testing.T) {
	c, _, b, data := deferred(t)
	end := c.disk("b").log.End().Position
	b.restart(func(n *node) { n.shutDown(); n.damage(segmentName(end), mib) }, quick)
	c.awaitDamage(b, state.Repaired)
	if c.equal(); !bytes.Equal(b.image(), data) {
		t.Error("the image lacks the data")
	}
}

func TestRestoredImageHasNoBacklog(t *testing.T) {
	c, _, b, _ := deferred(t)
	c.failOver()
	restored := noise(2 * mib)
	c.must(os.WriteFile(filepath.Join(b.dir, RestorePrefix+"x"), restored, 0o600))
	c.edit(func(r *state.Record) { r.Promote("b", false); r.Restore = "x" })
	c.await("the restore", func() bool { return c.disk("b").snapshot().Restored == "x" })
	c.expect(c.writer(), 0, restored)
}

func TestLostImageHasNoBacklog(t *testing.T) {
	c, _, b, _ := deferred(t)
	b.restart(func(n *node) { n.shutDown(); c.must(os.Remove(filepath.Join(n.dir, imageName))) }, time.Hour)
	if c.await("an image", func() bool { return c.disk("b").Status().Holds != 0 }); !c.disk("b").log.Backlog().Empty() {
		t.Error("the new image has the old one's backlog")
	}
}

func TestBurst(t *testing.T) {
	b := burst{second: time.Second, delay: 3 * time.Second, size: 4 * mib}
	for now := time.Hour; now < time.Hour+time.Minute; now += 600 * time.Millisecond {
		if b.count(mib, now); b.until != 0 {
			t.Fatalf("a slow stream is a burst at %v", now)
		}
	}
	for range 4 {
		b.count(mib, 2*time.Hour)
	}
	if want := 2*time.Hour + 3*time.Second; b.until != want {
		t.Errorf("the burst lasts until %v, want %v", b.until, want)
	}
}
