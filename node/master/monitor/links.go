package monitor

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// DegradedLink is the kind of the alert of a node's links, the one that flaps by its
// nature.
const DegradedLink = "DegradedLink"

// links are those between living nodes that do not work, as the mesh tells
// them now. Nothing of it is stored.
type links struct {
	wake chan struct{} // capacity 1

	mu     sync.Mutex
	broken map[string][]topology.Link // by the id of either end
	// muted nodes answer through their sessions, and not by the mesh, since these times.
	muted map[string]time.Time
}

// of gives the broken links of a node, sorted.
func (l *links) of(id string) []topology.Link {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.broken[id])
}

// setMute notes whether a node answers only through its session.
func (l *links) setMute(id string, is bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, was := l.muted[id]; was == is {
		return
	}
	if is {
		l.muted[id] = time.Now()
	} else {
		delete(l.muted, id)
	}
	wake.Up(l.wake)
}

// muteFor is for how long a node has answered only through its session; 0 if it does not.
func (l *links) muteFor(id string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if since, is := l.muted[id]; is {
		return time.Since(since)
	}
	return 0
}

func (l *links) isMute(id string) bool { return l.muteFor(id) > 0 }

// replace takes in what is broken now and gives the nodes of which that is
// news.
func (l *links) replace(now map[string][]topology.Link) (changed []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, links := range now {
		if !slices.Equal(links, l.broken[id]) {
			changed = append(changed, id)
		}
	}
	for id := range l.broken {
		if now[id] == nil {
			changed = append(changed, id)
		}
	}
	l.broken = now
	return changed
}

// BadLinks are the broken links of a node, sorted.
func (m *Manager) BadLinks(node string) []topology.Link { return m.links.of(node) }

// Rewired is gossip's word that other links are broken than before.
func (m *Manager) Rewired() { wake.Up(m.links.wake) }

// alertAgain is the pause before another attempt at an alert that could not be
// written.
const alertAgain = 10 * time.Second

// followLinks keeps what this master tells of broken links up to date, until
// ctx ends.
func (m *Manager) followLinks(ctx context.Context) error {
	for {
		var again time.Duration
		m.leading(func(*leaderTerm) {
			if !m.alertOfLinks(ctx) {
				again = alertAgain
			}
		})
		if !loop.Wait(ctx, m.links.wake, again) {
			return nil
		}
		for _, id := range m.links.replace(m.brokenLinks()) {
			m.opts.Publish(id)
		}
	}
}

// brokenLinks asks the mesh. Links of nodes that are no members are left out.
func (m *Manager) brokenLinks() map[string][]topology.Link {
	now := map[string][]topology.Link{}
	add := func(from, to string) {
		a, known := m.opts.Nodes.Get(from)
		b, both := m.opts.Nodes.Get(to)
		l := topology.Link{From: a.Value.Name, To: b.Value.Name}
		if known && both && !slices.Contains(now[from], l) {
			now[from], now[to] = append(now[from], l), append(now[to], l)
		}
	}
	pending := map[string]bool{} // nodes that are about to be reached by their tunnels
	for _, r := range m.opts.Nodes.All() {
		switch mute := m.links.muteFor(r.Key); {
		case mute == 0 || r.Value.Lost():
		case mute < tunnelTime && m.mayTunnel(r.Value):
			pending[r.Key] = true
		default:
			add(m.opts.Self, r.Key)
		}
	}
	for _, l := range m.opts.Prober.Links() {
		if !pending[l.From] && !pending[l.To] {
			add(l.From, l.To)
		}
	}
	for id := range now {
		slices.SortFunc(now[id], func(a, b topology.Link) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	}
	return now
}

// alertOfLinks raises the alert of each node that has the fault, and clears it
// for every other one. It reports whether all are as they should be.
func (m *Manager) alertOfLinks(ctx context.Context) bool {
	faults, done := m.faultOfLinks(), true
	for _, r := range m.opts.Nodes.All() {
		n := r.Value
		links, stands := faults[n.ID]
		if !stands {
			done = m.opts.Alerts.Clear(ctx, DegradedLink, n.ID) && done
			continue
		}
		stands = m.opts.Alerts.Raise(ctx, workload.Alert{
			Kind: DegradedLink, Node: n.ID, Severity: workload.SeverityWarning, Message: linkText(links),
			Hint: "look at the board's cable, Wi-Fi signal, power supply and firewall (TCP and UDP of the gossip port)",
		})
		done = done && stands
	}
	return done
}

// faultOfLinks gives the broken links by the node that they are most likely the
// fault of: the one with the most of them, a sub rather than a master. A board
// with a bad cable is one alert, not one of each of its neighbours.
func (m *Manager) faultOfLinks() map[string][]topology.Link {
	rest := map[string]map[topology.Link]bool{}
	var ids []string
	for _, r := range m.opts.Nodes.All() {
		for _, l := range m.links.of(r.Key) {
			if rest[r.Value.Name] == nil {
				rest[r.Value.Name] = map[topology.Link]bool{}
			}
			rest[r.Value.Name][l] = true
		}
		ids = append(ids, r.Key)
	}
	rank := func(id string) int { // masters last among equals
		n, _ := m.opts.Nodes.Get(id)
		masters := 0
		if n.Value.Role == topology.RoleMaster {
			masters = 1
		}
		return 2*len(rest[n.Value.Name]) - masters
	}
	out := map[string][]topology.Link{}
	for len(ids) > 0 {
		worst := slices.MaxFunc(ids, func(a, b string) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b, a)) })
		n, _ := m.opts.Nodes.Get(worst)
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == worst })
		for _, l := range m.links.of(worst) {
			if rest[n.Value.Name][l] {
				out[worst] = append(out[worst], l)
				delete(rest[l.From], l)
				delete(rest[l.To], l)
			}
		}
	}
	return out
}

// linkText says who does not reach whom.
func linkText(links []topology.Link) string {
	var parts []string
	for _, l := range links {
		if slices.Contains(links, topology.Link{From: l.To, To: l.From}) {
			if l.From < l.To {
				parts = append(parts, l.From+" and "+l.To+" do not reach each other")
			}
			continue
		}
		parts = append(parts, l.From+" gets no answer from "+l.To)
	}
	return strings.Join(parts, "; ") + ": the nodes live, a link between them is cut or very bad"
}
