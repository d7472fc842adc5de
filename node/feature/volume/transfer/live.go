package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
)

// LiveCopy copies places from one node to another while their services run, and needs them stopped only for the files
// that have changed meanwhile. Both nodes must have CaptureFormat.
type LiveCopy struct {
	// From and To are node IDs.
	From, To string
	Parts    []Part
	// Stop ends all writes to the places. It is called once, when the files that do not change are staged and synced.
	Stop func() error
	// Watch is called whenever an archive of a part begins. The result receives a copy of that archive.
	Watch func(part int) io.Writer
}

// Part is a place that has the same name on both nodes, and the options with which it is staged.
type Part struct {
	Place   Place
	Options Options
}

// Stage stages each part on the destination, as it is after the stop. After an error, nothing is staged.
func (c LiveCopy) Stage(ctx context.Context, h *feature.Host) ([]*Staged, error) {
	j := job{Do: doSend}
	r := &liveRelay{LiveCopy: c}
	for _, p := range c.Parts {
		j.Capture.Places = append(j.Capture.Places, p.Place)
		r.staged = append(r.staged, On(h, c.To).Staging(p.Place, newID(), p.Options))
	}
	source, err := h.Open(ctx, c.From, streamName, j)
	if err != nil {
		return nil, err
	}
	defer source.Close()

	err = readFrames(source, func(f frame) error { return r.handle(ctx, f, source) })
	if err == nil && (!r.stopped || r.upload != nil) {
		err = api.Interruptedf("the source has not sent all files").WithHint("try again")
	}
	if err = r.upload.end(err); err != nil {
		for _, s := range r.staged {
			s.Discard(ctx)
		}
		return nil, causeOr(ctx, err)
	}
	return r.staged, nil
}

// liveRelay is the master's part of a LiveCopy. It passes the source's archives to the destination.
type liveRelay struct {
	LiveCopy
	staged  []*Staged
	stopped bool
	// upload is nil between two archives. archive leads to it.
	upload  *upload
	archive io.Writer
}

// handle acts on a frame of the source, and confirms those for which it waits.
func (r *liveRelay) handle(ctx context.Context, f frame, source io.Writer) error {
	if f.place >= len(r.staged) {
		return errors.New("the source has sent an unknown volume")
	}
	staged := r.staged[f.place]
	var err error
	switch f.kind {
	case frameData:
		if r.upload == nil {
			r.upload = beginUpload(func(archive io.Reader) error { return staged.Extract(ctx, archive) })
			r.archive = io.MultiWriter(r.upload.pipe, r.Watch(f.place))
		}
		_, err = r.archive.Write(f.data)
		return err
	case frameEnd:
		err = r.upload.end(nil)
		r.upload = nil
		staged.job.Options.Continue = true
		staged.job.Options.Size = 0 // the staged files have taken that space
	case framePause:
		r.stopped = true
		err = r.Stop()
	}
	if err == nil {
		_, err = source.Write([]byte{f.kind})
	}
	return err
}

// upload passes what is written to its pipe to a function that stages an archive.
type upload struct {
	pipe   *io.PipeWriter
	result chan error
}

func beginUpload(stage func(archive io.Reader) error) *upload {
	r, w := io.Pipe()
	u := &upload{pipe: w, result: make(chan error, 1)}
	go func() {
		u.result <- stage(r)
		_ = r.Close() // ends a write if the node has refused the archive
	}()
	return u
}

// end waits for the upload, which fails unless cause is nil. It returns the error that came first. u may be nil.
func (u *upload) end(cause error) error {
	if u == nil {
		return cause
	}
	_ = u.pipe.CloseWithError(cause)
	refusal := <-u.result
	if errors.Is(cause, io.ErrClosedPipe) {
		return cmp.Or(refusal, cause)
	}
	return cmp.Or(cause, refusal)
}

// send serves the source's part of a LiveCopy.
func (n local) send(ctx context.Context, j job, master io.ReadWriter) error {
	return n.guardAll(ctx, j.Capture.Places, func(ctx context.Context) (err error) {
		if j.Capture.Places, err = n.findAll(ctx, j.Capture.Places); err != nil {
			return err
		}
		_, err = runPrivileged(ctx, n.Program, j, master, master)
		return err
	})
}
