package transfer

import (
	"bufio"
	"cmp"
	"context"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Send uploads one state of all sources. It uploads the files that do not change, waits until they are staged, calls
// stop once, and uploads what has changed since. stop must end all writes to the sources.
func Send(ctx context.Context, sources []Source, stop func() error) error {
	s := &sender{}
	defer func() { _ = s.end(context.Canceled) }() // an upload is left only after an error
	var volumes []capture.Volume
	for i := range sources {
		v, err := openVolume(sources[i].Path)
		if err != nil {
			return err
		}
		defer v.Dir.Close()
		isFile := v.Name != "."
		v.Sink = func(c capture.Change) error {
			if isFile {
				c.Name = "./" + sources[i].Name
			}
			return s.add(&sources[i], c)
		}
		volumes = append(volumes, v)
	}

	stopped := false
	pause := func() error {
		if err := s.finish(); err != nil || stopped {
			return err
		}
		stopped = true
		return stop()
	}
	consistent, err := capture.Run(ctx, volumes, capture.Options{Pause: pause, AlwaysPause: true})
	if err != nil {
		return err
	} else if !consistent {
		return ErrStillWritten
	}
	for i, v := range volumes {
		if err := checkStillAt(sources[i].Path, v); err != nil {
			return err
		}
	}
	return s.finish()
}

// sender has at most one upload in progress, so that any number of sources needs only one job on a node. A scan visits
// one source after the other, and sends the directories above its changes again, so each upload can stand alone.
type sender struct {
	// source is nil between uploads.
	source  *Source
	archive *packer
	buffer  *bufio.Writer
	upload  *upload
}

func (s *sender) add(source *Source, c capture.Change) error {
	if s.source != source {
		if err := s.finish(); err != nil {
			return err
		}
		s.begin(source)
	}
	if err := s.archive.add(c); err != nil {
		return s.end(err)
	}
	return nil
}

func (s *sender) begin(source *Source) {
	u := beginUpload(source.Upload)
	buffer := bufio.NewWriterSize(u.pipe, streamproto.MaxPiece)
	*s = sender{source: source, archive: newPacker(buffer), buffer: buffer, upload: u}
}

// finish completes the upload in progress, if there is one.
func (s *sender) finish() error {
	if s.source == nil {
		return nil
	}
	return s.end(cmp.Or(s.archive.close(), s.buffer.Flush()))
}

// end waits for the upload, which fails unless cause is nil. It returns the error that came first.
func (s *sender) end(cause error) error {
	if s.source == nil {
		return nil
	}
	s.source = nil
	return s.upload.end(cause)
}
