package sessions

import (
	"context"
	"errors"
	"sync"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
)

// Peers asks the other masters.
type Peers interface {
	// Inquire asks a node through the master that it is attached to.
	Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error)
	// RelayStream opens a stream to a node through the master that it is attached
	// to.
	RelayStream(ctx context.Context, master, node string, r workload.StreamRequest) (workload.Wire, error)
}

// presenceTable is what the masters tell each other of the nodes that are attached
// to them, so that each knows of all. Nothing of it is stored.
type presenceTable struct {
	mu sync.Mutex
	// followers are the other masters that listen here, with the nodes that each is to be
	// told of.
	followers map[*loop.Marks]bool
	// away is where nodes are attached, by master, as the others say.
	away map[string]map[string]bool
}

// where is the other master that a node is attached to, empty for none.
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

// Changed tells the other masters of a node.
func (s *Sessions) Changed(id string) {
	s.presences.mu.Lock()
	defer s.presences.mu.Unlock()
	for f := range s.presences.followers {
		f.Add(id)
	}
}

// Follow tells another master of every node that is attached here, and then of every
// change, until ctx ends or tell fails.
func (s *Sessions) Follow(ctx context.Context, tell func(id string) error) error {
	p, f := s.presences, loop.NewMarks()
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
			if err := tell(id); err != nil {
				return err
			}
		}
	}
}

// Note keeps whether a node is attached to another master, and returns whether it
// was.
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
	} else {
		delete(nodes, id)
	}
	return before
}

// ForgetPresence forgets what a master has said that is not heard any more, and returns the
// nodes that it had.
func (s *Sessions) ForgetPresence(master string) map[string]bool {
	p := s.presences
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes := p.away[master]
	delete(p.away, master)
	return nodes
}

// Here reports whether a node has its session with this master.
func (s *Sessions) Here(id string) bool { return s.Get(id) != nil }

// Attached reports whether a node has a session with any master.
func (s *Sessions) Attached(id string) bool {
	return s.Get(id) != nil || s.presences.where(id) != ""
}

// Answers asks a node through its session, wherever that is. It takes pingTimeout at most.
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

// ErrNotAttached: the master that was asked has no session of the node.
var ErrNotAttached = errors.New("it is not attached")
