package disk

import (
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/topology"
)

// These are how long a lost node is expected back: after a restart of its daemon, and after a change of its role.
const (
	restartTime    = 5 * time.Second
	roleChangeTime = 40 * time.Second
)

// temporary is a refusal that should end by itself within seconds. A deploy waits instead of failing.
type temporary struct{ error }

// Unwrap returns the refusal.
func (t temporary) Unwrap() error { return t.error }

func isTemporary(err error) bool {
	return errors.As(err, new(temporary))
}

// reattaching marks the error of a call to a node as temporary if the node is between two sessions.
func (s *Service) reattaching(id string, err error) error {
	if n, unknown := s.h.Cluster.Node(id); errors.Is(err, sessions.ErrNotAttached) && unknown == nil && (!n.Lost() || expected(n, s.h.Now())) {
		return temporary{err}
	}
	return err
}

// expected reports whether a node is joining, restarting or changing its role.
func expected(n topology.Node, now time.Time) bool {
	changesRole := (n.Role == topology.RoleMaster) != (n.APIPort > 0) // the port is recorded when the node attaches
	if n.Lost() {
		away := now.Sub(n.LostAt()).Abs()
		return away < restartTime || changesRole && away < roleChangeTime
	}
	return n.Status == topology.StatusInitializing || n.Status == topology.StatusReady && changesRole
}

// AwaitWriter waits while a disk's writer is lost but expected back, so that a restart is not taken for a failure.
func (s *Service) AwaitWriter(ctx context.Context, r Record) {
	ctx, cancel := context.WithTimeout(ctx, roleChangeTime)
	defer cancel()
	for {
		if n, err := s.h.Cluster.Node(r.Writer); err != nil || !n.Lost() || !expected(n, s.h.Now()) || !wake.Sleep(ctx, retryDelay) {
			return
		}
	}
}

// expects reports whether any of the matching nodes is expected.
func (s *Service) expects(match func(id string) bool) bool {
	return slices.ContainsFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool { return match(n.ID) && expected(n, s.h.Now()) })
}
