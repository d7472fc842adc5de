package master

import (
	"context"
	"errors"
	"fmt"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// OpenStream opens a stream to a node attached to any master. The stream lasts until it is closed or the node's session
// ends.
func (m *Master) OpenStream(ctx context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error) {
	m.awaitSession(ctx, node)
	w, err := m.sessions.Open(ctx, node, r)
	if err != nil {
		return nil, fmt.Errorf("open a stream to node %s: %w", m.nodes.NameOf(node), err)
	}
	return w, nil
}

// RelayStream opens a stream to a node attached to this master on behalf of another master.
func (m *Master) RelayStream(
	ctx context.Context,
	master, node string,
	r streamproto.StreamRequest,
) (streamproto.Wire, error) {
	if err := m.requireMaster(ctx, master); err != nil {
		if errors.Is(err, auth.ErrDenied) { // it was demoted during a user's request, which another master can repeat
			err = fmt.Errorf("%w through %s, which is no longer a master",
				topology.ErrNotConnected, m.nodes.NameOf(master))
		}
		return nil, fmt.Errorf("relay a stream to node %s: %w", topology.Shorten(node), err)
	}
	m.awaitSession(ctx, node) // the other master may not know yet that the session has ended
	if m.sessions.Get(node) == nil {
		return nil, fmt.Errorf("relay a stream to node %s: %w", topology.Shorten(node), sessions.ErrAway)
	}
	return m.OpenStream(ctx, node, r)
}

// AcceptStream passes a stream that a node has opened to the caller that requested it.
func (m *Master) AcceptStream(ctx context.Context, connection, node string, id uint64, w streamproto.Wire) error {
	_, s, err := m.sessionNode(ctx, connection, node)
	if err != nil {
		return err
	}
	if !s.Accept(id, w) {
		return fmt.Errorf("accept a stream from node %s: no pending request: %w",
			topology.Shorten(node), store.ErrNotFound)
	}
	return nil
}

// AcceptOwnStream is AcceptStream for this master's own node, whose agent is in the same process. It returns false if no
// caller is waiting.
func (m *Master) AcceptOwnStream(id uint64, w streamproto.Wire) bool {
	s := m.sessions.Get(m.opts.Self)
	return s != nil && s.Accept(id, w)
}
