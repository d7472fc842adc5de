package transfer

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"

	"piccolo.io/piccolo/node/api"
)

// send is the privileged command's part of a LiveCopy. It writes archives as frames to out, and reads a byte from in
// for each confirmation that it awaits.
func (j job) send(ctx context.Context, in io.Reader, out io.Writer) error {
	frames := bufio.NewWriterSize(out, 2*maxFrame)
	ask := func(f frame) error {
		if err := cmp.Or(f.writeTo(frames), frames.Flush()); err != nil {
			return err
		}
		_, err := io.ReadFull(in, make([]byte, 1))
		return err
	}

	var sources []Source
	for i, p := range j.Capture.Places {
		upload := func(archive io.Reader) error {
			if err := copyInPieces(placeWriter{out: frames, place: i}, archive); err != nil {
				return err
			}
			return ask(frame{kind: frameEnd, place: i})
		}
		sources = append(sources, Source{Path: p.Path, Name: filepath.Base(p.Path), Upload: upload})
	}
	err := Send(ctx, sources, func() error { return ask(frame{kind: framePause}) })
	if errors.Is(err, ErrStillWritten) {
		return api.Conflictf("the files changed while they were copied, although their services had stopped").
			WithHint("stop whatever else writes to them")
	} else if err != nil && !errors.As(err, new(*api.Error)) {
		return api.Conflictf("cannot read the volume: %w", err)
	}
	return err
}
