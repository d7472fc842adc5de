package gossip

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// Link is a pair of live nodes where From gets no response from To. One or both directions may be broken.
type Link struct{ From, To string }

const (
	// recheckEvery is the interval between checks of a broken link.
	recheckEvery = 500 * time.Millisecond
	// recheckTries is the number of pings per check.
	recheckTries = 3
	// stale is the number of memberlist probe rounds without a direct ack after which this node checks a member itself.
	// A round probes each member once in random order, and memberlist reports only successful probes.
	stale = 2
)

// links tracks this node's broken links to live members.
type links struct {
	mu     sync.Mutex
	broken []string      // node IDs, sorted
	wake   chan struct{} // capacity 1; signaled when broken changes
}

// Links returns the broken links between live nodes, sorted. It includes this node's own and those that other nodes
// advertise.
func (m *Mesh) Links() []Link {
	var out []Link
	for _, id := range m.links.all() {
		out = append(out, Link{From: m.opts.ID, To: id})
	}
	out = append(out, m.view.links()...)
	lean.SortFunc(out, func(a, b Link) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return out
}

func (l *links) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.broken)
}

// set records whether the link to a node is broken, and reports whether that is a change.
func (l *links) set(id string, broken bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, is := slices.BinarySearch(l.broken, id)
	switch {
	case is == broken || broken && len(l.broken) >= maxBroken:
		return false
	case broken:
		l.broken = slices.Insert(l.broken, at, id)
	default:
		l.broken = slices.Delete(l.broken, at, at+1)
	}
	wake(l.wake)
	return true
}

// linked records whether the link to a member works, and advertises any change.
func (m *Mesh) linked(id string, works bool) {
	if _, lives := m.view.member(id); (works || lives) && m.links.set(id, !works) {
		m.publish()
	}
}

// reached records a direct reply from a member.
func (m *Mesh) reached(id string) {
	m.view.reached(id)
	m.observer.clearSilent(id)
	m.linked(id, true)
}

// publish advertises this node's broken links in its meta.
func (m *Mesh) publish() {
	m.mu.Lock()
	defer m.mu.Unlock()
	raw, err := m.meta.encode(m.links.all())
	if err != nil {
		return // cannot happen: encode drops the links that do not fit
	}
	m.rawMeta = raw
	wake(m.metaChanged)
	wake(m.view.turned)
	m.view.about(Rewired)
}

// watchLinks rechecks broken links until they recover. It also detects new ones, by checking members that have not
// replied directly for a while or that report a broken link to this node. It runs until ctx is done.
func (m *Mesh) watchLinks(ctx context.Context, r *running) {
	for {
		pause := stale * m.tune.probe
		broken := m.links.all()
		if len(broken) > 0 {
			pause = recheckEvery
		}
		var suspects []Member
		select {
		case <-time.After(pause):
			m.recheckLinks(ctx, r, broken)
			suspects = m.unresponsive(ctx, r)
		case <-m.view.accused:
			suspects = m.view.accusers()
		case <-m.links.wake:
		case <-ctx.Done():
			return
		}
		for _, o := range suspects {
			if !slices.Contains(broken, o.ID) {
				_ = m.Reach(ctx, o.ID, o.Addr) // Reach records the state of the link
			}
		}
	}
}

// unresponsive returns the members that have not replied directly for longer than the probe schedule explains.
func (m *Mesh) unresponsive(ctx context.Context, r *running) []Member {
	distant := m.view.distant(stale * time.Duration(m.view.population()-1) * m.tune.probe)
	if m.sparedLinks() == 0 {
		return distant
	}
	// memberlist's probes are paused, so ping over the unmetered links here instead.
	overdue := m.view.distant(stale * m.idleRound())
	return slices.DeleteFunc(distant, func(o Member) bool {
		if ctx.Err() != nil || m.link(o.ID).metered() && !slices.Contains(overdue, o) {
			return true
		}
		_, err := r.list.Ping(o.ID, net.UDPAddrFromAddrPort(o.Addr))
		if err == nil {
			m.view.reached(o.ID)
		}
		return err == nil
	})
}

// recheckLinks pings over the broken links and clears those that work again.
func (m *Mesh) recheckLinks(ctx context.Context, r *running, broken []string) {
	var wg sync.WaitGroup
	for _, id := range broken {
		o, lives := m.view.member(id)
		if !lives {
			m.linked(id, true) // only links to live members are tracked
			continue
		}
		wg.Go(func() {
			span := m.link(id).reach / 2
			if m.ping(ctx, r, id, o.Addr, retryPolicy{every: span / recheckTries, span: span}) == nil {
				m.reached(id)
			}
		})
	}
	wg.Wait()
}

// links returns the broken links between live nodes that other members advertise.
func (v *view) links() (out []Link) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, e := range v.members {
		for _, to := range e.broken {
			if o := v.members[to]; e.State == Alive && (to == v.self || o != nil && o.State == Alive) {
				out = append(out, Link{From: e.ID, To: to})
			}
		}
	}
	return out
}

// accusers returns the live members that report a broken link to this node.
func (v *view) accusers() []Member {
	return v.some(func(e *entry) bool { return e.lives() && slices.Contains(e.broken, v.self) })
}

// about publishes an event that concerns this node itself: Rewired or Asked.
func (v *view) about(k Kind) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.closed {
		v.publish(Event{Kind: k})
	}
}

// reached records a direct reply from a member.
func (v *view) reached(id string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e := v.members[id]; e != nil {
		e.direct = time.Now()
	}
}

// distant returns the live members that have not replied directly for longer than d.
func (v *view) distant(d time.Duration) []Member {
	return v.some(func(e *entry) bool {
		return e.lives() && time.Since(e.Since) > d && time.Since(e.direct) > d
	})
}
