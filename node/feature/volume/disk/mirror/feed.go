package mirror

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// maxUnapplied limits the frames that wait to be applied, and so the time that a failover takes.
const maxUnapplied = 16

// feed is the copy's end of one session. One goroutine receives writes into a frame, a second appends frames to the
// log, and a third applies the log to the image.
type feed struct {
	*replica
	conn   net.Conn
	in     *parser
	hello  hello
	ctx    context.Context
	cancel context.CancelFunc
	// greeted is when hello arrived.
	greeted time.Time

	// sending guards out and the writes to conn.
	sending sync.Mutex
	out     []byte
	// active wakes reportBusy. waiting means that the copy is in sync and has nothing to do.
	active  chan struct{}
	waiting atomic.Bool

	// direct means that the image is not usable yet, so writes go straight to it instead of through the log.
	direct, inSync bool
	// unsynced means that writes have arrived since the last drain.
	unsynced bool
	free     chan *chain.Frame
	filled   chan filledFrame
	appended chan struct{}
	compares chan message

	// unfinished counts the frames since the last whole one, which was appended at wholeAt. appendFrames owns both.
	unfinished int
	wholeAt    time.Time

	// filling guards frame, which timer commits a second after its first write.
	filling sync.Mutex
	frame   *chain.Frame
	timer   *time.Timer

	// failure is the first error of the log or the image. Disk.mu guards it.
	failure error
}

// filledFrame is a frame on its way to the log.
type filledFrame struct {
	*chain.Frame
	// continued means that the frame was full, and that the next one has a write already.
	continued bool
}

// serve runs the session. It returns an error only if this node cannot keep the copy.
func (f *feed) serve() error {
	interrupted := make(chan struct{})
	context.AfterFunc(f.ctx, func() {
		_ = f.conn.SetDeadline(time.Unix(1, 0)) // fails only if conn is closed
		close(interrupted)
	})
	var helpers, pipeline sync.WaitGroup
	defer func() {
		f.cancel()
		helpers.Wait()
		<-interrupted
	}()
	kick(f.active)
	helpers.Go(f.reportBusy)
	f.busy.Lock()
	defer f.busy.Unlock()
	if f.ctx.Err() != nil {
		return nil
	}
	at, err := f.prepare()
	if err != nil {
		return err
	}

	f.free = make(chan *chain.Frame, 2)
	f.filled = make(chan filledFrame, 2)
	f.appended = make(chan struct{}, maxUnapplied)
	f.compares = make(chan message, 2)
	f.frame = new(chain.Frame)
	f.free <- new(chain.Frame)
	f.timer = time.AfterFunc(time.Hour, f.cut)
	pipeline.Go(f.appendFrames)
	pipeline.Go(f.applyFrames)
	pipeline.Go(f.answerCompares)
	f.send(jsonMessage(kindPosition, at))
	f.receive()

	f.cancel()
	f.cut()
	f.filling.Lock()
	f.timer.Stop()
	close(f.filled)
	f.filling.Unlock()
	pipeline.Wait()
	f.check(f.d.log.Sync())
	if f.check(f.apply(true)) {
		return nil
	}
	f.run = 0 // the interrupted catch-up is incomplete
	if errors.Is(f.failure, chain.ErrDamaged) {
		return f.d.abandonLog()
	}
	return errors.Join(f.failure, f.d.update(func(s *stored) { s.Holds = 0 }))
}

// check ends the session if err is not nil, and reports whether the session is free of errors.
func (f *feed) check(err error) bool {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if err != nil {
		f.failure = cmp.Or(f.failure, err)
		f.holds = 0
		f.cancel()
		kick(f.d.changed)
	}
	return f.failure == nil
}

// healthy reports whether the session is free of errors.
func (f *feed) healthy() bool { return f.check(nil) }

// prepare readies the log and the image for the writer's run, and returns what the copy has.
func (f *feed) prepare() (at position, err error) {
	log := f.d.log
	if f.owner == nil {
		if err := f.recover(); err != nil {
			return at, err
		}
		s := f.d.snapshot()
		f.direct = !s.Usable
		if f.repairing != s.Suspect {
			f.run = 0 // the catch-up must start over
			f.repairing = s.Suspect
		}
		at = position{Repairs: true, Compare: f.direct || s.Suspect || s.Torn}
		if !at.Compare {
			at.Holds = s.Holds
		}
		err = f.d.update(func(s *stored) {
			if f.direct && s.Size > f.hello.Size {
				s.Size = 0
			}
		})
		if err == nil {
			err = f.d.grow(f.image, f.hello.Size)
		}
		if err != nil {
			return at, err
		}
	}
	if f.run != f.hello.Run {
		switch {
		case f.direct:
			err = f.d.breakLog(chain.Stamp{})
		case f.owner != nil && !f.continues():
			err = log.Break(chain.Stamp{Epoch: f.hello.Epoch, Run: f.hello.Run, Seq: f.hello.Seq}) // a base follows
		default:
			err = log.Discard()
		}
		if err != nil {
			return at, err
		}
		f.run = f.hello.Run
		f.cursor = 0
		f.cursorSeq = 0
	}
	at.Cursor = f.cursor
	at.CursorSeq = f.cursorSeq
	if !f.direct {
		end := log.End()
		at.Epoch = end.Epoch
		at.Run = end.Run
		at.Seq = end.Seq
	}
	return at, f.apply(false)
}

// continues reports whether the writer knows what its own log lacks.
func (f *feed) continues() bool {
	end := f.d.log.End()
	_, known := f.owner.since(end.Run, end.Seq)
	return known
}

// receive handles the writer's messages until the session ends.
func (f *feed) receive() {
	passed := false
	for f.ctx.Err() == nil {
		f.waiting.Store(f.inSync)
		head, err := f.in.in.Peek(4)
		f.waiting.Store(false)
		if err != nil {
			return
		}
		if kind(le.Uint32(head)) != kindMark {
			kick(f.active)
		}
		m, err := f.in.next()
		switch {
		case err != nil:
			return
		case m.kind == kindWrite:
			f.write(m)
			// The writer sends data only for chunks that its cursor has passed. Until it passes the place where the
			// last session ended, only that session's progress is certain.
			end := (m.offset + int64(len(m.data)) + chunkSize - 1) / chunkSize * chunkSize
			passed = passed || end >= f.cursor
			if passed && !f.inSync {
				f.cursor = max(f.cursor, end)
				f.cursorSeq = m.seq
			}
		case m.kind == kindMark || m.kind == kindCut:
			f.acknowledge(m)
		case m.kind == kindCompare || m.kind == kindCompareSums:
			if f.owner != nil || len(f.compares) >= cap(f.compares) {
				return
			}
			f.compares <- m
		case m.kind == kindFetch && f.owner == nil:
			f.sendChunk(m.offset)
		case m.kind == kindKeep && f.owner == nil:
			f.keep(m.offset)
		default:
			return
		}
	}
}

// write adds a write to the frame. A frame never ends inside a write.
func (f *feed) write(m message) {
	if f.direct {
		_, err := f.image.WriteAt(m.data, m.offset)
		if err == nil && m.offset%(4*batchSize) == 0 {
			err = f.image.Sync() // keeps the last sync short
		}
		f.check(err)
		return
	}
	f.filling.Lock()
	defer f.filling.Unlock()
	if f.frame.Len()+len(m.data)/blockSize > chain.MaxBlocks {
		f.commit(true)
	}
	if f.frame.Len() == 0 && f.inSync {
		f.timer.Reset(f.d.second)
	}
	f.frame.Put(m.offset, m.data)
	f.stamp(m.seq)
	f.unsynced = true
	if !f.inSync && len(m.data) > 0 {
		f.missed = true
	}
}

func (f *feed) stamp(seq uint64) {
	f.frame.Whole = f.inSync
	f.frame.Stamp = chain.Stamp{Epoch: f.hello.Epoch, Run: f.hello.Run, Seq: seq, Time: time.Now().UnixMilli()}
}

// commit passes the frame on to appendFrames. The caller holds filling.
func (f *feed) commit(continued bool) {
	f.filled <- filledFrame{Frame: f.frame, continued: continued}
	f.frame = <-f.free
}

// cut commits the frame unless it is empty.
func (f *feed) cut() {
	f.filling.Lock()
	defer f.filling.Unlock()
	if f.frame.Len() > 0 {
		f.commit(false)
	}
}

// drain returns when the log has every write so far, synced if the copy is in sync, or when the session has failed.
func (f *feed) drain() {
	if !f.unsynced {
		return
	}
	kick(f.active)
	f.cut()
	f.filling.Lock()
	defer f.filling.Unlock()
	f.free <- <-f.free // the other frame is free once it is appended
	f.unsynced = false
}

// sendChunk sends a chunk as it is. The writer checks the blocks that it needs.
func (f *feed) sendChunk(offset int64) {
	f.drain()
	f.check(f.apply(false))
	data := make([]byte, chunkSize)
	_, _ = f.image.file.ReadAt(data, offset)
	f.send(message{kind: kindChunk, offset: offset, data: data})
	_, _ = f.ReadAt(data, offset) // starts a repair if the chunk is damaged
}

// keep makes a snapshot of the copy's last whole state. During a catch-up without lost blocks, a difference is usually
// an unflushed write from a power cut, so only the latest such snapshot is kept.
func (f *feed) keep(lostAt int64) {
	f.drain()
	if f.inSync {
		f.check(f.snapshot(f.ctx, func(at chain.Point) error { return f.pinByDate(differedPrefix, at) }))
		return
	}
	chains := f.d.log.History().Chains
	if len(chains) == 0 {
		return
	}
	if lostAt != 0 && f.d.keepIntact(lostAt) {
		return
	}
	end := chains[len(chains)-1].End
	if err := errors.Join(f.d.log.Unpin(unverifiedName), f.d.log.Pin(unverifiedName, end)); err != nil {
		f.d.Logger.Warn("cannot keep the copy's state as a snapshot", "error", err)
	}
}

// acknowledge answers a mark, unless the session has failed or ended.
func (f *feed) acknowledge(m message) {
	if !f.inSync {
		f.finishCatchUp(m.seq)
	}
	if f.owner == nil {
		f.storeTicket(m.ticket)
	}
	if f.confirmMark(m.ticket) {
		f.send(message{kind: kindAck, seq: m.seq, ticket: m.ticket, sent: m.sent})
	}
	if m.kind == kindCut {
		f.cut()
	}
}

// storeTicket stores the ticket that the copy may claim after a power cut. Without MaxLoss it syncs the log first,
// because all nodes may lose power together. With MaxLoss the copy acknowledges unsynced writes, and so stores none.
func (f *feed) storeTicket(ticket uint64) {
	var durable uint64
	s := f.d.snapshot()
	if s.Record.MaxLoss == 0 {
		f.drain()
		durable = ticket
	} else if s.Record.Phase == state.Creating {
		f.drain() // see beginHistory
	}
	if s.Holds == durable || !f.healthy() {
		return
	}
	kick(f.active)
	f.check(f.d.update(func(s *stored) {
		if !s.Suspect {
			s.Holds = durable
		}
	}))
}

// confirmMark reports whether a mark may be acknowledged. If so, the copy's status shows the mark's ticket from now on.
func (f *feed) confirmMark(ticket uint64) bool {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.failure != nil || f.ctx.Err() != nil {
		return false
	}
	f.d.markedAt = time.Now().UnixMilli()
	if f.owner != nil {
		return true // the writer's own log has no ticket
	}
	if f.holds != ticket || f.problem != nil || !f.d.confirmed {
		f.holds = ticket
		f.problem = nil
		f.d.confirmed = true
		kick(f.d.changed)
	}
	return true
}

// finishCatchUp makes the catch-up count, and waits until the synced image has it. A failover then has little to do.
func (f *feed) finishCatchUp(seq uint64) {
	if f.direct && !f.check(f.image.Sync()) {
		return
	}
	f.filling.Lock()
	f.inSync = true
	f.cursor = 0
	f.cursorSeq = 0
	f.stamp(seq)
	if f.missed {
		f.missed = !f.check(f.d.log.AddGap(f.completeUntil(), f.frame.Time))
	}
	f.commit(false)
	f.unsynced = true
	f.filling.Unlock()
	f.drain()
	if f.healthy() && f.direct {
		f.direct = false
		f.check(f.d.update(func(s *stored) { s.Usable = true }))
	}
	if !f.healthy() || !f.check(f.apply(true)) {
		return
	}
	if f.owner == nil {
		f.check(f.d.update(func(s *stored) {
			if f.repairing {
				s.Suspect = false
			}
			s.Torn = false
		}))
		f.repairing = false
	}
	f.appended <- struct{}{} // starts the first base
}

// completeUntil returns the last time at which the log is known to have had every write. The writer knows best: this
// node may have been off, or have handled its last messages late.
func (f *feed) completeUntil() int64 {
	end := f.d.log.End()
	if f.hello.Acked != 0 && end.Run == f.hello.Run && end.Seq >= f.hello.Acked {
		return f.greeted.Add(-f.hello.Behind).UnixMilli()
	}
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	return max(end.Time, f.d.markedAt)
}

// appendFrames appends the filled frames to the log, and returns them for reuse.
func (f *feed) appendFrames() {
	defer close(f.appended)
	for frame := range f.filled {
		inSync := frame.Whole
		appended := f.appendFrame(frame)
		frame.Reset()
		if inSync && appended {
			f.appended <- struct{}{}
		}
		// This comes last, because Go runs the goroutine first that it has woken last, and this one acknowledges.
		f.free <- frame.Frame
	}
}

// appendFrame appends one frame, and reports whether it has. It syncs a whole frame, unless a later one will.
//
// The frames of a bulk write share the sync that ends their segment. They are stored as not whole, because a power cut
// can leave gaps between them, and a whole frame after a gap would be taken for damage.
func (f *feed) appendFrame(frame filledFrame) bool {
	if !f.healthy() {
		return false // after an error, no frame may follow the gap
	}
	log := f.d.log
	overdue := f.unfinished >= maxUnapplied || time.Since(f.wholeAt) > f.d.second
	mayWait := frame.continued && !overdue
	if mayWait && !log.EndsSegment() {
		frame.Whole = false
	}
	if !f.check(log.Append(frame.Frame)) {
		return false
	}
	if !frame.Whole {
		f.unfinished++
		return true
	}
	f.unfinished = 0
	f.wholeAt = time.Now()
	return mayWait || f.check(log.Sync())
}

func (f *feed) applyFrames() {
	for range f.appended {
		for len(f.appended) > 0 {
			<-f.appended
		}
		if f.healthy() && f.check(f.apply(false)) {
			f.extendHistory()
		}
	}
}

// answerCompares sends the digests that the writer asks for.
func (f *feed) answerCompares() {
	var buf []byte
	for {
		var asked message
		select {
		case asked = <-f.compares:
		case <-f.ctx.Done():
			return
		}
		m := message{kind: kindDigests, offset: asked.offset}
		f.d.mu.Lock()
		m.seq = f.applied
		f.d.mu.Unlock()
		if buf == nil {
			buf = make([]byte, chunkSize)
		}
		end := min(m.offset+batchSize, f.hello.Size)
		for offset := m.offset; offset < end && f.ctx.Err() == nil; offset += chunkSize {
			sum := f.digest(asked.kind, buf, offset)
			m.data = append(m.data, sum[:]...)
		}
		f.send(m)
	}
}

func (f *feed) digest(by kind, buf []byte, offset int64) digest {
	if sum, ok := f.image.quickDigest(offset); ok && by == kindCompareSums {
		return sum
	}
	if _, err := f.ReadAt(buf, offset); err != nil {
		return damagedDigest
	}
	return digestOf(by, buf)
}

// reportBusy signals to the writer that the copy is alive, while it has work that delays its acknowledgments.
func (f *feed) reportBusy() {
	for {
		select {
		case <-f.active:
		case <-f.ctx.Done():
			return
		}
		for sleep(f.ctx, f.d.second/4) {
			f.send(message{kind: kindBusy})
			if f.waiting.Load() {
				break
			}
		}
	}
}

func (f *feed) send(m message) {
	f.sending.Lock()
	defer f.sending.Unlock()
	if f.ctx.Err() != nil {
		return
	}
	f.out = m.appendTo(f.out[:0])
	if _, err := f.conn.Write(f.out); err != nil {
		f.cancel()
	}
}

// explain reports to the writer why the session ends. It then reads until the writer hangs up, because closing with
// unread data would reset the connection and could lose the message.
func (f *feed) explain(k kind, err error) {
	text := []byte(err.Error())
	_ = f.conn.SetDeadline(time.Now().Add(f.d.second / 4)) // fails only if conn is closed
	m := message{kind: k, data: text[:min(len(text), maxText)]}
	if _, err := f.conn.Write(m.appendTo(nil)); err == nil {
		_, _ = io.Copy(io.Discard, f.conn)
	}
}
