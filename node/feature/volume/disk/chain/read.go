package chain

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
)

// reader reads the frames between two positions, across segments.
type reader struct {
	log     *Log
	at, to  Position
	file    *os.File
	release func()
}

func (l *Log) frames(from, to Position) *reader { return &reader{log: l, at: from, to: to} }

func (r *reader) Read(p []byte) (int, error) {
	for r.at < r.to {
		if r.file == nil {
			file, err := os.Open(r.log.segmentPath(r.at.segment()))
			if errors.Is(err, fs.ErrNotExist) {
				return 0, fmt.Errorf("%w: segment %d is missing", ErrDamaged, r.at.segment())
			} else if err != nil {
				return 0, err
			}
			r.file = file
		}
		n, err := r.file.ReadAt(p[:min(Position(len(p)), r.to-r.at)], r.at.offset())
		r.at += Position(n)
		if n > 0 || !errors.Is(err, io.EOF) {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return n, err
		}
		// A segment is followed by another only if the next frame did not fit.
		if info, err := r.file.Stat(); err != nil {
			return 0, err
		} else if r.at.segment() == r.to.segment() || info.Size() < max(r.at.offset(), segmentSize-headerSize-maxBody) {
			return 0, fmt.Errorf("%w: segment %d is truncated", ErrDamaged, r.at.segment())
		}
		r.file.Close()
		r.file = nil
		r.at = position(r.at.segment()+1, 0)
	}
	return 0, io.EOF
}

func (r *reader) Close() error {
	if r.release != nil {
		r.release()
	}
	if r.file != nil {
		return r.file.Close()
	}
	return nil
}

// find returns a chain by its ID. The caller holds mu.
func (l *Log) find(id string) (Chain, error) {
	chains := l.chains()
	if i := slices.IndexFunc(chains, func(c Chain) bool { return c.ID == id }); i >= 0 {
		return chains[i], nil
	}
	return Chain{}, ErrGone
}

// ReadBase opens the base of a chain. Like Read, it returns only frames with a correct checksum.
func (l *Log) ReadBase(id string) (io.ReadCloser, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, err := l.find(id)
	if err != nil {
		return nil, err
	}
	file, err := os.Open(l.basePath(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrGone
	} else if err != nil {
		return nil, damaged(err)
	}
	return &verifier{ReadCloser: file, left: c.Bytes}, nil
}

// Read opens the frames of a chain between two positions, and returns their size. They are not deleted until the reader
// is closed.
func (l *Log) Read(id string, from, to Position) (io.ReadCloser, int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c, err := l.find(id); err != nil || from < c.From || from > to || !c.Contains(to) {
		return nil, 0, ErrGone
	}
	r := l.frames(from, to)
	r.release = l.hold(from, to)
	size := l.bytesBetween(from, to)
	return &verifier{ReadCloser: r, left: size}, size, nil
}

// At returns the last point of a chain that is not later than the given time, or else the chain's Start.
func (l *Log) At(c Chain, until int64) (Point, error) {
	r, _, err := l.Read(c.ID, c.Start.Position, c.End.Position)
	if err != nil {
		return Point{}, err
	}
	defer r.Close()
	length, stamp, err := Seek(r, until)
	if err != nil || length == 0 {
		return c.Start, err
	}
	return Point{Position: l.after(c.Start.Position, length), Stamp: stamp}, nil
}

// after returns the position that is length bytes after from.
func (l *Log) after(from Position, length int64) Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := from.segment()
	offset := from.offset() + length
	for ; n < l.end.Position.segment() && offset > l.segments[n]; n++ {
		offset -= l.segments[n]
	}
	return position(n, offset)
}
