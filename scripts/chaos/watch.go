package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// termEvery lies between two looks at who leads.
const termEvery = 100 * time.Millisecond

// watchers follow what each master tells, all the time, and hold it against what
// is promised.
type watchers struct {
	c *cluster
	r *report
	// moves are the changes of status that the table of states allows.
	moves map[[2]topology.NodeStatus]bool

	mu      sync.Mutex
	views   map[string]*view     // by master
	online  map[string]time.Time // when a board said last that it is attached
	leaders map[uint64]string    // by term
	// touched are the boards that something is done to now, or was a moment ago.
	touched map[string]bool
	// losses are the times at which a node became NotReady that any master has
	// told of, by node: one that catches up tells of old ones once more.
	losses map[lostAt]bool
	// alarms counts, by node, how often one became NotReady while nothing was done
	// to it.
	alarms map[string]int
	news   chan struct{} // capacity 1
}

// lostAt is one of them, by the clock of whoever led then.
type lostAt struct {
	node string
	at   int64
}

// view is what one master has told last.
type view struct {
	live   bool // since its last snapshot
	nodes  map[string]topology.Node
	daemon time.Time          // its start
	cancel context.CancelFunc // of the stream
}

func newWatchers(c *cluster, r *report) *watchers {
	w := &watchers{
		c: c, r: r, moves: map[[2]topology.NodeStatus]bool{}, views: map[string]*view{}, online: map[string]time.Time{}, leaders: map[uint64]string{},
		touched: map[string]bool{}, losses: map[lostAt]bool{}, alarms: map[string]int{}, news: make(chan struct{}, 1),
	}
	for _, t := range topology.Transitions() {
		w.moves[[2]topology.NodeStatus{t.From, t.To}] = true
		if t.Impaired != "" {
			w.moves[[2]topology.NodeStatus{t.From, t.Impaired}] = true
		}
	}
	for _, b := range c.masters() {
		w.views[b.Name] = &view{nodes: map[string]topology.Node{}}
	}
	return w
}

func (w *watchers) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, b := range w.c.boards {
		wg.Go(func() { w.followStatus(ctx, b) })
	}
	for _, b := range w.c.masters() {
		wg.Go(func() { w.follow(ctx, b) })
	}
}

// follow is one master's stream, begun again whenever it ends.
func (w *watchers) follow(ctx context.Context, b *board) {
	for ctx.Err() == nil {
		conn, err := b.Client()
		if err == nil {
			one, cancel := context.WithCancel(ctx)
			w.following(b.Name, cancel)
			_ = conn.Watch(one, []string{feed.KindNode}, "", func(c feed.Change) error { return w.take(b.Name, c) })
			cancel()
		}
		w.dead(b.Name)
		_ = lab.Sleep(ctx, 20*time.Millisecond)
	}
}

// following keeps how to end the stream of a board.
func (w *watchers) following(master string, cancel context.CancelFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.views[master].cancel = cancel
}

// runs notes since when a board's daemon does. The client would come back to
// another one at its own pace, so the stream starts over.
func (w *watchers) runs(board string, since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	v := w.views[board]
	if v == nil || v.daemon.Equal(since) {
		return
	}
	if !v.daemon.IsZero() && v.cancel != nil {
		v.cancel()
	}
	v.daemon = since
}

func (w *watchers) dead(master string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.views[master].live = false
}

func (w *watchers) take(master string, c feed.Change) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	v := w.views[master]
	switch c.Type {
	case feed.TypeReset:
		v.live, v.nodes = false, map[string]topology.Node{}
	case feed.TypeSynced:
		v.live = true
	case feed.TypeDelete:
		if old, ok := v.nodes[c.Key]; ok && v.live {
			w.judge(master, old, topology.Node{Name: old.Name, Status: topology.StatusNone})
		}
		delete(v.nodes, c.Key)
	case feed.TypePut:
		var n topology.Node
		if err := json.Unmarshal(c.Object, &n); err != nil {
			return err
		}
		if old, ok := v.nodes[c.Key]; ok && v.live {
			w.judge(master, old, n)
		}
		v.nodes[c.Key] = n
	}
	select {
	case w.news <- struct{}{}:
	default:
	}
	return nil
}

// judge holds one change against the table of states.
func (w *watchers) judge(master string, old, n topology.Node) {
	if (n.Status == topology.StatusReady) != (len(n.Reasons) == 0) && (n.Status == topology.StatusReady || n.Status == topology.StatusNotReady) {
		w.r.violation("states", "%s reports that %s is %s with reasons %q", master, n.Name, n.Status, n.Reasons)
	}
	if old.Status == n.Status {
		return
	}
	w.r.note("%s reports: %s %s → %s %s", master, n.Name, old.Status, n.Status, n.Reasons)
	if !w.moves[[2]topology.NodeStatus{old.Status, n.Status}] {
		w.r.violation("states", "%s reports that %s went from %s to %s, which is not a valid transition", master, n.Name, old.Status, n.Status)
	}
	if n.Status != topology.StatusNotReady {
		return
	}
	l := lostAt{n.Name, n.StatusSince.UnixNano()}
	if !w.losses[l] && !w.touched[n.Name] {
		w.alarms[n.Name]++
		w.r.note("false alarm: %s has no fault", n.Name)
	}
	w.losses[l] = true
}

// touch says to which boards something is done from now on.
func (w *watchers) touch(boards ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.touched = map[string]bool{}
	for _, b := range boards {
		w.touched[b] = true
	}
}

// untouched are the boards to which nothing is done.
func (w *watchers) untouched() (out []*board) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, b := range w.c.boards {
		if !w.touched[b.Name] {
			out = append(out, b)
		}
	}
	return out
}

// falseAlarms counts the nodes that were called NotReady for nothing.
func (w *watchers) falseAlarms() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, count := range w.alarms {
		n += count
	}
	return n
}

// unready names what is missing until every board has said after since that it is
// attached, and every master tells that every node is Ready; "" if nothing is.
func (w *watchers) unready(since time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var missing []string
	for _, b := range w.c.boards {
		if !w.online[b.Name].After(since) {
			missing = append(missing, b.Name+" is not attached to a master")
		}
	}
	for _, master := range slices.Sorted(maps.Keys(w.views)) {
		v := w.views[master]
		if !v.live {
			missing = append(missing, master+" has no watch stream")
			continue
		}
		ready := 0
		for _, n := range v.nodes {
			if n.Status == topology.StatusReady {
				ready++
			} else {
				missing = append(missing, fmt.Sprintf("%s reports that %s is %s %s", master, n.Name, n.Status, n.Reasons))
			}
		}
		if ready < len(w.c.boards) && len(v.nodes) != len(w.c.boards) {
			missing = append(missing, fmt.Sprintf("%s knows %d nodes", master, len(v.nodes)))
		}
	}
	return strings.Join(missing, "; ")
}

// allReady waits until nothing is missing, and says since when.
func (w *watchers) allReady(ctx context.Context, since time.Time, limit time.Duration) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	noted := ""
	for {
		missing := w.unready(since)
		if missing == "" {
			return time.Now(), nil
		}
		if missing != noted {
			w.r.note("not yet: %s", missing)
			noted = missing
		}
		select {
		case <-w.news:
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("%s", missing)
		}
	}
}

// followStatus asks a board whether it is attached, and who leads.
func (w *watchers) followStatus(ctx context.Context, b *board) {
	for lab.Sleep(ctx, termEvery) == nil {
		conn, err := b.Client()
		if err != nil {
			continue
		}
		asked := time.Now()
		st, err := conn.Stale().Status(ctx)
		if err != nil {
			continue
		}
		w.runs(b.Name, st.Value.Self.StartedAt)
		if self := st.Value.Self; self.Attached {
			w.isOnline(b.Name, asked)
		}
		if self := st.Value.Self; self.Leader != "" {
			w.leads(b.Name, self.Term, self.Leader)
		}
	}
}

func (w *watchers) isOnline(board string, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.online[board] = at
}

func (w *watchers) leads(by string, term uint64, leader string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch known, ok := w.leaders[term]; {
	case !ok:
		w.leaders[term] = leader
		w.r.note("%s is the leader of term %d, according to %s", leader, term, by)
	case known != leader:
		w.r.violation("terms", "term %d has two leaders, %s and %s, according to %s", term, known, leader, by)
	}
}

// leader is who leads in the newest term that is known.
func (w *watchers) leader() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.leaders) == 0 {
		return ""
	}
	return w.leaders[slices.Max(slices.Collect(maps.Keys(w.leaders)))]
}

// terms is how many there were.
func (w *watchers) terms() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.leaders)
}
