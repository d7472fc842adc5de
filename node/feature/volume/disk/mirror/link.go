package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/machine"
)

const (
	// queueSize limits the data that waits for one copy. As much again may be on its way into the connection.
	queueSize = 512 << 10
	// caughtUp is a session's cursor after the catch-up.
	caughtUp = math.MaxInt64

	// These times are in units of Options.second.
	restartSeconds = 3   // for a copy that is alive to reconnect and catch up, before it is reported silent
	deadSeconds    = 5   // without any message, before the connection is closed
	busySeconds    = 20  // for a copy that is alive to acknowledge a mark
	idleSeconds    = 2   // between marks when nothing is written
	checkSeconds   = 300 // for a copy to check the writer's image after a power cut
	failedSeconds  = 60  // before a copy that could not continue is tried again
)

var errCopyFailed = errors.New("the copy cannot continue")

// link connects the writer to one copy, with one session at a time.
type link struct {
	w    *writer
	d    *Disk
	node string
	// local is the other end if the link leads to this node's own log.
	local  *replica
	ctx    context.Context
	cancel context.CancelFunc
	group  sync.WaitGroup
	wake   chan struct{}
	// The weekly comparison is due at the uptime compareAt, and has got as far as verified.
	compareAt time.Duration
	verified  int64
	// fetching allows one request for a chunk at a time.
	fetching sync.Mutex

	// Disk.mu guards the rest. Times are uptimes.
	session *session
	// marked and acked are the last writes that were followed by a mark in this session, and by an
	// acknowledged one in any.
	marked, acked uint64
	// leased is when the last acknowledged mark was sent, and heard when the copy's node last showed that it is alive.
	leased, heard time.Duration
	// complete is the last time at which the copy is known to have had every write.
	complete time.Duration
	// These times are 0 unless, since then, the copy is not in sync, owes an acknowledgment, or holds up a write.
	behind, owing, blocked time.Duration
	silent, failed, dozing bool
	problem                error
}

// session is the writer's end of one connection.
type session struct {
	ctx      context.Context
	cancel   context.CancelCauseFunc
	size     int64
	began    uint64
	pending  chan struct{}
	position chan position
	digests  chan message
	chunks   chan message

	// Disk.mu guards the rest.
	queue []byte
	// greeted means that the copy has sent its position, and holds that it has a ticket.
	greeted, holds bool
	// cursor is the progress of the catch-up. Writes before it are forwarded, and it has yet to reach the others.
	cursor int64
	// mark is the kind of mark that must follow the queue, or 0. sent and ticket belong to the last one.
	mark   kind
	sent   time.Duration
	ticket uint64
	// unmarked is the number of bytes that were queued since the last mark.
	unmarked int
}

func newLink(w *writer, node string) *link {
	now := machine.Uptime()
	l := &link{
		w:         w,
		d:         w.d,
		node:      node,
		wake:      make(chan struct{}, 1),
		heard:     now,
		behind:    now,
		compareAt: now + 60*w.d.minute,
	}
	l.ctx, l.cancel = context.WithCancel(w.ctx)
	if node == w.d.Node {
		l.local = newReplica(w.d, w.image, w)
	}
	return l
}

func (l *link) start() {
	l.group.Go(l.connect)
	l.group.Go(l.watch)
}

func (l *link) stop() {
	l.cancel()
	if l.local != nil {
		l.local.stop()
	}
	l.group.Wait()
}

// The caller of the following six methods holds mu.

// advanceComplete sets complete to now if there has been no write since the last acknowledgment.
func (l *link) advanceComplete() {
	if l.acked == l.w.seq {
		l.complete = machine.Uptime()
	}
}

// wants reports whether a write at offset must be forwarded.
func (l *link) wants(offset int64) bool { return l.session != nil && offset < l.session.cursor }

// put queues a message for the session, which must exist.
func (l *link) put(m message) {
	s := l.session
	s.queue = m.appendTo(s.queue)
	s.unmarked = min(s.unmarked+len(m.data), queueSize)
	// A small write travels with its mark, which saves both nodes a wakeup. Without a flush, check adds the mark.
	if m.kind != kindWrite || s.cursor != caughtUp || len(s.queue) > maxRecord || l.dozing {
		l.wakeSender()
	}
}

// mark asks the copy to acknowledge all writes so far. It does nothing during a catch-up, when the copy still lacks
// some.
func (l *link) mark(k kind) {
	if s := l.session; s != nil && s.cursor == caughtUp {
		s.mark = max(s.mark, k)
		l.owing = cmp.Or(l.owing, machine.Uptime())
		l.wakeSender()
	}
}

func (l *link) wakeSender() {
	kick(l.session.pending)
	if l.dozing {
		l.dozing = false
		kick(l.wake)
	}
}

// drop ends the session, if there is one.
func (l *link) drop(cause error) {
	if l.session != nil {
		l.session.cancel(cause)
		l.session = nil
		l.marked = 0
		l.owing = 0
		l.blocked = 0
		if l.behind == 0 {
			l.behind = machine.Uptime()
		}
		l.d.news.Broadcast()
		kick(l.wake)
	}
}

// connect runs one session after another.
func (l *link) connect() {
	for delay := time.Duration(0); sleep(l.ctx, delay); {
		err := l.runSession()
		l.d.mu.Lock()
		away := machine.Uptime() - l.behind
		failed := errors.Is(err, errCopyFailed)
		l.failed = l.failed || failed
		longSilent := l.silent && away > 2*deadSeconds*l.d.second
		report := l.problem == nil && l.ctx.Err() == nil && (failed || longSilent)
		if report {
			l.problem = fmt.Errorf("cannot mirror to node %s: %w", l.node, err)
			kick(l.d.changed)
		}
		l.d.mu.Unlock()
		if report { // not under the lock, because writes would wait for a slow journal
			l.d.Logger.Warn("cannot mirror the disk", "node", l.node, "error", err)
		}
		delay = min(max(away/8, l.d.second/50), 2*l.d.second)
		if failed {
			delay = failedSeconds * l.d.second
		}
		kick(l.wake)
	}
}

func (l *link) dial() (net.Conn, error) {
	if l.local != nil {
		near, far := net.Pipe()
		l.group.Go(func() { l.local.accept(far, l.node) })
		return near, nil
	}
	ctx, cancel := context.WithTimeout(l.ctx, deadSeconds*l.d.second)
	defer cancel()
	conn, err := l.d.Dial(ctx, l.node)
	if err == nil || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) {
		l.markAlive() // the node is up, and its process may be restarting
	}
	return conn, err
}

func (l *link) markAlive() {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	l.heard = machine.Uptime()
}

// runSession runs one session, and returns why it ended.
func (l *link) runSession() error {
	conn, err := l.dial()
	if err != nil {
		return err
	}
	s := &session{
		pending:  make(chan struct{}, 1),
		position: make(chan position, 1),
		digests:  make(chan message, 2),
		chunks:   make(chan message, 1),
	}
	s.ctx, s.cancel = context.WithCancelCause(l.ctx)
	l.d.mu.Lock()
	s.size = l.w.size
	s.began = l.w.seq
	l.session = s
	l.advanceComplete()
	l.put(jsonMessage(kindHello, hello{
		Version: protocolVersion,
		Epoch:   l.w.epoch,
		Run:     l.w.run,
		Seq:     s.began,
		Size:    s.size,
		Repairs: true,
		Acked:   l.acked,
		Behind:  machine.Uptime() - l.complete,
	}))
	l.d.mu.Unlock()

	var group sync.WaitGroup
	group.Go(func() { l.send(s, conn) })
	group.Go(func() { s.cancel(l.receive(s, conn)) })
	group.Go(func() { s.cancel(l.reconcile(s)) })
	<-s.ctx.Done()
	l.d.set(func() { l.drop(nil) })
	_ = conn.SetDeadline(time.Unix(1, 0))
	group.Wait()
	go conn.Close() // TLS waits up to 5 seconds if the copy has stopped reading
	return context.Cause(s.ctx)
}

// send writes the queue to the connection, followed by a mark if one is wanted. It leaves errors to receive, which may
// still find the copy's reason for closing the connection.
func (l *link) send(s *session, conn net.Conn) {
	var out []byte
	for {
		select {
		case <-s.pending:
		case <-s.ctx.Done():
			return
		}
		l.d.mu.Lock()
		if l.session != s {
			l.d.mu.Unlock()
			return
		}
		out, s.queue = s.queue, out[:0]
		if s.mark != 0 {
			s.sent = machine.Uptime()
			s.ticket = l.d.stored.Ticket(l.node)
			l.marked = l.w.seq
			out = message{kind: s.mark, seq: l.marked, ticket: s.ticket, sent: s.sent}.appendTo(out)
			s.mark = 0
			s.unmarked = 0
		}
		if len(out) > queueSize/2 { // only then can a write or the catch-up be waiting
			l.d.news.Broadcast()
		}
		l.d.mu.Unlock()
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}

// receive handles the copy's messages.
func (l *link) receive(s *session, conn net.Conn) error {
	for in := newParser(conn, s.size); ; {
		m, err := in.next()
		if err != nil {
			return err
		}
		l.markAlive()
		var at position
		switch {
		case m.kind == kindBusy:
		case m.kind == kindAck:
			err = l.handleAck(s, m)
		case m.kind == kindPosition && len(s.position) == 0 && json.Unmarshal(m.data, &at) == nil:
			l.d.set(func() {
				s.greeted = true
				s.holds = at.Holds != 0
			})
			s.position <- at
		case m.kind == kindChunk && len(s.chunks) == 0:
			m.data = append(aligned(chunkSize)[:0], m.data...)
			s.chunks <- m
		case m.kind == kindDigests && len(s.digests) < cap(s.digests):
			m.data = append([]byte(nil), m.data...)
			s.digests <- m
		case m.kind == kindRefused:
			err = fmt.Errorf("refused: %s", m.data)
		case m.kind == kindFailed:
			err = fmt.Errorf("%w: %s", errCopyFailed, m.data)
		default:
			err = fmt.Errorf("%w: unexpected message of kind %d", errProtocol, m.kind)
		}
		if err != nil {
			return err
		}
	}
}

// handleAck handles the answer to a mark. If the copy has no ticket and keeps up, it gets one.
func (l *link) handleAck(s *session, m message) error {
	l.d.mu.Lock()
	if l.session != s || m.seq == 0 || m.seq > l.marked || m.sent > s.sent {
		l.d.mu.Unlock()
		return fmt.Errorf("%w: acknowledgment of an unknown mark", errProtocol)
	}
	now := machine.Uptime()
	if l.behind != 0 {
		l.behind = 0
		l.failed = false
		l.silent = false
		l.problem = nil
		kick(l.d.changed)
		if l.d.stored.Suspect {
			kick(l.d.scrubNow) // this copy may have the missing blocks
		}
	}
	l.acked = m.seq
	l.leased = m.sent
	l.complete = m.sent
	l.owing = now
	if m.sent == s.sent && s.mark == 0 { // no later mark is sent or waiting
		l.owing = 0
	}

	needsTicket := l.local == nil && l.d.stored.Ticket(l.node) == 0
	keepsUp := now-m.sent < l.silenceTimeout()
	if needsTicket && !keepsUp {
		l.mark(kindMark)
	}
	l.d.news.Broadcast()
	l.d.mu.Unlock()
	if !needsTicket || !keepsUp {
		return nil
	}
	err := l.d.update(func(s *stored) { s.Local, _ = s.Await(l.node) })
	l.d.set(func() {
		l.silent = false
		l.heard = machine.Uptime() // no message was read meanwhile
		if l.d.stored.Ticket(l.node) != 0 {
			l.mark(kindMark)
		}
	})
	return err
}

// silenceTimeout is how long the copy's node may be quiet. With MaxLoss, flushes do not wait meanwhile. The
// caller holds mu.
func (l *link) silenceTimeout() time.Duration {
	return min(max(l.d.second, time.Duration(l.d.stored.Record.MaxLoss)/2), 10*l.d.second)
}

// watch sends the periodic marks and notices a copy that does not answer.
func (l *link) watch() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-l.wake:
		case <-l.ctx.Done():
			return
		}
		l.d.mu.Lock()
		timer.Reset(l.check(machine.Uptime()))
		l.d.mu.Unlock()
	}
}

// health gathers the facts about the copy. The caller holds mu.
func (l *link) health(now time.Duration) linkHealth {
	elapsed := func(since time.Duration) time.Duration {
		if since == 0 {
			return 0
		}
		return now - since
	}
	h := linkHealth{
		second:         l.d.second,
		silenceTimeout: l.silenceTimeout(),
		behindFor:      elapsed(l.behind),
		owingFor:       elapsed(l.owing),
		blockedFor:     elapsed(l.blocked),
		hasTicket:      l.d.stored.Ticket(l.node) != 0,
		awaited:        l.awaited(now),
		failed:         l.failed,
	}
	if since := cmp.Or(l.behind, l.owing); since != 0 {
		h.quietFor = now - max(since, l.heard)
	}
	return h
}

// check acts on the copy's health, and returns the time until the next check. The caller holds mu.
func (l *link) check(now time.Duration) time.Duration {
	connected := l.session != nil
	health := l.health(now)
	if silent := health.silent(); silent != l.silent {
		l.silent = silent
		l.d.news.Broadcast()
		kick(l.d.changed)
	}
	switch {
	case !connected:
	case health.unresponsive():
		l.drop(errors.New("the copy does not respond"))
	case health.tooSlow():
		l.drop(errors.New("the copy is too slow"))
	case l.markDue(now):
		l.mark(kindMark)
	}

	away := !connected && l.silent
	upToDate := l.behind == 0 && l.owing == 0 && l.marked == l.w.seq
	l.dozing = away || upToDate
	if l.dozing {
		return idleSeconds * l.d.second
	}
	return l.d.second / 10
}

// markDue reports whether the session needs a mark: for new writes, for a new ticket, or as a heartbeat. The caller
// holds mu.
func (l *link) markDue(now time.Duration) bool {
	s := l.session
	if s.ticket != l.d.stored.Ticket(l.node) {
		return true
	}
	if l.marked < l.w.seq {
		return !l.streaming(now)
	}
	return l.local == nil && l.owing == 0 && now-s.sent >= idleSeconds*l.d.second
}

// streaming reports whether a bulk write is flowing, whose marks are a second apart because each one makes the copy
// sync. With MaxLoss they do not, and renew the lease. The caller holds mu.
func (l *link) streaming(now time.Duration) bool {
	s := l.session
	held := l.blocked != 0 && now-l.blocked > l.d.second/4 // only a mark shows whether the copy is silent
	return s.unmarked >= queueSize && now-s.sent < l.d.second && !held && l.d.stored.Record.MaxLoss == 0
}

// awaited reports whether the first mount after a power cut still waits for this copy to check the image. The caller
// holds mu.
func (l *link) awaited(now time.Duration) bool {
	if !l.w.crashed || l.acked != 0 || l.d.stored.Ticket(l.node) == 0 || l.d.stored.Record.Lossy {
		return false
	}
	if s := l.session; s != nil && s.greeted {
		return s.holds && now-l.behind < checkSeconds*l.d.second
	}
	return now-l.behind < state.BootTime/time.Second*l.d.second
}

// live describes the link. The caller holds mu.
func (l *link) live() LiveLink {
	live := LiveLink{Node: l.node, InSync: l.behind == 0 && !l.silent}
	if l.acked < l.w.done {
		live.Lag = machine.Uptime() - cmp.Or(l.leased, l.behind)
	}
	if s := l.session; s != nil {
		live.Progress = min(float64(s.cursor)/float64(s.size), 1)
	}
	return live
}
