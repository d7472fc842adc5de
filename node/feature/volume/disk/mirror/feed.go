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

	speaking sync.Mutex
	out      []byte
	// active wakes reassure. waiting means that the copy is in sync and has nothing to do.
	active  chan struct{}
	waiting atomic.Bool

	// direct means that the image is not usable yet, so writes go straight to it instead of through the log.
	direct, inSync bool
	// unsynced means that writes have arrived since the last drain.
	unsynced     bool
	free, filled chan *chain.Frame
	appended     chan struct{}
	compares     chan message

	// filling guards frame, which timer commits a second after its first write.
	filling sync.Mutex
	frame   *chain.Frame
	timer   *time.Timer

	// failure is the first error of the log or the image. Disk.mu guards it.
	failure error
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
	helpers.Go(f.reassure)
	f.busy.Lock()
	defer f.busy.Unlock()
	if f.ctx.Err() != nil {
		return nil
	}
	at, err := f.prepare()
	if err != nil {
		return err
	}

	f.free, f.filled = make(chan *chain.Frame, 2), make(chan *chain.Frame, 2)
	f.appended, f.compares, f.frame = make(chan struct{}, maxUnapplied), make(chan message, 2), new(chain.Frame)
	f.free <- new(chain.Frame)
	f.timer = time.AfterFunc(time.Hour, f.cut)
	pipeline.Go(f.appendFrames)
	pipeline.Go(f.applyFrames)
	pipeline.Go(f.answerCompares)
	f.say(jsonMessage(kindPosition, at))
	f.receive()

	f.cancel()
	f.cut()
	f.filling.Lock()
	f.timer.Stop()
	close(f.filled)
	f.filling.Unlock()
	pipeline.Wait()
	f.check(f.d.log.Trim())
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
		f.failure, f.holds = cmp.Or(f.failure, err), 0
		f.cancel()
		kick(f.d.changed)
	}
	return f.failure == nil
}

// prepare readies the log and the image for the writer's run, and returns what the copy has.
func (f *feed) prepare() (at position, err error) {
	log := f.d.log
	if f.owner == nil {
		if err := f.recover(); err != nil {
			return at, err
		}
		s := f.d.snapshot()
		if f.direct = !s.Usable; f.repairing != s.Suspect {
			f.run, f.repairing = 0, s.Suspect // the catch-up must start over
		}
		if at = (position{Repairs: true, Compare: f.direct || s.Suspect || s.Torn}); !at.Compare {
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
		f.run, f.cursor, f.cursorSeq = f.hello.Run, 0, 0
	}
	if at.Cursor, at.CursorSeq = f.cursor, f.cursorSeq; !f.direct && (f.hello.Repairs || !at.Compare) {
		end := log.End()
		at.Epoch, at.Run, at.Seq = end.Epoch, end.Run, end.Seq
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
	for passed := false; f.ctx.Err() == nil; {
		f.waiting.Store(f.inSync)
		head, err := f.in.in.Peek(4)
		if f.waiting.Store(false); err != nil {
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
			// The writer sends data only for chunks that its cursor has passed. Until it passes the place where the last
			// session ended, only that session's progress is certain.
			end := (m.offset + int64(len(m.data)) + chunkSize - 1) / chunkSize * chunkSize
			if passed = passed || end >= f.cursor; passed && !f.inSync {
				f.cursor, f.cursorSeq = max(f.cursor, end), m.seq
			}
		case m.kind == kindMark || m.kind == kindCut:
			f.acknowledge(m)
		case (m.kind == kindCompare || m.kind == kindCompareSums) && f.owner == nil && len(f.compares) < cap(f.compares):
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
		f.commit()
	}
	if f.frame.Len() == 0 && f.inSync {
		f.timer.Reset(f.d.second)
	}
	f.frame.Put(m.offset, m.data)
	f.stamp(m.seq)
	f.unsynced, f.missed = true, f.missed || !f.inSync && len(m.data) > 0
}

func (f *feed) stamp(seq uint64) {
	f.frame.Whole = f.inSync
	f.frame.Stamp = chain.Stamp{Epoch: f.hello.Epoch, Run: f.hello.Run, Seq: seq, Time: time.Now().UnixMilli()}
}

// commit passes the frame on to appendFrames. The caller holds filling.
func (f *feed) commit() {
	f.filled <- f.frame
	f.frame = <-f.free
}

// cut commits the frame unless it is empty.
func (f *feed) cut() {
	f.filling.Lock()
	defer f.filling.Unlock()
	if f.frame.Len() > 0 {
		f.commit()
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
	f.say(message{kind: kindChunk, offset: offset, data: data})
	_, _ = f.ReadAt(data, offset) // starts a repair if the chunk is damaged
}

// keep makes a snapshot of the copy's last whole state. During a catch-up without lost blocks, a difference is usually an
// unflushed write from a power cut, so only the latest such snapshot is kept.
func (f *feed) keep(lostAt int64) {
	if f.drain(); f.inSync {
		f.check(f.snapshot(f.ctx, func(at chain.Point) error { return f.pinByDate(differedPrefix, at) }))
	} else if chains := f.d.log.History().Chains; len(chains) > 0 && (lostAt == 0 || !f.d.keepIntact(lostAt)) {
		if err := errors.Join(f.d.log.Unpin(unverifiedName), f.d.log.Pin(unverifiedName, chains[len(chains)-1].End)); err != nil {
			f.d.Logger.Warn("cannot keep the copy's state as a snapshot", "error", err)
		}
	}
}

// acknowledge answers a mark. Without MaxLoss it syncs first, because all nodes may lose power together.
func (f *feed) acknowledge(m message) {
	if !f.inSync {
		f.finishCatchUp(m.seq)
	}
	var durable uint64
	s := f.d.snapshot()
	if f.owner == nil && s.Record.MaxLoss == 0 {
		f.drain()
		durable = m.ticket
	}
	if f.owner == nil && s.Holds != durable && f.check(nil) {
		kick(f.active)
		f.check(f.d.update(func(s *stored) {
			if !s.Suspect {
				s.Holds = durable
			}
		}))
	}
	f.d.mu.Lock()
	ok := f.failure == nil && f.ctx.Err() == nil
	if ok {
		f.d.markedAt = time.Now().UnixMilli()
	}
	if ok && f.owner == nil && (f.holds != m.ticket || f.problem != nil || !f.d.confirmed) {
		f.holds, f.problem, f.d.confirmed = m.ticket, nil, true
		kick(f.d.changed)
	}
	f.d.mu.Unlock()
	if ok {
		f.say(message{kind: kindAck, seq: m.seq, ticket: m.ticket, sent: m.sent})
	}
	if m.kind == kindCut {
		f.cut()
	}
}

// finishCatchUp makes the catch-up count, and waits until the synced image has it. A failover then has little to do.
func (f *feed) finishCatchUp(seq uint64) {
	if f.direct && !f.check(f.image.Sync()) {
		return
	}
	f.filling.Lock()
	f.inSync, f.cursor, f.cursorSeq = true, 0, 0
	if f.stamp(seq); f.missed {
		f.missed = !f.check(f.d.log.AddGap(f.completeUntil(), f.frame.Time))
	}
	f.commit()
	f.unsynced = true
	f.filling.Unlock()
	if f.drain(); f.check(nil) && f.direct {
		f.direct = false
		f.check(f.d.update(func(s *stored) { s.Usable = true }))
	}
	if !f.check(nil) || !f.check(f.apply(true)) {
		return
	}
	if f.owner == nil {
		f.check(f.d.update(func(s *stored) { s.Suspect, s.Torn = s.Suspect && !f.repairing, false }))
		f.repairing = false
	}
	f.appended <- struct{}{} // starts the first base
}

// completeUntil returns the last time at which the log is known to have had every write. The writer knows best: this node
// may have been off, or have handled its last messages late.
func (f *feed) completeUntil() int64 {
	end := f.d.log.End()
	if f.hello.Acked != 0 && end.Run == f.hello.Run && end.Seq >= f.hello.Acked {
		return f.greeted.Add(-f.hello.Behind).UnixMilli()
	}
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	return max(end.Time, f.d.markedAt)
}

// appendFrames appends frames to the log. It syncs whenever no other frame is waiting.
func (f *feed) appendFrames() {
	defer close(f.appended)
	for frame := range f.filled {
		// After an error, no frame may follow the gap.
		whole := f.check(nil) && f.check(f.d.log.Append(frame)) && frame.Whole && (len(f.filled) > 0 || f.check(f.d.log.Sync()))
		if frame.Reset(); whole {
			f.appended <- struct{}{}
		}
		f.free <- frame // last, because Go runs the goroutine first that it has woken last, and this one acknowledges
	}
}

func (f *feed) applyFrames() {
	for range f.appended {
		for len(f.appended) > 0 {
			<-f.appended
		}
		if f.check(nil) && f.check(f.apply(false)) {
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
		for offset := m.offset; offset < min(m.offset+batchSize, f.hello.Size) && f.ctx.Err() == nil; offset += chunkSize {
			sum := f.digest(asked.kind, buf, offset)
			m.data = append(m.data, sum[:]...)
		}
		f.say(m)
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

// reassure signals to the writer that the copy is alive, while it has work that delays its acknowledgments.
func (f *feed) reassure() {
	for {
		select {
		case <-f.active:
		case <-f.ctx.Done():
			return
		}
		for again := true; again && sleep(f.ctx, f.d.second/4); again = !f.waiting.Load() {
			f.say(message{kind: kindBusy})
		}
	}
}

func (f *feed) say(m message) {
	f.speaking.Lock()
	defer f.speaking.Unlock()
	if f.ctx.Err() != nil {
		return
	}
	f.out = m.appendTo(f.out[:0])
	if _, err := f.conn.Write(f.out); err != nil {
		f.cancel()
	}
}

// explain reports to the writer why the session ends. It then reads until the writer hangs up, because closing with unread
// data would reset the connection and could lose the message.
func (f *feed) explain(k kind, err error) {
	text := []byte(err.Error())
	_ = f.conn.SetDeadline(time.Now().Add(f.d.second / 4)) // fails only if conn is closed
	if _, err := f.conn.Write(message{kind: k, data: text[:min(len(text), maxText)]}.appendTo(nil)); err == nil {
		_, _ = io.Copy(io.Discard, f.conn)
	}
}
