package users

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

func showKey(k auth.KeyRecord, rights auth.Rights) api.Key {
	t := k.Token
	return api.Key{
		ID:           t.ID,
		Name:         t.User,
		Rights:       rights,
		OfUser:       k.Rights == nil,
		CreatedAt:    t.CreatedAt,
		CreatedBy:    t.CreatedBy,
		ExpiresAt:    t.ExpiresAt,
		LastUsed:     t.LastUse.At,
		LastUsedFrom: t.LastUse.From,
		Description:  t.Description,
	}
}

func (m *manager) listKeys(ctx context.Context, p auth.Principal, _ op.None) ([]api.Key, error) {
	users, err := m.listUsers(ctx, p, op.None{})
	if err != nil {
		return nil, err
	}
	all, err := m.allKeys(ctx)
	var out []api.Key
	for _, k := range all {
		var rights auth.Rights
		if k.Rights != nil {
			rights = *k.Rights
		} else if i := slices.IndexFunc(users, func(u api.User) bool { return u.Name == k.Token.User }); i >= 0 {
			rights = users[i].Rights
		}
		out = append(out, showKey(k, rights))
	}
	lean.SortFunc(out, func(a, b api.Key) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.CreatedAt.Compare(b.CreatedAt))
	})
	return out, err
}

// allKeys returns all keys, with the latest use that any master knows.
func (m *manager) allKeys(ctx context.Context) ([]auth.KeyRecord, error) {
	all, err := m.keys.ListValues(ctx)
	if err != nil {
		return nil, err
	}
	recent := m.recentUses(ctx)
	for i, k := range all {
		stored := later(k.Token.LastUse, auth.Use{At: k.LastUsed})
		all[i].Token.LastUse = later(stored, recent[k.Token.ID])
	}
	return all, nil
}

func (m *manager) createKey(ctx context.Context, p auth.Principal, r api.KeyRequest) (api.Key, error) {
	ttl := api.MaxTokenTTL
	invalid := auth.ValidateUserName(r.Name)
	if r.TTL != nil {
		ttl = time.Duration(*r.TTL)
	}
	if r.Rights != nil {
		invalid = cmp.Or(invalid, r.Rights.Validate())
	}
	switch {
	case invalid != nil:
		return api.Key{}, api.Invalidf("create key: %w", invalid)
	case ttl != 0 && ttl < api.MinTokenTTL:
		return api.Key{}, api.Invalidf("create key: ttl %s is too short: use 1m or more, or 0 for no expiry", ttl)
	case len(r.Description) > api.MaxDescription:
		return api.Key{}, api.Invalidf("create key: description is too long (%d bytes): the limit is %d",
			len(r.Description), api.MaxDescription)
	}
	token, t, err := auth.NewAPIToken(auth.APIOptions{
		Fingerprint: m.h.Cluster.Fingerprint(),
		User:        r.Name,
		TTL:         ttl,
		Now:         m.h.Now(),
		Description: r.Description,
	})
	if err != nil {
		return api.Key{}, err
	}
	t.CreatedBy = p.Creator(api.Origin(ctx))
	k := auth.KeyRecord{Token: t, Rights: r.Rights}
	rights, err := m.storeKey(ctx, p, k)
	if errors.Is(err, store.ErrNotFound) {
		return api.Key{}, api.NotFoundf("user %q not found", r.Name).
			WithHint("to create an API key with its own role, run `piccolo key create %s --role ROLE`", r.Name)
	} else if err != nil {
		return api.Key{}, err
	}
	out := showKey(k, rights)
	out.Token = token.Reveal()
	return out, nil
}

// storeKey creates a key if p may grant its rights, and returns those rights. It returns store.ErrNotFound if the key
// is for a user who does not exist.
func (m *manager) storeKey(ctx context.Context, p auth.Principal, k auth.KeyRecord) (auth.Rights, error) {
	m.creating.Lock()
	defer m.creating.Unlock()
	name := k.Token.User
	u, err := m.users.Read(ctx, name)
	rights := u.Value.Rights
	switch {
	case k.Rights != nil && err == nil:
		return rights, topology.Invalidf("%s is a user, and a user's keys inherit the user's rights: "+
			"omit the role, or choose another name", name)
	case k.Rights != nil && errors.Is(err, store.ErrNotFound):
		rights = *k.Rights
	case err != nil:
		return rights, err
	}
	if err := m.mayGrant(p, rights); err != nil {
		return rights, err
	}
	all, err := m.keys.ListValues(ctx)
	if err != nil {
		return rights, err
	}
	ofOtherUser := func(o auth.KeyRecord) bool { return o.Token.User != name }
	if n := len(all); n >= maxKeys || len(slices.DeleteFunc(all, ofOtherUser)) >= maxKeysOfUser {
		return rights, topology.Invalidf("too many keys: the limit is %d in total and %d per name; "+
			"run `piccolo key rm` to remove one", maxKeys, maxKeysOfUser)
	}
	return rights, records.Commit(ctx, m.keys.Put(k.Token.ID, 0, k), m.users.Check(name, u.Revision))
}

func (m *manager) removeKey(ctx context.Context, p auth.Principal, id string) error {
	k, err := m.keys.Read(ctx, id)
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return m.keys.NotFound(id)
	} else if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return err
	}
	rights, err := m.rightsOf(ctx, k.Value)
	if errors.Is(err, store.ErrNoQuorum) { // other errors are ignored: a key without a user has no rights
		return err
	}
	if err := m.mayGrant(p, rights); err != nil {
		return err
	}
	return m.keys.Remove(ctx, id)
}

func (m *manager) rightsOf(ctx context.Context, k auth.KeyRecord) (auth.Rights, error) {
	if k.Rights != nil {
		return *k.Rights, nil
	}
	u, err := m.users.Credential(ctx, k.Token.User)
	return u.Rights, err
}

// checkKey validates a key and returns its principal. It returns store.ErrNotFound if the key ID is unknown.
func (m *manager) checkKey(ctx context.Context, t auth.Token) (auth.Principal, error) {
	k, err := m.keys.Credential(ctx, t.ID)
	if err != nil {
		return auth.Principal{}, err
	}
	now := m.h.Now().UTC()
	if _, err := k.Token.Check(t, now); err != nil {
		return auth.Principal{}, err
	}
	rights, err := m.rightsOf(ctx, k)
	if err != nil {
		return auth.Principal{}, err
	}
	return auth.Holder(k.Token.User, rights), nil
}
