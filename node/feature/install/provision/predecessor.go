package provision

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

// Predecessor is a node whose place a board takes.
type Predecessor struct {
	Node topology.Node
	// Remove removes the node, and returns when its name is free. It is called only once the board is ready to join.
	Remove func(context.Context) error
}

// checkSuccessor returns an error unless the board is new, or has joined in an earlier attempt. f is nil if the board
// could not be inspected. others lists the nodes except the predecessor.
func (p *Predecessor) checkSuccessor(f *facts, others []topology.Node) error {
	if f == nil {
		return nil
	}
	name := p.Node.Name
	nameTaken := slices.ContainsFunc(others, func(n topology.Node) bool { return n.Called(name) })
	switch {
	case f.member != nil && f.member.ID == p.Node.ID:
		return api.Conflictf("the board still has the identity and the data of node %s", name).
			WithHint("run `systemctl restart piccolo` and `piccolo status` on it to bring the node back")
	case f.member != nil && !p.Node.Called(f.member.Name):
		return api.Conflictf("the board is already node %s", f.member.Name).
			WithHint("specify the address of a newly flashed board")
	case f.member == nil && !f.nodeKey && nameTaken:
		return api.Conflictf("another board has joined as %s since this replacement began", name).
			WithHint("specify that board's address; if it is dead too, run `piccolo node rm %s` first", name)
	}
	return nil
}

func (p *Predecessor) removeStep() string { return "remove the old node " + p.Node.Name }

func (r *run) removePredecessor(ctx context.Context, b *target) error {
	old := b.replaces
	if old == nil {
		return nil
	}
	r.step(b, old.removeStep())
	return old.Remove(ctx)
}
