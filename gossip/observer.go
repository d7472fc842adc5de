package gossip

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Unwatched is the Event.By of a [Silent] event for a member whose watchers are all silent themselves.
const Unwatched = "its watchers are gone"

// MaxObservers is the maximum number of IDs that SetObservers accepts.
const MaxObservers = 16

// observer collects reports of silent nodes. Watchers send them to the nodes named in SetObservers, or to all nodes if
// the silent node is itself an observer.
type observer struct {
	m    *Mesh
	wake chan struct{} // capacity 1; signaled when a node is reported silent

	mu     sync.Mutex
	ids    []string             // the observers
	silent map[string]time.Time // when each report expires unless it is repeated
	seen   map[string]uint64    // Seq of the last report, by watcher and subject
}

func newObserver(m *Mesh) *observer {
	return &observer{m: m, wake: make(chan struct{}, 1), silent: map[string]time.Time{}, seen: map[string]uint64{}}
}

// SetObservers sets the IDs of up to 16 nodes that are notified of silent nodes. The list should include all masters
// and may include this node. If an observer itself goes silent, all nodes are notified.
func (m *Mesh) SetObservers(ids []string) error {
	if len(ids) > MaxObservers {
		return fmt.Errorf("set gossip observers: %w number of nodes (%d): the limit is %d",
			ErrInvalid, len(ids), MaxObservers)
	}
	for _, id := range ids {
		if err := checkID(id); err != nil {
			return fmt.Errorf("set gossip observers: %q: %w", id, err)
		}
	}
	m.observer.mu.Lock()
	defer m.observer.mu.Unlock()
	m.observer.ids = slices.Clone(ids)
	return nil
}

func (o *observer) all() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.ids
}

// audience returns the nodes to notify that id is silent. These are the observers, or all nodes if id is an observer,
// so that the nodes that depend on it need not detect the failure themselves.
func (m *Mesh) audience(id string) []string {
	all := m.observer.all()
	if !slices.Contains(all, id) {
		return all
	}
	all = []string{m.opts.ID}
	for _, o := range m.view.living() {
		all = append(all, o.ID)
	}
	return all
}

// reportSilence notifies the audience that a node is silent, retrying until each report is acknowledged or times out.
func (m *Mesh) reportSilence(ctx context.Context, r *running, id string, how retryPolicy) {
	m.reportSilenceLocally(id)
	how.span *= 6
	for _, to := range m.audience(id) {
		if o, _ := m.view.member(to); o.Addr.IsValid() && to != id {
			q := message{Kind: kindSilent, To: to, From: m.opts.ID, About: id}
			r.wg.Go(func() { _, _ = m.ask(ctx, r, o.Addr, q, how) })
		}
	}
}

// reportSilenceLocally notifies only this node, if it is in the audience.
func (m *Mesh) reportSilenceLocally(id string) {
	m.activity.record()
	if slices.Contains(m.audience(id), m.opts.ID) {
		m.observer.recordSilence(id, m.opts.ID)
	}
}

// report handles a watcher's report. It ignores retransmissions caused by a lost acknowledgment.
func (o *observer) report(id, by string, seq uint64) {
	o.mu.Lock()
	key := by + " " + id
	known := o.seen[key] == seq
	if len(o.seen) >= watched*maxPeers {
		clear(o.seen)
	}
	o.seen[key] = seq
	o.mu.Unlock()
	if !known {
		o.recordSilence(id, by)
	}
}

// recordSilence marks a node as silent and publishes the event.
func (o *observer) recordSilence(id, by string) {
	e, lives := o.m.view.member(id)
	if !lives {
		return // already left or declared dead
	}
	o.mu.Lock()
	o.silent[id] = time.Now().Add(5 * o.m.detector.limit(e.Meta.Profile.tuning().silence))
	o.mu.Unlock()
	o.m.activity.record()
	o.m.view.silent(id, by)
	wake(o.wake)
}

func (o *observer) isSilent(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	until, reported := o.silent[id]
	return reported && time.Now().Before(until)
}

// clearSilent clears a node's silent mark.
func (o *observer) clearSilent(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.silent, id)
}

// run publishes Silent events for nodes that have no watcher left: immediately, and then once per silence timeout. It
// sleeps while no node is silent.
func (o *observer) run(ctx context.Context) {
	reported := map[string]time.Time{}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-o.wake:
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		now := time.Now()
		for _, id := range o.unwatched(now) {
			if now.Sub(reported[id]) >= o.m.tune.silence {
				reported[id] = now
				o.m.view.silent(id, Unwatched)
			}
		}
		if o.anySilent() {
			timer.Reset(o.m.tune.silence)
		} else {
			clear(reported)
		}
	}
}

func (o *observer) anySilent() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.silent) > 0
}

// unwatched drops the expired reports and returns the nodes that have no watcher left.
func (o *observer) unwatched(now time.Time) []string {
	g, _ := o.m.view.ring(o.m.self())
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, until := range o.silent {
		if now.After(until) {
			delete(o.silent, id)
		}
	}
	if len(o.silent) == 0 {
		return nil
	}
	return g.unwatched(o.m.opts.ID, func(id string) bool { _, is := o.silent[id]; return is })
}

// silent publishes a Silent event for a live member.
func (v *view) silent(id, by string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.members[id]
	if !v.closed && e != nil && e.lives() {
		v.publish(Event{Kind: Silent, Member: e.Member, By: by})
	}
}
