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
	// settling is how long memberlist's word is held back that may come from a stall of this node.
	settling = 3 * time.Second
	// company is how many others are asked at the same time as one that is silent: if they are silent too, it is this
	// node that hears nothing. Fewer could all be lost with it; a cluster of boards has ten nodes.
	company = 8
)

// failureDetector beats for this node's watchers and listens for those that it watches. One that has missed its beats is
// asked; one that doesn't answer either is told to the observers.
type failureDetector struct {
	m     *Mesh
	beats time.Duration // between two beats, at the full pace
	born  time.Time
	wake  chan struct{} // capacity 1: somebody's time may be over

	turns atomic.Int64 // when it has its next turn at the latest, in nanoseconds since born
	woke  atomic.Int64 // when the last stall of this node ended; 0 for never

	mu       sync.Mutex // guards what follows
	timer    *time.Timer
	next     time.Time // of the next beat
	deaf     time.Time // when this node last found that it hears nobody
	view     uint64    // the digest of this node's
	watchers []Member
	beaten   map[string]time.Time // when each watcher got its last beat
	subjects map[string]*subject
}

// subject is a node that this one listens for: because the ring says so, or because it beats for this node, whose ring
// may be another yet.
type subject struct {
	limit time.Duration      // of its silence
	due   time.Time          // when it is asked
	mine  bool               // by this node's ring
	deaf  bool               // its last beat said so
	tell  bool               // that it is, at the next look, even if it hears again: packets may overtake each other
	stop  context.CancelFunc // ends the question under way; nil without
	views difference
}

// heard begins a new time of silence. Its last third is for asking.
func (s *subject) heard() {
	s.due, s.deaf = time.Now().Add(s.limit-s.limit/3), false
	s.end()
}

// end ends the question that is under way, if any.
func (s *subject) end() {
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}

// asking is how it is asked, six times.
func (s *subject) asking() asking { return asking{s.limit / 18, s.limit / 3} }

func newFailureDetector(m *Mesh) *failureDetector {
	return &failureDetector{m: m, beats: m.tune.beat, born: time.Now(), wake: make(chan struct{}, 1), subjects: map[string]*subject{}}
}

// run works until ctx ends.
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

// turn brings the subjects in line with the ring. Who is new may take its whole time to beat. A new watcher gets its
// first beat now.
func (w *failureDetector) turn() {
	w.m.activity.record()
	g, self := w.m.view.ring(w.m.self())
	view := g.digest(w.m.raw)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view, w.watchers, w.beaten = view, g.watchers(self), map[string]time.Time{}
	w.next = time.Time{}
	for _, s := range w.subjects {
		s.mine = false
	}
	for _, o := range g.subjects(w.m.opts.ID) {
		s := w.subjects[o.ID]
		if s == nil {
			s = &subject{limit: w.limit(o.Meta.Profile.tuning().silence)}
			s.heard()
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

// limit is the slower end's: a link is as good as its worse end.
func (w *failureDetector) limit(theirs time.Duration) time.Duration {
	return max(theirs, w.m.tune.silence)
}

// heard takes in a beat. If this node's own is nearly due it is to go out now: soon all nodes beat at the same moment,
// and each wakes up once for all of them. A wake-up costs more than the packets.
func (w *failureDetector) heard(r *running, b beat, from netip.AddrPort) outgoing {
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
	case !b.deaf || w.stalled(s.limit): // it could not hear this node, which was stalled
		s.heard()
	case !s.deaf:
		s.deaf, s.tell = true, true
		wake(w.wake)
	}
	if s.views.due(w.view, b.view, w.beats) {
		w.m.exchange(r, b.id, from)
	}
	if time.Until(w.next) < w.beats/4 {
		return w.beat(r)
	}
	return outgoing{}
}

// outgoing is a beat that is due, if any. It is sent without the lock: a socket may block, and whoever reads it waits
// for the lock meanwhile.
type outgoing struct {
	content []byte
	to      []Member // never modified
}

func (b outgoing) send(r *running) {
	for _, o := range b.to {
		_ = r.wire.send(o.Addr, b.content) // a beat that could not be sent is a beat that was lost
	}
}

// beat gives the beat for every watcher and takes it for sent. The caller holds mu.
func (w *failureDetector) beat(r *running) outgoing {
	now := time.Now()
	w.detectStall(now)
	w.next = now.Add(w.m.beatInterval(w.m.tune))
	w.turns.Store(int64(w.next.Sub(w.born)))
	w.arm()
	deaf := w.isDeaf(r)
	return outgoing{beat{w.m.opts.ID, w.m.tune.silence, w.view, deaf}.encode(), w.waiting(now, deaf)}
}

// waiting are the watchers that are to get a beat now. One on a slower link gets them at its
// own pace, since it is as patient, unless there is something to tell. The caller holds mu.
func (w *failureDetector) waiting(now time.Time, all bool) (due []Member) {
	own := w.m.beatInterval(w.m.tune)
	for _, o := range w.watchers {
		pace := w.m.beatInterval(o.Meta.Profile.tuning())
		if all || pace <= own || now.Sub(w.beaten[o.ID]) > pace-own {
			due, w.beaten[o.ID] = append(due, o), now
		}
	}
	return due
}

// detectStall notices a stall of this node: its turn came late.
func (w *failureDetector) detectStall(now time.Time) {
	if at := now.Sub(w.born); at-time.Duration(w.turns.Load()) > lateness {
		w.woke.Store(int64(at))
	}
}

// stalled reports whether this node is stalled, or was less than d ago. It takes no lock.
func (w *failureDetector) stalled(d time.Duration) bool {
	now, woke := time.Since(w.born), time.Duration(w.woke.Load())
	return now-time.Duration(w.turns.Load()) > lateness || woke > 0 && now-woke < d
}

// recentlyStalled reports whether what memberlist says may come from a stall of this node.
func (w *failureDetector) recentlyStalled() bool { return w.stalled(w.m.tune.suspecting()) }

// isDeaf reports whether nothing has come in since this node found itself deaf. The caller holds mu.
func (w *failureDetector) isDeaf(r *running) bool {
	return !w.deaf.IsZero() && !r.wire.heardSince(w.deaf)
}

// arm sets the timer to the next beat, or to whoever is due before. The caller holds mu.
func (w *failureDetector) arm() {
	first := w.next
	for _, s := range w.subjects {
		if s.stop == nil && s.due.Before(first) {
			first = s.due
		}
	}
	w.timer.Reset(time.Until(first))
}

// inspect gives the beat if it is time for one, and asks whoever is due.
func (w *failureDetector) inspect(ctx context.Context, r *running) (due outgoing) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !now.Before(w.next) {
		due = w.beat(r)
	}
	for id, s := range w.subjects {
		if s.tell {
			s.tell = false
			w.m.reportSilence(ctx, r, id, s.asking())
		}
		if s.stop != nil || now.Before(s.due) {
			continue
		}
		o, lives := w.m.view.member(id)
		if !lives {
			delete(w.subjects, id)
			continue
		}
		asking, stop := context.WithCancel(ctx)
		s.stop = stop
		how, began := s.asking(), now
		r.wg.Go(func() {
			defer stop()
			w.checkConnectivity(asking, r, id, how)
			err := w.m.ping(asking, r, id, o.Addr, how)
			if errors.Is(err, ErrUnreachable) && w.m.unplugged(r, began.Add(how.every)) {
				err = ErrNoPath
			}
			w.recordAnswer(ctx, r, o, s, began, err)
		})
	}
	w.arm()
	return due
}

// checkConnectivity asks a few others whether they are there, until ctx ends.
func (w *failureDetector) checkConnectivity(ctx context.Context, r *running, id string, how asking) {
	var delay time.Duration
	if w.m.link(id).metered() { // one lost beat is enough to be asked there, and the first answers mostly come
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

// recordAnswer takes in what became of a question.
func (w *failureDetector) recordAnswer(ctx context.Context, r *running, o Member, s *subject, began time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.subjects[o.ID] != s || s.stop == nil || errors.Is(err, context.Canceled) {
		return // it has beaten meanwhile, or is none of ours any more
	}
	s.stop = nil
	deaf := !r.wire.heardSince(began)
	switch {
	case err == nil:
		s.heard()
		w.m.reached(o.ID)
	case !errors.Is(err, ErrUnreachable):
		s.due = time.Now().Add(s.limit / 3) // this machine was stalled or has no way: that says nothing
	default:
		s.due = time.Now().Add(2 * s.limit)
		w.suspect(ctx, r, o, s, deaf)
	}
	if !s.mine {
		delete(w.subjects, o.ID) // it lives and beats for others, or has been told
	}
	wake(w.wake)
}

// suspect tells that a subject is silent. The caller holds mu.
func (w *failureDetector) suspect(ctx context.Context, r *running, o Member, s *subject, deaf bool) {
	if deaf {
		w.deaf, w.next = time.Now(), time.Time{} // say so at once
		w.m.reportSilenceLocally(o.ID)
		return
	}
	w.m.reportSilence(ctx, r, o.ID, s.asking())
	r.wg.Go(func() { _ = w.m.Reach(ctx, o.ID, o.Addr) }) // perhaps it is only this link: Reach takes note of that
}

// beatMark begins a beat; a message begins with '{'.
const beatMark = 'B'

// beat is a sign of life: the packet that a node sends to its watchers a few times a second. Nobody answers it and
// nobody passes it on.
type beat struct {
	id string
	// limit is how long the sender may be silent: its profile's, so that each is judged by its own link.
	limit time.Duration
	// view is the digest of the sender's.
	view uint64
	// deaf says that the sender hears nobody: it lives, but nothing gets through to it.
	deaf bool
}

// Limits of a limit that is believed.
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

// watched is how many nodes watch each node.
const watched = 2

// ring is all living nodes, this one included, sorted by id. Nodes with one view have one ring, so nobody has to
// agree on who watches whom.
type ring []Member

// watchers gives who watches the node at place i: the next two whose link is no worse than its own, lest a node on
// cable be watched by one whose radio stalls; where there are fewer such nodes, the next of the others too.
func (g ring) watchers(i int) []Member {
	next := make([]Member, 0, len(g))
	for step := 1; step < len(g); step++ {
		next = append(next, g[(i+step)%len(g)])
	}
	slices.SortStableFunc(next, func(a, b Member) int {
		return worse(a, g[i]) - worse(b, g[i])
	})
	return next[:min(watched, len(next))]
}

// worse is 1 where a's link is worse than b's, or paid by volume; otherwise 0.
func worse(a, b Member) int {
	if t := a.Meta.Profile.tuning(); t.metered() || t.silence > b.Meta.Profile.tuning().silence {
		return 1
	}
	return 0
}

// subjects gives whom a node watches.
func (g ring) subjects(id string) (out []Member) {
	for i := range g {
		if slices.ContainsFunc(g.watchers(i), func(w Member) bool { return w.ID == id }) {
			out = append(out, g[i])
		}
	}
	return out
}

// unwatched gives the nodes whose watchers are all silent, or unwatched themselves: when several boards go at once,
// nobody is left to tell of them. The node self is never silent.
func (g ring) unwatched(self string, silent func(id string) bool) (out []string) {
	blind := map[string]bool{}
	for more := true; more; {
		more = false
		for i, n := range g {
			if n.ID == self || blind[n.ID] || silent(n.ID) || len(g) < 2 {
				continue
			}
			if !slices.ContainsFunc(g.watchers(i), func(w Member) bool { return !blind[w.ID] && !silent(w.ID) }) {
				blind[n.ID], more = true, true
				out = append(out, n.ID)
			}
		}
	}
	return out
}

const (
	// spreading is how long two views may differ before they are exchanged. News may well be on its way still, but it is
	// rare, and one exchange is cheap. Where beats are rarer than that the first that differs is enough.
	spreading = 400 * time.Millisecond
	// exchangeEvery is the shortest time between two exchanges with one node; exchangeAgain that between two of the same
	// views, which then differ for a reason: two machines with one id.
	exchangeEvery = time.Second
	exchangeAgain = 30 * time.Second
)

// digest is a fingerprint of all living nodes and what they say of themselves. Every beat carries its sender's: where a
// watcher's is another, one of the two has missed news that the others spread only for seconds.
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

// difference is between this node's view and a subject's.
type difference struct {
	since time.Time
	views [2]uint64 // mine and theirs when they were last exchanged
	at    time.Time // when that was
}

// due takes in the digests of both, of which the subject's may be as old as its beat, and reports whether it is time to
// exchange the views.
func (d *difference) due(mine, theirs uint64, beats time.Duration) bool {
	if mine == theirs {
		d.since = time.Time{}
		return false
	}
	now, views := time.Now(), [2]uint64{mine, theirs}
	if d.since.IsZero() {
		d.since = now
	}
	if now.Sub(d.since) < spreading-beats || now.Sub(d.at) < exchangeEvery || d.views == views && now.Sub(d.at) < exchangeAgain {
		return false
	}
	d.views, d.at = views, now
	return true
}

// exchange brings this node's view and another's together. Where the other isn't known it is dialled where it sent from.
func (m *Mesh) exchange(r *running, id string, from netip.AddrPort) {
	if o, lives := m.view.member(id); lives {
		from = o.Addr
	}
	r.wg.Go(func() {
		if err := m.dial(r, from); err != nil {
			m.opts.Logger.Debug("gossip: views not exchanged", "peer", id, "error", err)
		}
	})
}
