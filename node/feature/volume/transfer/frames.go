package transfer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// The kinds of frame in the output of a capture, and of the source of a LiveCopy.
const (
	// frameData has a piece of one place's archive.
	frameData byte = iota + 1
	// framePause asks for a pause. The sender waits for the answer.
	framePause
	// frameTaken has Captured in JSON. Any pause is over, and the rest of the archives follows.
	frameTaken
	// frameEnd ends an archive of a LiveCopy. The sender waits until it is staged.
	frameEnd
)

const (
	frameHeader = 5
	maxFrame    = bulkPiece
)

// frame is a kind, the index of a place, the length of the data, and the data.
type frame struct {
	kind  byte
	place int
	data  []byte
}

func (f frame) writeTo(w io.Writer) error {
	header := binary.BigEndian.AppendUint16([]byte{f.kind}, uint16(f.place))
	header = binary.BigEndian.AppendUint16(header, uint16(len(f.data)))
	if _, err := w.Write(header); err != nil || len(f.data) == 0 {
		return err
	}
	_, err := w.Write(f.data)
	return err
}

// readFrames calls handle for each frame until r ends. The frame's data is valid only during the call.
func readFrames(r io.Reader, handle func(frame) error) error {
	in := bufio.NewReaderSize(r, maxFrame)
	header := make([]byte, frameHeader)
	buffer := make([]byte, 1<<16)
	for {
		if _, err := io.ReadFull(in, header); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		f := frame{
			kind:  header[0],
			place: int(binary.BigEndian.Uint16(header[1:])),
			data:  buffer[:binary.BigEndian.Uint16(header[3:])],
		}
		if _, err := io.ReadFull(in, f.data); errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if err != nil {
			return err
		}
		if err := handle(f); err != nil {
			return err
		}
	}
}

// placeWriter writes the archive of one place as frames.
type placeWriter struct {
	out   io.Writer
	place int
}

func (w placeWriter) Write(b []byte) (int, error) {
	for piece := range slices.Chunk(b, maxFrame) {
		if err := (frame{kind: frameData, place: w.place, data: piece}).writeTo(w.out); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
