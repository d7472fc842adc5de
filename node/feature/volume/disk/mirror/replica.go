package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
)

// The names of the snapshots that a node makes by itself.
const (
	stalePrefix    = "stale-"
	differedPrefix = "differed-"
	intactPrefix   = "before-damage-"
	unverifiedName = "unverified"
)

const pinDate = "20060102-150405"

// replica is the role of a copy in one epoch. A writer without a current copy has one too, which only keeps the log.
type replica struct {
	d     *Disk
	image *image
	// owner is the writer of the image if the replica only keeps the log.
	owner  *writer
	ctx    context.Context
	cancel context.CancelFunc
	group  sync.WaitGroup
	// basing is held while a base is written.
	basing sync.Mutex

	// busy is held by the current session.
	busy sync.Mutex
	// An interrupted catch-up in run has brought everything before the offset cursor to cursorSeq.
	run, cursorSeq uint64
	cursor         int64
	// repairing means that this catch-up began after damage was found, and so repairs it.
	repairing bool
	// missed means that this catch-up has brought data, so that the history has a gap.
	missed bool

	// Disk.mu guards the rest.
	interrupt context.CancelFunc
	holds     uint64
	// applied is the last write of the session's run that the image has.
	applied uint64
	// torn means that the log could not be applied, so that the image is between two states.
	torn    bool
	problem error
}

func newReplica(d *Disk, image *image, owner *writer) *replica {
	r := &replica{d: d, image: image, owner: owner, holds: d.snapshot().Holds, interrupt: func() {}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	if owner != nil {
		return r
	}
	r.busy.Lock()
	r.group.Go(func() {
		r.setProblem(r.recover())
		r.busy.Unlock()
		for d.snapshot().Stale && r.ctx.Err() == nil {
			err := r.keepStale()
			r.setProblem(err)
			if err != nil {
				sleep(r.ctx, 10*failedSeconds*d.second)
			}
		}
		d.maintain(r.ctx, image, r.scrubChunk)
	})
	return r
}

func (r *replica) scrubChunk(buf []byte, offset int64) (err error) {
	if s := r.d.snapshot(); s.Usable && !s.Suspect {
		_, err = r.ReadAt(buf, offset)
	}
	return err
}

// recover completes the image after a power cut. The caller holds busy.
func (r *replica) recover() error {
	err := r.apply(true)
	if errors.Is(err, chain.ErrDamaged) {
		r.run = 0
		return errors.Join(r.d.abandonLog(), r.apply(true))
	}
	if _, growing := r.d.log.History().Growing(); err == nil && growing && r.d.snapshot().Torn {
		r.run = 0
		return r.d.breakLog(r.d.log.End().Stamp) // the catch-up does not resend what only the image has
	}
	return err
}

// ReadAt reads a copy's image. Damage takes the copy's ticket, and starts a catch-up that repairs it.
func (r *replica) ReadAt(p []byte, offset int64) (int, error) {
	n, err := r.image.readChunk(p, offset)
	if !errors.Is(err, chain.ErrBadBlock) {
		return n, err
	}
	r.d.mu.Lock()
	known := r.torn || r.d.stored.Suspect || !r.d.stored.Usable
	r.d.mu.Unlock()
	if !known {
		r.d.Logger.Error("this node's card has returned wrong data", "error", err)
		err = errors.Join(err, r.d.recordDamage(func(s *stored) {
			s.Suspect = true
			s.Holds = 0
		}))
		r.d.set(func() {
			r.holds = 0
			r.interrupt()
		})
	}
	return 0, err
}

// stop returns when nothing more can be acknowledged, and the acknowledged writes are synced or holds is 0.
func (r *replica) stop() {
	r.d.set(r.cancel)
	r.group.Wait()
	if r.owner == nil {
		_ = r.image.Close() // apply has synced it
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
		at, err := r.d.log.Base(r.ctx, r.image.file, s.Size, nil) // unchecked, because no other node has these writes
		if err == nil {
			err = r.pinByDate(stalePrefix, at)
		}
		if err != nil {
			return fmt.Errorf("cannot keep this node's last writes as a snapshot: %w", err)
		}
	}
	return r.d.update(func(s *stored) { s.Stale = false })
}

// snapshot calls pin with the end of the log, after starting a chain if there is none.
func (r *replica) snapshot(ctx context.Context, pin func(chain.Point) error) error {
	r.basing.Lock()
	defer r.basing.Unlock()
	if _, growing := r.d.log.History().Growing(); !growing {
		if _, err := r.d.log.Base(ctx, r, r.d.Size(), nil); err != nil {
			return err
		}
	}
	return pin(r.d.log.End())
}

func (r *replica) pinByDate(prefix string, at chain.Point) (err error) {
	for i := range chain.MaxPins { // names can repeat, because clocks start in 1970
		name := prefix + time.Now().Add(time.Duration(i)*time.Second).UTC().Format(pinDate)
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
	r.d.mu.Lock()
	defer r.d.mu.Unlock()
	r.applied = end.Seq
	r.torn = err != nil
	if r.torn {
		r.holds = 0
	}
	return err
}

// extendHistory starts a base if one is due. The caller is a member of group.
func (r *replica) extendHistory() {
	if r.d.log.Due() && r.basing.TryLock() {
		r.group.Go(r.base)
	}
}

// base starts a new chain from the image. It unlocks basing, which the caller has locked.
func (r *replica) base() {
	defer r.basing.Unlock()
	var err error
	size := r.d.snapshot().Size
	if r.owner == nil {
		_, err = r.d.log.Base(r.ctx, r, size, nil)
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
	if err := o.check(p, offset); err != nil {
		return 0, fmt.Errorf("cannot read the image: %v", err) // not wrapped: the repair has already failed
	}
	return len(p), nil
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
		f.greeted = time.Now()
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
