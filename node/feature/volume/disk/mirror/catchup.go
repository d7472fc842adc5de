package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/machine"
)

// scan walks through the image for one session.
type scan struct {
	*link
	s   *session
	buf []byte
	// theirs is the latest batch of the copy's digests, and asked the offset of the next batch to request.
	theirs message
	asked  int64
	// seen is the last write before the previous step.
	seen uint64
	at   position
	// by is the kind of comparison.
	by kind
	// kept means that the copy has been asked to keep its state during this pass.
	kept bool
}

// reconcile brings the copy up to date, and then compares it periodically until the session ends.
func (l *link) reconcile(s *session) error {
	c := &scan{link: l, s: s, buf: aligned(chunkSize), seen: s.began, by: kindCompare}
	select {
	case c.at = <-s.position:
		if err := c.catchUp(c.at); err != nil {
			return err
		}
	case <-s.ctx.Done():
	}
	l.d.mu.Lock()
	for l.session == s && l.behind != 0 { // until then, the copy's image lacks the catch-up
		l.d.news.Wait()
	}
	l.d.mu.Unlock()
	hasImage := l.local == nil // the writer's own log has nothing to compare
	for hasImage && sleep(s.ctx, l.compareAt-machine.Uptime()) {
		if err := c.verify(); err != nil {
			return err
		}
	}
	<-s.ctx.Done()
	return nil
}

// catchUp sends the chunks that the copy lacks, and then the first mark.
func (c *scan) catchUp(at position) error {
	if c.local == nil && c.w.outdated(c.node, at, c.seen) {
		return c.w.withdraw()
	}
	since, known := c.w.since(at.Run, at.Seq)
	known = known && since <= c.seen && !at.Compare
	if !at.Compare {
		c.by = kindCompareSums
	}
	for offset := int64(0); offset < c.s.size; offset += chunkSize {
		var err error
		switch {
		case offset < at.Cursor:
			err = c.step(offset, at.CursorSeq, nil)
		case known:
			err = c.step(offset, since, nil)
		default:
			var theirs digest
			if theirs, err = c.digest(offset); err == nil {
				err = c.step(offset, 0, &theirs)
			}
		}
		if err != nil {
			return err
		}
	}
	if c.authoritative(at) { // the chunks from the copy may replace damaged ones
		if err := c.w.sync(c.seen); err != nil {
			return err
		}
	}
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	c.s.cursor = caughtUp
	c.mark(kindMark)
	return nil
}

// step moves the cursor over one chunk. It sends the chunk if it differs from the copy's digest or, without a digest,
// if it was written after since.
func (c *scan) step(offset int64, since uint64, theirs *digest) error {
	c.awaitRoom()
	c.w.order.Lock()
	send := theirs != nil || c.w.table.last(offset) > since
	var spent time.Duration
	if send {
		start := time.Now()
		var err error
		if send, err = c.examineChunk(offset, theirs); err != nil {
			c.w.order.Unlock()
			return err
		}
		spent = time.Since(start)
	}
	c.d.mu.Lock()
	end := offset + chunkSize
	if c.session == c.s {
		c.s.cursor = end
		if send {
			c.put(message{kind: kindWrite, offset: offset, seq: c.w.seq, data: c.buf})
		} else if theirs != nil && end%batchSize == 0 {
			c.put(message{kind: kindWrite, offset: end, seq: c.w.seq})
		}
	}
	busy := c.seen != c.w.seq
	c.seen = c.w.seq
	c.d.mu.Unlock()
	c.w.order.Unlock()
	if busy {
		time.Sleep(spent) // writes get at least half of the time
	}
	return context.Cause(c.s.ctx)
}

// awaitRoom waits until half of the queue is free. The other half is for writes.
func (c *scan) awaitRoom() {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	for c.session == c.s && len(c.s.queue) > queueSize/2 {
		c.d.news.Wait()
	}
}

// examineChunk reads a chunk into buf, and reports whether the copy needs it. If the copy's version wins after a
// power cut, it replaces the writer's chunk instead. The caller holds order.
func (c *scan) examineChunk(offset int64, theirs *digest) (bool, error) {
	if mine, ok := c.w.image.quickDigest(offset); ok && theirs != nil && mine == *theirs {
		return false, nil
	}
	// A chunk that this run has not written can differ only through a power cut or damage.
	untouched := theirs != nil && *theirs != damagedDigest && c.w.table.last(offset) == 0
	copyWins := untouched && c.authoritative(c.at)
	// A damaged block is given up if this copy lacks it too, and the others are away.
	spare := func(l *link) bool { return l != c.link && l.silent }
	if copyWins {
		spare = nil
	}
	err := c.w.read(c.w.image.readChunk, c.buf, offset, spare)
	copyCanRepair := copyWins && errors.Is(err, chain.ErrBadBlock)
	switch {
	case c.s.ctx.Err() != nil:
		return false, context.Cause(c.s.ctx)
	case err != nil && !copyCanRepair:
		return false, c.w.readFailed(err)
	case err == nil && theirs != nil && digestOf(c.by, c.buf) == *theirs:
		return false, nil
	case copyWins:
		return false, c.pull(offset, *theirs)
	case untouched && c.crashedWithoutJournal(), c.d.snapshot().Lost:
		c.keep()
	}
	return true, nil
}

// crashedWithoutJournal reports whether the writer cannot check its image after a crash in the copy's epoch. The copy's
// version of a chunk may then be the right one.
func (c *scan) crashedWithoutJournal() bool {
	return c.w.crashed && !c.d.journaled && c.at.Epoch == c.w.epoch
}

// pull replaces a chunk with the copy's. The caller holds order.
func (c *scan) pull(offset int64, theirs digest) error {
	data, _, err := c.fetch(offset)
	if err != nil {
		return err
	}
	if digestOf(c.by, data) != theirs || !c.authoritative(c.at) {
		return errors.New("the copy has changed during the comparison")
	}
	return c.w.writeInOrder(data, offset)
}

// keep has the copy keep its state as a snapshot, once per pass. The writer's own log would end the session at
// this request, and repair has made its snapshot already.
func (c *scan) keep() {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	if c.session == c.s && !c.kept && c.local == nil {
		c.put(message{kind: kindKeep, offset: c.d.stored.lostAt()})
		c.kept = true
	}
}

// digest returns the copy's digest of a chunk. Offsets must increase. It asks one batch ahead, so that both nodes read
// at the same time.
func (c *scan) digest(offset int64) (digest, error) {
	if batch := offset - offset%batchSize; c.theirs.data == nil || c.theirs.offset != batch {
		c.d.mu.Lock()
		c.asked = max(c.asked, batch)
		end := min(batch+2*batchSize, c.s.size)
		for c.session == c.s && c.asked < end {
			c.put(message{kind: c.by, offset: c.asked})
			c.asked += batchSize
		}
		c.d.mu.Unlock()
		select {
		case c.theirs = <-c.s.digests:
		case <-c.s.ctx.Done():
			return digest{}, context.Cause(c.s.ctx)
		}
		if c.theirs.offset != batch {
			return digest{}, fmt.Errorf("%w: digests of the wrong batch", errProtocol)
		}
	}
	return digest(c.theirs.data[int(offset%batchSize/chunkSize)*len(digest{}):]), nil
}

// verify compares the copy's image with the writer's, to find damage from a time when a block had no sum. It continues
// where the previous session stopped.
func (c *scan) verify() error {
	pause := throttle(c.s.ctx)
	c.theirs = message{}
	c.asked = 0
	c.kept = false
	c.by = kindCompare
	for ; c.verified < c.s.size; c.verified += chunkSize {
		theirs, err := c.digest(c.verified)
		if err == nil {
			err = c.compare(c.verified, theirs)
		}
		if err = errors.Join(err, pause()); err != nil {
			return err
		}
	}
	c.verified = 0
	c.compareAt = machine.Uptime() + weekMinutes*c.d.minute
	return nil
}

// compare sends a chunk that differs although the copy has applied every write to it. Both sides match their sums, so
// either could be right, and the copy keeps its state first.
func (c *scan) compare(offset int64, theirs digest) error {
	differs := func() bool { // the scrubs deal with known damage
		return theirs != damagedDigest && c.w.check(c.buf, offset) == nil && digestOf(c.by, c.buf) != theirs
	}
	if !differs() {
		return nil
	}
	c.w.order.Lock()
	written := c.w.table.last(offset) > c.theirs.seq
	c.w.order.Unlock()
	if written {
		return nil
	}
	c.keep()
	if _, _, err := c.fetch(offset); err != nil { // the copy answers only if it has made the snapshot
		return err
	}
	c.w.order.Lock()
	defer c.w.order.Unlock()
	if !differs() {
		return nil
	}
	return c.w.writeInOrder(c.buf, offset)
}
