package mirror

import (
	"cmp"
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/machine"
)

// A copy that writes every block to its log and to its image has half of its card's bandwidth. So during a burst, long
// runs of blocks stay in the log's backlog, and reach the image when the card has time. Reads find them meanwhile, also
// after a failover.

const (
	// defaultBurstSize is the data that must arrive within a second to start a burst, or to prolong it.
	defaultBurstSize = 4 << 20
	// minDeferred is the shortest run of blocks that is worth an entry in the backlog.
	minDeferred = 64 << 10
	// settleSize is how much of the backlog is written between two syncs, and so may be written again after a restart.
	// Its frames are kept until then, so it is also at most an eighth of the history.
	settleSize = 256 << 20
	// settleAhead is how much of the backlog a writer settles for one write, because more writes tend to follow.
	settleAhead = 2 << 20
	// backlogSeconds is how long the backlog waits after a burst, and after the start of a role so that the service can
	// start first. Its unit is Options.second.
	backlogSeconds = 3
)

// burst recognizes a bulk write. Times are uptimes.
type burst struct {
	second, delay time.Duration
	size          int

	// bytes have arrived since the time since, and the burst lasts until the time until.
	bytes        int
	since, until time.Duration
}

func (b *burst) count(bytes int, now time.Duration) {
	if now-b.since > b.second {
		b.since = now
		b.bytes = 0
	}
	b.bytes += bytes
	if b.bytes >= b.size {
		b.until = now + b.delay
	}
}

// overlaid is an image's file whose reads include the backlog.
type overlaid struct {
	storage
	backlog *chain.Backlog
}

func (o overlaid) ReadAt(p []byte, offset int64) (int, error) {
	return o.backlog.ReadAt(o.storage, p, offset)
}

// Put takes blocks from the log.
func (im *image) Put(b chain.Blocks) (chain.Outcome, error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.requests++
	if err := im.makeRoom(); err != nil {
		return chain.Outcome{}, err
	}
	var outcome chain.Outcome
	offset := b.Offset
	for block := range slices.Chunk(b.Data, blockSize) {
		before := im.page(offset).sum(offset)
		after := sumOf(block)
		if before == zeroSum && after != zeroSum {
			outcome.Filled++
		} else if before != zeroSum && after == zeroSum {
			outcome.Cleared++
		}
		im.setSum(offset, after)
		offset += blockSize
	}

	now := machine.Uptime()
	im.burst.count(len(b.Data), now)
	outcome.Deferred = now < im.burst.until && len(b.Data) >= minDeferred && im.backlog.HasRoom()
	if outcome.Deferred {
		im.backlog.Add(b)
		kick(im.deferred)
		return outcome, nil
	}
	im.backlog.Remove(b)
	_, err := im.file.WriteAt(b.Data, b.Offset)
	return outcome, err
}

// settleRange takes a range out of the stored backlog, so that a write that is not from the log may follow. Otherwise a
// restart would bring the older blocks back. The caller holds mu.
func (im *image) settleRange(offset int64, length int) error {
	if !im.backlog.Has(offset, length) {
		return nil
	}
	_, err := im.backlog.WriteAt(im.cached, offset, max(length, settleAhead))
	return im.settle(err)
}

// settle ends a series of writes of the backlog, of which one has failed unless err is nil. The caller holds mu.
func (im *image) settle(err error) error {
	sync := func() error { return cmp.Or(err, im.cached.Sync()) }
	return im.backlog.Settle(sync, !im.logged)
}

// burstLeft returns how long the backlog should still wait.
func (im *image) burstLeft() time.Duration {
	if !im.backlog.HasRoom() {
		return 0
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.burst.until - machine.Uptime()
}

// backlogWriter brings the backlog into the image in the background.
type backlogWriter struct {
	d  *Disk
	im *image
	// check reads a chunk, and has it repaired if necessary.
	check func(buf []byte, offset int64) error
	// unsettled is the number of bytes that were written since the last sync.
	unsettled int64
}

// run works until ctx ends.
func (w *backlogWriter) run(ctx context.Context) {
	second := w.d.second
	var pause time.Duration
	if !w.im.backlog.Empty() {
		pause = w.d.backlogDelay
	}
	for sleep(ctx, pause) {
		if w.im.backlog.Empty() {
			select {
			case <-w.im.deferred:
			case <-ctx.Done():
			}
			pause = 0
			continue
		}
		if left := w.im.burstLeft(); left > 0 {
			pause = min(left, second)
			continue
		}
		var err error
		if pause, err = w.step(); err != nil {
			w.d.Logger.Warn("cannot write the disk's backlog to its image", "error", err)
			pause = failedSeconds * second
		}
	}
}

// step writes one frame, and returns the pause that leaves other requests half of the card's time.
func (w *backlogWriter) step() (pause time.Duration, err error) {
	im := w.im
	began := time.Now()
	im.mu.Lock()
	done, err := im.backlog.WriteOldest(im.cached)
	im.mu.Unlock()
	err = cmp.Or(err, im.cached.finishWriting())
	w.unsettled += done.Bytes

	finished := done.Bytes == 0
	enough := w.unsettled >= min(settleSize, w.d.Record().History/8)
	im.mu.Lock()
	if err != nil || finished || enough || len(done.Lost) > 0 {
		err = im.settle(err)
		w.unsettled = 0
	}
	if im.requests > 0 {
		pause = time.Since(began)
	}
	im.requests = 0
	im.mu.Unlock()

	for _, offset := range done.Lost {
		_ = w.check(aligned(chunkSize), offset-offset%chunkSize) // it reports the damage, and starts the repair
		kick(w.d.scrubNow)
	}
	return pause, err
}

// adoptBacklog forgets the backlog if a release that knows none has had the disk since, and may have overwritten its
// blocks.
func (d *Disk) adoptBacklog() error {
	if d.stored.Defers {
		return nil
	}
	if err := d.log.Backlog().Forget(); err != nil {
		return err
	}
	return d.update(func(s *stored) { s.Defers = true })
}
