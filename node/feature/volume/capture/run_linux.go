package capture

import (
	"cmp"
	"context"
	"hash/maphash"
	"os"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// maxLiveScans limits the scans before the pause, and maxPauses the attempts to pause all writers.
	maxLiveScans, maxPauses = 5, 2
	// tick is longer than a tick of a file system that stores fractions of a second.
	tick = 50 * time.Millisecond
	// quietTime is longer than the tick of FAT. A file that has changed within this time is also watched for as long,
	// so that most busy files are recognized before they are read.
	quietTime = 2100 * time.Millisecond
)

// Volume is a directory or a single file.
type Volume struct {
	Dir *os.File
	// Name is "." for Dir itself, or "./FILE" for a file in it.
	Name string
	Sink Sink
	// Incremental asks for Change.Stamp. Known has the stamps whose content the sink does not need, in ascending order.
	Incremental bool
	Known       []Stamp
}

// Options configures Run.
type Options struct {
	// Pause returns once no container can write to the volumes. It may be called again, for containers that have
	// started since. The caller of Run ends the pause.
	Pause func() error
	// AlwaysPause calls Pause even if nothing changes.
	AlwaysPause bool
	// Progress is called for each file and each read. It is optional.
	Progress func()

	// quietTime replaces the constant in tests.
	quietTime time.Duration
}

// Run passes one state of all volumes to their sinks. consistent is false if files changed even during the pause. The
// sinks then have every file, but not from one instant.
func Run(ctx context.Context, volumes []Volume, o Options) (consistent bool, err error) {
	if o.Progress == nil {
		o.Progress = func() {}
	}
	o.quietTime = cmp.Or(o.quietTime, quietTime)
	r := &run{ctx: ctx, Options: o, seed: maphash.MakeSeed()}
	for _, v := range volumes {
		r.volumes = append(r.volumes, newVolume(v))
	}

	if consistent, err = r.sendLive(); err != nil || consistent && !o.AlwaysPause {
		return consistent, err
	}
	for range maxPauses {
		if err := o.Pause(); err != nil {
			return false, err
		}
		for _, m := range []mode{sendAll, sendNothing} {
			if found, err := r.scan(m); err != nil || !found.difference {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// run is a call of Run.
type run struct {
	Options
	ctx     context.Context
	seed    maphash.Seed
	volumes []*volume
}

// sendLive sends the files that do not change, and reports whether those are all.
func (r *run) sendLive() (complete bool, err error) {
	for range maxLiveScans - 1 {
		found, err := r.scan(sendSteady)
		if err != nil || !found.difference {
			return err == nil, err
		}
		onlyBusyFilesLeft := !found.sent && found.wait == 0
		if onlyBusyFilesLeft {
			return false, nil
		}
		if found.wait > 0 && !wake.Sleep(r.ctx, found.wait) {
			return false, context.Cause(r.ctx)
		}
	}
	found, err := r.scan(sendNothing)
	return err == nil && !found.difference, err
}

// scan visits all files of all volumes.
func (r *run) scan(m mode) (findings, error) {
	var found findings
	for _, v := range r.volumes {
		s := &scan{run: r, volume: v, mode: m, findings: &found}
		if err := s.visit(&directory{file: v.Dir, announced: true}, &v.root); err != nil {
			return found, err
		}
	}
	return found, context.Cause(r.ctx) // the pause may have ended with the context
}
