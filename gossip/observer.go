package gossip

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Unwatched is in place of a watcher in a [Silent] event: those who would tell of the member are silent themselves.
const Unwatched = "its watchers are gone"

// MaxObservers bounds SetObservers.
const MaxObservers = 16

// observer is what is told of silences: to the nodes that SetObservers names, by all nodes that watch somebody. Of the
// silence of one of these, every node is told.
type observer struct {
	m    *Mesh
	wake chan struct{} // capacity 1: somebody is silent

	mu     sync.Mutex
	ids    []string             // who is told
	silent map[string]time.Time // until when each is held for silent unless it is told again
	seen   map[string]uint64    // the last report of each watcher of each node
}

func newObserver(m *Mesh) *observer {
	return &observer{m: m, wake: make(chan struct{}, 1), silent: map[string]time.Time{}, seen: map[string]uint64{}}
}

// SetObservers names the nodes that are told of silences, by id: the masters at least. At most 16. This node tells itself where
// it is one of them. Of an observer's own silence every node is told.
func (m *Mesh) SetObservers(ids []string) error {
	if len(ids) > MaxObservers {
		return fmt.Errorf("set gossip observers: %w: %d nodes, at most %d", ErrInvalid, len(ids), MaxObservers)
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

// audience gives who is told that a node is silent: the observers; everybody, if it is an observer itself, lest those
// that lean on it have to find out by themselves.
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

// reportSilence tells the audience that a node is silent: by a small packet that is repeated until it is acknowledged.
func (m *Mesh) reportSilence(ctx context.Context, r *running, id string, how asking) {
	m.reportSilenceLocally(id)
	how.span *= 6
	for _, to := range m.audience(id) {
		if o, _ := m.view.member(to); o.Addr.IsValid() && to != id {
			q := message{Kind: kindSilent, To: to, From: m.opts.ID, About: id}
			r.wg.Go(func() { _, _ = m.ask(ctx, r, o.Addr, q, how) })
		}
	}
}

// reportSilenceLocally tells only this node, where it is of the audience.
func (m *Mesh) reportSilenceLocally(id string) {
	m.activity.record()
	if slices.Contains(m.audience(id), m.opts.ID) {
		m.observer.recordSilence(id, m.opts.ID)
	}
}

// report takes in what a watcher tells. The same report comes again when its acknowledgement was lost.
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

// recordSilence keeps a silence and tells of it.
func (o *observer) recordSilence(id, by string) {
	e, lives := o.m.view.member(id)
	if !lives {
		return // it has said goodbye, or is held for dead already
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
	until, told := o.silent[id]
	return told && time.Now().Before(until)
}

// heard takes in a sign of life.
func (o *observer) heard(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.silent, id)
}

// run tells of those that nobody is left to watch, as long as that is so: at once, and then as often as a watcher
// would find them silent. It sleeps while nobody is silent.
func (o *observer) run(ctx context.Context) {
	told := map[string]time.Time{}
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
			if now.Sub(told[id]) >= o.m.tune.silence {
				told[id] = now
				o.m.view.silent(id, Unwatched)
			}
		}
		if o.anybody() {
			timer.Reset(o.m.tune.silence)
		} else {
			clear(told)
		}
	}
}

func (o *observer) anybody() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.silent) > 0
}

// unwatched forgets the silences that are over and gives whom nobody watches now.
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

// silent tells that a member is silent.
func (v *view) silent(id, by string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.members[id]
	if v.closed || e == nil || !e.lives() {
		return
	}
	v.publish(Event{Kind: Silent, Member: e.Member, By: by})
}
