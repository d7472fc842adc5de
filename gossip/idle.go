package gossip

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

const (
	// idleAfter is how long after the last change or missed beat the mesh starts to reduce traffic on metered links. It
	// is longer than memberlist needs to declare a node dead.
	idleAfter = 45 * time.Second
	// idleProbe is the interval between the probes that a node on a metered link sends while the mesh is idle. It is
	// also the interval between the probes that it receives from all other nodes combined.
	idleProbe = 30 * time.Second
	// pushPullEvery is the interval between full state exchanges with a random member. On an idle metered link only one
	// in pushPullSpared takes place, because the digests in the beats show when an exchange is needed.
	pushPullEvery  = 30 * time.Second
	pushPullSpared = 60
)

// activity tracks whether the mesh is idle, meaning that no member has recently joined, left, changed or gone silent.
type activity struct {
	born time.Time
	last atomic.Int64  // nanoseconds since born
	wake chan struct{} // capacity 1; resumes paused probes
}

func newActivity() *activity { return &activity{born: time.Now(), wake: make(chan struct{}, 1)} }

func (a *activity) record() {
	a.last.Store(int64(time.Since(a.born)))
	wake(a.wake)
}

func (a *activity) idle() bool { return time.Since(a.born)-time.Duration(a.last.Load()) > idleAfter }

// CheckMembers makes the mesh probe at its full rate for a while, including over metered links. Call it when there is
// another reason to suspect a network problem.
func (m *Mesh) CheckMembers() { m.activity.record() }

// beatInterval returns the current interval between beats for a link.
func (m *Mesh) beatInterval(t tuning) time.Duration {
	if t.metered() && m.activity.idle() {
		return t.idleBeat
	}
	return t.beat
}

// sparedLinks returns the number of this node's links on which traffic is currently reduced.
func (m *Mesh) sparedLinks() (n int) {
	if !m.activity.idle() {
		return 0
	}
	for _, o := range m.view.living() {
		if m.link(o.ID).metered() {
			n++
		}
	}
	return n
}

// idleRound returns how long memberlist takes to probe every member while traffic is reduced.
func (m *Mesh) idleRound() time.Duration { return time.Duration(m.view.population()-1) * idleProbe }

// pauseProbes delays memberlist's next probe after a successful probe over a metered link. This is needed because
// memberlist has a single fixed probe interval. Blocking is safe: the caller is memberlist's probe goroutine, which
// holds no lock.
func (m *Mesh) pauseProbes(ctx context.Context, answered string) {
	spared := m.sparedLinks()
	if spared == 0 || !m.link(answered).metered() {
		return
	}
	over := time.After(m.idleRound() / time.Duration(spared))
	for m.activity.idle() {
		select {
		case <-m.activity.wake:
		case <-over:
			return
		case <-ctx.Done():
			return
		}
	}
}

// pushPull periodically exchanges the full state with a random member until ctx is done. It replaces memberlist's own
// push/pull, which cannot treat metered links differently.
func (m *Mesh) pushPull(ctx context.Context, r *running) {
	for {
		select {
		case <-time.After(pushPullEvery/2 + rand.N(pushPullEvery)):
		case <-ctx.Done():
			return
		}
		for _, o := range m.view.others(1, "") {
			if m.link(o.ID).metered() && m.activity.idle() && rand.N(pushPullSpared) != 0 {
				continue
			}
			r.wg.Go(func() { _, _ = r.list.Join([]string{o.Addr.String()}) }) // probes detect unresponsive members
		}
	}
}
