package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/topology"
)

const (
	mib   = 1 << 20
	quick = 40 * time.Millisecond
)

func pair(t *testing.T, size int64) (c *cluster, a, b *node) {
	t.Parallel()
	c = newCluster(t, quick, 1, state.Record{Size: size})
	return c, c.nodes["a"], c.nodes["b"]
}

func seeded() *rand.Rand { return rand.New(rand.NewPCG(1, 1)) }

func silent(d *Disk) bool {
	links := d.Status().Links
	return len(links) > 0 && links[0].Silent
}

func flushing(d *Disk) chan error {
	done := make(chan error, 1)
	go func() { done <- d.Flush() }()
	return done
}

// restore replays the chain that contains a point.
func (c *cluster) restore(d *Disk, at chain.Point) []byte {
	c.t.Helper()
	for _, ch := range d.Log().History().Chains {
		if ch.Contains(at.Position) {
			base, err := d.Log().ReadBase(ch.ID)
			c.must(err)
			defer base.Close()
			frames, _, err := d.Log().Read(ch.ID, ch.From, at.Position)
			c.must(err)
			defer frames.Close()
			image := make(memoryImage, d.Record().Size)
			_, err = chain.Replay(io.MultiReader(base, frames), image, int64(len(image)))
			c.must(err)
			return image
		}
	}
	return nil
}

func TestFlushWaitsForTheCopyOrARelease(t *testing.T) {
	c, _, b := pair(t, mib)
	w, data := c.writer(), noise(blockSize)
	c.withoutMaster()
	b.isolated.Store(true)
	_, err := w.WriteAt(data, 0)
	c.must(err)
	done := flushing(w)
	c.await("silence", func() bool { return silent(w) })
	if c.expect(w, 0, data); len(done) > 0 {
		t.Fatalf("the flush returned %v without the copy", <-done)
	}
	c.await("Fail", func() bool { w.Fail(); return len(done) > 0 })
	if err := <-done; err == nil {
		t.Fatal("an abandoned flush succeeded")
	}
	c.setMaster(true)
	c.fill(w, 0, mib)
	b.isolated.Store(false)
	c.equal()
}

func TestBusyOrRestartingCopyIsNotSilent(t *testing.T) {
	if testing.Short() {
		t.Skip("takes over a second")
	}
	t.Parallel()
	c := newCluster(t, time.Second, 1, state.Record{Size: mib})
	w, b, version := c.writer(), c.nodes["b"], c.current().Version
	var slow sync.Once
	b.setHook(func(op, name string) error {
		if op == "write" && name == imageName {
			slow.Do(func() { time.Sleep(2 * time.Second) })
		}
		return nil
	})
	for range 40 {
		c.fill(w, 0, mib/2)
	}
	c.must(b.stop())
	b.start()
	c.fill(w, 0, blockSize)
	if got, _ := c.current().Copy("b"); got.Released >= version {
		t.Errorf("the copy was released: %+v", got)
	}
}

func TestMaxLossBoundsAForkAndKeepsIt(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 1, state.Record{Size: mib, MaxLoss: topology.Duration(time.Hour)})
	a, w := c.nodes["a"], c.writer()
	kept := c.fill(w, 0, blockSize)
	c.withoutMaster()
	c.must(w.Drain(t.Context()))
	a.isolated.Store(true)
	forked := c.fill(w, 0, blockSize)

	w.set(func() { w.writer.links["b"].leased -= time.Hour })
	done := flushing(w)
	c.await("silence", func() bool { return silent(w) })
	if len(done) > 0 {
		t.Fatalf("the flush returned %v after MaxLoss", <-done)
	}
	c.edit(func(r *state.Record) { r.Promote("b", true) })
	c.setMaster(true)
	c.expect(c.writer(), 0, kept)
	a.isolated.Store(false)
	if err := <-done; !errors.Is(err, ErrNotWriter) {
		t.Errorf("the old writer's flush returned %v, want ErrNotWriter", err)
	}
	c.equal()
	pins := w.Log().History().Pins
	if len(pins) != 1 || !strings.HasPrefix(pins[0].Name, "stale-") || !w.Status().Keeps {
		t.Fatalf("got snapshots %+v", pins)
	}
	if !bytes.HasPrefix(c.restore(w, pins[0].Point), forked) {
		t.Error("the snapshot lacks the old writer's last write")
	}
}

func TestRebootedWriterNeedsOnlyItsCopy(t *testing.T) {
	c, a, b := pair(t, mib)
	data := c.fill(c.writer(), 0, mib/2)
	c.withoutMaster()
	a.powerCut(seeded())
	b.powerCut(seeded())
	a.start()
	c.await("silence", func() bool { return silent(c.disk("a")) })
	if c.disk("a").Ready() {
		t.Fatal("the writer is ready although its copy may have replaced it")
	}
	b.start()
	if c.expect(c.writer(), 0, data); c.disk("b").Status().Holds == 0 {
		t.Error("the copy has no ticket")
	}
	c.fill(c.writer(), 0, blockSize)
}

func TestHoldsSurvivesOnlyACleanStopWithMaxLoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 1, state.Record{Size: mib, MaxLoss: topology.Duration(time.Millisecond)})
	a, b := c.nodes["a"], c.nodes["b"]
	c.withoutMaster()
	c.fill(c.writer(), 0, blockSize)
	c.must(c.writer().Drain(t.Context()))
	a.isolated.Store(true)
	if b.reboot(); c.disk("b").Status().Holds == 0 || !bytes.Equal(a.image(), b.image()) {
		t.Error("a clean stop lost writes or the ticket")
	}
	a.isolated.Store(false)
	c.fill(c.writer(), 0, blockSize)
	c.must(c.writer().Drain(t.Context()))
	a.isolated.Store(true)
	b.kill()
	if b.start(); c.disk("b").Status().Holds != 0 {
		t.Error("the ticket survived a crash")
	}
}

func TestCopyTakesOverAfterAllLosePower(t *testing.T) {
	c, a, b := pair(t, mib)
	c.withoutMaster()
	data := c.fill(c.writer(), 0, blockSize)
	b.powerCut(seeded())
	a.powerCut(seeded())
	b.start()
	c.setMaster(true)
	c.expect(c.writer(), 0, data)
}

func TestFillerIsNotTakenForDamage(t *testing.T) {
	t.Parallel()
	c := newCluster(t, time.Minute, 1, state.Record{Size: mib})
	a, b := c.nodes["a"], c.nodes["b"]
	filler := func(end chain.Position) int64 {
		info, err := os.Stat(filepath.Join(b.dir, segmentName(end)))
		c.must(err)
		return info.Size() - int64(end&(1<<24-1))
	}
	c.withoutMaster()
	c.fill(c.writer(), 0, blockSize)
	end := c.disk("b").Log().End()
	a.isolated.Store(true)
	if b.unplug(); filler(end.Position) == 0 {
		t.Fatal("a small commit was appended")
	}
	if b.start(); c.disk("b").snapshot().Torn || c.disk("b").Status().Holds == 0 || c.disk("b").Log().End() != end {
		t.Errorf("after a power cut: %+v", c.disk("b").snapshot())
	}
}

func TestCatchUpReadsAndSendsOnlyWhatChanged(t *testing.T) {
	c, a, b := pair(t, 2*mib)
	c.fill(c.writer(), 0, mib)
	c.equal()
	for _, test := range []struct {
		name    string
		event   func()
		maxRead int64
	}{
		{"nothing", func() {}, chunkSize},
		{"kill", func() { a.kill(); a.start() }, 2 * chunkSize},
		{"reboot", a.reboot, 2 * chunkSize},
		{"power cut", func() { a.powerCut(seeded()); a.start() }, 2 * mib},
	} {
		c.must(b.stop())
		c.fill(c.writer(), 0, blockSize)
		test.event()
		a.read.Store(0)
		a.sent.Store(0)
		b.start()
		if c.equal(); a.sent.Load() > 2*chunkSize || a.read.Load() > test.maxRead {
			t.Errorf("after %s: read %d and sent %d bytes", test.name, a.read.Load(), a.sent.Load())
		}
	}
	c.await("the base", func() bool { return len(c.disk("b").Log().History().Chains) > 0 })
	b.read.Store(0)
	c.edit(func(r *state.Record) { r.Target = "b" })
	c.await("the move", func() bool { return c.current().Writer == "b" })
	if c.equal(); b.read.Load() > 0 {
		t.Errorf("after a move: read %d bytes", b.read.Load())
	}
}

func TestInterruptedCatchUpResumes(t *testing.T) {
	for name, usable := range map[string]bool{"first copy": false, "later": true} {
		t.Run(name, func(t *testing.T) {
			c, a, b := pair(t, 4*mib)
			c.must(b.stop())
			before, w := b.image(), c.writer()
			if !usable {
				c.must(os.Remove(filepath.Join(b.dir, imageName)))
			}
			c.fill(w, 0, 4*mib)
			var reads atomic.Int64
			halfway, resume := make(chan struct{}), make(chan struct{})
			a.setHook(func(op, name string) error {
				if op == "read" && name == imageName && reads.Add(1) == 48 {
					close(halfway)
					<-resume
				}
				return nil
			})
			b.written.Store(0)
			b.start()
			<-halfway
			c.await("half of the disk", func() bool { return b.written.Load()+c.disk("b").Log().History().Bytes > 2*mib })
			if s := c.disk("b").Status(); s.Usable != usable || usable && !bytes.Equal(b.image(), before) {
				t.Errorf("halfway, the copy is inconsistent: %+v", s)
			}
			b.process.Load().hangUp()
			close(resume)
			c.fill(w, 0, blockSize)
			if c.equal(); reads.Load() > 48+48 {
				t.Errorf("read %d chunks of 64", reads.Load())
			}
		})
	}
}

func TestDiskGrowsOnlyIfThereIsSpace(t *testing.T) {
	c, a, _ := pair(t, mib)
	w := c.writer()
	c.edit(func(r *state.Record) { r.Size = 2*mib - 1 })
	c.await("growth", func() bool { return w.Size() == 2*mib })
	c.fill(w, mib, mib)
	c.equal()
	if free, _, err := disk.Space(a.dir); err != nil || free > maxSize/2 {
		return
	}
	c.edit(func(r *state.Record) { r.Size = maxSize })
	c.await("a problem", func() bool { return strings.Contains(w.Status().Problem, "no space") })
	c.fill(w, mib, mib)
	if w.Status().Failed || w.Size() != 2*mib {
		t.Errorf("after a refused growth: status %+v with %d bytes, want no failure and 2 MiB", w.Status(), w.Size())
	}
}

func failing(op, file string, err error) func(string, string) error {
	return func(have, name string) error {
		if have == op && name == file {
			return err
		}
		return nil
	}
}

func TestWriterFailsOverAfterAnIOError(t *testing.T) {
	for _, name := range []string{"write image", "sync image", "write journal", "sync journal"} {
		t.Run(name, func(t *testing.T) {
			c, a, _ := pair(t, mib)
			w := c.writer()
			data := c.fill(w, 0, maxWrite)
			c.withoutMaster()
			op, file, _ := strings.Cut(name, " ")
			a.setHook(failing(op, file, syscall.EIO))
			_, _ = w.WriteAt(data, maxWrite)
			first := w.Flush()
			if a.setHook(nil); first == nil || w.Flush() == nil || !w.Status().Failed {
				t.Fatalf("the error was forgotten: %v, %+v", first, w.Status())
			}
			if w.resume(); !w.Broken() {
				t.Error("the writer has resumed after an error that free space does not cure")
			}
			c.setMaster(true)
			c.await("a failover", func() bool { return c.current().Writer == "b" })
			c.expect(c.writer(), 0, data)
			c.equal()
		})
	}
}

func TestFullCopyIsReleasedAndReturns(t *testing.T) {
	c, _, b := pair(t, mib)
	w := c.writer()
	b.setHook(failing("write", imageName, syscall.ENOSPC))
	c.fill(w, 0, mib)
	c.await("a release", func() bool { return len(w.Status().Links) == 0 })
	// A slow copy is released too, which can happen before it has tried to write.
	c.await("the copy's error", func() bool { return strings.Contains(c.disk("b").Status().Problem, "no space") })
	if s := c.disk("b").Status(); s.Holds != 0 || s.Usable {
		t.Errorf("b's status = %+v, want no ticket and no usable image", s)
	}
	c.fill(w, 0, mib)
	b.setHook(nil)
	c.nodes["a"].reboot() // ends the delay before the next attempt
	c.equal()
}

func TestWriterNeverMakesAnEmptyImage(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"no directory": os.RemoveAll,
		"no image":     func(dir string) error { return os.Remove(filepath.Join(dir, imageName)) },
		"short image":  func(dir string) error { return os.Truncate(filepath.Join(dir, imageName), chunkSize) },
	} {
		t.Run(name, func(t *testing.T) {
			c, a, _ := pair(t, mib)
			data := c.fill(c.writer(), mib/2, blockSize)
			c.withoutMaster()
			c.must(errors.Join(a.stop(), damage(a.dir)))
			a.cloned = name == "no directory" // it has forgotten its runs
			a.start()
			c.setMaster(true)
			c.await("a failover", func() bool { return c.current().Writer == "b" })
			c.expect(c.writer(), mib/2, data)
			c.equal()
		})
	}
}

func TestStateSurvivesOneDamagedSlot(t *testing.T) {
	c, a, _ := pair(t, mib)
	c.withoutMaster()
	c.must(a.stop())
	path := filepath.Join(a.dir, stateName)
	good, err := os.ReadFile(path)
	c.must(err)
	for _, slots := range [][]int{{0}, {1}, {0, 1}} {
		data := bytes.Clone(good)
		for _, slot := range slots {
			data[slot*slotSize+20]++
		}
		c.must(os.WriteFile(path, data, 0))
		f, s, err := openState(Options{Dir: a.dir})
		if (err != nil) != (len(slots) == 2) || err == nil && (s.Ticket("b") == 0 || f.raw.Close() != nil) {
			t.Errorf("with slots %v damaged: got %+v, %v, want b's ticket, or an error if both are damaged", slots, s, err)
		}
	}
}

func TestWriterWithoutCopiesKeepsTheHistory(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 0, state.Record{Size: mib})
	a := c.nodes["a"]
	for _, event := range []func(){func() {}, func() { a.kill(); a.start() }, func() { a.powerCut(seeded()); a.start() }} {
		c.fill(c.writer(), 0, mib)
		event()
		w := c.writer()
		c.fill(w, chunkSize, blockSize)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		_, err := w.Reach(ctx, w.Mark())
		cancel()
		c.must(err)
		c.await("the history", func() bool { return bytes.Equal(c.restore(w, w.Log().End()), a.image()) })
	}
}

func TestIdleDiskWritesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 200*time.Millisecond, 1, state.Record{Size: mib})
	a, b, w := c.nodes["a"], c.nodes["b"], c.writer()
	c.fill(w, 0, blockSize)
	c.equal()
	c.withoutMaster()
	c.awaitProgress(w)
	sent, written, end := a.sent.Load(), a.written.Load()+b.written.Load(), c.disk("b").Log().End()
	c.must(w.Flush())
	a.scrub()
	b.scrub()
	c.await("idle marks", func() bool { return a.sent.Load() >= sent+2*headerSize })
	if a.written.Load()+b.written.Load() != written || c.disk("b").Log().End() != end {
		t.Error("an idle disk was written to")
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	c, _, _ := pair(t, mib)
	w, data := c.writer(), noise(2*blockSize)
	for _, r := range []struct {
		data   []byte
		offset int64
	}{{data, -blockSize}, {data, mib - blockSize}, {data, 512}, {data[:512], 0}, {data[1:][:blockSize], 0}} {
		if _, err := w.WriteAt(r.data, r.offset); !errors.Is(err, syscall.EINVAL) {
			t.Errorf("write of %d bytes at %d = %v, want EINVAL", len(r.data), r.offset, err)
		}
	}
	if _, err := c.disk("b").WriteAt(data, 0); !errors.Is(err, ErrNotWriter) {
		t.Errorf("write on the copy = %v, want ErrNotWriter", err)
	}
	c.fill(w, 0, blockSize)
	c.must(c.nodes["a"].stop())
	if !errors.Is(w.Flush(), ErrStopped) {
		t.Errorf("flush after Run = %v, want ErrStopped", w.Flush())
	}
}
