package transfer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/topology"
)

// captureRun is the privileged command's part of a capture.
type captureRun struct {
	job
	ctx    context.Context
	cancel context.CancelCauseFunc
	// answers receives the cgroups to freeze.
	answers chan []string
	// data leads through spool to out. The other frames overtake the spool.
	data  *bufio.Writer
	spool capture.Spool
	out   io.Writer

	// paused means that the pause has begun. frozen is when it first froze a container.
	paused bool
	frozen time.Time
	thaws  []func() error
	// watchdog ends a pause that makes no progress.
	watchdog *time.Timer
}

// capture writes the archives of the job's places as frames. It ends, with any pause, when in does.
func (j job) capture(ctx context.Context, in io.Reader, out io.Writer) error {
	r := &captureRun{job: j, answers: make(chan []string, 1), out: out}
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	defer r.cancel(nil)
	r.spool.Out = progressWriter{out, r.progress}
	defer r.spool.Close()
	r.data = bufio.NewWriterSize(&r.spool, 2*maxFrame)
	input := bufio.NewReader(in)
	known, err := readStamps(input, j.Capture.Known)
	if err != nil {
		return api.Interruptedf("the master did not send the list of unchanged files: %w", err).WithHint("try again")
	}
	go r.readAnswers(input)

	var volumes []capture.Volume
	var packers []*packer
	for i, p := range j.Capture.Places {
		v, err := openVolume(p.Path)
		if err != nil {
			return err
		}
		defer v.Dir.Close()
		if v.Incremental = i < len(known); v.Incremental {
			v.Known = known[i]
		}
		frames := placeWriter{out: r.data, place: i}
		archive := newPacker(frames)
		if j.Options.Record {
			if err := exportRecord(p.Path, frames); err != nil {
				return err
			}
		}
		v.Sink = archive.add
		volumes = append(volumes, v)
		packers = append(packers, archive)
	}

	c, err := r.readVolumes(volumes)
	if err != nil {
		return err
	}
	text, _ := json.Marshal(c) // cannot fail
	if err := (frame{kind: frameTaken, data: text}).writeTo(out); err != nil {
		return err
	}
	if err := r.spool.Drain(); err != nil {
		return err
	}
	for _, p := range packers {
		if err := p.close(); err != nil {
			return err
		}
	}
	return r.data.Flush()
}

// readStamps is the inverse of sendStamps.
func readStamps(in io.Reader, sizes []int64) (known [][]capture.Stamp, _ error) {
	for _, size := range sizes {
		stamps, err := capture.ReadStamps(in, size)
		if err != nil {
			return nil, err
		}
		known = append(known, stamps)
	}
	return known, nil
}

func (r *captureRun) readAnswers(in io.Reader) {
	defer r.cancel(api.Interruptedf("the daemon has stopped"))
	for answers := json.NewDecoder(in); ; {
		var freezers []string
		if answers.Decode(&freezers) != nil {
			return
		}
		select {
		case r.answers <- freezers:
		case <-r.ctx.Done():
			return
		}
	}
}

// openVolume opens a directory, or that of a single file. path must have no symbolic links.
func openVolume(path string) (v capture.Volume, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return v, api.NotFoundf("cannot read the volume: %w", err)
	}
	dir := path
	v.Name = "."
	if !info.IsDir() {
		dir = filepath.Dir(path)
		v.Name = "./" + filepath.Base(path)
	}
	v.Dir, _, err = pinDir(dir)
	return v, err
}

// readVolumes passes the state to the volumes' sinks, and ends the pause.
func (r *captureRun) readVolumes(volumes []capture.Volume) (c Captured, err error) {
	o := capture.Options{Pause: r.pause, AlwaysPause: r.Capture.AlwaysPause, Progress: r.progress}
	consistent, err := capture.Run(r.ctx, volumes, o)
	if err == nil {
		err = r.data.Flush()
	}
	for _, thaw := range r.thaws {
		err = errors.Join(err, thaw())
	}
	if r.watchdog != nil {
		r.watchdog.Stop()
		r.watchdog = nil
		c.Pause = topology.Duration(time.Since(r.frozen))
	}
	if err != nil {
		return c, causeOr(r.ctx, api.Conflictf("cannot read the volume: %w", err))
	}
	c.Inconsistent = !consistent

	for i, v := range volumes {
		if err := checkStillAt(r.Capture.Places[i].Path, v); err != nil {
			return c, err
		}
	}
	return c, nil
}

// checkStillAt returns an error unless a volume that has been read is still at its path. After a restore or an import,
// the open directory is an old copy, which may be half deleted.
func checkStillAt(path string, v capture.Volume) error {
	opened, openedErr := os.Lstat(pathOf(v.Dir) + "/" + v.Name)
	present, presentErr := os.Lstat(path)
	replaced := v.Name == "." && !os.SameFile(opened, present)
	if openedErr != nil || presentErr != nil || replaced {
		return api.Interruptedf("the volume was replaced or removed while it was read").WithHint("try again")
	}
	return nil
}

// pause asks the daemon which containers can write, and freezes them.
func (r *captureRun) pause() error {
	if err := r.data.Flush(); err != nil {
		return err
	}
	if !r.paused {
		r.paused = true
		r.spool.Hold(r.Capture.Scratch)
	}
	if err := (frame{kind: framePause}).writeTo(r.out); err != nil {
		return err
	}
	var freezers []string
	select {
	case freezers = <-r.answers:
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	}
	if len(freezers) == 0 {
		return nil
	}
	if r.watchdog == nil {
		r.frozen = time.Now()
		r.watchdog = time.AfterFunc(stallLimit, func() { r.cancel(errStalled()) })
	}
	thaw, err := capture.Freeze(r.ctx, freezers)
	if err == nil {
		r.thaws = append(r.thaws, thaw)
	}
	return err
}

func (r *captureRun) progress() {
	if r.watchdog != nil {
		r.watchdog.Reset(stallLimit)
	}
}

// progressWriter calls progress before each write.
type progressWriter struct {
	out      io.Writer
	progress func()
}

func (w progressWriter) Write(b []byte) (int, error) {
	w.progress()
	return w.out.Write(b)
}
