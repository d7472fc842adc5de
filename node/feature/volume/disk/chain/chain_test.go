package chain

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

const testSize = 256 * BlockSize

// memory is an image that remembers what was synced.
type memory struct {
	data, synced []byte
	onRead       func()
	// backlog takes all blocks if it is set.
	backlog *Backlog
}

func newMemory() *memory {
	return &memory{data: make([]byte, testSize), synced: make([]byte, testSize)}
}

func (m *memory) WriteAt(p []byte, at int64) (int, error) { return copy(m.data[at:], p), nil }
func (m *memory) Sync() error                             { copy(m.synced, m.data); return nil }

func (m *memory) Put(b Blocks) (Outcome, error) {
	outcome := Outcome{Deferred: m.backlog != nil}
	for block := range slices.Chunk(m.data[b.Offset:][:len(b.Data)], BlockSize) {
		if bytes.Count(block, []byte{0}) == BlockSize {
			outcome.Filled++
		}
	}
	if outcome.Deferred {
		m.backlog.Add(b)
	} else {
		copy(m.data[b.Offset:], b.Data)
	}
	return outcome, nil
}

func (m *memory) ReadAt(p []byte, at int64) (int, error) {
	if m.onRead != nil {
		m.onRead()
	}
	return copy(p, m.data[at:]), nil
}

// fixture is a copy, and the checksum of every state that its disk has had.
type fixture struct {
	t *testing.T
	*Log
	image  *memory
	disk   []byte
	states map[uint64]uint32
	seq    uint64
	source *rand.ChaCha8
	random *rand.Rand
}

func newFixture(t *testing.T, limit int64) *fixture {
	f := &fixture{t: t, image: newMemory(), disk: make([]byte, testSize), source: rand.NewChaCha8([32]byte{1})}
	f.states, f.random = map[uint64]uint32{0: crc32.ChecksumIEEE(f.disk)}, rand.New(f.source)
	f.open(t.TempDir(), limit)
	t.Cleanup(func() { f.Close() })
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) open(dir string, limit int64) {
	l, err := Open(dir, limit)
	f.must(err)
	f.Log = l
}

func (f *fixture) powerCut() {
	f.Close()
	copy(f.image.data, f.image.synced)
	f.open(f.dir, f.limit)
}

func (f *fixture) add(blocks int, whole bool) {
	f.seq++
	frame := Frame{Stamp: Stamp{Epoch: 1, Seq: f.seq, Time: int64(f.seq) * 1000}, Whole: whole}
	at := f.random.IntN(testSize/BlockSize-blocks) * BlockSize
	data := f.disk[at : at+blocks*BlockSize]
	f.source.Read(data)
	frame.Put(int64(at), data)
	f.must(f.Append(&frame))
	f.states[f.seq] = crc32.ChecksumIEEE(f.disk)
}

func (f *fixture) apply() Point {
	f.t.Helper()
	f.must(f.Sync())
	at, err := f.Apply(f.image, false)
	f.must(err)
	f.want(f.image, at.Seq)
	return at
}

func (f *fixture) want(image *memory, seq uint64) {
	f.t.Helper()
	if crc32.ChecksumIEEE(image.data) != f.states[seq] {
		f.t.Fatalf("the image is not state %d", seq)
	}
}

func (f *fixture) base() Point {
	at, err := f.Base(f.t.Context(), f.image, testSize, nil)
	f.must(err)
	return at
}

func (f *fixture) restore(c Chain, at Point) {
	f.t.Helper()
	base, err := f.ReadBase(c.ID)
	f.must(err)
	defer base.Close()
	frames, _, err := f.Read(c.ID, c.From, at.Position)
	f.must(err)
	defer frames.Close()
	image := newMemory()
	_, err = Replay(io.MultiReader(base, frames), image, testSize)
	f.must(err)
	f.want(image, at.Seq)
}

func TestTornTailIsDropped(t *testing.T) {
	for _, lost := range []int64{1, BlockSize, BlockSize + 70} {
		f := newFixture(t, 1<<30)
		f.add(3, true)
		f.add(2, false)
		f.add(1, true)
		f.must(os.Truncate(f.segmentPath(0), f.tail.offset()-lost))
		f.powerCut()
		if at := f.apply(); at.Seq != 1 {
			t.Errorf("without the last %d bytes, recovered to %d, want 1", lost, at.Seq)
		}
	}
}

func TestUnfinishedCatchUpIsDropped(t *testing.T) {
	f := newFixture(t, 1<<30)
	f.add(1, true)
	before := slices.Clone(f.disk)
	for range 20 {
		f.add(MaxBlocks, false)
	}
	f.apply()
	f.must(f.Discard())
	f.disk = before
	f.add(1, true)
	f.powerCut()
	if at := f.apply(); at.Seq != f.seq || len(f.segments) != 1 {
		t.Errorf("recovered to %d with segments %v", at.Seq, f.segments)
	}
}

func TestDamageBeforeTheTailIsReported(t *testing.T) {
	for name, damage := range map[string]func(string) error{
		"missing":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 100) },
		"empty":     func(path string) error { return os.Truncate(path, 0) },
	} {
		f := newFixture(t, 1<<30)
		for range 17 {
			f.add(MaxBlocks, true)
		}
		f.must(damage(f.segmentPath(0)))
		f.powerCut()
		if _, err := f.Apply(f.image, true); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: Apply = %v, want ErrDamaged", name, err)
		}
		f.must(f.Break(Stamp{}))
		f.apply()
	}
}

func TestBreakKeepsOldFramesFromTheImage(t *testing.T) {
	f := newFixture(t, 1<<30)
	f.base()
	f.add(4, true)
	last := f.apply()
	f.must(f.Break(Stamp{}))
	clear(f.image.synced)
	f.powerCut()
	f.apply()
	if f.Due() {
		t.Error("a base is due without frames")
	}
	f.restore(f.History().Chains[0], last)
}

func TestRestoreEveryTimeAfterABaseUnderLoad(t *testing.T) {
	f := newFixture(t, 1<<30)
	f.add(100, true)
	if f.apply(); !f.Due() {
		t.Error("the first base is not due")
	}
	f.image.onRead = func() { f.add(60, true); f.apply() }
	start := f.base()
	for i := range 18 {
		f.add(MaxBlocks, i%3 != 0)
	}
	f.apply()
	f.powerCut()
	c := f.History().Chains[0]
	for seq := start.Seq; seq <= f.seq; seq += 2 {
		want := seq
		if (seq-start.Seq)%3 == 1 {
			want--
		}
		at, err := f.At(c, int64(seq)*1000+999)
		if err != nil || at.Seq != want {
			t.Fatalf("at %d: got %d, %v, want %d", seq, at.Seq, err, want)
		}
		f.restore(c, at)
	}
}

func TestPruningKeepsPinsAndTheNewestChain(t *testing.T) {
	f := newFixture(t, 1)
	var pinned Point
	for i := range 70 {
		f.add(MaxBlocks, true)
		if at := f.apply(); f.Due() {
			f.base()
		} else if i == 3 {
			pinned = at
			f.must(f.Pin("keep", at))
		}
	}
	f.powerCut()
	h := f.History()
	if len(h.Chains) != 2 || h.Chains[0].End != pinned || h.Bytes > 3*segmentSize+2*testSize {
		t.Fatalf("history = %+v, want two chains within the size limit, the first ending at %+v", h, pinned)
	}
	f.restore(h.Chains[0], pinned)
	f.restore(h.Chains[1], f.End())
	f.must(f.Unpin("keep"))
	if _, err := f.ReadBase(h.Chains[0].ID); !errors.Is(err, ErrGone) {
		t.Errorf("ReadBase after Unpin = %v, want ErrGone", err)
	}
}

func FuzzReplay(f *testing.F) {
	z, err := newEncoder()
	if err != nil {
		f.Fatal(err)
	}
	frame := Frame{Whole: true}
	f.Add(frame.encode(z, nil))
	frame.Put(BlockSize, bytes.Repeat([]byte("piccolo!"), BlockSize/4))
	f.Add(frame.encode(z, nil))
	image := newMemory()
	f.Fuzz(func(t *testing.T, data []byte) {
		// A correct length and checksum let the input reach the decompressor.
		sealed := slices.Clone(data)
		if len(sealed) >= headerSize {
			binary.LittleEndian.PutUint32(sealed[4:], uint32(len(sealed)-headerSize))
			binary.LittleEndian.PutUint32(sealed, crc32.ChecksumIEEE(sealed[4:]))
		}
		for _, data := range [][]byte{data, sealed} {
			length, _, _ := Seek(bytes.NewReader(data), Forever)
			_, err := Replay(bytes.NewReader(data), image, testSize)
			if err == nil && length != int64(len(data)) || err != nil && !errors.Is(err, ErrDamaged) {
				t.Errorf("Seek accepts %d of %d bytes, and Replay returns %v", length, len(data), err)
			}
		}
	})
}

type discard struct{}

func (discard) Put(Blocks) (Outcome, error) { return Outcome{}, nil }
func (discard) Sync() error                 { return nil }

func BenchmarkAppendAndApply(b *testing.B) {
	l, err := Open(b.TempDir(), 64<<20)
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	frame, data := Frame{Whole: true}, make([]byte, maxData)
	rand.NewChaCha8([32]byte{}).Read(data)
	b.SetBytes(maxData)
	b.ReportAllocs()
	for b.Loop() {
		frame.Reset()
		frame.Put(0, data)
		err := l.Append(&frame)
		if _, applyErr := l.Apply(discard{}, false); err != nil || applyErr != nil {
			b.Fatal(err, applyErr)
		}
	}
}

func TestGapsAreBoundedAndStored(t *testing.T) {
	f := newFixture(t, 1<<30)
	f.add(1, true)
	f.apply()
	f.base()
	for i := range int64(maxGaps - 1) {
		f.index.Gaps = append(f.index.Gaps, Gap{f.End().Position, i * 100, i*100 + 10})
	}
	f.must(f.AddGap(20_000, 20_010))
	f.must(f.AddGap(20_020, 20_030))
	f.powerCut()
	if gaps := f.History().Gaps; len(gaps) != maxGaps || gaps[maxGaps-1] != (Gap{f.End().Position, 20_000, 20_030}) {
		t.Errorf("gaps = %v, want %d, the last from 20000 to 20030 at the log's end", gaps, maxGaps)
	}
}
