package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/topology"
)

// recovered returns the image of a writer that is off, as its next start would leave it.
func (n *node) recovered() []byte {
	dir := filepath.Join(n.dir, "recovered")
	n.c.must(os.Mkdir(dir, 0o700))
	defer os.RemoveAll(dir)
	for _, name := range []string{imageName, sumsName, journalName, stateName} {
		data, err := os.ReadFile(filepath.Join(n.dir, name))
		n.c.must(errors.Join(err, os.WriteFile(filepath.Join(dir, name), data, 0o600)))
	}
	d := &Disk{Options: Options{Dir: dir, journalSize: smallJournal, wrap: func(f *os.File) storage { return unsynced{f} }}}
	d.news = sync.NewCond(&d.mu)
	var err error
	n.c.must(os.CopyFS(filepath.Join(dir, "log"), os.DirFS(filepath.Join(n.dir, "log"))))
	d.log, err = chain.Open(filepath.Join(dir, "log"), 1<<30)
	n.c.must(err)
	d.file, d.stored, err = openState(d.Options)
	n.c.must(err)
	im, err := d.openImage(0, true)
	n.c.must(err)
	image := make([]byte, d.stored.Size)
	_, err = im.file.ReadAt(image, 0)
	n.c.must(errors.Join(err, im.Close(), d.file.raw.Close(), d.log.Close()))
	return image
}

type unsynced struct{ *os.File }

func (unsynced) Sync() error { return nil }

// After a power cut, a writer without a copy that could vouch for it serves the right bytes or none. It gives a block up only if
// it has no copy to wait for, and reports that first.
func TestBlockDamagedAroundAPowerCutIsNeverCertified(t *testing.T) {
	for name, setup := range map[string]struct {
		copies  int
		maxLoss time.Duration
	}{"no copy": {0, 0}, "max_loss": {1, time.Minute}, "late copy": {1, 0}} {
		for _, blocks := range []int{2, 2 * maxInline, maxListed + 8, maxHeld + 8} {
			t.Run(fmt.Sprintf("%s, %d blocks", name, blocks), func(t *testing.T) {
				t.Parallel()
				c := newCluster(t, quick, setup.copies, state.Record{Size: 4 * mib, MaxLoss: topology.Duration(setup.maxLoss)})
				a, b := c.nodes["a"], c.nodes["b"]
				data := c.fill(c.writer(), 0, blocks*blockSize)[:blockSize]
				c.fill(c.writer(), blockSize, blockSize)
				c.must(c.writer().Drain(t.Context()))
				c.cycle((*node).unplug, func() {
					if a.damage(imageName, 0); b != nil {
						b.isolated.Store(true)
					}
				})
				got := aligned(blockSize)
				switch _, err := c.writer().ReadAt(got, 0); {
				case err == nil && !bytes.Equal(got, data) && (b != nil || c.disk("a").Status().Damage != state.Lost):
					t.Fatal("the wrong bytes were served")
				case err != nil && (!errors.Is(err, chain.ErrBadBlock) || c.disk("a").Status().Damage == ""):
					t.Fatalf("got %v with status %+v, want ErrBadBlock and reported damage", err, c.disk("a").Status())
				}
			})
		}
	}
}

func TestPowerCutIsNotTakenForDamage(t *testing.T) {
	t.Parallel()
	c := newCluster(t, time.Second, 0, state.Record{Size: modelBlocks * blockSize})
	m := &model{cluster: c, random: seeded(), had: map[versions]bool{}}
	a := c.nodes["a"]
	for fuse := range int64(40) {
		w := c.writer()
		a.process.Load().fuse.Store(1 + fuse*fuse/4)
		_ = m.work(w, rand.New(rand.NewPCG(uint64(fuse), 0)), new(atomic.Int64), new(atomic.Bool)) // ends with the process
		c.setMaster(false)
		a.powerCut(m.random)
		a.start()
		c.setMaster(true)
		if m.check(false); c.disk("a").Status().Damage != "" {
			t.Fatalf("power cut %d was taken for damage", fuse)
		}
	}
}

func TestDamagedJournalLosesNoWrite(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 0, state.Record{Size: mib})
	a := c.nodes["a"]
	for block := range int64(4) {
		c.fill(c.writer(), 0, blockSize)
		data := c.fill(c.writer(), 0, blockSize)
		c.setMaster(false)
		a.kill()
		clear(a.unsynced) // the card has written everything
		c.must(a.memory.Truncate(0))
		a.damage(journalName, block*blockSize)
		a.start()
		c.setMaster(true)
		c.expect(c.writer(), 0, data)
	}
}

func TestRepairSurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, time.Second, 1, state.Record{Size: 4 * mib})
	a, w := c.nodes["a"], c.writer()
	data := c.fill(w, 0, maxHeld*blockSize)
	c.equal()
	for block := range int64(maxInline) {
		a.damage(imageName, block*blockSize)
	}
	c.expect(w, 0, data[:maxInline*blockSize])
	next := noise(len(data))
	for range 2 { // the second write pushes the first one into the image, without a sync
		_, err := w.writer.image.WriteAt(next, 0)
		c.must(err)
	}
	c.setMaster(false)
	a.unplug()
	image := a.recovered()
	for at := 0; at < len(data); at += blockSize {
		if got := image[at:][:blockSize]; !bytes.Equal(got, data[at:][:blockSize]) && !bytes.Equal(got, next[at:][:blockSize]) {
			t.Fatalf("the damage at offset %d is back", at)
		}
	}
}

func TestKilledWriterKeepsUnflushedWrites(t *testing.T) {
	t.Parallel()
	c := newCluster(t, time.Minute, 0, state.Record{Size: 4 * mib})
	a, data := c.nodes["a"], noise(maxHeld*blockSize)
	_, err := c.writer().WriteAt(data, 0)
	c.must(err)
	a.kill()
	a.start()
	c.expect(c.writer(), 0, data)
	c.must(a.stop())
	if f, s, err := openState(Options{Dir: a.dir}); err != nil || f.raw.Close() != nil || !s.Summed || !bytes.HasPrefix(a.image(), data) {
		t.Errorf("after a clean stop, the image needs its journal: %+v, %v", s, err)
	}
}

func TestWriterStaysWithinItsSyncBudget(t *testing.T) {
	for _, test := range []struct {
		name                    string
		writes, length, between int
		limit                   int64
	}{
		{"small commits", 1000, 2 * blockSize, 1, 1015},
		{"large commits", 100, maxWrite, 1, 202},
		{"a stream", 256, maxWrite, 256, 25},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			const size = 64 * mib
			var syncs atomic.Int64
			memory, err := os.Create(filepath.Join(t.TempDir(), "memory"))
			c := &cluster{t: t}
			c.must(err)
			defer memory.Close()
			d, err := Open(Options{Dir: t.TempDir(), Node: "a", Memory: memory, second: time.Hour, minute: time.Hour,
				Dial: unreachable, wrap: func(f *os.File) storage { return counted{f, &syncs} }})
			c.must(err)
			c.must(d.Apply(state.New(state.Record{ID: "disk", Writer: "a", Size: size, Copies: []state.Copy{{Node: "b"}}}, 1)))
			done := make(chan error, 1)
			go func() { done <- d.Run(t.Context()) }()
			t.Cleanup(func() { <-done })
			syncs.Store(0)
			for i, data := 0, noise(test.length); i < test.writes; i++ {
				_, err := d.WriteAt(data, int64(i*test.length))
				if c.must(err); (i+1)%test.between == 0 {
					c.must(d.Flush())
				}
			}
			t.Logf("%d syncs", syncs.Load())
			if syncs.Load() > test.limit {
				t.Errorf("the writer synced %d times, want at most %d", syncs.Load(), test.limit)
			}
		})
	}
}

func unreachable(context.Context, string) (net.Conn, error) { return nil, syscall.EHOSTUNREACH }

type counted struct {
	*os.File
	syncs *atomic.Int64
}

func (f counted) Sync() error { f.syncs.Add(1); return nil }
