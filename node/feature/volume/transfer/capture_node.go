package transfer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// stallLimit ends a pause during which nothing is read or sent.
const stallLimit = time.Minute

func errStalled() error {
	return api.Conflictf("its services were resumed, because nothing could be read or sent for %s", stallLimit).
		WithHint("check the volume's disk, and that it has room for a copy of the files that change")
}

// relay is the daemon's part of a capture. It passes the command's frames to the master, and sends the command the
// containers to pause.
type relay struct {
	local
	ctx    context.Context
	cancel context.CancelCauseFunc
	master *bufio.ReadWriter
	// answers leads to the command.
	answers *json.Encoder
	paths   []string

	// asked means that the master has agreed to the pause. freezers has the cgroups that it has frozen.
	asked    bool
	freezers []string

	// mu guards undo, which has the steps that follow the pause.
	mu   sync.Mutex
	undo []func()
}

// capture serves a master's call of Capture.
func (n local) capture(ctx context.Context, j job, s io.ReadWriter) error {
	return n.guardAll(ctx, j.Capture.Places, func(ctx context.Context) error {
		r := &relay{local: n, master: bufio.NewReadWriter(bufio.NewReader(s), bufio.NewWriterSize(s, maxFrame))}
		r.ctx, r.cancel = context.WithCancelCause(ctx)
		defer r.cancel(nil)
		places, err := n.findAll(ctx, j.Capture.Places)
		if err != nil {
			return err
		}
		scratch := []string{n.PodmanRoot}
		for _, p := range places {
			r.paths = append(r.paths, p.Path)
			scratch = append(scratch, filepath.Dir(p.Path))
		}
		j.Capture = captureJob{Places: places, AlwaysPause: j.Capture.AlwaysPause, Known: j.Capture.Known, Scratch: scratch}
		return r.run(j)
	})
}

// guardAll calls work so that it ends even if the file system of one of the places hangs.
func (n local) guardAll(ctx context.Context, places []Place, work func(context.Context) error) error {
	if len(places) == 0 {
		return work(ctx)
	}
	path := cmp.Or(places[0].Path, n.PodmanRoot)
	_, err := hostpath.Work(ctx, n.Paths, path, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, n.guardAll(ctx, places[1:], work)
	})
	return err
}

// run starts the privileged command, and relays its frames. The command ends a pause when its input closes, which also
// happens if the daemon dies.
func (r *relay) run(j job) error {
	in, answers := io.Pipe()
	defer answers.Close()
	r.answers = json.NewEncoder(answers)
	frames, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		_, err := runPrivileged(r.ctx, r.Program, j, in, out)
		_ = in.Close()
		_ = out.CloseWithError(err)
		ended <- err
	}()
	defer r.endPause()
	defer context.AfterFunc(r.ctx, r.endPause)() // a write to the master may block

	if _, err := io.CopyN(answers, r.master, j.Capture.stampBytes()); err != nil {
		_ = answers.Close() // the command then fails, unless it has already
	}
	err := readFrames(frames, r.handle)
	if err != nil && r.ctx.Err() == nil && len(r.freezers) > 0 { // the command may have been killed with its guard
		thaw := job{Do: doThaw, Capture: captureJob{Freezers: r.freezers}}
		_, _ = runPrivileged(r.ctx, r.Program, thaw, nil, nil) // err is the cause
	}
	if err != nil {
		r.cancel(err)
	}
	_ = frames.Close()
	if failed := <-ended; err != nil || failed != nil {
		return causeOr(r.ctx, failed)
	}
	return r.master.Flush()
}

func (r *relay) handle(f frame) error {
	switch f.kind {
	case framePause:
		return r.pause()
	case frameTaken:
		r.freezers = nil
		r.endPause()
		return r.notify(f)
	}
	if len(r.freezers) > 0 {
		defer time.AfterFunc(stallLimit, func() { r.cancel(errStalled()) }).Stop()
	}
	return f.writeTo(r.master)
}

// notify sends a frame to the master at once.
func (r *relay) notify(f frame) error {
	if err := f.writeTo(r.master); err != nil {
		return err
	}
	return r.master.Flush()
}

// pause answers the command with the cgroups of the writers that it has not frozen yet.
func (r *relay) pause() error {
	if !r.asked {
		r.asked = true
		if err := r.askMaster(); err != nil {
			return err
		}
	}
	writers, err := r.writers()
	if err != nil {
		return err
	}
	var more []string
	for _, c := range writers {
		file := podman.Freezer(filepath.Dir(r.Proc), c)
		if file == "" || slices.Contains(r.freezers, file) { // without a cgroup, it counts as an outside writer
			continue
		}
		more = append(more, file)
		if r.Runner != nil {
			r.afterPause(r.Runner.Pausing(c.ID, func() { r.cancel(errStopping()) }))
		}
	}
	r.freezers = append(r.freezers, more...)
	return r.answers.Encode(more)
}

// askMaster waits until the master has prepared the pause, and no other pause is in progress on this node. The end of
// that one could thaw a container that both have frozen.
func (r *relay) askMaster() error {
	if err := r.notify(frame{kind: framePause}); err != nil {
		return err
	}
	if _, err := r.master.ReadByte(); err != nil {
		return err
	}
	unlock, err := r.running.lock(r.ctx, doCapture)
	if err == nil {
		r.afterPause(unlock)
	}
	return err
}

func errStopping() error {
	return api.Interruptedf("a service that writes to the volume is being stopped").WithHint("try again")
}

// writers returns the running containers that can write to one of the paths, whichever app they belong to.
func (r *relay) writers() (writers []podman.Container, _ error) {
	all, err := r.Podman.List(r.ctx)
	if err != nil {
		return nil, err
	}
	// A container sees a volume that binds a path, as a protected one may, at another place than that path.
	volumes, err := r.Podman.Volumes(r.ctx)
	if err != nil {
		return nil, err
	}
	bindsPath := map[string]bool{}
	for _, v := range volumes {
		bound := workload.Volume{DriverOpts: v.Options}.Bound()
		bindsPath[v.Name] = bound != "" && r.overlaps(bound)
	}

	for _, c := range all {
		runs := c.State == podman.StateRunning || c.State == podman.StateStopping
		hasBoundVolume := slices.ContainsFunc(c.Volumes, func(name string) bool { return bindsPath[name] })
		if !runs || !hasBoundVolume && !slices.ContainsFunc(c.Writable, r.overlaps) {
			continue
		}
		if c.State == podman.StateStopping { // a pause would use up its grace period
			return nil, errStopping()
		}
		writers = append(writers, c)
	}
	return writers, nil
}

// overlaps reports whether the source of a mount contains one of the paths, or is in one.
func (r *relay) overlaps(source string) bool {
	resolved, err := hostpath.Call(r.Paths, source, func() (string, error) { return filepath.EvalSymlinks(source) })
	if _, silent := errors.AsType[*hostpath.SilentError](err); silent { // the paths respond, so it is elsewhere
		return false
	}
	mounted := strings.TrimSuffix(cmp.Or(resolved, source), "/") + "/"
	return slices.ContainsFunc(r.paths, func(path string) bool {
		return strings.HasPrefix(path+"/", mounted) || strings.HasPrefix(mounted, path+"/")
	})
}

func (r *relay) afterPause(step func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.undo = append(r.undo, step)
}

func (r *relay) endPause() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, step := range slices.Backward(r.undo) {
		step()
	}
	r.undo = nil
}
