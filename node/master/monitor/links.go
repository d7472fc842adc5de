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
	"piccolo.io/piccolo/topology/lean"
)

// DegradedLink is the kind of alert raised for a node's broken links. It is prone to flapping.
const DegradedLink = "DegradedLink"

// links tracks the broken links between live nodes, as reported by gossip. It is kept only in memory.
type links struct {
	wake chan struct{} // capacity 1

	mu     sync.Mutex
	broken map[string][]topology.Link // indexed by the node IDs of both ends
	// muted holds the time since which each node has responded only over its session and not over gossip.
	muted map[string]time.Time
}

// of returns a node's broken links, sorted.
func (l *links) of(id string) []topology.Link {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.broken[id])
}

// setMute records whether a node responds only over its session.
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

// muteFor returns how long a node has responded only over its session, or 0 if it is not mute.
func (l *links) muteFor(id string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if since, is := l.muted[id]; is {
		return time.Since(since)
	}
	return 0
}

func (l *links) isMute(id string) bool { return l.muteFor(id) > 0 }

// replace sets the broken links and returns the nodes whose links changed.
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

// BadLinks returns a node's broken links, sorted.
func (m *Manager) BadLinks(node string) []topology.Link { return m.links.of(node) }

// Rewired signals that the set of broken links may have changed.
func (m *Manager) Rewired() { wake.Up(m.links.wake) }

// alertAgain is the retry delay after an alert could not be written.
const alertAgain = 10 * time.Second

// followLinks keeps the broken links and their alerts up to date until ctx is done.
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

// brokenLinks returns the currently broken links between cluster members.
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
	pending := map[string]bool{} // nodes that are about to switch to their tunnels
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
		lean.SortFunc(now[id], func(a, b topology.Link) int {
			return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
		})
	}
	return now
}

// alertOfLinks raises the alert for each node that is at fault and clears it for all others. It reports whether all
// updates succeeded.
func (m *Manager) alertOfLinks(ctx context.Context) bool {
	faults := m.faultOfLinks()
	done := true
	for _, r := range m.opts.Nodes.All() {
		n := r.Value
		links, active := faults[n.ID]
		if !active {
			done = m.opts.Cluster.Clear(ctx, DegradedLink, n.ID) && done
			continue
		}
		active = m.opts.Cluster.Raise(ctx, workload.Alert{
			Kind: DegradedLink, Node: n.ID, Severity: workload.SeverityWarning, Message: linkText(links),
			Hint: "check the board's cable, Wi-Fi signal, power supply and firewall (TCP and UDP on the gossip port)",
		})
		done = done && active
	}
	return done
}

// faultOfLinks attributes each broken link to the node most likely at fault: the one with the most broken links,
// preferring subs to masters. A bad cable thus raises one alert instead of one per peer.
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
	rank := func(id string) int { // on a tie, masters rank lower
		n, _ := m.opts.Nodes.Get(id)
		if n.Value.Role == topology.RoleMaster {
			return 2*len(rest[n.Value.Name]) - 1
		}
		return 2 * len(rest[n.Value.Name])
	}
	out := map[string][]topology.Link{}
	for len(ids) > 0 {
		worst := slices.MaxFunc(ids, func(a, b string) int {
			return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b, a))
		})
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

// linkText describes broken links for an alert message.
func linkText(links []topology.Link) string {
	var parts []string
	for _, l := range links {
		if slices.Contains(links, topology.Link{From: l.To, To: l.From}) {
			if l.From < l.To {
				parts = append(parts, l.From+" and "+l.To+" cannot reach each other")
			}
			continue
		}
		parts = append(parts, l.From+" gets no response from "+l.To)
	}
	return strings.Join(parts, "; ") + ": the nodes are up, but a link between them is down or unreliable"
}
