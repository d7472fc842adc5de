package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/machine"
)

var errAbandoned = errors.New("the flush was abandoned before the copies acknowledged it")

// writer is the role of the node that serves the disk in one epoch.
type writer struct {
	d          *Disk
	epoch, run uint64
	parent     chain.Stamp
	// resumed means that the table also covers the parent run. crashed means that this process began the run without
	// knowing how the last one ended, except for before.
	resumed, crashed bool
	before           progress
	image            *image
	group            sync.WaitGroup
	ctx              context.Context
	cancel           context.CancelFunc

	// logAt is when a writer without a current copy starts its own log. Disk.applying guards it.
	logAt time.Duration

	// saving serializes saveProgress, which is due at write saveAt. active wakes track.
	saving sync.Mutex
	saveAt atomic.Uint64
	active chan struct{}

	// repairing guards searched, each region's last search of the history, which is too slow to repeat for every read.
	repairing sync.Mutex
	searched  map[int64]uint32

	// order makes the copies receive writes in the order in which the image does. It is taken before Disk.mu.
	order sync.Mutex
	table *table

	// syncing makes every flush see the error of a sync that covered its writes.
	syncing sync.Mutex
	synced  uint64

	// Disk.mu guards the rest.
	size int64
	// seq is the last write that the links have queued, done the last one in the image, and flushed the last one of a
	// completed flush.
	seq, done, flushed uint64
	links              map[string]*link
	// err is returned to all requests. It is broken if the image can no longer be trusted.
	err, broken error
	unreadable  error
	// failures counts the calls of Fail.
	failures int
}

func newWriter(d *Disk, parent chain.Stamp) (*writer, error) {
	s := d.snapshot()
	image, err := d.openImage(directIO, false)
	if err != nil {
		return nil, err
	}
	t, started, err := openTable(d, parent)
	if err != nil {
		return nil, errors.Join(err, image.Close())
	}
	if err := d.startJournal(image); err != nil {
		t.close()
		return nil, errors.Join(err, image.Close())
	}
	w := &writer{
		d:        d,
		epoch:    s.Led,
		run:      t.get(wordRun),
		image:    image,
		table:    t,
		size:     s.Size,
		links:    map[string]*link{},
		active:   make(chan struct{}, 1),
		searched: map[int64]uint32{},
	}
	w.parent = chain.Stamp{Run: t.get(wordParentRun), Seq: t.get(wordParentSeq)}
	w.seq = t.get(wordSeq)
	w.done = t.get(wordSeq)
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.resumed = t.get(wordResumed) == 1
	w.crashed = started && w.parent.Run == 0
	w.before = w.loadProgress()
	if w.before.Run == w.run {
		w.flushed = w.before.Flushed
	}
	if len(image.changed) > 0 { // the previous process has left writes
		kick(w.active)
	}
	w.group.Go(w.track)
	w.group.Go(func() { d.maintain(w.ctx, image, w.check) })
	return w, nil
}

// check reads a chunk for the scrub. It gives up on a damaged block only if no copy is away.
func (w *writer) check(buf []byte, offset int64) error {
	return w.read(w.image.readChunk, buf, offset, func(*link) bool { return false })
}

// since returns the write after which the table lists everything that a copy lacks, if there is one.
func (w *writer) since(run, seq uint64) (uint64, bool) {
	switch {
	case run == w.run:
		return seq, true
	case run == 0 || run != w.parent.Run:
		return 0, false
	case w.resumed:
		return seq, seq <= w.parent.Seq
	}
	return 0, seq == w.parent.Seq
}

// configure starts and stops links to match the record, and grows the image. One link may lead to this node's own log.
func (w *writer) configure(r state.Record) error {
	wanted := r.Nodes()
	keepsLog := w.keepsLog(r)
	if !keepsLog {
		wanted = wanted[1:]
	}
	for node, l := range w.links { // applying guards changes of the map
		if !slices.Contains(wanted, node) {
			l.stop()
			w.d.set(func() { delete(w.links, node) })
		}
	}
	err := w.grow(r.Size)
	if !keepsLog {
		err = errors.Join(err, w.d.closeLog())
	}
	for _, node := range wanted {
		if w.links[node] == nil {
			l := newLink(w, node)
			w.d.set(func() { w.links[node] = l })
			l.start()
		}
	}
	return err
}

func (w *writer) grow(size int64) error {
	if size <= w.size || w.ctx.Err() != nil {
		return nil
	}
	if err := w.d.grow(w.image, size); err != nil {
		return err
	}
	w.d.set(w.unblock)
	w.order.Lock()
	defer w.order.Unlock()
	size = w.d.snapshot().Size
	if err := w.table.resize(size); err != nil {
		return err
	}
	w.d.set(func() {
		w.size = size
		for _, l := range w.links {
			l.drop(errors.New("the disk has grown")) // the next hello has the new size
		}
	})
	return nil
}

// unblock ends the sessions that a write is waiting for. The caller holds mu.
func (w *writer) unblock() {
	for _, l := range w.links {
		if l.blocked != 0 {
			l.drop(errors.New("the copy does not accept more data"))
		}
	}
}

// stop ends the role, and returns the state of the synced image, or zero if it is unknown.
func (w *writer) stop(cause error) chain.Stamp {
	w.d.set(func() { w.err = cause })
	w.cancel()
	for _, l := range w.links {
		l.stop()
	}
	w.group.Wait()
	w.repairing.Lock()
	defer w.repairing.Unlock()
	w.order.Lock()
	defer w.order.Unlock()
	defer w.image.Close()
	defer w.table.close()
	left := chain.Stamp{Epoch: w.epoch, Run: w.run, Seq: w.table.get(wordSeq)}
	if w.sync(left.Seq) != nil || w.d.endJournal(w.image) != nil {
		return chain.Stamp{}
	}
	if errors.Is(cause, ErrStopped) {
		if err := w.table.save(w.d.Options); err != nil {
			w.d.Logger.Warn("cannot save the table of chunks; the copies will compare digests after a reboot",
				"error", err)
		}
	}
	return left
}

// fail makes all requests fail for the rest of the run. After a failed write or sync, the image's content is
// unknown, so the copies must not receive any more of it.
func (w *writer) fail(err error) error {
	w.d.Logger.Error("the disk has failed", "error", err)
	endRun(w.d.Memory)
	advice := "check this node's SD card or disk, then reboot the node"
	if isFull(err) {
		advice = "free up space on this node"
	}
	err = fmt.Errorf("%w: %s", err, advice)
	w.d.set(func() {
		w.err = cmp.Or(w.err, err)
		w.broken = cmp.Or(w.broken, err)
	})
	w.cancel()
	return err
}

// report adds the writer's part to a status, and returns its problem. The caller holds mu.
func (w *writer) report(s *state.Status) error {
	problem := cmp.Or(w.broken, w.unreadable)
	s.Failed = s.Failed || w.broken != nil
	for _, node := range slices.Sorted(maps.Keys(w.links)) {
		l := w.links[node]
		// A bad sector is a reason to fail over, but without a current copy the rest of the image is
		// still worth serving.
		if w.unreadable != nil && w.d.stored.Ticket(node) != 0 && !l.silent {
			s.Failed = true
		}
		problem = cmp.Or(problem, l.problem)
	}
	return problem
}

// serving returns the writer, if it accepts requests. The caller holds mu.
func (d *Disk) serving() (*writer, error) {
	switch {
	case d.stopped:
		return nil, ErrStopped
	case d.writer == nil:
		return nil, ErrNotWriter
	}
	return d.writer, d.writer.err
}

// request returns the writer for a valid read or write.
func (d *Disk) request(p []byte, offset int64) (*writer, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w, err := d.serving()
	if err != nil {
		return w, err
	}
	length := int64(len(p))
	inBounds := offset >= 0 && offset <= w.size-length
	wholeBlocks := (offset|length)%blockSize == 0
	if !inBounds || !wholeBlocks {
		return w, fmt.Errorf("%w: %d bytes at offset %d", syscall.EINVAL, length, offset)
	}
	return w, nil
}

// ReadAt reads from the writer's image, and waits for a copy only to repair a block. The offset, the length and the
// address of p must be multiples of 4096.
func (d *Disk) ReadAt(p []byte, offset int64) (int, error) {
	w, err := d.request(p, offset)
	if err != nil {
		return 0, err
	}
	if _, err = w.image.ReadAt(p, offset); errors.Is(err, chain.ErrBadBlock) {
		w.awaitCopies()
		err = w.read(w.image.ReadAt, p, offset, nil)
	}
	if err != nil {
		return 0, w.readFailed(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.err != nil {
		return 0, w.err // the image may already belong to the next role
	}
	return len(p), nil
}

// readFailed reports a failed read of the image, and returns the error for the request.
func (w *writer) readFailed(err error) error {
	w.d.set(func() {
		if w.err != nil {
			err = w.err
		} else if !errors.Is(err, syscall.EINVAL) {
			w.unreadable = cmp.Or(w.unreadable, err)
		}
	})
	return err
}

// WriteAt writes to the writer's image and queues the data for the copies. It waits only if a queue is full. The rules
// of ReadAt apply to p and offset.
func (d *Disk) WriteAt(p []byte, offset int64) (int, error) {
	w, err := d.request(p, offset)
	if err == nil && len(p) > 0 && misalignment(p) != 0 {
		err = fmt.Errorf("%w: unaligned buffer", syscall.EINVAL)
	}
	n := 0
	for err == nil && n < len(p) {
		piece := p[n:min(n+maxWrite, len(p))]
		if err = w.write(piece, offset+int64(n)); err == nil {
			n += len(piece)
		}
	}
	return n, err
}

func (w *writer) write(p []byte, offset int64) error {
	w.order.Lock()
	defer w.order.Unlock()
	return w.writeInOrder(p, offset)
}

// writeInOrder writes to the image and the copies. The caller holds order.
func (w *writer) writeInOrder(p []byte, offset int64) error {
	if w.ctx.Err() == nil && w.seq >= w.saveAt.Load() {
		if err := w.saveProgress(); err != nil {
			return err
		}
	}
	if err := w.queue(p, offset); err != nil {
		return err
	}
	if _, err := w.image.WriteAt(p, offset); err != nil {
		return w.fail(err)
	}
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	w.done = w.seq
	kick(w.active)
	return nil
}

// queue numbers a write and gives it to all links at once, so that they send it while the image is written.
func (w *writer) queue(p []byte, offset int64) error {
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	for w.err == nil && w.full(len(p), offset) {
		w.d.news.Wait()
	}
	if w.err != nil {
		return w.err
	}
	for _, l := range w.links {
		l.advanceComplete()
	}
	w.seq = w.table.record(offset, len(p))
	for _, l := range w.links {
		l.blocked = 0
		if l.wants(offset) {
			length := min(int64(len(p)), l.session.cursor-offset) // the catch-up sends the rest
			l.put(message{kind: kindWrite, offset: offset, seq: w.seq, data: p[:length]})
		}
	}
	return nil
}

// full reports whether a link has no room for a write.
func (w *writer) full(length int, offset int64) (full bool) {
	for _, l := range w.links {
		if l.wants(offset) && len(l.session.queue)+length > queueSize {
			l.blocked = cmp.Or(l.blocked, machine.Uptime())
			full = true
		} else {
			l.blocked = 0
		}
	}
	return full
}

// sync makes the writes up to seq durable in the image.
func (w *writer) sync(seq uint64) error {
	w.syncing.Lock()
	defer w.syncing.Unlock()
	w.d.mu.Lock()
	done := w.done
	broken := w.broken
	w.d.mu.Unlock()
	if broken != nil || w.synced >= seq {
		return broken
	}
	if err := w.image.Sync(); err != nil {
		return w.fail(err)
	}
	w.synced = done
	return nil
}

// Flush returns when the completed writes are synced to the image, and every copy that could replace this node has
// acknowledged them, or is less than MaxLoss behind. Without such a copy's answer it waits for a release or for Fail.
func (d *Disk) Flush() error { return d.flush(context.Background(), state.Local.MayFlush) }

// Drain is like Flush, but ignores MaxLoss.
func (d *Disk) Drain(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { d.set(func() {}) })()
	return d.flush(ctx, state.Local.Drained)
}

func (d *Disk) flush(ctx context.Context, enough func(state.Local, func(string) state.Answer) bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	w, err := d.serving()
	if err != nil {
		return err
	}
	seq := w.done
	failures := w.failures
	for _, l := range w.links {
		if l.marked < seq && l.local == nil {
			l.mark(kindMark)
		}
	}
	d.mu.Unlock()
	runtime.Gosched() // the copies take longer, so their marks must not wait behind this thread's system calls
	err = w.sync(seq)
	d.mu.Lock()
	if err != nil {
		return cmp.Or(w.err, err)
	}
	for w.err == nil && !w.satisfied(seq, enough) {
		if w.failures != failures || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), errAbandoned)
		}
		d.news.Wait()
	}
	if w.err != nil {
		return w.err
	}
	waitsForCopies := !d.stored.Record.Lossy && len(d.stored.Tickets) > 0
	if waitsForCopies && seq > w.flushed {
		w.flushed = seq
		kick(w.active)
	}
	return nil
}

// satisfied applies one of the rules of [state.Local] to the writes up to seq. The caller holds mu.
func (w *writer) satisfied(seq uint64, rule func(state.Local, func(string) state.Answer) bool) bool {
	return rule(w.d.stored.Local, func(node string) state.Answer {
		l := w.links[node]
		if l == nil || l.acked == 0 {
			return state.Answer{}
		}
		return state.Answer{Marked: true, Covers: l.acked >= seq, Age: machine.Uptime() - l.leased}
	})
}

// Ready reports whether this node is the writer and may mount the disk.
func (d *Disk) Ready() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	w, err := d.serving()
	return err == nil && w.satisfied(0, state.Local.MayMount)
}

// GoAlone makes the writer stop waiting for its copies. See [state.Local.GoAlone].
func (d *Disk) GoAlone() error {
	d.applying.Lock()
	defer d.applying.Unlock()
	if d.stopped {
		return ErrStopped
	}
	return d.update(func(s *stored) { s.Local = s.GoAlone() })
}

// Fail ends the requests that are waiting for a copy: flushes fail, and writes continue without that copy. Later
// requests are not affected.
func (d *Disk) Fail() {
	d.set(func() {
		if d.writer != nil {
			d.writer.failures++
			d.writer.unblock()
		}
	})
}

// Mark returns the writer's current state, and makes every log that is up to date end a frame with it. It returns zero
// on any other node.
func (d *Disk) Mark() chain.Stamp {
	d.mu.Lock()
	defer d.mu.Unlock()
	w, err := d.serving()
	if err != nil {
		return chain.Stamp{}
	}
	for _, l := range w.links {
		l.mark(kindCut)
	}
	return chain.Stamp{Epoch: w.epoch, Run: w.run, Seq: w.seq}
}
