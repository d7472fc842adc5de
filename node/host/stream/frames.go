package stream

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"piccolo.io/piccolo/node/workload/streamproto"
)

// Protocol is the name of the frame protocol in an HTTP Upgrade header.
const Protocol = "piccolo-exec"

// headSize is the size of a frame header: one byte for the kind and four for the payload length.
const headSize = 5

var errFrame = errors.New("invalid " + Protocol + " frame")

// Frames returns a wire over a byte stream. Each frame has one byte for the kind, four for the length (big-endian), and
// a payload. The payload is raw data, rows and columns (two bytes each), a credit (four bytes), or the StreamEnd as
// JSON. Frames reads from r, which may hold bytes already buffered from c.
func Frames(c io.ReadWriteCloser, r io.Reader) streamproto.Wire {
	return &frames{c: c, r: bufio.NewReaderSize(r, streamproto.MaxPiece), close: sync.OnceValue(c.Close)}
}

type frames struct {
	c     io.ReadWriteCloser
	r     *bufio.Reader
	close func() error
}

func (f *frames) Send(p streamproto.Piece) error {
	b, err := encode(p)
	if err != nil {
		return err
	}
	_, err = f.c.Write(b)
	return err
}

func (f *frames) Receive() (streamproto.Piece, error) { return decode(f.r) }

func (f *frames) Close() error { return f.close() }

func encode(p streamproto.Piece) ([]byte, error) {
	b := make([]byte, headSize, headSize+len(p.Data)+8)
	b[0] = byte(p.Kind)
	switch p.Kind {
	case streamproto.PieceResize:
		b = binary.BigEndian.AppendUint16(b, p.Rows)
		b = binary.BigEndian.AppendUint16(b, p.Cols)
	case streamproto.PieceCredit:
		b = binary.BigEndian.AppendUint32(b, p.Credit)
	case streamproto.PieceEnd:
		end, err := json.Marshal(p.End)
		if err != nil {
			return nil, err
		}
		b = append(b, end...)
	default:
		b = append(b, p.Data...)
	}
	if len(b) > headSize+streamproto.MaxPiece {
		return nil, fmt.Errorf("%w: too large (%d bytes)", errFrame, len(b))
	}
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-headSize))
	return b, nil
}

func decode(r io.Reader) (p streamproto.Piece, err error) {
	var head [headSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return p, err
	}
	p.Kind = streamproto.PieceKind(head[0])
	size := binary.BigEndian.Uint32(head[1:])
	if size > streamproto.MaxPiece {
		return p, fmt.Errorf("%w: too large (%d bytes)", errFrame, size)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return p, io.ErrUnexpectedEOF
	}
	switch p.Kind {
	case streamproto.PieceStdin, streamproto.PieceStdout, streamproto.PieceStderr:
		p.Data = b
		return p, nil
	case streamproto.PieceClosed:
		return p, nil
	case streamproto.PieceResize:
		if len(b) == 4 {
			p.Rows = binary.BigEndian.Uint16(b)
			p.Cols = binary.BigEndian.Uint16(b[2:])
			return p, nil
		}
	case streamproto.PieceCredit:
		if len(b) == 4 {
			p.Credit = binary.BigEndian.Uint32(b)
			return p, nil
		}
	case streamproto.PieceEnd:
		if json.Unmarshal(b, &p.End) == nil {
			return p, nil
		}
	}
	return p, fmt.Errorf("%w: kind %d with %d bytes", errFrame, p.Kind, len(b))
}

// Pipe returns the two ends of an in-process wire.
func Pipe() (a, b streamproto.Wire) {
	there := make(chan streamproto.Piece)
	back := make(chan streamproto.Piece)
	over := make(chan struct{})
	end := sync.OnceFunc(func() { close(over) })
	return &pipe{out: there, in: back, over: over, end: end}, &pipe{out: back, in: there, over: over, end: end}
}

type pipe struct {
	out  chan<- streamproto.Piece
	in   <-chan streamproto.Piece
	over chan struct{}
	end  func()
}

func (p *pipe) Send(x streamproto.Piece) error {
	select {
	case p.out <- x:
		return nil
	case <-p.over:
		return io.ErrClosedPipe
	}
}

func (p *pipe) Receive() (streamproto.Piece, error) {
	select {
	case x := <-p.in:
		return x, nil
	case <-p.over:
		return streamproto.Piece{}, io.EOF
	}
}

func (p *pipe) Close() error {
	p.end()
	return nil
}
