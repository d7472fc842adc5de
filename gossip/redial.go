package gossip

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

const (
	// maxDials limits concurrent dials. A dial to an unresponsive address takes a second.
	maxDials = 16
	// firstDial is the maximum jitter before the first dial, so that nodes do not all dial one peer at once.
	firstDial = 200 * time.Millisecond
	// redialEvery is the interval between dials, with 10% jitter. There is no backoff, so that views converge quickly
	// after a partition of any length.
	redialEvery = time.Second
	// answeredEvery is the interval for an address that responds but never appears as a member, such as another address
	// of this machine or of a node that advertises a different one.
	answeredEvery = 30 * time.Second
	// answeredOften is the number of such responses after which answeredEvery applies.
	answeredOften = 5
)

// target is an address that has no live member.
type target struct {
	due      time.Time
	busy     bool
	answered int
}

// dialResult is the result of one dial.
type dialResult struct {
	to  netip.AddrPort
	err error
}

// redial dials the addresses without a live member until the views converge. memberlist itself never contacts a dead
// node again once it has forgotten it. Only this goroutine accesses the targets.
func (m *Mesh) redial(ctx context.Context, r *running) {
	targets := map[netip.AddrPort]*target{}
	done := make(chan dialResult, maxDials)
	busy := 0
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.view.changed:
		case <-timer.C:
		case <-m.redialNow:
			for _, t := range targets {
				t.answered = 0
				t.due = time.Now()
			}
		case d := <-done:
			busy--
			m.finish(targets[d.to], d)
		}
		m.retarget(targets, m.wanted(r.wire.advertise))
		for to, t := range targets {
			if busy < maxDials && !t.busy && !time.Now().Before(t.due) && r.begin() {
				t.busy = true
				busy++
				t.due = time.Now().Add(redialEvery*9/10 + rand.N(redialEvery/5))
				go func() {
					defer r.end()
					done <- dialResult{to: to, err: m.dial(r, to)}
				}()
			}
		}
		schedule(timer, targets, busy)
	}
}

func (m *Mesh) dial(r *running, to netip.AddrPort) error {
	m.dials.Add(1)
	n, err := r.list.Join([]string{to.String()})
	if err != nil {
		return err
	}
	m.rejoins.Add(uint64(n))
	return nil
}

// wanted returns the addresses to dial now.
func (m *Mesh) wanted(self netip.AddrPort) []netip.AddrPort {
	m.mu.Lock()
	known := slices.Clone(m.peers)
	for to, until := range m.claims {
		if time.Now().After(until) {
			delete(m.claims, to)
			continue
		}
		known = append(known, to)
	}
	m.mu.Unlock()
	return m.view.unseen(known, self)
}

// retarget updates targets to match want.
func (m *Mesh) retarget(targets map[netip.AddrPort]*target, want []netip.AddrPort) {
	for to, t := range targets {
		if !t.busy && !slices.Contains(want, to) {
			delete(targets, to)
		}
	}
	for _, to := range want {
		if targets[to] != nil {
			continue
		}
		first := time.Now()
		if m.view.population() > 1 {
			first = first.Add(rand.N(firstDial))
		}
		targets[to] = &target{due: first}
	}
}

// finish records the result of a dial. A target that joined is dropped by the next retarget.
func (m *Mesh) finish(t *target, d dialResult) {
	t.busy = false
	if d.err != nil {
		m.opts.Logger.Debug("gossip: cannot reach peer", "peer", d.to, "error", d.err)
		return
	}
	t.answered++
	if t.answered >= answeredOften {
		t.due = time.Now().Add(answeredEvery)
	}
}

// schedule sets the timer for the next target that can be dialed.
func schedule(timer *time.Timer, targets map[netip.AddrPort]*target, busy int) {
	timer.Stop()
	var next time.Time
	for _, t := range targets {
		if !t.busy && (next.IsZero() || t.due.Before(next)) {
			next = t.due
		}
	}
	if !next.IsZero() && busy < maxDials {
		timer.Reset(time.Until(next))
	}
}

const (
	// conflictQuiet is how long repeated reports of the same conflict are suppressed.
	conflictQuiet = time.Minute
	// maxConflicts limits the number of remembered conflicts, which are cleared when the limit is reached.
	maxConflicts = 64
	// claimLasts is how long the new address of a moved node is dialed. In every profile, it must exceed the time
	// needed to declare the old address dead.
	claimLasts = 15 * time.Second
)

// idConflict is an ID that was announced at two addresses. Usually the node has moved, but it may be a duplicate.
type idConflict struct {
	id          string
	held, other netip.AddrPort
}

// resolveIDConflicts probes both addresses of each conflict in turn. If both reply, two machines share an identity and
// it publishes a Conflict. If the known address does not reply, the node has moved.
func (m *Mesh) resolveIDConflicts(ctx context.Context) {
	reported := map[idConflict]time.Time{}
	for {
		var t idConflict
		select {
		case <-ctx.Done():
			return
		case t = <-m.conflicts:
		}
		if at, ok := reported[t]; ok && time.Since(at) < conflictQuiet {
			continue
		}
		if t.id != m.opts.ID && m.Reach(ctx, t.id, t.held) != nil {
			m.claim(t.other)
			continue
		}
		if m.Reach(ctx, t.id, t.other) != nil {
			continue
		}
		if len(reported) >= maxConflicts {
			clear(reported)
		}
		reported[t] = time.Now()
		m.opts.Logger.Warn("two machines have the same node ID", "id", t.id, "addr", t.held, "other", t.other)
		m.view.conflict(t.id, t.held, t.other)
	}
}

// claim schedules dials to the new address of a moved node. memberlist rejects that address until the old one is
// declared dead, and the moved node does not rejoin on its own because it sees all members as alive.
func (m *Mesh) claim(to netip.AddrPort) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.claims[to]; known || len(m.claims) < maxConflicts {
		m.claims[to] = time.Now().Add(claimLasts)
		wake(m.view.changed)
	}
}
