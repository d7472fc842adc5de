package apps

import (
	"context"
	"time"
)

// returnTime is the minimum time that a returning node gets to report. It also limits returnWait.
const returnTime = 5 * time.Second

// returningNodes holds the nodes whose stored report may date from before a power cut. Such a report shows containers
// as healthy that no longer run, and would displace their replacements. The value is when the node was last seen
// lost or without a session, or zero if this leader has not seen it lost.
type returningNodes map[string]time.Time

// newReturningNodes returns the nodes that may have returned just before this master became the leader.
func newReturningNodes(m *Manager) returningNodes {
	r := returningNodes{}
	for _, n := range m.opts.Nodes.All() {
		if !m.opts.Sessions.Reported(n.Key) {
			r[n.Key] = time.Time{}
		}
	}
	return r
}

// observe records whether a node is lost, was lost before and has a session.
func (r returningNodes) observe(id string, lost, wasLost, attached bool) {
	returned := !r[id].IsZero()
	switch {
	case lost:
		delete(r, id)
	case wasLost, returned && !attached:
		r[id] = time.Now()
	}
}

// removeReported removes the nodes whose stored report is current.
func (r returningNodes) removeReported(ctx context.Context, m *Manager) error {
	for id, at := range r {
		if !m.opts.Nodes.Has(id) {
			delete(r, id)
			continue
		}
		if time.Since(at) < returnTime || !m.opts.Sessions.ConfirmReported(ctx, id) {
			continue
		}
		if err := m.opts.Fresh(ctx); err != nil { // another master may have stored the report
			return err
		}
		delete(r, id)
	}
	return nil
}

// left returns when to look at a returning node again, or 0 for any other node.
func (r returningNodes) left(id string) time.Duration {
	at, returning := r[id]
	if !returning {
		return 0
	}
	if left := returnTime - time.Since(at); left > 0 {
		return left
	}
	return returnTime // its first report also wakes the scheduler
}
