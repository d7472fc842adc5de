package master

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/users"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// CreateAdminToken keeps a new administrator's token.
func (m *Master) CreateAdminToken(ctx context.Context, r auth.APIRecord) error {
	_, err := m.admins.Create(ctx, r.ID, r)
	return err
}

// ListAdminTokens returns all administrators' tokens.
func (m *Master) ListAdminTokens(ctx context.Context) ([]auth.APIRecord, error) {
	rows, _, err := m.admins.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, err
	}
	out := []auth.APIRecord{}
	for _, r := range rows {
		out = append(out, r.Value)
	}
	return out, nil
}

// DeleteAdminToken makes an administrator's token worthless.
func (m *Master) DeleteAdminToken(ctx context.Context, id string) error {
	if err := m.admins.Delete(ctx, id, store.AnyRevision); err != nil {
		return fmt.Errorf("delete administrator's token: %w", err)
	}
	return nil
}

// Authenticate finds who holds an administrator's token, a key or a session.
func (m *Master) Authenticate(ctx context.Context, bearer string) (auth.Principal, error) {
	if user, _, ok := auth.ParseSession(bearer); ok {
		return m.users.CheckSession(ctx, user, bearer)
	}
	token, err := auth.ParseAPIToken(bearer)
	if err != nil {
		return auth.Principal{}, fmt.Errorf("%w: %w", auth.ErrUnauthenticated, err)
	}
	r, err := users.Credential(ctx, m.admins, token.ID)
	if err == nil {
		return r.Check(token, m.opts.Now())
	}
	var p auth.Principal
	if errors.Is(err, store.ErrNotFound) {
		p, err = m.users.CheckKey(ctx, token)
	}
	if errors.Is(err, store.ErrNotFound) {
		return p, fmt.Errorf("%w: API token %s is not known here", auth.ErrUnauthenticated, token.ID)
	}
	return p, err
}

// CreateToken keeps a new join token.
func (m *Master) CreateToken(ctx context.Context, r auth.JoinRecord) error {
	if r.Limited() {
		if err := topology.Understood(m.nodes.Masters(), 1, "a token for one use or for expected boards"); err != nil {
			return err
		}
	}
	_, err := m.tokens.Create(ctx, r.ID, r)
	return err
}

const (
	// tokenShown is how long a join token is listed after its end, and tokenKept
	// how long it is kept: a clock that was wrong may be put right meanwhile.
	tokenShown = 24 * time.Hour
	tokenKept  = 30 * 24 * time.Hour
)

// ListTokens returns the join tokens, but those that expired more than a day
// ago. A leader whose clock is believed forgets those that expired long ago.
func (m *Master) ListTokens(ctx context.Context) ([]auth.JoinRecord, error) {
	rows, _, err := m.tokens.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, err
	}
	out := []auth.JoinRecord{}
	for _, r := range rows {
		over := m.opts.Now().Sub(r.Value.ExpiresAt)
		if over <= tokenShown {
			out = append(out, r.Value)
		}
		if o := m.term.Load(); o != nil && over > tokenKept {
			o.forgetToken(ctx, r)
		}
	}
	return out, nil
}

// forgetToken deletes a token that has expired. Another master's clock may say
// otherwise, so it is a leader's whose clock is believed.
func (o *leaderTerm) forgetToken(ctx context.Context, r store.Record[auth.JoinRecord]) {
	m := o.m
	if m.opts.Clock != nil && !m.opts.Clock.Believed() {
		return
	}
	_, err := m.opts.Store.Commit(ctx, o.term.Fence(), m.tokens.OpDelete(r.Key, r.Revision))
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrConflict) {
		m.opts.Logger.Warn("expired join token not forgotten", "token", r.Key, "error", err)
	}
}

// DeleteToken makes a join token worthless.
func (m *Master) DeleteToken(ctx context.Context, id string) error {
	if err := m.tokens.Delete(ctx, id, store.AnyRevision); err != nil {
		return fmt.Errorf("delete token: %w", err)
	}
	return nil
}
