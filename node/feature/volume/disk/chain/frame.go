package chain

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/klauspost/compress/zstd"
)

const (
	// BlockSize is the unit of all writes.
	BlockSize = 4096
	// MaxBlocks is the limit of blocks in one frame.
	MaxBlocks = 128

	version    = 1
	versionAt  = 8 // in a header; Whole follows
	headerSize = 44
	maxData    = MaxBlocks * BlockSize
	maxBody    = MaxBlocks*8 + maxData + BlockSize // zstd adds a few bytes to random data
)

// ErrDamaged means that a frame is truncated, corrupt or missing.
var ErrDamaged = errors.New("the log is damaged")

var errTruncated = fmt.Errorf("%w: truncated frame", ErrDamaged)

// Stamp identifies a state of the disk.
type Stamp struct {
	Epoch uint64 `json:"epoch"`
	Run   uint64 `json:"run"`
	Seq   uint64 `json:"seq"`
	// Time is the time of the last write, in Unix milliseconds.
	Time int64 `json:"time"`
}

// Frame is a set of blocks that were written to the disk.
type Frame struct {
	Stamp
	// Whole means that the image is a state that the disk once had after this frame. Other frames count only if a
	// Whole frame follows them.
	Whole bool

	offsets []int64
	data    []byte
}

// Put copies whole blocks into the frame, replacing earlier ones at the same offsets. It returns the number of bytes
// copied, which is less than len(data) if the frame is full.
func (f *Frame) Put(offset int64, data []byte) int {
	n := 0
	for ; n+BlockSize <= len(data); n += BlockSize {
		block := data[n : n+BlockSize]
		at := offset + int64(n)
		if i := slices.Index(f.offsets, at); i >= 0 {
			copy(f.data[i*BlockSize:], block)
			continue
		}
		if f.Full() {
			break
		}
		f.offsets = append(f.offsets, at)
		f.data = append(reserve(f.data, len(f.data)+BlockSize, maxData), block...)
	}
	return n
}

// Len returns the number of blocks.
func (f *Frame) Len() int { return len(f.offsets) }

// Full reports whether the frame has MaxBlocks blocks.
func (f *Frame) Full() bool { return len(f.offsets) == MaxBlocks }

// Reset removes the blocks. It keeps the buffers, Stamp and Whole.
func (f *Frame) Reset() {
	f.offsets = f.offsets[:0]
	f.data = f.data[:0]
}

// reserve gives b a capacity of at least n. It allocates at most twice, and large enough to be aligned for O_DIRECT.
func reserve(b []byte, n, limit int) []byte {
	const small = 64 << 10
	switch {
	case n <= cap(b):
		return b
	case n <= small:
		return append(make([]byte, 0, small), b...)
	}
	return append(make([]byte, 0, limit), b...)
}

// header precedes a frame's body: the offsets of its blocks, then the blocks as one zstd frame. Sum is the CRC-32 of
// everything after it.
type header struct {
	Sum     uint32
	Length  uint32
	Version uint8
	Whole   bool
	Blocks  uint16
	Stamp   Stamp
}

func newEncoder() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(128<<10), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
}

// encode returns the stored form of f, reusing out.
func (f *Frame) encode(z *zstd.Encoder, out []byte) []byte {
	out = reserve(out[:0], headerSize+maxBody-maxData+len(f.data), headerSize+maxBody)[:headerSize]
	for _, offset := range f.offsets {
		out = binary.LittleEndian.AppendUint64(out, uint64(offset))
	}
	if f.Len() > 0 {
		out = z.EncodeAll(f.data, out)
	}
	h := header{
		Length:  uint32(len(out) - headerSize),
		Version: version,
		Whole:   f.Whole,
		Blocks:  uint16(f.Len()),
		Stamp:   f.Stamp,
	}
	_, _ = binary.Encode(out, binary.LittleEndian, h) // out is large enough
	binary.LittleEndian.PutUint32(out, crc32.ChecksumIEEE(out[4:]))
	return out
}

// parser reads frames. Its buffers are reused, and never exceed the size of one frame.
type parser struct {
	header
	body, data []byte
	z          *zstd.Decoder
}

// next reads and verifies one frame. It returns io.EOF only between frames.
func (p *parser) next(r io.Reader) error {
	var raw [headerSize]byte
	if _, err := io.ReadFull(r, raw[:]); err != nil {
		return truncated(err)
	}
	_, _ = binary.Decode(raw[:], binary.LittleEndian, &p.header) // raw has the header's size
	if p.Version != version || p.Length > maxBody || p.Blocks > MaxBlocks || p.Length < 8*uint32(p.Blocks) {
		return fmt.Errorf("%w: invalid frame header", ErrDamaged)
	}
	p.body = reserve(p.body[:0], int(p.Length), maxBody)[:p.Length]
	if _, err := io.ReadFull(r, p.body); errors.Is(err, io.EOF) {
		return errTruncated
	} else if err != nil {
		return truncated(err)
	}
	if crc32.Update(crc32.ChecksumIEEE(raw[4:]), crc32.IEEETable, p.body) != p.Sum {
		return fmt.Errorf("%w: wrong checksum", ErrDamaged)
	}
	return nil
}

func truncated(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errTruncated
	}
	return damaged(err)
}

// decompress returns the blocks of the last frame read. They are valid until the next call.
func (p *parser) decompress() (data []byte, err error) {
	if p.z == nil {
		p.z, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxMemory(maxData), zstd.WithDecodeAllCapLimit(true))
		if err != nil {
			return nil, err
		}
	}
	blocks := int(p.Blocks)
	p.data = reserve(p.data[:0], blocks*BlockSize, maxData)
	data, err = p.z.DecodeAll(p.body[8*blocks:], p.data)
	if err != nil || len(data) != blocks*BlockSize {
		return nil, fmt.Errorf("%w: cannot decompress a frame", ErrDamaged)
	}
	return data, nil
}

// offset returns the place in the image of a block of the last frame read.
func (p *parser) offset(block int) int64 { return int64(binary.LittleEndian.Uint64(p.body[8*block:])) }

// size returns the stored size of the last frame read.
func (p *parser) size() int64 { return headerSize + int64(p.Length) }

// split passes the blocks of the last frame read to put, adjacent ones in one call. They must fit an image of the given
// size.
func (p *parser) split(size int64, put func(Blocks) error) error {
	data, err := p.decompress()
	if err != nil {
		return err
	}
	blocks := int(p.Blocks)
	for i := range blocks {
		if at := p.offset(i); at < 0 || at%BlockSize != 0 || at > size-BlockSize {
			return fmt.Errorf("%w: offset %d is outside the disk", ErrDamaged, at)
		}
	}
	first := 0 // the start of a run of adjacent blocks
	for i := 1; i <= blocks; i++ {
		if i < blocks && p.offset(i) == p.offset(i-1)+BlockSize {
			continue
		}
		run := Blocks{Data: data[first*BlockSize : i*BlockSize], Offset: p.offset(first), first: first}
		if err := put(run); err != nil {
			return err
		}
		first = i
	}
	return nil
}

// replay passes the blocks of all frames of r to put, and returns the last frame's stamp.
func (p *parser) replay(r io.Reader, size int64, put func(Blocks) error) (last Stamp, err error) {
	for whole := true; ; whole = p.Whole {
		switch err := p.next(r); {
		case errors.Is(err, io.EOF) && whole:
			return last, nil
		case errors.Is(err, io.EOF):
			return last, fmt.Errorf("%w: it ends in the middle of a change", ErrDamaged)
		case err != nil:
			return last, err
		}
		if err := p.split(size, put); err != nil {
			return last, err
		}
		last = p.Stamp
	}
}

// Replay writes a base or a sequence of frames to an image of the given size, and returns the last frame's stamp.
// The image is a state that the disk once had only if Replay succeeds.
func Replay(r io.Reader, image io.WriterAt, size int64) (Stamp, error) {
	return new(parser).replay(r, size, func(b Blocks) error {
		_, err := image.WriteAt(b.Data, b.Offset)
		return err
	})
}

// Forever is later than every frame's time.
const Forever = math.MaxInt64

// Seek reads frames until one is later than the given time. It returns the number of bytes up to the end of the last
// Whole frame before that, and this frame's stamp. With an error, both describe the intact part.
func Seek(r io.Reader, until int64) (length int64, last Stamp, err error) {
	var p parser
	for read := int64(0); ; {
		if err := p.next(r); errors.Is(err, io.EOF) {
			return length, last, nil
		} else if err != nil || p.Stamp.Time > until {
			return length, last, err
		}
		read += p.size()
		if p.Whole {
			length = read
			last = p.Stamp
		}
	}
}
