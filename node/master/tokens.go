package master

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

// CreateAdminToken stores a new administrator token.
func (m *Master) CreateAdminToken(ctx context.Context, r auth.APIRecord) error {
	_, err := m.admins.Create(ctx, r.ID, r)
	return err
}

// ListAdminTokens returns all administrator tokens.
func (m *Master) ListAdminTokens(ctx context.Context) ([]auth.APIRecord, error) {
	all, err := records.Values(ctx, m.admins)
	if err != nil {
		return nil, err
	}
	m.Hooks.AddLastUse(ctx, all)
	return all, nil
}

// UpdateAdminToken changes a stored administrator token. It writes nothing if change leaves the record as it is.
func (m *Master) UpdateAdminToken(ctx context.Context, id string, change func(*auth.APIRecord) error) error {
	_, _, err := m.admins.Modify(ctx, id, change)
	return err
}

// DeleteAdminToken revokes an administrator token.
func (m *Master) DeleteAdminToken(ctx context.Context, id string) error {
	if err := m.admins.Delete(ctx, id, store.AnyRevision); err != nil {
		return fmt.Errorf("delete admin token: %w", err)
	}
	return nil
}

// Authenticate returns the principal for an administrator token, API key or session.
func (m *Master) Authenticate(ctx context.Context, bearer string) (auth.Principal, error) {
	if user, _, ok := auth.ParseSession(bearer); ok {
		return m.Hooks.CheckSession(ctx, user, bearer)
	}
	token, err := auth.ParseAPIToken(bearer)
	if err != nil {
		return auth.Principal{}, fmt.Errorf("%w: %w", auth.ErrUnauthenticated, err)
	}
	p, err := m.checkAPIToken(ctx, token)
	if err != nil {
		return p, err
	}
	p.TokenID = token.ID
	m.Hooks.TokenUsed(ctx, token.ID)
	return p, nil
}

func (m *Master) checkAPIToken(ctx context.Context, token auth.Token) (auth.Principal, error) {
	r, err := records.Credential(ctx, m.admins, token.ID)
	if err == nil {
		return r.Check(token, m.opts.Now())
	}
	var p auth.Principal
	if errors.Is(err, store.ErrNotFound) {
		p, err = m.Hooks.CheckKey(ctx, token)
	}
	if errors.Is(err, store.ErrNotFound) {
		return p, fmt.Errorf("%w: unknown API key %s", auth.ErrUnauthenticated, token.ID)
	}
	return p, err
}

// CreateToken stores a new join token.
func (m *Master) CreateToken(ctx context.Context, r auth.JoinRecord) error {
	_, err := m.tokens.Create(ctx, r.ID, r)
	return err
}

const (
	// tokenShown is how long an expired join token is listed, and tokenKept is how long it is stored, in case a wrong
	// clock is corrected.
	tokenShown = 24 * time.Hour
	tokenKept  = 30 * 24 * time.Hour
)

// ListTokens returns the join tokens, except those that expired more than a day ago. A leader with a trusted clock also
// deletes those that expired more than tokenKept ago.
func (m *Master) ListTokens(ctx context.Context) ([]auth.JoinRecord, error) {
	rows, _, err := records.Readable(ctx, m.tokens)
	if err != nil {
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

// forgetToken deletes an expired token. Masters' clocks may disagree, so only a leader with a trusted clock does this.
func (o *leaderTerm) forgetToken(ctx context.Context, r store.Record[auth.JoinRecord]) {
	m := o.m
	if m.opts.Clock != nil && !m.opts.Clock.Believed() {
		return
	}
	_, err := m.opts.Store.Commit(ctx, o.term.Fence(), m.tokens.OpDelete(r.Key, r.Revision))
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrConflict) {
		m.opts.Logger.Warn("cannot delete expired join token", "token", r.Key, "error", err)
	}
}

// DeleteToken revokes a join token.
func (m *Master) DeleteToken(ctx context.Context, id string) error {
	if err := m.tokens.Delete(ctx, id, store.AnyRevision); err != nil {
		return fmt.Errorf("delete token: %w", err)
	}
	return nil
}
