package gossip

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// maxGone is the maximum number of Lost and Left members kept. The oldest are dropped first.
	maxGone = 128
	// redialLostFor is how long a Lost member's address is dialed even if it is not in SetPeers.
	redialLostFor = 10 * time.Minute
)

// entry is a Member with the view's internal state.
type entry struct {
	Member
	raw     []byte    // encoded meta
	broken  []string  // IDs of the nodes that it reports as unreachable
	direct  time.Time // time of its last direct reply
	goodbye bool      // this instance has announced that it is leaving
	held    bool      // its Died event is withheld because of a local stall
}

// lives reports whether the member is alive and not leaving.
func (e *entry) lives() bool { return e.State == Alive && !e.goodbye }

// view is this node's membership table. memberlist calls into it while holding its own lock, so its methods must not
// block or call memberlist.
type view struct {
	self    string
	stalled func() bool   // reports whether this node is stalled; must not block
	changed chan struct{} // capacity 1; the addresses to dial may have changed
	turned  chan struct{} // capacity 1; the ring has changed
	accused chan struct{} // capacity 1; a member's broken links have changed

	mu        sync.Mutex
	closed    bool
	members   map[string]*entry
	followers map[*follower]struct{}
}

func newView(self string) *view {
	return &view{
		self:      self,
		stalled:   func() bool { return false },
		changed:   make(chan struct{}, 1),
		turned:    make(chan struct{}, 1),
		accused:   make(chan struct{}, 1),
		members:   map[string]*entry{},
		followers: map[*follower]struct{}{},
	}
}

// close makes the view ignore further updates. memberlist's timers may still fire for a while after its shutdown.
func (v *view) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
}

// alive records that a member is alive with the given address and encoded meta.
func (v *view) alive(id string, addr netip.AddrPort, raw []byte) {
	if id == v.self {
		return
	}
	meta, broken, _ := decodeMeta(raw) // a member with invalid meta is still alive, with a zero Meta
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return
	}
	e := v.members[id]
	if e == nil {
		e = &entry{Member: Member{ID: id}}
		v.members[id] = e
	}
	restarted := meta.Instance != e.Meta.Instance
	came := e.State != Alive && !e.held
	if e.State == Alive && bytes.Equal(raw, e.raw) && addr == e.Addr {
		return
	}
	if e.State != Alive || restarted {
		e.goodbye = e.goodbye && !restarted
		e.Since = time.Now()
	}
	updated := addr != e.Addr || meta != e.Meta
	rewired := !slices.Equal(broken, e.broken)
	e.Addr = addr
	e.Meta = meta
	e.raw = bytes.Clone(raw)
	e.broken = broken
	e.State = Alive
	e.held = false
	switch {
	case came || restarted:
		v.publish(Event{Kind: Joined, Member: e.Member})
	case updated:
		v.publish(Event{Kind: Updated, Member: e.Member})
	}
	if rewired {
		v.publish(Event{Kind: Rewired})
		wake(v.accused)
	}
	v.wakeFollowers()
}

// wakeFollowers signals that a member joined, left or changed.
func (v *view) wakeFollowers() {
	wake(v.changed)
	wake(v.turned)
}

// gone records that memberlist declared a member dead. If this node was stalled, the stall may have expired
// memberlist's timers, so the member is redialed and Died is published only if it does not come back.
func (v *view) gone(id string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.members[id]
	if v.closed || e == nil || e.State != Alive {
		return
	}
	e.Since = time.Now()
	switch {
	case e.goodbye:
		e.State = Left
		v.publish(Event{Kind: Departed, Member: e.Member})
	case v.stalled():
		e.State = Lost
		e.held = true
		time.AfterFunc(settling, func() { v.release(id) })
	default:
		e.State = Lost
		v.publish(Event{Kind: Died, Member: e.Member})
	}
	if len(e.broken) > 0 {
		e.broken = nil
		v.publish(Event{Kind: Rewired})
	}
	v.trim()
	v.wakeFollowers()
}

// release publishes a withheld Died event once this node has gone a while without stalling.
func (v *view) release(id string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.members[id]
	switch {
	case v.closed || e == nil || !e.held:
	case v.stalled():
		time.AfterFunc(settling, func() { v.release(id) })
	default:
		e.held = false
		v.publish(Event{Kind: Died, Member: e.Member})
	}
}

// goodbye records that one instance of a member is leaving. It reports whether that is new and should be rebroadcast.
func (v *view) goodbye(id, instance string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.members[id]
	if v.closed || e == nil || e.goodbye || e.Meta.Instance != instance {
		return false
	}
	e.goodbye = true
	wake(v.turned)
	if e.State == Lost {
		e.State = Left
		e.held = false
		v.publish(Event{Kind: Departed, Member: e.Member})
		wake(v.changed)
	}
	return true
}

// conflict publishes a Conflict event.
func (v *view) conflict(id string, held, other netip.AddrPort) {
	v.mu.Lock()
	defer v.mu.Unlock()
	m := Member{ID: id, Addr: held, State: Alive}
	if e := v.members[id]; e != nil {
		m = e.Member
	}
	if !v.closed {
		v.publish(Event{Kind: Conflict, Member: m, Other: other})
	}
}

// trim drops the oldest Lost and Left members beyond maxGone. The caller holds mu.
func (v *view) trim() {
	gone := v.matching(func(e *entry) bool { return e.State != Alive })
	if len(gone) <= maxGone {
		return
	}
	lean.SortFunc(gone, func(a, b Member) int { return a.Since.Compare(b.Since) })
	for _, e := range gone[:len(gone)-maxGone] {
		delete(v.members, e.ID)
	}
}

// list returns all members, sorted by ID.
func (v *view) list() []Member {
	return v.some(func(*entry) bool { return true })
}

func (v *view) living() []Member {
	return v.some((*entry).lives)
}

func (v *view) some(which func(*entry) bool) []Member {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.matching(which)
}

// matching returns the selected members, sorted by ID. The caller holds mu.
func (v *view) matching(which func(*entry) bool) []Member {
	out := make([]Member, 0, len(v.members))
	for _, e := range v.members {
		if which(e) {
			out = append(out, e.Member)
		}
	}
	lean.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// others returns up to n random live members, excluding the one with the ID without.
func (v *view) others(n int, without string) []Member {
	out := slices.DeleteFunc(v.living(), func(o Member) bool { return o.ID == without })
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out[:min(n, len(out))]
}

func (v *view) member(id string) (m Member, lives bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e := v.members[id]; e != nil {
		return e.Member, e.lives()
	}
	return Member{}, false
}

func (v *view) raw(id string) []byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e := v.members[id]; e != nil {
		return e.raw
	}
	return nil
}

// ring returns the ring of this node and the live members, and this node's index in it.
func (v *view) ring(self Member) (ring, int) {
	g := ring(v.living())
	at, _ := slices.BinarySearchFunc(g, self, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Insert(g, at, self), at
}

// unseen returns the addresses to dial: the known ones and those of recently lost members, except those of live
// members.
func (v *view) unseen(known []netip.AddrPort, self netip.AddrPort) []netip.AddrPort {
	v.mu.Lock()
	defer v.mu.Unlock()
	want := map[netip.AddrPort]struct{}{}
	for _, a := range known {
		want[a] = struct{}{}
	}
	for _, e := range v.members {
		if e.State == Lost && time.Since(e.Since) < redialLostFor {
			want[e.Addr] = struct{}{}
		}
	}
	for _, e := range v.members {
		if e.State == Alive {
			delete(want, e.Addr)
		}
	}
	delete(want, self)
	return slices.Collect(maps.Keys(want))
}

// publish queues an event for every follower. The caller holds mu.
func (v *view) publish(e Event) {
	for f := range v.followers {
		f.put(e)
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// population returns the number of live nodes, including this one.
func (v *view) population() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := 1
	for _, e := range v.members {
		if e.State == Alive {
			n++
		}
	}
	return n
}

// departed returns the farewells of the members that have left, newest first.
func (v *view) departed() []farewell {
	v.mu.Lock()
	defer v.mu.Unlock()
	left := v.matching(func(e *entry) bool { return e.State == Left })
	lean.SortFunc(left, func(a, b Member) int { return b.Since.Compare(a.Since) })
	out := make([]farewell, 0, min(len(left), maxFarewells))
	for _, e := range left[:min(len(left), maxFarewells)] {
		out = append(out, farewell{ID: e.ID, Instance: e.Meta.Instance})
	}
	return out
}

// follower is one subscriber's event queue. A newer event replaces an unread one in the same slot. This bounds the
// queue to one presence, one Conflict and one Silent event per node, plus one Rewired and one Asked event.
type follower struct {
	ready chan struct{} // capacity 1

	mu    sync.Mutex
	order []slot
	held  map[slot]Event
}

// slot is the key by which queued events are coalesced. All presence events share kind 0.
type slot struct {
	id   string
	kind Kind
}

func (f *follower) put(e Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := slot{id: e.Member.ID}
	switch e.Kind {
	case Conflict, Silent, Rewired, Asked:
		s.kind = e.Kind
	}
	old, waiting := f.held[s]
	if !waiting {
		f.order = append(f.order, s)
	}
	if waiting && old.Kind == Joined && e.Kind == Updated {
		e.Kind = Joined // the subscriber has not seen the join yet
	}
	f.held[s] = e
	wake(f.ready)
}

func (f *follower) next() (Event, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.order) == 0 {
		return Event{}, false
	}
	s := f.order[0]
	f.order = f.order[1:]
	e := f.held[s]
	delete(f.held, s)
	return e, true
}

// Follow calls fn for every event until ctx is done, and returns ctx's error. It first delivers one Snapshot event per
// known member, sorted by ID, and then the changes in order.
//
// fn runs in the caller's goroutine and may block. A subscriber that falls behind gets only the latest event per node,
// so it may miss a transient failure but always sees the final state. Follow may be called before Run, and does not
// return when Run does.
func (m *Mesh) Follow(ctx context.Context, fn func(Event)) error {
	f := &follower{ready: make(chan struct{}, 1), held: map[slot]Event{}}
	m.view.follow(f)
	defer m.view.unfollow(f)
	for {
		for ctx.Err() == nil {
			e, ok := f.next()
			if !ok {
				break
			}
			fn(e)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-f.ready:
		}
	}
}

func (v *view) follow(f *follower) {
	v.mu.Lock()
	defer v.mu.Unlock()
	kinds := map[State]Kind{Alive: Joined, Lost: Died, Left: Departed}
	for _, id := range slices.Sorted(maps.Keys(v.members)) {
		o := v.members[id].Member
		f.put(Event{Kind: kinds[o.State], Member: o, Snapshot: true})
	}
	v.followers[f] = struct{}{}
}

func (v *view) unfollow(f *follower) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.followers, f)
}
