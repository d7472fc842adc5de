package master

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// freshSign is how old a heartbeat may be that another master tells of and that
// still counts as a sign of life now.
const freshSign = 2 * time.Second

// FollowPresence tells another master of every node that is attached here, and
// then of every change.
func (m *Master) FollowPresence(ctx context.Context, master string, send func(workload.Presence) error) error {
	if err := m.requireMaster(ctx, master); err != nil {
		return fmt.Errorf("follow presence: %w", err)
	}
	return m.sessions.Follow(ctx, func(id string) error { return send(m.presence(id)) })
}

// presence is what this master says of a node.
func (m *Master) presence(id string) workload.Presence {
	p := workload.Presence{Node: id, Attached: m.sessions.Get(id) != nil}
	if l, ok := m.stats.get(id); ok && !l.at.IsZero() && l.own {
		p.Heard, p.HeardAgo = true, time.Since(l.came)
		p.Heartbeat = workload.Heartbeat{Node: id, Usage: l.usage, AppliedRevision: l.applied, ApplyError: l.applyError, Held: l.held}
	}
	return p
}

// TakePresence takes the word of another master.
func (m *Master) TakePresence(master string, p workload.Presence) {
	if _, ok := m.nodes.Get(p.Node); !ok {
		return
	}
	before := m.sessions.Note(master, p.Node, p.Attached)
	if p.Attached && !before {
		m.returned(p.Node)
	}
	if p.Heard && m.sessions.Get(p.Node) == nil {
		m.stats.heard(p.Heartbeat, p.HeardAgo, m.opts.Now())
		m.figures.Record(p.Node, p.Heartbeat.Usage, max(0, time.Since(m.began)-p.HeardAgo))
		m.publishNode(p.Node)
	}
	switch {
	case p.Attached && (!before || p.Heard && p.HeardAgo < freshSign):
		m.monitor.Alive(p.Node)
	case !p.Attached && before:
		m.monitor.Suspect(p.Node, "session")
	}
}

// LosePresence forgets what a master has said that is not heard any more. Its
// nodes attach elsewhere, or are lost with it.
func (m *Master) LosePresence(master string) { m.monitor.ForgetMaster(master) }

// Lost is gossip's word that a node is gone.
func (m *Master) Lost(id string) { m.monitor.Suspect(id, "gossip") }

// restartGrace is how long a daemon still counts as restarting after it has attached: on a busy
// board it stalls while it starts.
const restartGrace = 30 * time.Second

// Returns records that a node stops its daemon while its containers keep running.
func (m *Master) Returns(id string) {
	if m.nodes.Has(id) {
		m.returning.Store(id, time.Time{})
	}
}

// returned records that a node has attached.
func (m *Master) returned(id string) { m.returning.CompareAndSwap(id, time.Time{}, time.Now()) }

func (m *Master) restarting(id string) bool {
	value, _ := m.returning.Load(id)
	back, announced := value.(time.Time)
	return announced && (back.IsZero() || time.Since(back) < restartGrace)
}

// Departed is the node's own goodbye, which comes while it still answers.
func (m *Master) Departed(id string) { m.monitor.Suspect(id, "goodbye") }

// Rewired is gossip's word that other links are broken than before.
func (m *Master) Rewired() { m.monitor.Rewired() }

// Inquire asks a node that is attached here, for another master.
func (m *Master) Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return nil, fmt.Errorf("inquire of node %s: %w", topology.Shorten(q.Node), err)
	}
	if q.Stats {
		stats, err := m.ContainerStats(ctx, q.Node)
		if err != nil {
			return nil, err
		}
		return &workload.StatsAnswer{Stats: stats}, nil
	}
	if !m.sessions.Ping(ctx, q.Node) {
		return nil, fmt.Errorf("inquire of node %s: %w, or does not answer", topology.Shorten(q.Node), sessions.ErrNotAttached)
	}
	return nil, nil
}

// ContainerStats asks a node for the figures of its containers.
func (m *Master) ContainerStats(ctx context.Context, id string) (map[string]workload.ContainerStats, error) {
	return m.sessions.ContainerStats(ctx, id)
}

// OpenStream asks a node for a stream, wherever it is attached. The stream ends
// with the node's session, and when it is closed.
func (m *Master) OpenStream(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error) {
	w, err := m.sessions.Open(ctx, node, r)
	if err != nil {
		return nil, fmt.Errorf("open a stream to node %s: %w", m.nodes.NameOf(node), err)
	}
	return w, nil
}

// RelayStream opens a stream to a node that is attached here, for another
// master.
func (m *Master) RelayStream(ctx context.Context, master, node string, r workload.StreamRequest) (workload.Wire, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return nil, fmt.Errorf("relay a stream to node %s: %w", topology.Shorten(node), err)
	}
	if m.sessions.Get(node) == nil {
		return nil, fmt.Errorf("relay a stream to node %s: %w", topology.Shorten(node), sessions.ErrAway)
	}
	return m.OpenStream(ctx, node, r)
}

// AcceptStream hands the stream that a node has opened to whoever asked for it.
func (m *Master) AcceptStream(ctx context.Context, connection, node string, id uint64, w workload.Wire) error {
	_, s, err := m.sessionNode(ctx, connection, node)
	if err != nil {
		return err
	}
	if !s.Accept(id, w) {
		return fmt.Errorf("open a stream of node %s: nobody waits for it: %w", topology.Shorten(node), store.ErrNotFound)
	}
	return nil
}

// Secrets gives a new master what every master holds.
func (m *Master) Secrets(ctx context.Context, master string) (workload.Secrets, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return workload.Secrets{}, fmt.Errorf("fetch the masters' secrets: %w", err)
	}
	return m.opts.Secrets()
}

// TakeSeat makes room for a new master among the members of the store, and returns
// the peer addresses of the others. lost: it has lost what it knew as a member.
func (m *Master) TakeSeat(ctx context.Context, master, peerAddress string, lost bool) ([]string, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		return nil, fmt.Errorf("take a seat: %w", err)
	}
	return m.seats.AddMember(ctx, master, peerAddress, lost)
}

// requireMaster refuses whoever is no master here any more, whatever its certificate
// says.
func (m *Master) requireMaster(ctx context.Context, id string) error {
	n, err := m.member(ctx, id)
	if err != nil {
		return err
	}
	if n.Role != topology.RoleMaster {
		return fmt.Errorf("%w: node %s is no master", auth.ErrDenied, n.Name)
	}
	return nil
}
