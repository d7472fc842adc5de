package stream

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"piccolo.io/piccolo/node/workload"
)

// Protocol is the name of the frames in an Upgrade header.
const Protocol = "piccolo-exec"

// headSize: one byte for the kind, four for the length of what follows.
const headSize = 5

// errFrame: the bytes are no frame.
var errFrame = errors.New("this is no frame of " + Protocol)

// Frames is a wire over a connection that carries bytes: each piece is a byte
// for its kind, four for the length (big endian), and its content. That is the
// data as it is; rows and columns of two bytes each; a credit of four; the end
// as JSON. r may hold bytes of the connection that were read already.
func Frames(c io.ReadWriteCloser, r io.Reader) workload.Wire {
	return &frames{c: c, r: bufio.NewReaderSize(r, workload.MaxPiece)}
}

type frames struct {
	c     io.ReadWriteCloser
	r     *bufio.Reader
	once  sync.Once
	close error
}

func (f *frames) Send(p workload.Piece) error {
	b, err := encode(p)
	if err != nil {
		return err
	}
	_, err = f.c.Write(b)
	return err
}

func (f *frames) Receive() (workload.Piece, error) { return decode(f.r) }

func (f *frames) Close() error {
	f.once.Do(func() { f.close = f.c.Close() })
	return f.close
}

func encode(p workload.Piece) ([]byte, error) {
	b := make([]byte, headSize, headSize+len(p.Data)+8)
	b[0] = byte(p.Kind)
	switch p.Kind {
	case workload.PieceResize:
		b = binary.BigEndian.AppendUint16(b, p.Rows)
		b = binary.BigEndian.AppendUint16(b, p.Cols)
	case workload.PieceCredit:
		b = binary.BigEndian.AppendUint32(b, p.Credit)
	case workload.PieceEnd:
		end, err := json.Marshal(p.End)
		if err != nil {
			return nil, err
		}
		b = append(b, end...)
	default:
		b = append(b, p.Data...)
	}
	if len(b) > headSize+workload.MaxPiece {
		return nil, fmt.Errorf("%w: it has %d bytes", errFrame, len(b))
	}
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-headSize))
	return b, nil
}

func decode(r io.Reader) (p workload.Piece, err error) {
	var head [headSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return p, err
	}
	p.Kind = workload.PieceKind(head[0])
	size := binary.BigEndian.Uint32(head[1:])
	if size > workload.MaxPiece {
		return p, fmt.Errorf("%w: it has %d bytes", errFrame, size)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return p, io.ErrUnexpectedEOF
	}
	switch p.Kind {
	case workload.PieceStdin, workload.PieceStdout, workload.PieceStderr:
		p.Data = b
		return p, nil
	case workload.PieceClosed:
		return p, nil
	case workload.PieceResize:
		if len(b) == 4 {
			p.Rows, p.Cols = binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:])
			return p, nil
		}
	case workload.PieceCredit:
		if len(b) == 4 {
			p.Credit = binary.BigEndian.Uint32(b)
			return p, nil
		}
	case workload.PieceEnd:
		if json.Unmarshal(b, &p.End) == nil {
			return p, nil
		}
	}
	return p, fmt.Errorf("%w: kind %d with %d bytes", errFrame, p.Kind, len(b))
}

// Pipe is a wire within this process: what one end sends the other receives.
func Pipe() (a, b workload.Wire) {
	there, back, over := make(chan workload.Piece), make(chan workload.Piece), make(chan struct{})
	end := sync.OnceFunc(func() { close(over) })
	return &pipe{there, back, over, end}, &pipe{back, there, over, end}
}

type pipe struct {
	out  chan<- workload.Piece
	in   <-chan workload.Piece
	over chan struct{}
	end  func()
}

func (p *pipe) Send(x workload.Piece) error {
	select {
	case p.out <- x:
		return nil
	case <-p.over:
		return io.ErrClosedPipe
	}
}

func (p *pipe) Receive() (workload.Piece, error) {
	select {
	case x := <-p.in:
		return x, nil
	case <-p.over:
		return workload.Piece{}, io.EOF
	}
}

func (p *pipe) Close() error {
	p.end()
	return nil
}
