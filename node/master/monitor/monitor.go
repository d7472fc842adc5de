package monitor

import (
	"context"
	"errors"
	"sync"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// startGrace is how long a newly started master waits for nodes to attach before it probes them.
	startGrace = 5 * time.Second
	// pendingTimeout is how long a node may wait for an administrator's approval.
	pendingTimeout = time.Hour
	// leaseGrace is how long to wait for an in-flight heartbeat after a lease expires. A stalled master may have one
	// queued.
	leaseGrace = time.Second
	// expireAgain is the retry delay after a failed write.
	expireAgain = 5 * time.Second
	// reexamineAfter is the delay before an inconclusive suspicion is checked again.
	reexamineAfter = 500 * time.Millisecond
	// maxSuspicions is the queue capacity, which exceeds the size of a cluster. If the queue is full, the suspicion is
	// dropped and the heartbeat lease detects the failure.
	maxSuspicions = 64
)

// monitor detects node failures. A closed session or a gossip failure is only a suspicion, which the monitor confirms
// by probing the node.
type monitor struct {
	leader     *leaderTerm
	m          *Manager
	suspicions chan suspicion
	// due receives the IDs of nodes whose state has timed out.
	due chan string
	// gone signals that a node is lost or mute. It has capacity 1.
	gone chan struct{}

	mu     sync.Mutex
	timers map[string]stateTimer
	lost   map[string]bool // whether each node is Unreachable
	// recovering tracks the nodes that have returned after being lost.
	recovering map[string]recovery
}

// suspicion is an unconfirmed report that a node is lost.
type suspicion struct {
	node string
	// source is "session", "gossip", "goodbye", "lease", "start" or "return".
	source string
}

func newMonitor(o *leaderTerm) *monitor {
	return &monitor{
		leader:     o,
		m:          o.m,
		suspicions: make(chan suspicion, maxSuspicions),
		due:        make(chan string),
		gone:       make(chan struct{}, 1),
		timers:     map[string]stateTimer{},
		lost:       map[string]bool{},
		recovering: map[string]recovery{},
	}
}

// examined is the result of checking a suspicion.
type examined struct {
	suspicion
	// next is the source for a follow-up check, or "" if the suspicion was confirmed or dismissed.
	next string
}

// run checks suspicions until ctx is done. Each check runs in its own goroutine, at most one per node, and run waits
// for all of them before it returns.
func (mo *monitor) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer mo.stopTimers()
	// busy holds the nodes being checked, and again the suspicions that arrived during a check. later holds the timers
	// for follow-up checks, which do not delay new suspicions.
	busy := map[string]bool{}
	again := map[string]suspicion{}
	later := map[string]*time.Timer{}
	finished := make(chan examined)
	examine := func(s suspicion) {
		busy[s.node] = true
		wg.Go(func() {
			e := examined{suspicion: s, next: mo.examine(ctx, s)}
			select {
			case finished <- e:
			case <-ctx.Done():
			}
		})
	}
	defer func() {
		for _, t := range later {
			t.Stop()
		}
	}()
	wg.Go(func() { mo.watchReturns(ctx) })
	// A master that takes over leadership needs no grace period. It checks all nodes immediately, because earlier
	// suspicions went to the previous leader.
	grace := max(0, startGrace-time.Since(mo.m.since))
	start := time.NewTimer(grace)
	defer start.Stop()
	for _, r := range mo.m.opts.Nodes.All() {
		mo.statusChanged(r.Value)
	}
	for {
		select {
		case s := <-mo.suspicions:
			if busy[s.node] {
				if waiting, ok := again[s.node]; !ok || waiting.source != "lease" {
					again[s.node] = s
				}
				continue
			}
			examine(s)
		case e := <-finished:
			delete(busy, e.node)
			if s, ok := again[e.node]; ok {
				delete(again, e.node)
				examine(s)
			} else if e.next != "" {
				if t := later[e.node]; t != nil {
					t.Stop()
				}
				later[e.node] = time.AfterFunc(reexamineAfter, func() { mo.suspect(e.node, e.next) })
			}
		case id := <-mo.due:
			wg.Go(func() { mo.expire(ctx, id) })
		case <-start.C:
			for _, r := range mo.m.opts.Nodes.All() {
				if grace == 0 || !mo.m.opts.Sessions.Attached(r.Key) {
					mo.suspect(r.Key, "start")
				}
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// suspect queues a check of a node. It never blocks.
func (mo *monitor) suspect(id, source string) {
	select {
	case mo.suspicions <- suspicion{node: id, source: source}:
	default:
		mo.m.opts.Logger.Warn("suspicion queue is full, relying on the heartbeat timeout", "node", id, "source", source)
	}
}

// examine confirms or dismisses a suspicion. It returns the source for a follow-up check, or "" if none is needed.
func (mo *monitor) examine(ctx context.Context, s suspicion) (next string) {
	r, ok := mo.m.opts.Nodes.Get(s.node)
	if !ok {
		return ""
	}
	n := r.Value
	if n.ID == mo.m.opts.Self {
		return mo.examineSelf(ctx, n, s)
	}
	switch n.Status {
	case topology.StatusPending:
		return ""
	case topology.StatusTerminating:
		if !mo.m.opts.Sessions.Attached(n.ID) { // the node has detached, whatever the source
			mo.warn(n, "release", mo.m.opts.Cluster.End(ctx, n, mo.leader.term.Fence()))
		}
		return ""
	}
	// An expired lease counts regardless of the suspicion's source, unless this master was suspended. In that case the
	// node gets a full lease period again.
	leased := mo.m.opts.Leases.Has(n.ID)
	expired := s.source == "lease" || !leased && !mo.m.opts.Sessions.Attached(n.ID)
	if expired && mo.m.suspend.graceLeft(mo.m.opts.Cluster.LeaseTTL()) == 0 {
		mo.leaseExpired(ctx, n)
		return ""
	}
	known := n.Reasons.Has(topology.ReasonUnreachable)
	sessionBrokeOnly := s.source == "session" && !expired
	back := sessionBrokeOnly && mo.m.opts.Sessions.Attached(n.ID) && mo.m.opts.Prober.Lives(n.ID)
	if !known && !back {
		next = mo.confirm(ctx, n, s)
	}
	if next == "" && expired {
		return "session"
	}
	return next
}

// examineSelf judges the leader's own node. It is never unreachable, but its agent can stop sending heartbeats. An
// expired lease does not prove that: it also expires on a full disk, or while the master is restarting or suspended.
func (mo *monitor) examineSelf(ctx context.Context, n topology.Node, s suspicion) (next string) {
	if s.source != "lease" || mo.m.opts.Leases.Has(n.ID) {
		return ""
	}
	ttl := mo.m.opts.Cluster.LeaseTTL()
	if mo.leader.judge.ownSilence() < ttl || mo.m.suspend.graceLeft(ttl) > 0 {
		return "lease"
	}
	mo.leaseExpired(ctx, n)
	return ""
}

// confirm probes the node over gossip and over its session concurrently. A reply to either shows that the node is
// alive. It returns the source for a follow-up check, or "" if none is needed.
func (mo *monitor) confirm(ctx context.Context, n topology.Node, s suspicion) (next string) {
	answered := make(chan bool, 1)
	go func() { answered <- mo.m.opts.Sessions.Answers(ctx, n.ID) }() // bounded by pingTimeout
	err := mo.m.opts.Prober.Reach(ctx, n.ID, n.GossipAddress())
	if err == nil && n.TunnelIP != "" {
		mo.leaveTunnel(ctx, n)
	}
	switch {
	case err == nil && !mo.m.opts.Prober.Lives(n.ID):
		mo.answered(n.ID)
		return "return" // gossip would not report its failure yet
	case err == nil:
	case errors.Is(err, gossip.ErrDegraded): // gossip reports the broken link
		if mo.m.mayTunnel(n) && mo.m.opts.Sessions.Here(n.ID) && <-answered {
			// The node reaches this master, so a tunnel may work.
			mo.m.links.setMute(n.ID, true)
			wake.Up(mo.gone)
		}
	case ctx.Err() != nil:
		return ""
	case errors.Is(err, gossip.ErrNoPath), errors.Is(err, gossip.ErrNotRunning):
		// This master's own link is down or it was stalled, so the result is inconclusive.
		mo.m.opts.Logger.Debug("cannot confirm a suspicion: this master has no network path",
			"node", n.Name, "error", err)
		return "session"
	case <-answered: // alive, but a firewall or another device at its address blocks gossip
		mo.m.links.setMute(n.ID, true)
		wake.Up(mo.gone)
	case mo.excuses(n.ID, err):
		return "return"
	default:
		mo.m.opts.Logger.Info("node lost", "node", n.Name, "source", s.source, "error", err)
		mo.leader.judge.setVerdict(n.ID, func(v *verdict) { v.unreachable = true })
		if n.Role == topology.RoleMaster {
			mo.m.ForgetMaster(n.ID) // its list of attached nodes is stale
		}
		return ""
	}
	mo.answered(n.ID)
	// A node without a session is stopping or starting. Keep checking until it attaches or is lost.
	if mo.m.opts.Sessions.Attached(n.ID) {
		return ""
	}
	return "session"
}

// leaseExpired handles a missed heartbeat, the slow but reliable way of detecting a failure. It first waits for a
// heartbeat that may have been delayed while this master was busy.
func (mo *monitor) leaseExpired(ctx context.Context, n topology.Node) {
	renewed := func() bool { return mo.m.opts.Leases.Has(n.ID) }
	if !wake.Sleep(ctx, leaseGrace) || renewed() {
		return
	}
	mo.leader.judge.setVerdict(n.ID, func(v *verdict) { v.missed = true })
	if renewed() { // a heartbeat arrived in the meantime
		mo.leader.judge.alive(n.ID)
	}
}

// statusChanged resets a node's state timer if its status has changed. A node that has returned is checked until it has
// rejoined the mesh and attached to a master.
func (mo *monitor) statusChanged(n topology.Node) {
	lost := n.Reasons.Has(topology.ReasonUnreachable)
	if lost {
		wake.Up(mo.gone)
	}
	if mo.m.links.isMute(n.ID) {
		mo.m.Rewired() // broken links count only for live nodes
	}
	limits := map[topology.NodeStatus]time.Duration{
		topology.StatusPending:      pendingTimeout,
		topology.StatusInitializing: topology.InitializingTimeout,
		topology.StatusTerminating:  topology.TerminatingGrace,
	}
	mo.mu.Lock()
	defer mo.mu.Unlock()
	if mo.lost[n.ID] && !lost {
		mo.recovering[n.ID] = mo.recovering[n.ID].returned(time.Now())
		mo.suspect(n.ID, "return")
	}
	mo.lost[n.ID] = lost
	t, ok := mo.timers[n.ID]
	if ok && t.status == n.Status {
		return
	}
	if ok && t.status == topology.StatusInitializing {
		mo.suspect(n.ID, "return") // gossip may not reach the node, for example behind a router
	}
	if ok {
		t.Stop()
		delete(mo.timers, n.ID)
	}
	if limit, limited := limits[n.Status]; limited {
		mo.timers[n.ID] = stateTimer{Timer: mo.after(limit, n.ID), status: n.Status}
	}
}

// forget discards the state and timer of a removed node.
func (mo *monitor) forget(id string) {
	mo.mu.Lock()
	defer mo.mu.Unlock()
	delete(mo.lost, id)
	delete(mo.recovering, id)
	if t, ok := mo.timers[id]; ok {
		t.Stop()
		delete(mo.timers, id)
	}
}

// stateTimer limits the time that a node may spend in a state.
type stateTimer struct {
	*time.Timer
	status topology.NodeStatus
}

// after returns a timer that sends id to mo.due after d.
func (mo *monitor) after(d time.Duration, id string) *time.Timer {
	return time.AfterFunc(d, func() {
		select {
		case mo.due <- id:
		case <-time.After(time.Second): // run has returned
		}
	})
}

func (mo *monitor) stopTimers() {
	mo.mu.Lock()
	defer mo.mu.Unlock()
	for _, t := range mo.timers {
		t.Stop()
	}
}

// expire handles the timeout of a node's current state.
func (mo *monitor) expire(ctx context.Context, id string) {
	r, ok := mo.m.opts.Nodes.Get(id)
	if !ok {
		return
	}
	n := r.Value
	var err error
	switch n.Status {
	case topology.StatusPending, topology.StatusTerminating:
		err = mo.m.opts.Cluster.End(ctx, n, mo.leader.term.Fence())
	case topology.StatusInitializing:
		mo.leader.judge.setVerdict(id, func(v *verdict) { v.late = true })
	}
	if err == nil || ctx.Err() != nil {
		return
	}
	mo.warn(n, "expire state "+string(n.Status), err)
	mo.mu.Lock()
	defer mo.mu.Unlock()
	if t, ok := mo.timers[id]; ok && t.status == n.Status {
		mo.timers[id] = stateTimer{Timer: mo.after(expireAgain, id), status: n.Status}
	}
}

func (mo *monitor) warn(n topology.Node, what string, err error) {
	if err != nil {
		mo.m.opts.Logger.Warn("cannot write node state", "node", n.Name, "step", what, "error", err)
	}
}

// returnInterval is the interval between probes of a lost node.
const returnInterval = 500 * time.Millisecond

// watchReturns probes lost and mute nodes until they respond. It sleeps while there are none.
func (mo *monitor) watchReturns(ctx context.Context) {
	for {
		var asking sync.WaitGroup
		again := time.Duration(0)
		for _, r := range mo.m.opts.Nodes.All() {
			n := r.Value
			if n.ID == mo.m.opts.Self || !n.Reasons.Has(topology.ReasonUnreachable) && !mo.m.links.isMute(n.ID) {
				continue
			}
			again = returnInterval
			asking.Go(func() { mo.pingLost(ctx, n) })
		}
		asking.Wait() // bounded by the gossip profile's probe timeout
		if !loop.Wait(ctx, mo.gone, again) {
			return
		}
	}
}

// pingLost probes a node over gossip and, if it has one, over its session. A reply proves only that the node is
// reachable; it takes a heartbeat to show that the node has a master again.
func (mo *monitor) pingLost(ctx context.Context, n topology.Node) {
	answered := make(chan bool, 1)
	// This goroutine exits within pingTimeout.
	go func() { answered <- mo.m.opts.Sessions.Attached(n.ID) && mo.m.opts.Sessions.Answers(ctx, n.ID) }()
	meshed := mo.m.opts.Prober.PingOnce(ctx, n.ID, n.GossipAddress()) == nil
	if meshed {
		mo.m.links.setMute(n.ID, false)
	}
	if !meshed && !<-answered || ctx.Err() != nil {
		return
	}
	if !meshed {
		mo.useTunnel(ctx, n)
	}
	if n.Reasons.Has(topology.ReasonUnreachable) {
		mo.leader.judge.reached(n.ID)
	}
}

const (
	// muteTime is how long a busy node may take to start gossip after it opens its session.
	muteTime = 3 * time.Second
	// tunnelTime is how long a node may take to become reachable through its tunnel.
	tunnelTime = 20 * time.Second
)

// mayTunnel reports whether a node may be reached through a tunnel that it opens. Masters must reach each other
// directly.
func (m *Manager) mayTunnel(n topology.Node) bool {
	if n.Role == topology.RoleMaster {
		return false
	}
	_, may := m.opts.Cluster.TunnelIP(n.ID)
	return may
}

// useTunnel switches a live node to its tunnel address if its own address is unreachable, for example behind a router.
func (mo *monitor) useTunnel(ctx context.Context, n topology.Node) {
	mute := mo.m.links.muteFor(n.ID)
	if mute < muteTime || !mo.m.mayTunnel(n) {
		return
	}
	if ip, _ := mo.m.opts.Cluster.TunnelIP(n.ID); ip != "" && ip != n.TunnelIP {
		mo.m.opts.Logger.Info("node is unreachable at its address, switching to its tunnel",
			"node", n.Name, "address", n.IP, "tunnel", ip)
		mo.setTunnelIP(ctx, n, ip)
	}
	if mute > tunnelTime {
		mo.m.Rewired() // the link now counts as broken
	}
}

// leaveTunnel switches a node back to its own address if it responds there.
func (mo *monitor) leaveTunnel(ctx context.Context, n topology.Node) {
	direct := n
	direct.TunnelIP = ""
	if mo.m.opts.Prober.PingOnce(ctx, n.ID, direct.GossipAddress()) == nil {
		mo.setTunnelIP(ctx, n, "")
	}
}

func (mo *monitor) setTunnelIP(ctx context.Context, n topology.Node, ip string) {
	_, err := mo.m.opts.Cluster.ChangeNode(ctx, n.ID, func(now *topology.Node) error {
		if now.IP == n.IP { // otherwise its address changed concurrently
			now.TunnelIP = ip
		}
		return nil
	}, store.WithTerm(mo.leader.term))
	if ctx.Err() == nil {
		mo.warn(n, "set tunnel address", err)
	}
}
