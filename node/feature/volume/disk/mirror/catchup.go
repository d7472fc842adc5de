package mirror

import (
	"context"
	"fmt"
	"time"
)

// A copy is compared with the writer's image every week, or every day while they differ.
const (
	daySeconds  = 24 * 60 * 60
	weekSeconds = 7 * daySeconds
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
}

// reconcile brings the copy up to date, and then compares it periodically until the session ends.
func (l *link) reconcile(s *session) error {
	c := &scan{link: l, s: s, buf: aligned(chunkSize), seen: s.began}
	select {
	case at := <-s.position:
		if err := c.catchUp(at); err != nil {
			return err
		}
	case <-s.ctx.Done():
	}
	for due := time.Duration(0); sleep(s.ctx, due); {
		last, period := l.d.snapshot().Compared[l.node], int64(weekSeconds)
		if last.Damaged {
			period = daySeconds
		}
		// The clock may jump, so it is read again every day.
		if left := last.Time + period - time.Now().Unix(); last.Time == 0 || left > 0 {
			due = daySeconds * l.d.second
		} else if err := c.verify(); err != nil {
			return err
		}
	}
	return nil
}

// catchUp sends the chunks that the copy lacks, and then the first mark.
func (c *scan) catchUp(at position) error {
	if c.local == nil && c.w.outdated(at, c.seen) {
		return c.w.withdraw()
	}
	since, known := at.Seq, at.Run == c.w.run && at.Seq <= c.seen
	if at.Run != 0 && at.Run == c.w.parent.Run && at.Seq == c.w.parent.Seq {
		since, known = 0, true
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
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	c.s.cursor = caughtUp
	c.mark(kindMark)
	return nil
}

// step moves the cursor over one chunk. It sends the chunk if it differs from the copy's digest or, without a digest, if
// it was written after since.
func (c *scan) step(offset int64, since uint64, theirs *digest) error {
	// Half of the queue stays free for writes.
	c.d.mu.Lock()
	for c.session == c.s && len(c.s.queue) > queueSize/2 {
		c.d.news.Wait()
	}
	c.d.mu.Unlock()

	c.w.order.Lock()
	send := theirs != nil || c.w.table.last(offset) > since
	var spent time.Duration
	if send {
		start := time.Now()
		mine, err := c.w.image.readChunk(c.buf, offset)
		if err != nil {
			c.w.order.Unlock()
			return c.w.readFailed(err)
		}
		send, spent = theirs == nil || mine != *theirs, time.Since(start)
	}
	c.d.mu.Lock()
	if end := offset + chunkSize; c.session == c.s {
		if c.s.cursor = end; send {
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

// digest returns the copy's digest of a chunk. Offsets must increase. It asks one batch ahead, so that both nodes read
// at the same time.
func (c *scan) digest(offset int64) (digest, error) {
	if batch := offset - offset%batchSize; c.theirs.data == nil || c.theirs.offset != batch {
		c.d.mu.Lock()
		for c.asked = max(c.asked, batch); c.session == c.s && c.asked < min(batch+2*batchSize, c.s.size); c.asked += batchSize {
			c.put(message{kind: kindCompare, offset: c.asked})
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

// verify compares the copy's image with the writer's, and stores the result. It skips the chunks with writes that the
// copy has yet to apply, and continues where the previous session stopped.
func (c *scan) verify() error {
	for c.theirs, c.asked = (message{}), 0; c.verified < c.s.size; c.verified += chunkSize {
		start := time.Now()
		theirs, err := c.digest(c.verified)
		if err != nil {
			return err
		}
		mine, err := c.w.image.readChunk(c.buf, c.verified)
		if err != nil {
			return c.w.readFailed(err)
		}
		if mine != theirs {
			c.w.order.Lock()
			c.differs = c.differs || c.w.table.last(c.verified) <= c.theirs.seq
			c.w.order.Unlock()
		}
		if !sleep(c.s.ctx, min(3*time.Since(start), c.d.second)) { // leaves the SD cards to the service
			return context.Cause(c.s.ctx)
		}
	}
	result := comparison{time.Now().Unix(), c.differs}
	c.verified, c.differs = 0, false
	return c.d.update(func(s *stored) { s.compared(c.node, result) })
}
