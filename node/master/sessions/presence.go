package sessions

import (
	"context"
	"errors"
	"slices"
	"sync"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Peers is a client for the other masters.
type Peers interface {
	// Inquire queries a node through the master that it is attached to.
	Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error)
	// RelayStream opens a stream to a node through the master that it is attached
	// to.
	RelayStream(ctx context.Context, master, node string, r streamproto.StreamRequest) (streamproto.Wire, error)
}

// presenceTable tracks which nodes are attached to other masters. Masters exchange this information and keep it only in
// memory.
type presenceTable struct {
	mu sync.Mutex
	// followers holds the changed nodes to report to each subscribed master.
	followers map[*loop.Marks]bool
	// away holds the nodes attached to each other master, and whether the session's first report is stored.
	away map[string]map[string]bool
}

// where returns the other master that a node is attached to, or "".
func (p *presenceTable) where(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	for master, nodes := range p.away {
		if _, attached := nodes[id]; attached {
			return master
		}
	}
	return ""
}

// reportedAt returns the other masters that have stored a report of their session with a node.
func (p *presenceTable) reportedAt(id string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var masters []string
	for master, nodes := range p.away {
		if nodes[id] {
			masters = append(masters, master)
		}
	}
	return masters
}

// Changed notifies the other masters that a node's session has changed.
func (s *Sessions) Changed(id string) {
	s.presences.mu.Lock()
	defer s.presences.mu.Unlock()
	for f := range s.presences.followers {
		f.Add(id)
	}
}

// Follow calls send for every node attached to this master and then for every change, until ctx is done or send fails.
func (s *Sessions) Follow(ctx context.Context, send func(id string) error) error {
	p := s.presences
	f := loop.NewMarks()
	p.mu.Lock()
	p.followers[f] = true
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.followers, f)
	}()
	for _, open := range s.All() {
		f.Add(open.Hello.Node)
	}
	for {
		ids, ok := f.Next(ctx)
		if !ok {
			return ctx.Err()
		}
		for _, id := range ids {
			if err := send(id); err != nil {
				return err
			}
		}
	}
}

// Note records a node's presence at another master, and returns whether it was attached there before.
func (s *Sessions) Note(master string, now workload.Presence) (before bool) {
	p := s.presences
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := p.away[master]
	if nodes == nil {
		nodes = map[string]bool{}
		p.away[master] = nodes
	}
	reported, before := nodes[now.Node]
	switch {
	case now.Attached:
		nodes[now.Node] = !now.Unreported
		if !reported && !now.Unreported {
			s.replan()
		}
	case before:
		delete(nodes, now.Node)
		s.replan()
	}
	return before
}

// ForgetPresence discards the sessions reported by an unreachable master and returns their nodes.
func (s *Sessions) ForgetPresence(master string) map[string]bool {
	p := s.presences
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := p.away[master]
	delete(p.away, master)
	if len(nodes) > 0 {
		s.replan()
	}
	return nodes
}

// Here reports whether a node has its session with this master.
func (s *Sessions) Here(id string) bool { return s.Get(id) != nil }

// Attached reports whether a node has a session with any master.
func (s *Sessions) Attached(id string) bool {
	return s.Get(id) != nil || s.presences.where(id) != ""
}

// MarkReported records that a report of the session is stored.
func (s *Sessions) MarkReported(n *Session) {
	if n.reported.Swap(true) {
		return
	}
	s.Changed(n.Hello.Node)
	s.replan()
}

// Reported reports whether a report of the session is stored.
func (n *Session) Reported() bool { return n.reported.Load() }

// Reported reports whether a node has a session with any master, and a report of each of its sessions is stored. After
// a power cut, one master may still have the old session while another has the new one.
func (s *Sessions) Reported(id string) bool {
	local := s.Get(id)
	if local != nil && !local.Reported() {
		return false
	}
	found := local != nil
	s.presences.mu.Lock()
	defer s.presences.mu.Unlock()
	for _, nodes := range s.presences.away {
		reported, attached := nodes[id]
		if attached && !reported {
			return false
		}
		found = found || attached
	}
	return found
}

// Answers reports whether a node responds within pingTimeout to a ping over its session with any master.
func (s *Sessions) Answers(ctx context.Context, id string) bool {
	if s.Get(id) != nil {
		return s.Ping(ctx, id)
	}
	return s.answersAt(ctx, s.presences.where(id), id)
}

// ConfirmReported reports whether a node responds to a ping over a session whose first report is stored. The ping rules
// out a session from before a power cut, which can stay open for minutes.
func (s *Sessions) ConfirmReported(ctx context.Context, id string) bool {
	// Each session is checked again after the ping, because a new one may have replaced it meanwhile.
	if n := s.Get(id); n != nil && n.Reported() && s.Ping(ctx, id) && s.Get(id) == n {
		return true
	}
	return slices.ContainsFunc(s.presences.reportedAt(id), func(master string) bool {
		return s.answersAt(ctx, master, id) && slices.Contains(s.presences.reportedAt(id), master)
	})
}

// answersAt is like Answers, for a node's session with another master.
func (s *Sessions) answersAt(ctx context.Context, master, id string) bool {
	if master == "" || s.peers == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, s.pingTimeout(id))
	defer cancel()
	_, err := s.peers.Inquire(ctx, master, workload.Inquiry{Node: id})
	return err == nil
}

// ErrNotAttached means that the queried master has no session with the node.
var ErrNotAttached = errors.New("the node is not attached")
