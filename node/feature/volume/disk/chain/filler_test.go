package chain

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// card models what a power cut leaves of the last segment.
type card struct {
	*fixture
	// path is the segment that was synced last, and durable its content at that time.
	path    string
	durable []byte
	// overwrites and resizes count the syncs of both kinds.
	overwrites, resizes int
	beforeSync          func()
}

func newCard(t *testing.T) *card {
	c := &card{fixture: newFixture(t, 1<<30), beforeSync: func() {}}
	c.path = c.segmentPath(0)
	c.syncFile = func(f *os.File, resized bool) error {
		c.beforeSync()
		data, err := os.ReadFile(f.Name())
		if resized {
			c.resizes++
		} else if c.overwrites++; f.Name() != c.path || len(data) != len(c.durable) {
			t.Error("a new size was not synced")
		}
		c.path, c.durable = f.Name(), data
		return err
	}
	return c
}

func (c *card) commit(blocks int) {
	c.add(blocks, true)
	c.must(c.Sync())
}

// cut opens what a power cut leaves of a log with one segment. Each overwritten sector may be old or new, and what was
// appended may end anywhere.
func (c *card) cut() *Log {
	data, err := os.ReadFile(c.segmentPath(0))
	c.must(err)
	if len(data) > len(c.durable) {
		data = data[:min(len(data), len(c.durable)+c.random.IntN(2*(len(data)-len(c.durable))))]
	} else if c.random.IntN(2) == 0 {
		data = append(data, c.durable[len(data):]...)
	}
	odds := 1 << c.random.IntN(6)
	for at := 0; at < min(len(data), len(c.durable)); at += sectorSize {
		if c.random.IntN(odds) == 0 {
			copy(data[at:], c.durable[at:min(at+sectorSize, len(c.durable))])
		}
	}
	return c.reopen(data)
}

// reopen opens a copy of the log that has the given segment.
func (c *card) reopen(segment []byte) *Log {
	dir := c.t.TempDir()
	c.must(errors.Join(
		os.WriteFile(filepath.Join(dir, indexName), index{}.encode(), 0o600),
		os.WriteFile(filepath.Join(dir, copyName), index{}.encode(), 0o600),
		os.WriteFile(filepath.Join(dir, filepath.Base(c.segmentPath(0))), segment, 0o600)))
	l, err := Open(dir, 1<<30)
	c.must(err)
	c.must(l.Close())
	return l
}

func TestSmallCommitsKeepTheSizeOfTheSegment(t *testing.T) {
	c := newCard(t)
	for range 200 {
		c.commit(1)
	}
	if c.resizes > 4 || c.overwrites+c.resizes != 200 {
		t.Errorf("200 commits took %d syncs with a new size and %d without", c.resizes, c.overwrites)
	}
}

func TestLargeOrEmptyCommitsWriteNoFiller(t *testing.T) {
	c := newCard(t)
	c.must(c.Sync())
	c.commit(smallSync / BlockSize)
	if c.must(c.Sync()); int64(len(c.durable)) != c.tail.offset() {
		t.Errorf("the segment has %d bytes for %d bytes of frames", len(c.durable), c.tail.offset())
	}
}

func TestPowerCutWhileOverwritingIsNotDamage(t *testing.T) {
	t.Parallel()
	c := newCard(t)
	c.beforeSync = func() {
		l, image := c.cut(), newMemory()
		if l.Found() != Intact || l.End().Seq < c.End().Seq {
			t.Fatalf("found condition %d and write %d after write %d was synced", l.Found(), l.End().Seq, c.End().Seq)
		}
		at, err := l.Apply(image, false)
		c.must(err)
		c.want(image, at.Seq)
	}
	for range 30 {
		for range c.random.IntN(3) {
			c.add(1+c.random.IntN(3), c.random.IntN(2) == 0)
		}
		c.add(1+c.random.IntN(4), true)
		c.must(c.Sync())
	}
}

func TestDamageBeforeFillerIsReported(t *testing.T) {
	c := newCard(t)
	c.commit(2)
	c.commit(2)
	last := int(c.tail.offset())/sectorSize*sectorSize - sectorSize
	for _, test := range []struct {
		name  string
		at    int
		value byte
		want  Condition
	}{
		{"zeros in the last frame", last, 0, Torn},
		{"an erased sector in the last frame", last, 0xff, Torn},
		{"a lost write before a whole frame", sectorSize, Filler, Broken},
		{"damaged filler", last + 4*sectorSize, 0, Intact},
	} {
		data := slices.Clone(c.durable)
		copy(data[test.at:], bytes.Repeat([]byte{test.value}, sectorSize))
		if got := c.reopen(data).Found(); got != test.want {
			t.Errorf("%s: found condition %d, want %d", test.name, got, test.want)
		}
	}
}

func TestOnlyAGrowingSegmentHasFiller(t *testing.T) {
	c := newCard(t)
	onlyFrames := func(n uint64) {
		t.Helper()
		data, err := os.ReadFile(c.segmentPath(n))
		if length, _, invalid := Seek(bytes.NewReader(data), Forever); err != nil || invalid != nil || length != int64(len(data)) {
			t.Errorf("segment %d has %d bytes of frames in %d: %v", n, length, len(data), errors.Join(err, invalid))
		}
	}
	for c.tail.offset() < segmentSize-maxData {
		c.add(MaxBlocks/2, true)
	}
	c.must(c.Sync())
	c.commit(1)
	c.commit(MaxBlocks)
	c.commit(1)
	onlyFrames(0)
	c.powerCut()
	onlyFrames(1)
	if at := c.apply(); at.Seq != c.seq || c.Found() != Intact {
		t.Errorf("recovered to write %d of %d, in condition %d", at.Seq, c.seq, c.Found())
	}
}

func TestDroppedFramesDoNotReturn(t *testing.T) {
	c := newCard(t)
	c.commit(1)
	before := slices.Clone(c.disk)
	c.add(MaxBlocks, false) // longer than the next filler
	c.must(c.Sync())
	c.must(c.Discard())
	c.disk = before
	c.commit(1)
	if rest := bytes.TrimLeft(c.durable[c.tail.offset():], string([]byte{Filler})); len(rest) > 0 {
		t.Errorf("%d bytes of old frames follow the end", len(rest))
	}
}
