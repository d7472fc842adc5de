package gossip

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

const (
	// idleAfter is how long after the last change or silence the mesh begins to spare metered links. memberlist has
	// declared a death by then.
	idleAfter = 45 * time.Second
	// idleProbe is the time between two probes that a node on a metered link sends while the mesh is idle, and between
	// two that it gets from all others together.
	idleProbe = 30 * time.Second
	// pushPullEvery is the time between two full exchanges with a random member. Over a metered link only one of
	// pushPullSpared is made: the digests in the beats tell when one is needed.
	pushPullEvery  = 30 * time.Second
	pushPullSpared = 60
)

// activity knows whether the mesh is idle: nobody has come, gone, changed or fallen silent for a while.
type activity struct {
	born time.Time
	last atomic.Int64  // nanoseconds since born
	wake chan struct{} // capacity 1: ends a pause of the probes
}

func newActivity() *activity { return &activity{born: time.Now(), wake: make(chan struct{}, 1)} }

func (a *activity) record() {
	a.last.Store(int64(time.Since(a.born)))
	wake(a.wake)
}

func (a *activity) idle() bool { return time.Since(a.born)-time.Duration(a.last.Load()) > idleAfter }

// CheckMembers has the mesh probe at its full pace for a while, over metered links too. It is for a caller that has a
// reason of its own to doubt the network.
func (m *Mesh) CheckMembers() { m.activity.record() }

// beatInterval is the time between two beats over a link now.
func (m *Mesh) beatInterval(t tuning) time.Duration {
	if t.metered() && m.activity.idle() {
		return t.idleBeat
	}
	return t.beat
}

// sparedLinks is how many of this node's links are spared now.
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

// idleRound is how long memberlist takes to probe every member while links are spared.
func (m *Mesh) idleRound() time.Duration { return time.Duration(m.view.population()-1) * idleProbe }

// pauseProbes delays memberlist's next probe after one that was answered over a metered link. memberlist has one
// interval for all members and for life; it calls this in the goroutine that probes, and holds no lock.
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

// pushPull exchanges the whole view with a random member now and then, until ctx ends. memberlist would do that itself,
// but with every member alike.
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
			r.wg.Go(func() { _, _ = r.list.Join([]string{o.Addr.String()}) }) // probes find out who does not answer
		}
	}
}
