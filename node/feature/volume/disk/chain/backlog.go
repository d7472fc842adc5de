package chain

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"
)

const (
	// maxExtents limits the backlog to about 4 GiB of a large file. Later writes can still split extents, while the
	// backlog is being written.
	maxExtents = 8192
	// extentSize is the stored size of an extent.
	extentSize = 14
)

// Blocks are adjacent blocks of one frame.
type Blocks struct {
	Data []byte
	// Offset is their place in the image.
	Offset int64

	frame Position
	// first is the index of the first block in the frame.
	first int
}

// extent is a run of blocks whose current content is only in a frame.
type extent struct {
	// from and to are offsets in the image.
	from, to int64
	frame    Position
	first    int
	// written means that the image has the blocks too, but has not been synced since.
	written bool
}

// part returns the part of e within a range, which must overlap it.
func (e extent) part(from, to int64) extent {
	from = max(from, e.from)
	e.first += int((from - e.from) / BlockSize)
	e.from = from
	e.to = min(to, e.to)
	return e
}

// extents are sorted by their offsets, and do not overlap.
type extents []extent

// overlapping returns the indexes between which the extents overlap a range.
func (list extents) overlapping(from, to int64) (i, j int) {
	i, _ = slices.BinarySearchFunc(list, from+1, func(e extent, at int64) int { return cmp.Compare(e.to, at) })
	j, _ = slices.BinarySearchFunc(list, to, func(e extent, at int64) int { return cmp.Compare(e.from, at) })
	return i, j
}

// replace puts the given extents in the place of everything within a range.
func (list extents) replace(from, to int64, with ...extent) extents {
	i, j := list.overlapping(from, to)
	if i < j && list[i].from < from {
		with = slices.Insert(with, 0, list[i].part(0, from))
	}
	if i < j && list[j-1].to > to {
		with = append(with, list[j-1].part(to, Forever))
	}
	return slices.Replace(list, i, j, with...)
}

// oldest returns the earliest frame of an extent that is not written, or Forever.
func (list extents) oldest() Position {
	oldest := Position(Forever)
	for _, e := range list {
		if !e.written {
			oldest = min(oldest, e.frame)
		}
	}
	return oldest
}

// MarshalText packs the extents, which a checkpoint would otherwise write as hundreds of kilobytes of JSON.
func (list extents) MarshalText() ([]byte, error) {
	packed := make([]byte, 0, len(list)*extentSize)
	for _, e := range list {
		packed = binary.LittleEndian.AppendUint64(packed, uint64(e.frame))
		packed = binary.LittleEndian.AppendUint32(packed, uint32(e.from/BlockSize))
		packed = append(packed, byte((e.to-e.from)/BlockSize), byte(e.first))
	}
	return base64.StdEncoding.AppendEncode(nil, packed), nil
}

// UnmarshalText is the reverse of MarshalText.
func (list *extents) UnmarshalText(text []byte) error {
	packed, err := base64.StdEncoding.AppendDecode(nil, text)
	if err != nil || len(packed)%extentSize != 0 {
		return ErrDamaged
	}
	for b := range slices.Chunk(packed, extentSize) {
		e := extent{frame: Position(binary.LittleEndian.Uint64(b)), first: int(b[13])}
		e.from = int64(binary.LittleEndian.Uint32(b[8:])) * BlockSize
		e.to = e.from + int64(b[12])*BlockSize
		*list = append(*list, e)
	}
	return nil
}

// Backlog lists the blocks that count as applied although only the log has them. An image must pass every read through
// [Backlog.ReadAt], and must not change the backlog from two goroutines at once.
//
// The index stores the backlog with each checkpoint. A write that does not come from the log must therefore wait until
// its blocks have left the stored backlog, by [Backlog.WriteAt] and [Backlog.Settle].
type Backlog struct {
	log *Log

	// mu is taken after the log's.
	mu      sync.Mutex
	extents extents
	// data has the blocks of the frame at cached, unless it is nil.
	parser parser
	cached Position
	data   []byte
}

// Backlog returns the log's backlog.
func (l *Log) Backlog() *Backlog { return &l.backlog }

// list returns a copy of the extents, as the index stores them.
func (b *Backlog) list() extents {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := slices.Clone(b.extents)
	for i := range list {
		list[i].written = false
	}
	return list
}

// Empty reports whether the image has every applied block.
func (b *Backlog) Empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.extents) == 0
}

// HasRoom reports whether the backlog may grow. It keeps its frames from being pruned, so they may span only half of
// the log's limit. It also needs a chain, from which a release that knows no backlog can repair the blocks.
func (b *Backlog) HasRoom() bool {
	b.mu.Lock()
	count := len(b.extents)
	oldest := b.extents.oldest()
	b.mu.Unlock()

	l := b.log
	l.mu.Lock()
	defer l.mu.Unlock()
	_, growing := History{Chains: l.index.Chains}.Growing()
	span := l.bytesBetween(min(oldest, l.applied.Position), l.end.Position)
	return growing && count < maxExtents && span < l.limit/2
}

// Add lists blocks that Apply has passed to the image, in place of writing them.
func (b *Backlog) Add(blocks Blocks) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := extent{
		from:  blocks.Offset,
		to:    blocks.Offset + int64(len(blocks.Data)),
		frame: blocks.frame,
		first: blocks.first,
	}
	b.extents = b.extents.replace(e.from, e.to, e)
}

// Remove forgets the earlier content of blocks that Apply has passed to the image, and that the image writes.
func (b *Backlog) Remove(blocks Blocks) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.extents = b.extents.replace(blocks.Offset, blocks.Offset+int64(len(blocks.Data)))
	b.release()
}

// Has reports whether the backlog lists a block within a range.
func (b *Backlog) Has(offset int64, length int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, j := b.extents.overlapping(offset, offset+int64(length))
	return i < j
}

// ReadAt reads the image as it will be once it has the backlog. For the blocks of a damaged frame it returns the image's
// older bytes, which their checksums reject.
func (b *Backlog) ReadAt(image io.ReaderAt, p []byte, offset int64) (int, error) {
	if !b.Has(offset, len(p)) {
		return image.ReadAt(p, offset)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n, err := image.ReadAt(p, offset); err != nil {
		return n, err
	}
	end := offset + int64(len(p))
	i, j := b.extents.overlapping(offset, end)
	for _, e := range b.extents[i:j] {
		e = e.part(offset, end)
		data, err := b.content(e)
		if err != nil && !errors.Is(err, ErrDamaged) {
			return 0, err
		}
		copy(p[e.from-offset:], data)
	}
	return len(p), nil
}

// content returns the blocks of an extent. They are valid until the next call. The caller holds mu.
func (b *Backlog) content(e extent) ([]byte, error) {
	if b.data == nil || b.cached != e.frame {
		b.data = nil
		r := b.log.frames(e.frame, position(e.frame.segment(), segmentSize))
		defer r.Close()
		if err := b.parser.next(r); err != nil {
			return nil, err
		}
		data, err := b.parser.decompress()
		if err != nil {
			return nil, err
		}
		b.data = data
		b.cached = e.frame
	}
	start := int64(e.first) * BlockSize
	end := start + e.to - e.from
	if end > int64(len(b.data)) || b.parser.offset(e.first) != e.from {
		return nil, ErrDamaged
	}
	return b.data[start:end], nil
}

// Progress is what a write of the backlog's blocks has done.
type Progress struct {
	// Bytes is 0 if every block was written before.
	Bytes int64
	// Lost has the offsets of the extents whose frame is damaged. They count as written.
	Lost []int64
}

// WriteOldest writes the blocks of the oldest frame to the image. Settle must follow at some time.
func (b *Backlog) WriteOldest(image io.WriterAt) (Progress, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.write(image, []Position{b.extents.oldest()})
}

// WriteAt is like WriteOldest for the frames that have a block within a range.
func (b *Backlog) WriteAt(image io.WriterAt, offset int64, length int) (Progress, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var frames []Position
	i, j := b.extents.overlapping(offset, offset+int64(length))
	for _, e := range b.extents[i:j] {
		frames = append(frames, e.frame)
	}
	return b.write(image, frames)
}

// write writes every extent of the frames. The caller holds mu.
func (b *Backlog) write(image io.WriterAt, frames []Position) (done Progress, err error) {
	for i, e := range b.extents {
		if e.written || !slices.Contains(frames, e.frame) {
			continue
		}
		data, err := b.content(e)
		if errors.Is(err, ErrDamaged) {
			done.Lost = append(done.Lost, e.from)
		} else if err != nil {
			return done, err
		} else if _, err := image.WriteAt(data, e.from); err != nil {
			return done, err
		}
		b.extents[i].written = true
		done.Bytes += e.to - e.from
	}
	return done, nil
}

// Settle calls sync, which must sync the image, and durably removes the blocks that have been written. After an error
// they count as not written. With both, it also updates the copy of the index, which no replay of the log would correct.
func (b *Backlog) Settle(sync func() error, both bool) error {
	err := sync()
	if err == nil {
		err = b.log.withRoom(func() error { return b.removeWritten(both) })
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.extents {
		b.extents[i].written = false
	}
	return err
}

func (b *Backlog) removeWritten(both bool) error {
	l := b.log
	l.mu.Lock()
	defer l.mu.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	unwritten := map[Position]bool{}
	for _, e := range b.extents {
		if !e.written {
			unwritten[e.frame] = true
		}
	}
	isWritten := func(e extent) bool { return !unwritten[e.frame] }

	// The stored backlog belongs to the checkpoint. Its blocks that were replaced since are in the frames after that.
	stored := slices.DeleteFunc(slices.Clone(l.index.Backlog.Extents), isWritten)
	store := l.checkpoint
	if both {
		store = l.save
	}
	if err := store(l.index.at(l.index.checkpoint(), stored)); err != nil {
		return err
	}
	b.extents = slices.DeleteFunc(b.extents, isWritten)
	b.release()
	return nil
}

// release frees the buffers of an empty backlog. The caller holds mu.
func (b *Backlog) release() {
	if len(b.extents) == 0 {
		b.extents = nil
		b.parser = parser{}
		b.data = nil
	}
}

// Forget makes the log continue as a release without backlogs would, from before the backlog's frames or from the last
// Break. Call it when the image has been replaced, deleted, or written by such a release.
func (b *Backlog) Forget() error {
	l := b.log
	l.applying.Lock()
	defer l.applying.Unlock()
	return l.withRoom(func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.index.Backlog.Extents) > 0 {
			if err := l.save(l.index.at(l.index.Applied, nil)); err != nil {
				return err
			}
		}
		l.applied = l.index.Applied
		b.mu.Lock()
		defer b.mu.Unlock()
		b.extents = nil
		b.release()
		return nil
	})
}
