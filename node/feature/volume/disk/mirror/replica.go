package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
)

// replica is the role of a copy in one epoch. A writer without copies has one too, which only keeps the log.
type replica struct {
	d     *Disk
	image *file
	// owner is the writer of the image if the replica only keeps the log.
	owner  *writer
	ctx    context.Context
	cancel context.CancelFunc
	group  sync.WaitGroup
	basing atomic.Bool

	// busy is held by the current session.
	busy sync.Mutex
	// An interrupted catch-up in run has brought everything before the offset cursor to cursorSeq.
	run, cursorSeq uint64
	cursor         int64

	// Disk.mu guards the rest.
	interrupt context.CancelFunc
	holds     uint64
	// applied is the last write of the session's run that the image has.
	applied uint64
	// torn means that the log could not be applied, so that the image is between two states.
	torn    bool
	problem error
}

func newReplica(d *Disk, image *file, owner *writer) *replica {
	r := &replica{d: d, image: image, owner: owner, holds: d.snapshot().Holds, interrupt: func() {}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	if owner != nil {
		return r
	}
	r.busy.Lock()
	r.group.Go(func() {
		r.setProblem(r.apply(true)) // repairs the image after a power cut
		r.busy.Unlock()
		for d.snapshot().Stale && r.ctx.Err() == nil {
			err := r.keepStale()
			if r.setProblem(err); err != nil {
				sleep(r.ctx, 10*failedSeconds*d.second)
			}
		}
	})
	return r
}

// stop returns when nothing more can be acknowledged, and the acknowledged writes are synced or holds is 0.
func (r *replica) stop() {
	r.d.set(r.cancel)
	r.group.Wait()
	if r.owner == nil {
		_ = r.image.raw.Close() // apply has synced it
	}
}

func (r *replica) setProblem(err error) {
	if err != nil && r.ctx.Err() == nil {
		r.d.Logger.Warn("cannot keep the copy of the disk", "error", err)
	}
	r.d.set(func() { r.problem = err })
}

// keepStale keeps the image of a former writer as a snapshot, before a catch-up overwrites it.
func (r *replica) keepStale() error {
	if s := r.d.snapshot(); s.Usable {
		at, err := r.d.log.Base(r.ctx, r.image, s.Size, nil)
		if err == nil {
			err = r.pinStale(at)
		}
		if err != nil {
			return fmt.Errorf("cannot keep this node's last writes as a snapshot: %w", err)
		}
	}
	return r.d.update(func(s *stored) { s.Stale = false })
}

func (r *replica) pinStale(at chain.Point) (err error) {
	for i := range chain.MaxPins { // names can repeat, because clocks start in 1970
		name := time.Now().Add(time.Duration(i) * time.Second).UTC().Format("stale-20060102-150405")
		if err = r.d.log.Pin(name, at); err == nil {
			break
		}
	}
	return err
}

// apply brings the image to the end of the synced log.
func (r *replica) apply(sync bool) error {
	if r.owner != nil {
		return r.d.log.Skip()
	}
	if !r.d.snapshot().Usable {
		return nil
	}
	end, err := r.d.log.Apply(r.image, sync)
	if errors.Is(err, chain.ErrDamaged) {
		// The next session repairs the image like a first copy.
		err = errors.Join(err, r.d.update(func(s *stored) { s.Usable, s.Holds = false, 0 }))
	}
	r.d.mu.Lock()
	defer r.d.mu.Unlock()
	if r.applied, r.torn = end.Seq, err != nil; r.torn {
		r.holds = 0
	}
	return err
}

// base writes a base for the history.
func (r *replica) base() {
	defer r.basing.Store(false)
	var err error
	if size := r.d.snapshot().Size; r.owner == nil {
		_, err = r.d.log.Base(r.ctx, r.image, size, nil)
	} else {
		_, err = r.d.log.Base(r.ctx, orderedReader{r.owner}, size, func() error {
			mark := r.d.Mark()
			_, err := r.d.Reach(r.ctx, mark)
			return err
		})
	}
	if err != nil && r.ctx.Err() == nil {
		r.d.Logger.Warn("cannot extend the disk's history", "error", err)
	}
}

// orderedReader reads a writer's image between writes. A write reaches the log before the image, and a base must have
// every write that the log had when it began.
type orderedReader struct{ *writer }

func (o orderedReader) ReadAt(p []byte, offset int64) (int, error) {
	o.order.Lock()
	defer o.order.Unlock()
	return o.image.ReadAt(p, offset)
}

// accept runs a session, which replaces the previous one.
func (r *replica) accept(conn net.Conn, peer string) {
	defer conn.Close()
	f := &feed{replica: r, conn: conn, in: newParser(conn, 0), active: make(chan struct{}, 1)}
	f.ctx, f.cancel = context.WithCancel(r.ctx)
	defer f.cancel()
	_ = conn.SetDeadline(time.Now().Add(deadSeconds * r.d.second)) // fails only if conn is closed
	var err error
	if f.hello, err = f.in.hello(); err == nil {
		err = r.admit(f, peer)
	}
	if err != nil {
		f.explain(kindRefused, err)
		return
	}
	defer r.group.Done()
	_ = conn.SetDeadline(time.Time{})
	if err := f.serve(); err != nil {
		r.setProblem(err)
		f.explain(kindFailed, err)
	}
}

// admit makes f the current session if the record allows it. stop then waits for it.
func (r *replica) admit(f *feed, peer string) error {
	r.d.mu.Lock()
	defer r.d.mu.Unlock()
	switch s := r.d.stored; {
	case r.ctx.Err() != nil:
		return errors.New("the copy is changing its role")
	case r.owner != nil:
	case s.Stale:
		return errors.New("the copy is keeping its last writes as a snapshot")
	case !s.Accepts(peer, f.hello.Epoch):
		return fmt.Errorf("the copy does not follow this node in epoch %d", f.hello.Epoch)
	case s.Usable && f.hello.Size < s.Size:
		return errors.New("the writer's image is smaller than the copy's")
	}
	r.interrupt()
	r.interrupt = f.cancel
	r.group.Add(1)
	return nil
}
