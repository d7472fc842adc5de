package disk

import (
	"errors"
	"slices"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/sessions"
	"piccolo.io/piccolo/topology"
)

// temporary is a refusal that should end by itself within seconds. A deploy waits instead of failing.
type temporary struct{ error }

// Unwrap returns the refusal.
func (t temporary) Unwrap() error { return t.error }

func isTemporary(err error) bool {
	return errors.As(err, new(temporary))
}

// temporaryIfReattaching marks the error of a call to a node as temporary if the node is between two sessions.
func (s *Service) temporaryIfReattaching(id string, err error) error {
	n, unknown := s.h.Cluster.Node(id)
	if !errors.Is(err, sessions.ErrNotAttached) || unknown != nil {
		return err
	}
	if !n.Lost() || master.Expected(n, s.h.Now()) {
		return temporary{err}
	}
	return err
}

// expectsNode reports whether any of the matching nodes should be available soon: see master.Expected.
func (s *Service) expectsNode(match func(id string) bool) bool {
	return slices.ContainsFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool {
		return match(n.ID) && master.Expected(n, s.h.Now())
	})
}
