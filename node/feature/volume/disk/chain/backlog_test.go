package chain

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// read returns the image with its backlog.
func (f *fixture) read() []byte {
	data := make([]byte, testSize)
	_, err := f.Backlog().ReadAt(f.image, data, 0)
	f.must(err)
	return data
}

// deferring passes blocks to the backlog or to the image at random.
type deferring struct{ *fixture }

func (d deferring) Put(b Blocks) (Outcome, error) {
	if d.random.IntN(3) > 0 {
		d.Backlog().Add(b)
		return Outcome{Deferred: true}, nil
	}
	d.Backlog().Remove(b)
	return d.image.Put(b)
}

func (d deferring) Sync() error { return d.image.Sync() }

func TestImageAndBacklogHaveEveryAppliedFrame(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1<<30)
	for step := range 300 {
		switch f.random.IntN(8) {
		case 0:
			f.powerCut()
		case 1:
			_, err := f.Backlog().WriteOldest(f.image)
			f.must(err)
		case 2:
			f.must(f.Backlog().Settle(f.image.Sync, false))
		case 3:
			if step%4 == 0 { // as after a rollback
				f.powerCut()
				f.must(f.Backlog().Forget())
			}
		default:
			f.add(1+f.random.IntN(MaxBlocks/2), true)
			f.must(f.Sync())
		}
		_, err := f.Apply(deferring{f}, f.random.IntN(4) == 0)
		if f.must(err); !bytes.Equal(f.read(), f.disk) {
			t.Fatalf("the data is wrong after step %d", step)
		}
	}
}

func TestBacklogKeepsItsFramesAfterABreak(t *testing.T) {
	f := newFixture(t, 1)
	f.image.backlog = f.Backlog()
	f.add(MaxBlocks, true)
	f.must(f.Sync())
	_, err := f.Apply(f.image, true)
	f.must(err)
	f.must(f.Break(Stamp{}))
	f.SetLimit(1)
	if f.powerCut(); !bytes.Equal(f.read(), f.disk) {
		t.Fatal("the backlog's frame was pruned")
	}

	_, err = f.Backlog().WriteOldest(f.image)
	f.must(err)
	f.must(f.Backlog().Settle(f.image.Sync, true))
	if f.SetLimit(1); f.History().Bytes != 0 || !bytes.Equal(f.image.synced, f.disk) {
		t.Errorf("the log has %d bytes after the backlog was written", f.History().Bytes)
	}
}

func TestExtentsListEachBlockOnce(t *testing.T) {
	const blocks = 40
	random := rand.New(rand.NewPCG(1, 1))
	type source struct {
		frame Position
		index int
	}
	var list extents
	var want [blocks]source
	for frame := Position(1); frame < 500; frame++ {
		from := random.IntN(blocks)
		to := from + 1 + random.IntN(blocks-from)
		e := extent{from: int64(from) * BlockSize, to: int64(to) * BlockSize, frame: frame, first: 3}
		if clear(want[from:to]); random.IntN(2) == 0 {
			list = list.replace(e.from, e.to)
		} else {
			list = list.replace(e.from, e.to, e)
			for i := from; i < to; i++ {
				want[i] = source{frame, 3 + i - from}
			}
		}

		var stored extents
		if text, _ := list.MarshalText(); stored.UnmarshalText(text) != nil || !slices.Equal(stored, list) {
			t.Fatalf("%v is stored as %v", list, stored)
		}
		var got [blocks]source
		for i := range got {
			at := int64(i) * BlockSize
			if a, b := list.overlapping(at, at+BlockSize); b == a+1 {
				got[i] = source{list[a].frame, list[a].part(at, at+BlockSize).first}
			}
		}
		if got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

// filling is an image in which every block was empty before.
type filling struct{ discard }

func (filling) Put(b Blocks) (Outcome, error) { return Outcome{Filled: len(b.Data) / BlockSize}, nil }

func TestOnlyReplacedDataMakesABaseDue(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	f.base()
	write := func(image Image) {
		for range 20 {
			f.add(MaxBlocks, true)
		}
		f.must(f.Sync())
		_, err := f.Apply(image, true)
		f.must(err)
		f.powerCut()
	}
	if write(filling{}); f.Due() {
		t.Error("a base is due that would be as large as the chain")
	}
	write(discard{})
	if write(discard{}); !f.Due() {
		t.Error("no base is due, although it would be a third of the chain")
	}
}
