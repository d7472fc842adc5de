package sessions

import (
	"context"
	"errors"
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
	// away holds the attached nodes that each other master has reported.
	away map[string]map[string]bool
}

// where returns the other master that a node is attached to, or "".
func (p *presenceTable) where(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	for master, nodes := range p.away {
		if nodes[id] {
			return master
		}
	}
	return ""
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

// Note records whether a node is attached to another master and returns the previous value.
func (s *Sessions) Note(master, id string, attached bool) (before bool) {
	p := s.presences
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := p.away[master]
	if nodes == nil {
		nodes = map[string]bool{}
		p.away[master] = nodes
	}
	before = nodes[id]
	if attached {
		nodes[id] = true
	} else if before {
		delete(nodes, id)
		s.detached()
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
		s.detached()
	}
	return nodes
}

// Here reports whether a node has its session with this master.
func (s *Sessions) Here(id string) bool { return s.Get(id) != nil }

// Attached reports whether a node has a session with any master.
func (s *Sessions) Attached(id string) bool {
	return s.Get(id) != nil || s.presences.where(id) != ""
}

// Answers reports whether a node responds within pingTimeout to a ping over its session with any master.
func (s *Sessions) Answers(ctx context.Context, id string) bool {
	if s.Get(id) != nil {
		return s.Ping(ctx, id)
	}
	master := s.presences.where(id)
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
