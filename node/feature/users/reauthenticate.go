package users

import (
	"context"
	"errors"
	"fmt"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
)

// reauthenticate is feature.Host.Reauthenticate.
func (m *manager) reauthenticate(ctx context.Context, p auth.Principal) (auth.Principal, error) {
	if p.Kind != auth.KindAdmin && p.Kind != auth.KindUser { // it has no stored credential
		return p, nil
	}
	rights, err := m.presentRights(ctx, p)
	if errors.Is(err, store.ErrNotFound) {
		return auth.Principal{}, fmt.Errorf("%w: %s or its key was removed", auth.ErrUnauthenticated, p)
	}
	return auth.Holder(p.ID, rights), err
}

// presentRights returns the rights of p's session, key or administrator token.
func (m *manager) presentRights(ctx context.Context, p auth.Principal) (auth.Rights, error) {
	if p.TokenID == "" {
		u, err := m.users.Credential(ctx, p.ID)
		return u.Rights, err
	}
	k, err := m.keys.Credential(ctx, p.TokenID)
	if err == nil {
		return m.rightsOf(ctx, k)
	} else if !errors.Is(err, store.ErrNotFound) {
		return auth.Rights{}, err
	}
	unchanged := func(*auth.APIRecord) error { return nil } // so the token is only read
	return auth.Rights{Role: auth.RoleAdmin}, m.h.UpdateAdminToken(ctx, p.TokenID, unchanged)
}
