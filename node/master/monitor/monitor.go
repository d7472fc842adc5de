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
	// startGrace is how long nodes may take to attach to masters that have just
	// started before they ask after them.
	startGrace = 5 * time.Second
	// pendingTimeout is how long a node waits for an administrator's decision.
	pendingTimeout = time.Hour
	// leaseGrace is how long a heartbeat may be on its way when its lease has
	// run out; a master that was itself stalled finds it waiting.
	leaseGrace = time.Second
	// expireAgain is the pause before another attempt at what the store did not
	// take.
	expireAgain = 5 * time.Second
	// reexamineAfter is when a suspicion that could be neither confirmed nor
	// dropped is looked at again.
	reexamineAfter = 500 * time.Millisecond
	// maxSuspicions that wait to be looked at. More than nodes of a cluster;
	// one that finds no place is dropped, and the heartbeat's lease decides.
	maxSuspicions = 64
)

// monitor watches whether nodes live. A node is marked lost only after a second check:
// the end of a session or gossip's verdict is a suspicion, which the monitor
// confirms by asking the node itself.
type monitor struct {
	leader *leaderTerm
	m      *Manager
	// suspicions and due are node ids.
	suspicions chan suspicion
	due        chan string
	// gone: a node is held for lost; capacity 1.
	gone chan struct{}

	mu     sync.Mutex
	timers map[string]stateTimer
	lost   map[string]bool // the nodes that are Unreachable
	// recovering are the nodes that have returned after a loss.
	recovering map[string]recovery
}

// suspicion is one source's word that a node is lost.
type suspicion struct {
	node string
	// source is "session", "gossip", "goodbye", "lease", "start" or "return".
	source string
}

func newMonitor(o *leaderTerm) *monitor {
	return &monitor{
		leader: o, m: o.m, suspicions: make(chan suspicion, maxSuspicions), due: make(chan string), gone: make(chan struct{}, 1),
		timers: map[string]stateTimer{}, lost: map[string]bool{}, recovering: map[string]recovery{},
	}
}

// examined is the end of one look at a node.
type examined struct {
	suspicion
	// next is the source for another look, empty where none is needed: it is confirmed,
	// or has been dropped.
	next string
}

// run works until ctx ends. Each suspicion is looked at by a goroutine of its
// own, one per node at a time, and run waits for them all.
func (mo *monitor) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer mo.stopTimers()
	// busy holds the nodes that are being looked at; one that is suspected
	// again meanwhile is looked at once more. later holds those that wait for
	// their next look: a new suspicion does not wait with them.
	busy, again, later := map[string]bool{}, map[string]suspicion{}, map[string]*time.Timer{}
	finished := make(chan examined)
	examine := func(s suspicion) {
		busy[s.node] = true
		wg.Go(func() {
			e := examined{s, mo.examine(ctx, s)}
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
	// One who takes over from another has heard the nodes all the time, and asks
	// after all of them at once: what the sources said before was not to it.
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

// suspect asks for a node to be looked at. It never blocks.
func (mo *monitor) suspect(id, source string) {
	select {
	case mo.suspicions <- suspicion{id, source}:
	default:
		mo.m.opts.Logger.Warn("suspicion dropped, the heartbeat decides", "node", id, "source", source)
	}
}

// examine confirms a suspicion or lets it drop. It returns the source by whom the
// node is to be looked at again, if it is.
func (mo *monitor) examine(ctx context.Context, s suspicion) (next string) {
	r, ok := mo.m.opts.Nodes.Get(s.node)
	if !ok || s.node == mo.m.opts.Self {
		return ""
	}
	n := r.Value
	switch n.Status {
	case topology.StatusPending:
		return ""
	case topology.StatusTerminating:
		if !mo.m.opts.Sessions.Attached(n.ID) { // it has let go, whoever says so
			mo.warn(n, "release", mo.m.opts.Cluster.End(ctx, n, mo.leader.term.Fence()))
		}
		return ""
	}
	// That its lease has run out is a fact, whoever asked for the look. It
	// says nothing if this master was stopped meanwhile: then the node has the
	// whole time again.
	leased := mo.m.opts.Leases.Has(n.ID)
	expired := s.source == "lease" || !leased && !mo.m.opts.Sessions.Attached(n.ID)
	if expired && mo.m.suspend.graceLeft(mo.m.opts.Cluster.LeaseTTL()) == 0 {
		mo.leaseExpired(ctx, n)
		return ""
	}
	known := n.Reasons.Has(topology.ReasonUnreachable)
	if back := s.source == "session" && !expired && mo.m.opts.Sessions.Attached(n.ID) && mo.m.opts.Prober.Lives(n.ID); !known && !back {
		next = mo.confirm(ctx, n, s)
	}
	if next == "" && expired {
		return "session"
	}
	return next
}

// confirm asks the node itself, by the mesh and through its session at the
// same time: either answer is a sign of life. It returns the source by whom the node is to
// be asked again, if it is.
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
		return "return" // nobody would tell if it went now
	case err == nil:
	case errors.Is(err, gossip.ErrDegraded): // of the link, the mesh tells
		if mo.m.mayTunnel(n) && mo.m.opts.Sessions.Here(n.ID) && <-answered { // the node reaches this one, and so may its tunnel
			mo.m.links.setMute(n.ID, true)
			wake.Up(mo.gone)
		}
	case ctx.Err() != nil:
		return ""
	case errors.Is(err, gossip.ErrNoPath), errors.Is(err, gossip.ErrNotRunning):
		// This machine's own link is down, or it was stalled: that says nothing
		// of the node.
		mo.m.opts.Logger.Debug("cannot confirm a suspicion: this master has no path", "node", n.Name, "error", err)
		return "session"
	case <-answered: // whatever refuses at its address: a printer of the same one, or a firewall
		mo.m.links.setMute(n.ID, true)
		wake.Up(mo.gone)
	case !errors.Is(err, gossip.ErrRefused) && mo.excuses(n.ID): // a refusal proves that the process is gone
		return "return"
	default:
		mo.m.opts.Logger.Info("node lost", "node", n.Name, "source", s.source, "error", err)
		mo.leader.judge.setVerdict(n.ID, func(v *verdict) { v.unreachable = true })
		if n.Role == topology.RoleMaster {
			mo.m.ForgetMaster(n.ID) // what it has said of its nodes is old
		}
		return ""
	}
	mo.answered(n.ID)
	// A node that has no session is going or coming: it is asked again until
	// it has attached or is gone.
	if mo.m.opts.Sessions.Attached(n.ID) {
		return ""
	}
	return "session"
}

// leaseExpired is the slow, certain path. A heartbeat that was on its way
// while this master was busy is given the time to arrive.
func (mo *monitor) leaseExpired(ctx context.Context, n topology.Node) {
	renewed := func() bool { return mo.m.opts.Leases.Has(n.ID) }
	if !wake.Sleep(ctx, leaseGrace) || renewed() {
		return
	}
	mo.leader.judge.setVerdict(n.ID, func(v *verdict) { v.missed = true })
	if renewed() { // its heartbeat came meanwhile
		mo.leader.judge.alive(n.ID)
	}
}

// statusChanged sets the one timer that a state may have. Only a change of
// the state sets it again. One that has come back is looked at until the mesh and a
// master have it again.
func (mo *monitor) statusChanged(n topology.Node) {
	lost := n.Reasons.Has(topology.ReasonUnreachable)
	if lost {
		wake.Up(mo.gone)
	}
	if mo.m.links.isMute(n.ID) {
		mo.m.Rewired() // its link counts only while it lives
	}
	limits := map[topology.NodeStatus]time.Duration{
		topology.StatusPending:      pendingTimeout,
		topology.StatusInitializing: topology.InitializingTimeout,
		topology.StatusTerminating:  topology.TerminatingGrace,
	}
	mo.mu.Lock()
	defer mo.mu.Unlock()
	if mo.lost[n.ID] && !lost {
		mo.recovering[n.ID] = recovery{until: time.Now().Add(recoveryTime)}
		mo.suspect(n.ID, "return")
	}
	mo.lost[n.ID] = lost
	t, ok := mo.timers[n.ID]
	if ok && t.status == n.Status {
		return
	}
	if ok && t.status == topology.StatusInitializing {
		mo.suspect(n.ID, "return") // the mesh may not reach it, as behind a router
	}
	if ok {
		t.Stop()
		delete(mo.timers, n.ID)
	}
	if limit, limited := limits[n.Status]; limited {
		mo.timers[n.ID] = stateTimer{mo.after(limit, n.ID), n.Status}
	}
}

// forget stops the timer of a node that is gone.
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

// stateTimer ends the time that a node may spend in a state.
type stateTimer struct {
	*time.Timer
	status topology.NodeStatus
}

// after asks run to look at a node whose time is over.
func (mo *monitor) after(d time.Duration, id string) *time.Timer {
	return time.AfterFunc(d, func() {
		select {
		case mo.due <- id:
		case <-time.After(time.Second): // run has ended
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

// expire is the end of a state's time.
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
	mo.warn(n, "end its time as "+string(n.Status), err)
	mo.mu.Lock()
	defer mo.mu.Unlock()
	if t, ok := mo.timers[id]; ok && t.status == n.Status {
		mo.timers[id] = stateTimer{mo.after(expireAgain, id), n.Status}
	}
}

func (mo *monitor) warn(n topology.Node, what string, err error) {
	if err != nil {
		mo.m.opts.Logger.Warn("a node's state is not written", "node", n.Name, "step", what, "error", err)
	}
}

// returnInterval between two questions to a node that is held for lost.
const returnInterval = 500 * time.Millisecond

// watchReturns asks the nodes that are held for lost until they answer, and
// those that the mesh does not reach although their sessions do. It sleeps
// while there is none.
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
		asking.Wait() // bounded by the profile's time of an answer
		if !loop.Wait(ctx, mo.gone, again) {
			return
		}
	}
}

// pingLost asks one node by the mesh, and through its session where it has one. An
// answer says that it can be reached; that it has a master again, only its
// heartbeat says.
func (mo *monitor) pingLost(ctx context.Context, n topology.Node) {
	answered := make(chan bool, 1)
	go func() { answered <- mo.m.opts.Sessions.Attached(n.ID) && mo.m.opts.Sessions.Answers(ctx, n.ID) }() // bounded by pingTimeout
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
	// muteTime is how long a node's gossip may take to start after its session, on a busy board.
	muteTime = 3 * time.Second
	// tunnelTime is how long it may take until a node is reached by its tunnel.
	tunnelTime = 20 * time.Second
)

// mayTunnel reports whether a node can be reached by the tunnel that it opens to the others.
// Masters must reach each other directly.
func (m *Manager) mayTunnel(n topology.Node) bool {
	if n.Role == topology.RoleMaster {
		return false
	}
	_, may := m.opts.Cluster.TunnelIP(n.ID)
	return may
}

// useTunnel has the others reach a node by its tunnel that lives and is not reached at its own
// address, as behind a router.
func (mo *monitor) useTunnel(ctx context.Context, n topology.Node) {
	mute := mo.m.links.muteFor(n.ID)
	if mute < muteTime || !mo.m.mayTunnel(n) {
		return
	}
	if ip, _ := mo.m.opts.Cluster.TunnelIP(n.ID); ip != "" && ip != n.TunnelIP {
		mo.m.opts.Logger.Info("a node is not reached at its address, and by its tunnel from now on", "node", n.Name, "address", n.IP, "tunnel", ip)
		mo.setTunnelIP(ctx, n, ip)
	}
	if mute > tunnelTime {
		mo.m.Rewired() // it is a fault now
	}
}

// leaveTunnel has the others reach a node at its own address again, if it answers there.
func (mo *monitor) leaveTunnel(ctx context.Context, n topology.Node) {
	direct := n
	direct.TunnelIP = ""
	if mo.m.opts.Prober.PingOnce(ctx, n.ID, direct.GossipAddress()) == nil {
		mo.setTunnelIP(ctx, n, "")
	}
}

func (mo *monitor) setTunnelIP(ctx context.Context, n topology.Node, ip string) {
	_, err := mo.m.opts.Cluster.ChangeNode(ctx, n.ID, func(now *topology.Node) error {
		if now.IP == n.IP { // else it has moved meanwhile
			now.TunnelIP = ip
		}
		return nil
	}, store.WithTerm(mo.leader.term))
	if ctx.Err() == nil {
		mo.warn(n, "note how a node is reached", err)
	}
}
