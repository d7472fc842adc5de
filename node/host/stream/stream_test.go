package stream_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"reflect"
	"testing"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const waitTimeout = 30 * time.Second

// wires are both ends of each kind of wire.
func wires(t *testing.T) map[string][2]streamproto.Wire {
	t.Helper()
	a, b := stream.Pipe()
	x, y := net.Pipe()
	near, relayed := stream.Pipe()
	node, far := stream.Pipe()
	relay := make(chan error, 1)
	go func() { relay <- stream.Relay(far, relayed, nil) }()
	t.Cleanup(func() {
		_ = near.Close()
		<-relay
	})
	return map[string][2]streamproto.Wire{
		"pipe": {a, b}, "frames": {stream.Frames(x, x), stream.Frames(y, y)}, "relay": {near, node},
	}
}

// TestStreamCarriesMoreThanItsWindow: this holds in both directions.
func TestStreamCarriesMoreThanItsWindow(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789"), 200_000)
	for name, ends := range wires(t) {
		asker, node := stream.NewConn(ends[0]), stream.NewConn(ends[1])
		go func() { // echoes
			for {
				p, err := node.Next()
				if err != nil {
					return
				}
				switch p.Kind {
				case streamproto.PieceStdin:
					if node.Write(streamproto.PieceStdout, p.Data) != nil {
						return
					}
				case streamproto.PieceResize:
					if p.Rows != 24 || p.Cols != 80 {
						t.Errorf("%s: resized to %+v", name, p)
					}
				case streamproto.PieceClosed:
					_ = node.End(streamproto.StreamEnd{ExitCode: 7})
				}
			}
		}()
		go func() {
			_ = asker.Resize(24, 80)
			_, _ = io.Copy(asker.Writer(streamproto.PieceStdin), bytes.NewReader(want))
			_ = asker.CloseStdin()
		}()
		var got bytes.Buffer
		for {
			p, err := asker.Next()
			if err != nil {
				t.Fatalf("%s: after %d bytes: %v", name, got.Len(), err)
			}
			got.Write(p.Data)
			if p.Kind == streamproto.PieceEnd {
				if p.End.ExitCode != 7 {
					t.Errorf("%s: ended with %+v", name, p.End)
				}
				break
			}
		}
		if !bytes.Equal(got.Bytes(), want) {
			t.Errorf("%s: %d bytes came, not %d", name, got.Len(), len(want))
		}
		if _, err := asker.Next(); !errors.Is(err, io.EOF) {
			t.Errorf("%s: after the end: %v, want EOF", name, err)
		}
		_, _ = asker.Close(), node.Close()
	}
}

// TestBufferingIsLimitedToOneWindow: a writer waits for its reader, and ends with it.
func TestBufferingIsLimitedToOneWindow(t *testing.T) {
	for name, ends := range wires(t) {
		asker, node := stream.NewConn(ends[0]), stream.NewConn(ends[1])
		written, ended := make(chan int, 1000), make(chan error, 1)
		go func() {
			for {
				if err := node.Write(streamproto.PieceStdout, make([]byte, 1000)); err != nil {
					ended <- err
					return
				}
				written <- 1000
			}
		}()
		bytes := 0
		for quiet := false; !quiet; {
			select {
			case n := <-written:
				bytes += n
			case <-time.After(200 * time.Millisecond):
				quiet = true
			}
		}
		if bytes == 0 || bytes > stream.Window {
			t.Errorf("%s: %d bytes were written without a reader", name, bytes)
		}
		_ = asker.Close()
		select {
		case <-ended:
		case <-time.After(waitTimeout):
			t.Errorf("%s: the writer does not notice the end", name)
		}
		_ = node.Close()
	}
}

// TestOverrunClosesStream: both the receiver and a relay cut off a sender that exceeds its credit.
func TestOverrunClosesStream(t *testing.T) {
	for name, make1 := range map[string]func(streamproto.Wire) streamproto.Wire{
		"an end": func(w streamproto.Wire) streamproto.Wire { return connWire{stream.NewConn(w)} },
		"a hop":  stream.Bounded,
	} {
		mine, theirs := stream.Pipe()
		w := make1(mine)
		sent := 0
		for piece := (streamproto.Piece{Kind: streamproto.PieceStdout, Data: make([]byte, 1000)}); theirs.Send(piece) == nil; sent += 1000 {
			if sent > 2*stream.Window {
				t.Fatalf("%s: %d bytes were taken", name, sent)
			}
		}
		for err := error(nil); !errors.Is(err, stream.ErrOverrun); {
			if _, err = w.Receive(); err != nil && !errors.Is(err, stream.ErrOverrun) {
				t.Fatalf("%s: Receive = %v, want ErrOverrun", name, err)
			}
		}
	}
}

type connWire struct{ *stream.Conn }

func (c connWire) Receive() (streamproto.Piece, error) { return c.Next() }
func (c connWire) Send(streamproto.Piece) error        { return nil }

// TestRelayReportsALostNode with a last piece.
func TestRelayReportsALostNode(t *testing.T) {
	near, relayed := stream.Pipe()
	node, far := stream.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- stream.Relay(far, relayed, func(err error) streamproto.StreamEnd {
			return streamproto.StreamEnd{Fault: streamproto.FaultUnavailable, Message: err.Error()}
		})
	}()
	_ = node.Close()
	c := stream.NewConn(near)
	p, err := c.Next()
	if err != nil || p.Kind != streamproto.PieceEnd || p.End.Fault != streamproto.FaultUnavailable {
		t.Errorf("Next = %+v, %v, want an end with FaultUnavailable", p, err)
	}
	_ = c.Close()
	if err := <-ended; err == nil {
		t.Error("the relay says that all was well")
	}
}

type both struct {
	io.Reader
	io.Writer
}

func (both) Close() error { return nil }

func FuzzFrames(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 1, 'x', 4, 0, 0, 0, 0, 5, 0, 0, 0, 4, 0, 24, 0, 80, 7, 0, 0, 0, 2, '{', '}'})
	f.Add([]byte{2, 0xff, 0xff, 0xff, 0xff})
	f.Add([]byte{6, 0, 0, 0, 4, 0, 0, 1, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var out bytes.Buffer
		in, again := stream.Frames(both{}, bytes.NewReader(b)), stream.Frames(both{Writer: &out}, &out)
		for {
			p, err := in.Receive()
			if err != nil {
				return
			}
			if len(p.Data) > streamproto.MaxPiece {
				t.Fatalf("a piece of %d bytes", len(p.Data))
			}
			if err := again.Send(p); err != nil {
				if p.Kind == streamproto.PieceEnd {
					return // its JSON may have grown
				}
				t.Fatal(err)
			}
			if q, err := again.Receive(); err != nil || !reflect.DeepEqual(p, q) {
				t.Fatalf("%+v came back as %+v, %v", p, q, err)
			}
		}
	})
}
