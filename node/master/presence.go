package master

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// freshSign is the maximum age at which a heartbeat relayed by another master proves that the node is alive.
const freshSign = 2 * time.Second

// FollowPresence streams the presence of this master's attached nodes to another master, followed by every change.
func (m *Master) FollowPresence(ctx context.Context, master string, send func(workload.Presence) error) error {
	if err := m.requireMaster(ctx, master); err != nil {
		return fmt.Errorf("follow presence: %w", err)
	}
	return m.sessions.Follow(ctx, func(id string) error { return send(m.presence(id)) })
}

func (m *Master) presence(id string) workload.Presence {
	s := m.sessions.Get(id)
	p := workload.Presence{Node: id, Attached: s != nil, Unreported: s != nil && !s.Reported()}
	if l, ok := m.stats.get(id); ok && !l.at.IsZero() && l.own {
		p.Heard = true
		p.HeardAgo = time.Since(l.came)
		p.Heartbeat = workload.Heartbeat{
			Node:            id,
			Usage:           l.usage,
			AppliedRevision: l.applied,
			ApplyError:      l.applyError,
			Held:            l.held,
		}
	}
	return p
}

// TakePresence records a presence update from another master.
func (m *Master) TakePresence(master string, p workload.Presence) {
	if _, ok := m.nodes.Get(p.Node); !ok {
		return
	}
	before := m.sessions.Note(master, p)
	if p.Attached && !before {
		m.returned(p.Node)
	}
	if p.Heard && m.sessions.Get(p.Node) == nil {
		m.stats.relayedHeartbeat(p.Heartbeat, p.HeardAgo, m.opts.Now())
		m.usage.Record(p.Node, p.Heartbeat.Usage, max(0, time.Since(m.usage.Began)-p.HeardAgo))
		m.publishNode(p.Node)
	}
	switch {
	case p.Attached && (!before || p.Heard && p.HeardAgo < freshSign):
		m.monitor.Alive(p.Node)
	case !p.Attached && before:
		m.monitor.Suspect(p.Node, "session")
	}
}

// LosePresence discards the presence reported by a master that has become unreachable. Its nodes either attach
// elsewhere or are lost too.
func (m *Master) LosePresence(master string) { m.monitor.ForgetMaster(master) }

// Lost is called when gossip reports that a node is gone.
func (m *Master) Lost(id string) { m.monitor.Suspect(id, "gossip") }

// restartGrace is how long a daemon still counts as restarting after it attaches. On a busy board it can stall during
// startup.
const restartGrace = 30 * time.Second

// Returns records that a node is stopping its daemon while its containers keep running.
func (m *Master) Returns(id string) {
	if m.nodes.Has(id) {
		m.returning.Store(id, time.Time{})
	}
}

// returned records that a node has attached.
func (m *Master) returned(id string) { m.returning.CompareAndSwap(id, time.Time{}, time.Now()) }

func (m *Master) restarting(id string) (restarting, attached bool) {
	value, _ := m.returning.Load(id)
	back, announced := value.(time.Time)
	return announced && (back.IsZero() || time.Since(back) < restartGrace), !back.IsZero()
}

// Departed is called when a node announces that it is leaving. The node may still respond at that point.
func (m *Master) Departed(id string) { m.monitor.Suspect(id, "goodbye") }

// Rewired is called when gossip reports that the set of broken links has changed.
func (m *Master) Rewired() { m.monitor.Rewired() }

// statsTimeout limits StatsOf.
const statsTimeout = 3 * time.Second

const (
	// reattachTimeout is how long a node may take to notice that its master is gone and to attach to another.
	reattachTimeout = 12 * time.Second
	// These are how long a lost node is expected back: after a restart of its daemon, and after a change of its role.
	restartTime, roleChangeTime = 5 * time.Second, 40 * time.Second
)

// Expected reports whether a node seems to be joining, restarting or changing its role.
func Expected(n topology.Node, now time.Time) bool {
	changesRole := (n.Role == topology.RoleMaster) != (n.APIPort > 0) // the port is recorded when the node attaches
	if n.Lost() {
		away := now.Sub(n.LostAt()).Abs()
		return away < restartTime || changesRole && away < roleChangeTime
	}
	return n.Status == topology.StatusInitializing || n.Status == topology.StatusReady && changesRole
}

// awaitSession waits while a node is between two sessions. It waits for a lost node only if that has announced a
// restart.
func (m *Master) awaitSession(ctx context.Context, id string) {
	for began := time.Now(); !m.sessions.Attached(id); {
		n, ok := m.nodes.Get(id)
		restarting, _ := m.restarting(id)
		returns := !n.Value.Lost() && time.Since(began) < reattachTimeout
		if !returns && restarting {
			returns = Expected(n.Value, m.opts.Now()) && time.Since(began) < roleChangeTime
		}
		if !ok || !returns || !wake.Sleep(ctx, 100*time.Millisecond) {
			return
		}
	}
}
