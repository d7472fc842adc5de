package api

import (
	"context"
	"errors"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Expecting a board lets it in, so it needs the rights for join tokens.

// ExpectRequest says which board is expected, by Serial or by MAC, and what it is to be.
type ExpectRequest struct {
	Name   string            `json:"name"`
	Serial string            `json:"serial,omitempty"`
	MAC    string            `json:"mac,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// ExpectNode lets a board join once with a token for expected boards.
func (s *Service) ExpectNode(ctx context.Context, p auth.Principal, r ExpectRequest) (_ topology.ExpectedNode, err error) {
	ctx, record := s.audit(ctx, p, auth.TokensWrite, "expect board", strings.TrimSpace(r.Name+" "+r.Serial+r.MAC))
	defer record(&err)
	if err := s.authorizeChange(p, auth.TokensWrite); err != nil {
		return topology.ExpectedNode{}, err
	}
	e, err := topology.ExpectedNode{Name: r.Name, Serial: r.Serial, MAC: r.MAC, Labels: r.Labels, CreatedAt: s.Now().UTC()}.Normalize()
	if err == nil {
		err = s.Tokens.ExpectNode(ctx, e)
	}
	if err != nil {
		return topology.ExpectedNode{}, Classify(err)
	}
	return e, nil
}

// ListExpectedNodes lists the expected boards by name, also those that have joined.
func (s *Service) ListExpectedNodes(ctx context.Context, p auth.Principal) ([]topology.ExpectedNode, error) {
	if err := s.authorizeChange(p, auth.TokensRead); err != nil {
		return nil, err
	}
	list, err := s.Tokens.ListExpectedNodes(ctx)
	return list, classified(err)
}

// DeleteExpectedNode forgets an expected board. A node that it became stays.
func (s *Service) DeleteExpectedNode(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.audit(ctx, p, auth.TokensWrite, "remove expected board", name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.TokensWrite); err != nil {
		return err
	}
	if err = s.Tokens.DeleteExpectedNode(ctx, name); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("no board is expected as %q", topology.Shorten(name)).WithHint("`piccolo node expect ls` lists them")
	}
	return classified(err)
}
