package mirror

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// filled returns a protected disk that is full of the returned data.
func filled(t *testing.T) (c *cluster, a, b *node, data []byte) {
	c, a, b = pair(t, mib)
	c.consistent() // the data goes into the log, not into the base
	data = c.fill(c.writer(), 0, mib)
	c.consistent()
	return c, a, b, data
}

func (c *cluster) pinned(n *node, prefix string) []byte {
	for _, pin := range c.disk(n.id).Log().History().Pins {
		if strings.HasPrefix(pin.Name, prefix) {
			return c.restore(c.disk(n.id), pin.Point)
		}
	}
	return nil
}

func TestScrubRepairsEitherSide(t *testing.T) {
	for _, id := range []string{"a", "b"} {
		t.Run(id, func(t *testing.T) {
			c, _, _, data := filled(t)
			n := c.nodes[id]
			c.minute = quick
			c.cycle((*node).shutDown, func() { n.damage(imageName, 5*blockSize) })
			c.awaitDamage(n, state.Repaired)
			if c.consistent(); !bytes.Equal(n.image(), data) {
				t.Error("the damage has spread")
			}
			c.must(c.disk(id).update(func(s *stored) { s.DamagedAt = 1 })) // found in 1970
			n.scrub()
			c.awaitDamage(n, state.Repaired)
			c.must(c.disk(id).update(func(s *stored) { s.DamagedAt -= int64(7 * 24 * time.Hour / time.Second) }))
			n.scrub()
			c.awaitDamage(n, "")
		})
	}
}

func TestReadRepairsFromTheCopy(t *testing.T) {
	c, a, _, data := filled(t)
	c.freeze()
	a.damage(imageName, 0)
	a.damage(imageName, mib/2)
	c.expect(c.writer(), 0, data)
	c.awaitDamage(a, state.Repaired)
}

// dropSums does to a node that is off what an older release does, which has no journal.
func (n *node) dropSums() {
	f, s, err := openState(Options{Dir: n.dir})
	n.c.must(err)
	s.Summed, s.Journal = true, 0
	n.c.must(errors.Join(f.save(s), f.raw.Close(), os.Truncate(filepath.Join(n.dir, sumsName), blockSize)))
}

func TestIdleWriterFindsDamageAfterAPowerCut(t *testing.T) {
	c, a, b, data := filled(t)
	c.awaitProgress(c.writer())
	c.cycle((*node).unplug, func() { a.damage(imageName, blockSize); b.isolated.Store(true) })
	c.writer()
	b.isolated.Store(false)
	c.expect(c.protected(), 0, data)
	c.awaitDamage(a, state.Repaired)
}

func TestBadBlockDoesNotSpreadAfterAPowerCut(t *testing.T) {
	for name, meanwhile := range map[string]func(*node){"with a journal": func(*node) {}, "without sums": (*node).dropSums} {
		t.Run(name, func(t *testing.T) {
			c, a, _, data := filled(t)
			c.cycle((*node).unplug, func() { meanwhile(a); a.damage(imageName, blockSize) })
			c.expect(c.writer(), 0, data)
			c.consistent()
		})
	}
}

func TestLateCopyKeepsWhatAnUncheckedWriterReplaces(t *testing.T) {
	c, a, b, data := filled(t)
	c.cycle((*node).unplug, func() { a.dropSums(); a.damage(imageName, blockSize); b.isolated.Store(true) })
	c.writer()
	b.isolated.Store(false)
	if c.equal(); !bytes.Equal(c.pinned(b, unverifiedName), data) {
		t.Error("the copy's state was not kept")
	}
}

func TestUnreadableBlockWithoutASumComesFromTheCopy(t *testing.T) {
	c, a, _, data := filled(t)
	c.freeze()
	w := c.writer().writer
	w.image.mu.Lock()
	w.image.page(0).set(0, noSum)
	w.image.mu.Unlock()
	a.damage(imageName, 0)
	r := repair{image: w.image, bad: map[int64]uint32{0: noSum}}
	c.await("the repair", func() bool { return r.fromCopy(w.links["b"]) && len(r.bad) == 0 })
	c.expect(c.writer(), 0, data[:blockSize])
}

func TestKnownBadCopyDoesNotTakeOver(t *testing.T) {
	c, a, b, data := filled(t)
	c.freeze()
	a.isolated.Store(true)
	b.damage(imageName, 0)
	b.scrub()
	b.reboot()
	c.setMaster(true)
	c.step()
	if c.current().Successor != "" || c.current().Writer != "a" || c.disk("b").Status().Damage != state.Repairing {
		t.Fatalf("record = %+v, b's damage = %q, want writer a, no successor and %q",
			c.current(), c.disk("b").Status().Damage, state.Repairing)
	}
	a.isolated.Store(false)
	c.equal()
	c.expect(c.writer(), 0, data)
}

func TestPromotedCopyRepairsFromItsHistory(t *testing.T) {
	c, a, b, data := filled(t)
	c.cycle((*node).shutDown, func() { b.damage(imageName, 0); a.isolated.Store(true) })
	c.expect(c.writer(), 0, data)
	c.awaitDamage(b, state.Repaired)
}

func TestWrongBytesAreNotServedWhileTheCopyIsAway(t *testing.T) {
	c, a, b, data := filled(t)
	c.must(b.stop())
	a.damage(imageName, 0)
	if _, err := c.writer().ReadAt(aligned(blockSize), 0); !errors.Is(err, chain.ErrBadBlock) {
		t.Fatalf("read of the damaged block = %v, want ErrBadBlock", err)
	}
	a.scrub()
	c.awaitDamage(a, state.Repairing)
	b.start()
	c.awaitDamage(a, state.Repaired)
	c.await("the data", func() bool { return bytes.Equal(a.image(), data) })
}

func TestBlockThatNoNodeHasIsReportedLost(t *testing.T) {
	c, a, b, data := filled(t)
	a.damage(imageName, 0)
	b.damage(imageName, 0)
	b.scrub()
	c.awaitDamage(a, state.Lost)
	c.equal()
	for range 2 { // later catch-ups must not replace the snapshot
		c.must(b.stop())
		c.fill(c.writer(), chunkSize, blockSize)
		b.start()
		c.equal()
	}
	if !bytes.Equal(c.pinned(b, intactPrefix), data) || c.disk("a").Status().LostAt == 0 {
		t.Error("the copy's history was not kept")
	}
}

func TestWriterKeepsItsHistoryFromBeforeALoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 0, state.Record{Size: mib})
	a, w := c.nodes["a"], c.writer()
	data := c.fill(w, 0, mib)
	c.awaitHistory(a)
	w.writer.image.mu.Lock()
	w.writer.image.setSum(0, noSum+1) // no source has this version
	w.writer.image.mu.Unlock()
	a.scrub()
	c.awaitDamage(a, state.Lost)
	for range 2 {
		a.powerCut(seeded()) // starts another chain
		a.start()
		c.fill(c.writer(), 0, mib)
		c.awaitHistory(a)
	}
	if c.writer().Log().SetLimit(0); !bytes.Equal(c.pinned(a, intactPrefix), data) {
		t.Error("the history from before the loss is gone")
	}
}

func TestOwnLogCatchesUpAfterALoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 0, state.Record{Size: mib})
	a, d := c.nodes["a"], c.writer()
	c.fill(d, 0, blockSize)
	c.awaitHistory(a)
	c.must(d.recordDamage(func(s *stored) { s.Lost = true }))

	// The next session cannot pass this write's chunk before it is complete, so its catch-up must send it.
	d.writer.order.Lock()
	d.set(func() { d.writer.links["a"].drop(errors.New("interrupted")) })
	err := d.writer.writeInOrder(noise(blockSize), 0)
	d.writer.order.Unlock()
	c.must(errors.Join(err, d.Flush()))
	c.awaitHistory(a)
}

// The log would end its session at every request to compare.
func TestOwnLogIsNotCompared(t *testing.T) {
	t.Parallel()
	c := newCluster(t, quick, 0, state.Record{Size: mib})
	c.minute = time.Microsecond // the comparison is due at once
	c.cycle((*node).shutDown, func() {})
	a, d := c.nodes["a"], c.writer()
	sessions := map[*session]bool{}
	for range 20 {
		c.fill(d, 0, blockSize)
		c.awaitHistory(a)
		d.set(func() { sessions[d.writer.links["a"].session] = true })
	}
	if len(sessions) > 1 {
		t.Errorf("the log had %d sessions, want one", len(sessions))
	}
}

func TestDifferenceWithoutSumsKeepsBoth(t *testing.T) {
	c, a, b, data := filled(t)
	c.minute, b.damaged = time.Millisecond, true
	c.cycle((*node).shutDown, func() {
		// Format 2 drops this field, and writes without updating the sums.
		f, s, err := openState(Options{Dir: a.dir})
		c.must(err)
		s.Summed = false
		c.must(errors.Join(f.save(s), f.raw.Close()))
		a.damage(imageName, 0)
		a.damaged = false
	})
	c.await("the comparison", func() bool { return c.disk("b").Status().Differed != "" })
	if c.equal(); !bytes.Equal(c.pinned(b, differedPrefix), data) || bytes.Equal(a.image(), data) {
		t.Error("one side was not kept")
	}
}

func TestCopyThatCannotMakeASnapshotIsNotOverwritten(t *testing.T) {
	c, a, b, data := filled(t)
	for i, log := 0, c.disk("b").Log(); i < chain.MaxPins; i++ {
		c.must(log.Pin(strconv.Itoa(i), log.End()))
	}
	c.minute = time.Millisecond
	c.cycle((*node).shutDown, func() { a.damage(sumsName, blockSize); a.damage(imageName, 0) })
	c.await("the refusal", func() bool { return strings.Contains(c.disk("b").Status().Problem, "too many snapshots") })
	c.minute = time.Hour
	a.reboot()
	if c.protected(); !bytes.Equal(b.image(), data) {
		t.Error("the copy's version is gone")
	}
}

func TestWritesAreNotTakenForDamage(t *testing.T) {
	c, a, _ := pair(t, 3*regionSize)
	c.minute = time.Microsecond // checks, compares and saves sums all the time
	c.cycle((*node).shutDown, func() {})
	random := seeded()
	for range 3 {
		for range 100 {
			_, err := c.writer().WriteAt(noise(chunkSize), random.Int64N(2*regionSize/blockSize)*blockSize)
			c.must(err)
		}
		c.cycle((*node).unplug, func() {})
		a.scrub()
		c.equal()
	}
}

func TestSumsOfManyRegionsAreBounded(t *testing.T) {
	d := &Disk{Options: Options{Dir: t.TempDir(), journalSize: smallJournal}, stored: stored{Summed: true}, log: new(chain.Log)}
	im, err := d.openImage(os.O_CREATE, true)
	c, block := &cluster{t: t}, noise(blockSize)
	c.must(err)
	defer im.Close()
	for region := range int64(maxChanged + 10) {
		_, err := im.WriteAt(block, region*regionSize)
		c.must(err)
	}
	(&node{c: c, dir: d.Dir}).damage(imageName, 0)
	if _, err := im.ReadAt(block, 0); !errors.Is(err, chain.ErrBadBlock) || len(im.changed) > maxChanged {
		t.Errorf("read = %v with %d pages in memory, want ErrBadBlock with at most %d", err, len(im.changed), maxChanged)
	}
}

func TestDamagedLogIsFoundAndRepaired(t *testing.T) {
	finders := map[string]func(*cluster, *node, func()){
		"scrub":     func(_ *cluster, b *node, damage func()) { damage(); b.scrub() },
		"power cut": func(c *cluster, b *node, damage func()) { c.cycle((*node).unplug, damage); c.protected(); b.scrub() },
		"backup": func(c *cluster, _ *node, damage func()) {
			damage()
			if _, err := c.replay(c.disk("b")); !errors.Is(err, chain.ErrDamaged) {
				c.t.Errorf("replay of the damaged log = %v, want ErrDamaged", err)
			}
		},
		"snapshot": func(c *cluster, _ *node, damage func()) {
			damage()
			q := Query{Do: DoReach, Name: "new", Mark: c.writer().Mark()}
			c.must(c.disk("b").Answer(c.t.Context(), q, func(Reply, ...io.Reader) error { return nil }))
		},
	}
	for finder, find := range finders {
		for _, file := range []string{"*.segment", "*.base", "index.json", "index.*"} {
			if strings.HasPrefix(file, "index") && (finder == "backup" || finder == "snapshot") {
				continue
			}
			t.Run(file+" and a "+finder, func(t *testing.T) {
				c, _, b, data := filled(t)
				c.must(c.disk("b").Log().Pin("old", c.disk("b").Log().End()))
				find(c, b, func() {
					paths, _ := filepath.Glob(filepath.Join(b.dir, "log", file))
					for _, path := range paths {
						b.damage("log/"+filepath.Base(path), 0)
					}
				})
				c.awaitDamage(b, state.Repaired)
				c.expect(c.writer(), 0, data)
				if c.consistent(); file == "index.json" && !bytes.Equal(c.pinned(b, "old"), data) {
					t.Error("the snapshot is gone")
				}
			})
		}
	}
}

func TestDamagedEndOfTheLogLosesNoWrite(t *testing.T) {
	c, _, b, _ := filled(t)
	data := c.fill(c.writer(), 0, 2*blockSize)
	c.cycle((*node).unplug, func() {
		paths, _ := filepath.Glob(filepath.Join(b.dir, "log", "*.segment"))
		name := "log/" + filepath.Base(paths[len(paths)-1])
		b.damage(name, b.used(name)-100)
	})
	c.expect(c.writer(), 0, data)
	c.consistent()
}

func TestWriterNeedsNoLog(t *testing.T) {
	c, a, b, data := filled(t)
	c.cycle((*node).shutDown, func() {
		a.damage("log/index.json", 0)
		a.damage("log/index.copy", 0)
		b.isolated.Store(true)
	})
	c.expect(c.writer(), 0, data)
}

func TestCloneNeverReplacesNewerData(t *testing.T) {
	for _, test := range []struct {
		name, id                         string
		running, late, released, restart bool
		writes                           int
	}{
		{name: "writer", id: "a"},
		{name: "writer, with a late copy", id: "a", late: true},
		{name: "running writer", id: "a", running: true},
		{name: "running writer, long ago", id: "a", running: true, writes: 3 * maxAhead},
		{name: "running writer, before a new ticket", id: "a", running: true, released: true, late: true},
		{name: "restarting writer", id: "a", running: true, restart: true},
		{name: "copy", id: "b"},
		{name: "copy, with a late writer", id: "b", late: true},
		{name: "running copy", id: "b", running: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, other, b, _ := filled(t)
			n, clone := c.nodes[test.id], ""
			if n == other {
				other = b
			}
			if c.freeze(); test.running {
				if test.restart { // the run continues either way
					c.must(n.stop())
				} else {
					n.kill()
				}
				clone = n.clone()
				n.start()
			} else {
				c.cycle((*node).shutDown, func() { clone = n.clone() })
			}
			if test.released {
				c.edit(func(r *state.Record) { r.Copies[0] = state.Copy{Node: "b", Released: r.Version} })
				c.freeze()
			}
			for range test.writes {
				_, err := c.writer().WriteAt(noise(blockSize), 0)
				c.must(err)
			}
			newer := c.fill(c.writer(), 0, mib/2)
			c.awaitProgress(c.writer())
			c.cycle((*node).unplug, func() { n.dir = clone; other.isolated.Store(test.late) })
			if test.late {
				for range 5 {
					c.step()
				}
				if r := c.current(); c.disk(n.id).Ready() || r.Writer != "a" || n.id == "a" && !c.disk("a").Status().Failed {
					t.Fatalf("the clone was not recognized: %+v", r)
				}
				other.isolated.Store(false)
			}
			c.expect(c.writer(), 0, newer)
			c.consistent()
		})
	}
}

func TestCopyRecognizesACloneWithoutTheMasters(t *testing.T) {
	c, a, _, _ := filled(t)
	c.freeze()
	a.shutDown()
	clone := a.clone()
	a.start()
	newer := c.fill(c.writer(), 0, blockSize)
	a.shutDown()
	a.dir = clone
	a.isolated.Store(true)
	for range 3 { // the clone's runs overtake the original's
		a.reboot()
	}
	a.isolated.Store(false)
	c.await("the clone's failure", func() bool { return c.disk("a").Status().Failed })
	c.setMaster(true)
	c.expect(c.writer(), 0, newer)
}
