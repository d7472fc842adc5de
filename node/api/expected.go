package api

import (
	"context"
	"errors"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Expecting a board allows it to join, so it requires the same permissions as join tokens.

// ExpectRequest identifies an expected board by Serial or MAC and sets its name and labels.
type ExpectRequest struct {
	Name   string            `json:"name"`
	Serial string            `json:"serial,omitempty"`
	MAC    string            `json:"mac,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// ExpectNode allows a board to join once with a token for expected boards.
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

// ListExpectedNodes lists the expected boards by name, including those that have joined.
func (s *Service) ListExpectedNodes(ctx context.Context, p auth.Principal) ([]topology.ExpectedNode, error) {
	if err := s.authorizeChange(p, auth.TokensRead); err != nil {
		return nil, err
	}
	list, err := s.Tokens.ListExpectedNodes(ctx)
	return list, classified(err)
}

// DeleteExpectedNode removes an expected board. If the board has already joined, its node is kept.
func (s *Service) DeleteExpectedNode(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.audit(ctx, p, auth.TokensWrite, "remove expected board", name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.TokensWrite); err != nil {
		return err
	}
	if err = s.Tokens.DeleteExpectedNode(ctx, name); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("expected board %q not found", topology.Shorten(name)).WithHint("run `piccolo node expect ls` to list the expected boards")
	}
	return classified(err)
}
