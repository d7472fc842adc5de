package packs

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// maxGap is the number of unneeded bytes that are cheaper to download than to skip with another request.
	maxGap = 256 << 10
	// maxOpenPacks limits the packs whose keys are kept. Each also has a buffer of one ageBlock.
	maxOpenPacks = 32
	// ageBlock is the unit in which age encrypts. It adds less than a thousandth to each.
	ageBlock = 64 << 10
)

// fetcher downloads and decrypts frames. It is not safe for concurrent use.
type fetcher struct {
	*Index
	ctx    context.Context
	open   map[packName]*openPack
	buffer *bufio.Reader
	// frames has the frames of the current window, and previous those of the one before it.
	frames, previous []byte
	// unopenable has the errors of the packs of which nothing can be read, so that each is not tried for every file.
	unopenable map[packName]error
}

func (x *Index) newFetcher(ctx context.Context) *fetcher {
	return &fetcher{
		Index:      x,
		ctx:        ctx,
		open:       map[packName]*openPack{},
		buffer:     bufio.NewReaderSize(nil, 2*ageBlock),
		unopenable: map[packName]error{},
	}
}

// fill sets the frames of a window's chunks. It leaves those of a damaged part of a pack nil. They are valid until the
// second call after this one.
func (f *fetcher) fill(window []step) error {
	var steps []*step
	size := 0
	for i := range window {
		if window[i].header == nil {
			steps = append(steps, &window[i])
			size += int(window[i].chunk.length)
		}
	}
	f.frames, f.previous = slices.Grow(f.previous[:0], size), f.frames
	lean.SortFunc(steps, func(a, b *step) int {
		return cmp.Or(cmp.Compare(a.chunk.pack, b.chunk.pack), cmp.Compare(a.chunk.offset, b.chunk.offset))
	})
	for len(steps) > 0 {
		n := 1
		for n < len(steps) && isNear(steps[n-1].chunk, steps[n].chunk) {
			n++
		}
		if err := f.read(f.packs[steps[0].chunk.pack], steps[:n]); err != nil && !errors.Is(err, ErrDamaged) {
			return err
		}
		steps = steps[n:]
	}
	return nil
}

func (c chunk) end() int64 { return int64(c.offset) + int64(c.length) }

func isNear(a, b chunk) bool { return a.pack == b.pack && int64(b.offset)-a.end() <= maxGap }

// read sets the frames of chunks in one pack, which are sorted, with one request. The error is that of blameObject.
func (f *fetcher) read(info packInfo, steps []*step) error {
	p, err := f.openPack(info)
	if err != nil {
		return err
	}
	if left, truncated := p.plain.(*remains); truncated {
		steps = slices.DeleteFunc(slices.Clone(steps), func(s *step) bool { return s.chunk.end() > left.length })
	}
	if len(steps) == 0 {
		return errBeyondRemains
	}
	return f.repository.blameObject(f.ctx, func() error {
		defer p.closeStream()
		at := int64(steps[0].chunk.offset)
		length := steps[len(steps)-1].chunk.end() - at
		p.ahead = length + length/1000 + ageBlock
		f.buffer.Reset(io.NewSectionReader(p.plain, at, length))

		for i, s := range steps {
			if i > 0 && s.chunk == steps[i-1].chunk { // two files have the same content
				s.frame = steps[i-1].frame
				continue
			}
			if _, err := f.buffer.Discard(int(int64(s.chunk.offset) - at)); err != nil {
				return err
			}
			frame := f.newFrame(int(s.chunk.length))
			if _, err := io.ReadFull(f.buffer, frame); err != nil {
				return err
			}
			s.frame = frame
			at = s.chunk.end()
		}
		return nil
	})
}

// newFrame returns a part of f.frames, unless that lacks the room, as it does outside fill and after a failed read.
func (f *fetcher) newFrame(size int) []byte {
	start := len(f.frames)
	if start+size > cap(f.frames) {
		return make([]byte, size)
	}
	f.frames = f.frames[:start+size]
	return f.frames[start:]
}

func (f *fetcher) openPack(info packInfo) (p *openPack, err error) {
	if p = f.open[info.name]; p != nil {
		return p, nil
	} else if err := f.unopenable[info.name]; err != nil {
		return nil, err
	}
	p = &openPack{fetcher: f, packInfo: info}
	err = f.repository.blameObject(f.ctx, func() (err error) {
		defer p.closeStream()
		p.plain, err = f.recovery.DecryptAt(p, info.size)
		return err
	})
	if errors.Is(err, ErrDamaged) {
		p.plain, err = p.openRemains()
	}
	if err != nil {
		f.unopenable[info.name] = err
		return nil, err
	}
	for name := range f.open { // any one will do
		if len(f.open) >= maxOpenPacks {
			delete(f.open, name)
		}
	}
	f.open[info.name] = p
	return p, nil
}

// openPack reads parts of an encrypted pack. Consecutive reads share one request.
type openPack struct {
	fetcher *fetcher
	packInfo
	// plain decrypts what ReadAt returns.
	plain io.ReaderAt
	// ahead is the number of bytes that a new request includes for the following reads.
	ahead int64
	// stream has the bytes from at to end. It may be nil.
	stream  io.ReadCloser
	at, end int64
}

func (p *openPack) ReadAt(b []byte, offset int64) (n int, err error) {
	continues := p.stream != nil && offset == p.at && offset+int64(len(b)) <= p.end
	if !continues {
		p.closeStream()
		p.at = offset
		p.end = min(offset+int64(len(b))+p.ahead, p.size)
		r := p.fetcher.repository
		stream, err := r.Target.GetRange(p.fetcher.ctx, r.packPath(p.name), p.at, p.end-p.at)
		if err != nil {
			return 0, err
		}
		p.stream = stream
	}
	n, err = io.ReadFull(p.stream, b)
	p.at += int64(n)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("it is shorter than it was")
	}
	return n, err
}

func (p *openPack) closeStream() {
	if p.stream != nil {
		_ = p.stream.Close() // read-only
		p.stream = nil
	}
}
