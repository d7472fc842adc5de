package gossip

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

const (
	// maxDials bounds dials at one time; a dead address holds its place for a second.
	maxDials = 16
	// firstDial spreads the first dials after a change, lest all nodes call the same one at once.
	firstDial = 200 * time.Millisecond
	// redialEvery is the time between the beginnings of two dials, give or take a tenth: views agree again soon after a
	// cut, however long it has lasted.
	redialEvery = time.Second
	// answeredEvery is the same for an address that answers and yet isn't seen: this machine's own other address, or
	// a node that advertises another one.
	answeredEvery = 30 * time.Second
	// answeredOften is how many such answers there may be before that holds.
	answeredOften = 5
)

// target is an address at which nobody is seen alive.
type target struct {
	due      time.Time
	busy     bool
	answered int
}

// dialled is the end of one dial.
type dialled struct {
	to  netip.AddrPort
	err error
}

// redial keeps dialling until the views agree: memberlist itself never comes back to whom it has declared dead and
// forgotten. One goroutine owns the list of targets; when it is empty nothing is scheduled.
func (m *Mesh) redial(ctx context.Context, r *running) {
	targets := map[netip.AddrPort]*target{}
	done := make(chan dialled, maxDials)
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
				t.answered, t.due = 0, time.Now()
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
					done <- dialled{to, m.dial(r, to)}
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

// wanted gives the addresses to dial now.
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

// retarget brings the targets in line with the wanted addresses.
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

// finish takes in the end of a dial. If the target was reached it will not be wanted any more.
func (m *Mesh) finish(t *target, d dialled) {
	t.busy = false
	if d.err != nil {
		m.opts.Logger.Debug("gossip: peer does not answer", "peer", d.to, "error", d.err)
		return
	}
	if t.answered++; t.answered >= answeredOften {
		t.due = time.Now().Add(answeredEvery)
	}
}

// schedule sets the timer to the earliest target that is due and could be dialled.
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
	// twinsSilence is how long the same conflict isn't told again.
	twinsSilence = time.Minute
	// maxTold bounds the memory for that; when it is full it is emptied.
	maxTold = 64
	// claimLasts is how long the new address of a node that has moved is dialled. It must outlast the detection of
	// the old one's death in every profile.
	claimLasts = 15 * time.Second
)

// idConflict is one id that was announced at two addresses. Mostly a node has moved; sometimes there are two.
type idConflict struct {
	id          string
	held, other netip.AddrPort
}

// resolveIDConflicts asks both addresses, one conflict after the other. Only if both answer is it told: then there are two
// machines with one identity. If the held one is silent the node has moved.
func (m *Mesh) resolveIDConflicts(ctx context.Context) {
	told := map[idConflict]time.Time{}
	for {
		var t idConflict
		select {
		case <-ctx.Done():
			return
		case t = <-m.conflicts:
		}
		if at, ok := told[t]; ok && time.Since(at) < twinsSilence {
			continue
		}
		if t.id != m.opts.ID && m.Reach(ctx, t.id, t.held) != nil {
			m.claim(t.other)
			continue
		}
		if m.Reach(ctx, t.id, t.other) != nil {
			continue
		}
		if len(told) >= maxTold {
			clear(told)
		}
		told[t] = time.Now()
		m.opts.Logger.Warn("two machines have one node id", "id", t.id, "addr", t.held, "other", t.other)
		m.view.conflict(t.id, t.held, t.other)
	}
}

// claim has the new address of a node that has moved dialled. memberlist refuses it until the old one is declared
// dead, and the node itself sees no reason to introduce itself again: it sees everybody alive.
func (m *Mesh) claim(to netip.AddrPort) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.claims[to]; known || len(m.claims) < maxTold {
		m.claims[to] = time.Now().Add(claimLasts)
		wake(m.view.changed)
	}
}
