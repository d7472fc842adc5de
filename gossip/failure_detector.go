package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// settling is how long a Died event is withheld if a local stall may have caused it.
	settling = 3 * time.Second
	// company is the number of other members that are pinged along with a silent one. If none replies, this node is the
	// one that is cut off. A smaller sample of a ten-node cluster could all have failed together.
	company = 8
)

// failureDetector sends beats to this node's watchers and monitors the beats of the nodes that it watches. It pings a
// node that misses its beats, and reports the node to the observers if it does not reply.
type failureDetector struct {
	m    *Mesh
	born time.Time
	wake chan struct{} // capacity 1; a deadline may have expired

	turns atomic.Int64 // when the next beat is due, in nanoseconds since born
	woke  atomic.Int64 // when the last local stall ended, or 0

	mu       sync.Mutex // guards the fields below
	timer    *time.Timer
	next     time.Time // when the next beat is due
	deaf     time.Time // when this node last found that it receives no packets
	view     uint64    // digest of this node's view
	watchers []Member
	beaten   map[string]time.Time // when each watcher was last sent a beat
	subjects map[string]*subject
}

// subject is a node that this node watches, either because the ring assigns it or because it sends beats here. The two
// can differ until the views converge.
type subject struct {
	limit time.Duration // silence timeout
	due   time.Time     // when to start pinging
	mine  bool          // assigned by this node's ring
	deaf  bool          // the last beat had the deaf flag
	// report marks it as deaf at the next check, even after a normal beat, since packets can be reordered.
	report bool
	stop   context.CancelFunc // cancels the ping in progress; nil if there is none
	views  difference
}

// resetSilence restarts the silence timeout. Its last third is reserved for pings.
func (s *subject) resetSilence() {
	s.due = time.Now().Add(s.limit - s.limit/3)
	s.deaf = false
	s.end()
}

// end cancels the ping in progress, if any.
func (s *subject) end() {
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}

// retryPolicy allows six pings in a third of the timeout.
func (s *subject) retryPolicy() retryPolicy {
	return retryPolicy{every: s.limit / 18, span: s.limit / 3}
}

func newFailureDetector(m *Mesh) *failureDetector {
	return &failureDetector{m: m, born: time.Now(), wake: make(chan struct{}, 1), subjects: map[string]*subject{}}
}

func (w *failureDetector) run(ctx context.Context, r *running) {
	w.mu.Lock()
	w.timer = time.NewTimer(0)
	w.turns.Store(int64(time.Since(w.born)))
	w.mu.Unlock()
	defer w.timer.Stop()
	w.turn()
	for {
		select {
		case <-w.timer.C:
		case <-w.wake:
		case <-w.m.view.turned:
			w.turn()
		case <-ctx.Done():
			return
		}
		w.inspect(ctx, r).send(r)
	}
}

// turn updates the subjects and watchers from the ring. A new subject gets a full timeout for its first beat, and a new
// watcher is sent a beat immediately.
func (w *failureDetector) turn() {
	w.m.activity.record()
	g, self := w.m.view.ring(w.m.self())
	view := g.digest(w.m.raw)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view = view
	w.watchers = g.watchers(self)
	w.beaten = map[string]time.Time{}
	w.next = time.Time{}
	for _, s := range w.subjects {
		s.mine = false
	}
	for _, o := range g.subjects(self) {
		s := w.subjects[o.ID]
		if s == nil {
			s = &subject{limit: w.limit(o.Meta.Profile.tuning().silence)}
			s.resetSilence()
			w.subjects[o.ID] = s
		}
		s.mine = true
	}
	for id, s := range w.subjects {
		if _, lives := w.m.view.member(id); !s.mine && !lives {
			s.end()
			delete(w.subjects, id)
		}
	}
}

// limit returns the silence timeout for a link, which is that of its slower end.
func (w *failureDetector) limit(theirs time.Duration) time.Duration {
	return max(theirs, w.m.tune.silence)
}

// handleBeat handles an incoming beat. If this node's own beat is nearly due, it is returned to be sent now. This
// synchronizes the beats of all nodes, so that each node wakes up once per interval. Wakeups cost more than packets.
func (w *failureDetector) handleBeat(r *running, b beat, from netip.AddrPort) outgoing {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.subjects[b.id]
	if s == nil {
		if len(w.subjects) >= maxPeers || w.timer == nil {
			return outgoing{}
		}
		s = &subject{}
		w.subjects[b.id] = s
	}
	s.limit = w.limit(b.limit)
	switch {
	case !b.deaf || w.stalled(s.limit): // a local stall explains why the sender received nothing
		s.resetSilence()
	case !s.deaf:
		s.deaf = true
		s.report = true
		wake(w.wake)
	}
	if s.views.due(w.view, b.view, w.m.tune.beat) {
		w.m.exchange(r, b.id, from)
	}
	if time.Until(w.next) < w.m.tune.beat/4 {
		return w.beat(r)
	}
	return outgoing{}
}

// outgoing is a beat to send, if any. It must be sent without holding mu, because the write may block while the
// socket's reader is waiting for mu.
type outgoing struct {
	content []byte
	to      []Member // never modified
}

func (b outgoing) send(r *running) {
	for _, o := range b.to {
		_ = r.wire.send(o.Addr, b.content) // treated like packet loss
	}
}

// beat returns the beat for the watchers and records it as sent. The caller holds mu.
func (w *failureDetector) beat(r *running) outgoing {
	now := time.Now()
	w.detectStall(now)
	w.next = now.Add(w.m.beatInterval(w.m.tune))
	w.turns.Store(int64(w.next.Sub(w.born)))
	w.arm()
	deaf := w.isDeaf(r)
	b := beat{id: w.m.opts.ID, limit: w.m.tune.silence, view: w.view, deaf: deaf}
	return outgoing{content: b.encode(), to: w.waiting(now, deaf)}
}

// waiting returns the watchers that are due a beat. A watcher on a slower link has a longer timeout, so it gets beats
// at its own slower rate unless all is set. The caller holds mu.
func (w *failureDetector) waiting(now time.Time, all bool) (due []Member) {
	own := w.m.beatInterval(w.m.tune)
	for _, o := range w.watchers {
		pace := w.m.beatInterval(o.Meta.Profile.tuning())
		if all || pace <= own || now.Sub(w.beaten[o.ID]) > pace-own {
			due = append(due, o)
			w.beaten[o.ID] = now
		}
	}
	return due
}

// detectStall records a local stall if the beat is late.
func (w *failureDetector) detectStall(now time.Time) {
	if at := now.Sub(w.born); at-time.Duration(w.turns.Load()) > lateness {
		w.woke.Store(int64(at))
	}
}

// stalled reports whether this node is stalled, or was less than d ago. It takes no lock.
func (w *failureDetector) stalled(d time.Duration) bool {
	now := time.Since(w.born)
	woke := time.Duration(w.woke.Load())
	return now-time.Duration(w.turns.Load()) > lateness || woke > 0 && now-woke < d
}

// recentlyStalled reports whether a local stall may have caused memberlist's current suspicions.
func (w *failureDetector) recentlyStalled() bool { return w.stalled(w.m.tune.suspecting()) }

// isDeaf reports whether no packet has arrived since this node found itself cut off. The caller holds mu.
func (w *failureDetector) isDeaf(r *running) bool {
	return !w.deaf.IsZero() && !r.wire.heardSince(w.deaf)
}

// arm sets the timer to the next beat or the earliest subject deadline. The caller holds mu.
func (w *failureDetector) arm() {
	first := w.next
	for _, s := range w.subjects {
		if s.stop == nil && s.due.Before(first) {
			first = s.due
		}
	}
	w.timer.Reset(time.Until(first))
}

// inspect pings the overdue subjects and returns the beat to send, if one is due.
func (w *failureDetector) inspect(ctx context.Context, r *running) (due outgoing) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !now.Before(w.next) {
		due = w.beat(r)
	}
	for id, s := range w.subjects {
		if s.report {
			s.report = false
			w.m.reportSilence(ctx, r, id, s.retryPolicy())
		}
		if s.stop != nil || now.Before(s.due) {
			continue
		}
		o, lives := w.m.view.member(id)
		if !lives {
			delete(w.subjects, id)
			continue
		}
		probing, stop := context.WithCancel(ctx)
		s.stop = stop
		how := s.retryPolicy()
		r.wg.Go(func() {
			defer stop()
			w.checkConnectivity(probing, r, id, how)
			err := w.m.ping(probing, r, id, o.Addr, how)
			if errors.Is(err, ErrUnreachable) && w.m.unplugged(r, now.Add(how.every)) {
				err = ErrNoPath
			}
			w.recordAnswer(ctx, r, o, s, now, err)
		})
	}
	w.arm()
	return due
}

// checkConnectivity pings a few other members to find out whether this node can still receive packets.
func (w *failureDetector) checkConnectivity(ctx context.Context, r *running, id string, how retryPolicy) {
	var delay time.Duration
	if w.m.link(id).metered() { // a single lost beat triggers pings here, and the first ones usually succeed
		delay = how.span / 2
	}
	for _, o := range w.m.view.others(company, id) {
		r.wg.Go(func() {
			select {
			case <-time.After(delay):
				_ = w.m.ping(ctx, r, o.ID, o.Addr, how)
			case <-ctx.Done():
			}
		})
	}
}

// recordAnswer handles the result of pinging a subject.
func (w *failureDetector) recordAnswer(
	ctx context.Context, r *running, o Member, s *subject, began time.Time, err error,
) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.subjects[o.ID] != s || s.stop == nil || errors.Is(err, context.Canceled) {
		return // a beat arrived meanwhile, or the node is no longer a subject
	}
	s.stop = nil
	deaf := !r.wire.heardSince(began)
	switch {
	case err == nil:
		s.resetSilence()
		w.m.reached(o.ID)
	case !errors.Is(err, ErrUnreachable):
		s.due = time.Now().Add(s.limit / 3) // inconclusive: this node was stalled or has no route
	default:
		s.due = time.Now().Add(2 * s.limit)
		w.suspect(ctx, r, o, s, deaf)
	}
	if !s.mine {
		delete(w.subjects, o.ID) // it sends its beats elsewhere now, or has been reported
	}
	wake(w.wake)
}

// suspect reports a silent subject. The caller holds mu.
func (w *failureDetector) suspect(ctx context.Context, r *running, o Member, s *subject, deaf bool) {
	if deaf {
		w.deaf = time.Now()
		w.next = time.Time{} // send a beat with the deaf flag immediately
		w.m.reportSilenceLocally(o.ID)
		return
	}
	w.m.reportSilence(ctx, r, o.ID, s.retryPolicy())
	r.wg.Go(func() { _ = w.m.Reach(ctx, o.ID, o.Addr) }) // Reach records it if only this link is broken
}

// beatMark is the first byte of a beat. A message starts with '{'.
const beatMark = 'B'

// beat is the heartbeat packet that a node sends to its watchers, up to a few times a second. It is neither
// acknowledged nor forwarded.
type beat struct {
	id string
	// limit is the silence timeout of the sender's profile.
	limit time.Duration
	// view is the digest of the sender's view.
	view uint64
	// deaf is set if the sender is alive but receives no packets.
	deaf bool
}

// Bounds on the silence timeout that is accepted from a beat.
const (
	minSilence = 100 * time.Millisecond
	maxSilence = time.Minute
)

func (b beat) encode() []byte {
	flags := byte(0)
	if b.deaf {
		flags = 1
	}
	out := binary.BigEndian.AppendUint64([]byte{beatMark, flags}, b.view)
	out = binary.AppendUvarint(out, uint64(b.limit.Milliseconds()))
	return append(out, b.id...)
}

func decodeBeat(b []byte) (beat, bool) {
	const fixed = 10
	if len(b) < fixed || b[0] != beatMark {
		return beat{}, false
	}
	limit, n := binary.Uvarint(b[fixed:])
	if n <= 0 || limit > uint64(maxSilence.Milliseconds()) {
		return beat{}, false
	}
	out := beat{
		id: string(b[fixed+n:]), limit: max(time.Duration(limit)*time.Millisecond, minSilence),
		view: binary.BigEndian.Uint64(b[2:]), deaf: b[1]&1 != 0,
	}
	return out, checkID(out.id) == nil
}

// watched is the number of watchers per node.
const watched = 2

// ring holds all live nodes, including this one, sorted by ID. Nodes with the same view compute the same ring, so
// assigning watchers needs no coordination.
type ring []Member

// watchers returns the watchers of the node at index i. These are the next two nodes whose links are no worse than its
// own, so that a wired node is not watched over Wi-Fi. If there are too few such nodes, the next other nodes fill in.
func (g ring) watchers(i int) []Member {
	var good, others []Member
	for step := 1; step < len(g) && len(good) < watched; step++ {
		switch o := &g[(i+step)%len(g)]; {
		case !worse(o.Meta.Profile, g[i].Meta.Profile):
			good = append(good, *o)
		case len(others) < watched:
			others = append(others, *o)
		}
	}
	return append(good, others...)[:min(watched, len(g)-1)]
}

// worse reports whether link a is metered or slower than b.
func worse(a, b Profile) bool {
	t := a.tuning()
	return t.metered() || t.silence > b.tuning().silence
}

// subjects returns the nodes that the node at index self watches.
func (g ring) subjects(self int) (out []Member) {
	for i := range g {
		if ahead := (self - i + len(g)) % len(g); ahead > watched && worse(g[self].Meta.Profile, g[i].Meta.Profile) {
			continue // only the next nodes fill in
		}
		if slices.ContainsFunc(g.watchers(i), func(w Member) bool { return w.ID == g[self].ID }) {
			out = append(out, g[i])
		}
	}
	return out
}

// unwatched returns the nodes whose watchers are all silent or unwatched themselves. When several nodes fail at once,
// no watcher is left to report these. The node self is never considered silent.
func (g ring) unwatched(self string, silent func(id string) bool) (out []string) {
	blind := map[string]bool{}
	for more := true; more; {
		more = false
		for i, n := range g {
			if n.ID == self || blind[n.ID] || silent(n.ID) || len(g) < 2 {
				continue
			}
			if !slices.ContainsFunc(g.watchers(i), func(w Member) bool { return !blind[w.ID] && !silent(w.ID) }) {
				blind[n.ID] = true
				more = true
				out = append(out, n.ID)
			}
		}
	}
	return out
}

const (
	// spreading is how long two views may differ before a full exchange. An update may still be propagating by then,
	// but that is rare and an exchange is cheap. If the beat interval is longer, the first mismatch triggers it.
	spreading = 400 * time.Millisecond
	// exchangeEvery is the minimum interval between exchanges with one node. exchangeAgain applies if the previous
	// exchange changed neither digest, as happens when two machines share an ID.
	exchangeEvery = time.Second
	exchangeAgain = 30 * time.Second
)

// digest returns a hash of all live nodes and their metadata. Every beat carries its sender's digest. A mismatch means
// that one side missed an update, which memberlist gossips for only a few seconds.
func (g ring) digest(raw func(id string) []byte) uint64 {
	h := fnv.New64a()
	for _, o := range g {
		for _, field := range [][]byte{[]byte(o.ID), []byte(o.Addr.String()), raw(o.ID)} {
			_, _ = h.Write(binary.AppendUvarint(nil, uint64(len(field)))) // never fails
			_, _ = h.Write(field)
		}
	}
	return h.Sum64()
}

// difference tracks a mismatch between this node's view and a subject's.
type difference struct {
	since time.Time
	views [2]uint64 // local and remote digest at the last exchange
	at    time.Time // time of the last exchange
}

// due compares the digests and reports whether it is time to exchange views. theirs may be one beat interval old.
func (d *difference) due(mine, theirs uint64, beats time.Duration) bool {
	if mine == theirs {
		d.since = time.Time{}
		return false
	}
	now := time.Now()
	views := [2]uint64{mine, theirs}
	if d.since.IsZero() {
		d.since = now
	}
	stillSpreading := now.Sub(d.since) < spreading-beats
	tooSoon := now.Sub(d.at) < exchangeEvery
	alreadyExchanged := d.views == views && now.Sub(d.at) < exchangeAgain
	if stillSpreading || tooSoon || alreadyExchanged {
		return false
	}
	d.views = views
	d.at = now
	return true
}

// exchange starts a full state exchange with a node. An unknown node is dialed at its source address.
func (m *Mesh) exchange(r *running, id string, from netip.AddrPort) {
	if o, lives := m.view.member(id); lives {
		from = o.Addr
	}
	r.wg.Go(func() {
		if err := m.dial(r, from); err != nil {
			m.opts.Logger.Debug("gossip: state exchange failed", "peer", id, "error", err)
		}
	})
}
