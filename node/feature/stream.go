package feature

import (
	"context"
	"errors"
	"io"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Stream is a master's connection to a handler on a node, with flow control. One goroutine may read while another one
// writes. Read returns io.EOF only if the handler has succeeded, and otherwise the handler's error, with its kind and
// hint. Close cancels the handler.
type Stream interface {
	io.ReadWriteCloser
	// CloseWrite makes the handler's Read return io.EOF.
	CloseWrite() error
}

// duplex is one end of a stream as an io.ReadWriter.
type duplex struct {
	conn *stream.Conn
	out  streamproto.PieceKind
	rest []byte
	eof  bool
}

// Read returns io.EOF only after the other end has marked the end of its data.
func (d *duplex) Read(b []byte) (int, error) {
	for len(d.rest) == 0 {
		if d.eof {
			return 0, io.EOF
		}
		p, err := d.conn.Next()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return 0, err
		}
		d.rest = p.Data
		d.eof = p.Kind == streamproto.PieceClosed || p.Kind == streamproto.PieceEnd
	}
	n := copy(b, d.rest)
	d.rest = d.rest[n:]
	return n, nil
}

func (d *duplex) Write(b []byte) (int, error) {
	n, err := d.conn.Writer(d.out).Write(b)
	if errors.Is(err, io.EOF) {
		err = io.ErrClosedPipe
	}
	return n, err
}

// call is the master's end of a stream.
type call struct {
	duplex
	ctx  context.Context
	node string
	stop func() bool
}

func (c *call) Read(b []byte) (int, error) {
	n, err := c.duplex.Read(b)
	return n, c.failure(err)
}

func (c *call) Write(b []byte) (int, error) {
	n, err := c.duplex.Write(b)
	return n, c.failure(err)
}

// CloseWrite succeeds if the handler has already succeeded.
func (c *call) CloseWrite() error {
	err := c.conn.CloseStdin()
	if end, ended := c.conn.Ending(); ended && end.Fault == "" {
		return nil
	}
	return c.failure(err)
}

func (c *call) Close() error {
	c.stop()
	return c.conn.Close()
}

// failure replaces an error of the stream with its cause.
func (c *call) failure(err error) error {
	if err == nil {
		return nil
	}
	end, ended := c.conn.Ending()
	switch {
	case ended && end.Fault != "":
		e := api.Classify(api.FromStreamEnd(c.node, end))
		e.Hint = end.Hint
		return e
	case ended:
		return err
	case c.ctx.Err() != nil:
		return context.Cause(c.ctx)
	}
	return api.LostStream(c.node, err)
}
