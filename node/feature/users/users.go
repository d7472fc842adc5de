package users

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// Limits on users and keys. A user's keys must fit in the transaction that deletes the user.
	maxUsers, maxKeys, maxKeysOfUser = 100, 200, 20
)

var (
	userKind = records.Kind{
		Prefix: "accounts",
		Tag:    "account",
		Noun:   "user",
		List:   "piccolo user ls",
		Limit:  maxUsers,
	}
	keyKind = records.Kind{Prefix: "keys", Tag: "key", Noun: "key", List: "piccolo key ls", Limit: maxKeys}
)

// RevokeAll deletes all keys and passwords from a store that no master runs on. Users keep their roles. A password's
// hash is enough to sign a session, so it is as secret as the password.
func RevokeAll(ctx context.Context, st *store.Member) error {
	o := records.Options{Store: st}
	users := records.NewDirect[auth.UserRecord](o, userKind)
	keys := records.NewDirect[auth.KeyRecord](o, keyKind)
	all, _, err := users.List(ctx)
	for i := 0; err == nil && i < len(all); i++ {
		_, err = users.Update(ctx, records.Writer{}, all[i].Key, func(u *auth.UserRecord) error {
			u.Password = ""
			u.PasswordSetBy = auth.Creator{}
			return nil
		})
	}
	if err != nil {
		return err
	}
	issued, _, err := keys.List(ctx)
	for i := 0; err == nil && i < len(issued); i++ {
		err = keys.Remove(ctx, issued[i].Key)
	}
	return err
}

// manager manages users and keys. It is safe for concurrent use.
type manager struct {
	h     *feature.Host
	users *records.Direct[auth.UserRecord]
	keys  *records.Direct[auth.KeyRecord]
	// creating serializes new users and keys, whose checks of the limits would otherwise conflict.
	creating sync.Mutex
	// hashing is a semaphore held while a password is hashed.
	hashing chan struct{}
	uses    *useLog

	mu       sync.Mutex
	failures map[string]failures
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	m := &manager{
		h: h, hashing: make(chan struct{}, 1), uses: newUseLog(), failures: map[string]failures{},
	}
	// Credentials have no mirror, so that a revocation applies on every master at once.
	m.users = feature.OpenDirect[auth.UserRecord](h, userKind)
	m.keys = feature.OpenDirect[auth.KeyRecord](h, keyKind)
	op.Handle(h.Router, api.ListUsers, m.listUsers)
	op.Handle(h.Router, api.AddUser, m.addUser)
	op.Handle(h.Router, api.PatchUser, m.patchUser)
	op.HandleAction(h.Router, api.RemoveUser, m.removeUser)
	op.Handle(h.Router, api.ListKeys, m.listKeys)
	op.Handle(h.Router, api.CreateKey, m.createKey)
	op.HandleAction(h.Router, api.RemoveKey, m.removeKey)
	op.Handle(h.Router, api.SignIn, m.signIn)
	m.trackUse()
	serveSignOuts(h)
	h.Hooks.CheckKey = m.checkKey
	h.Hooks.CheckSession = m.checkSession
	h.Reauthenticate = m.reauthenticate
}

// mayGrant allows only root on a master to create or change administrators, so that a stolen token cannot create more.
func (m *manager) mayGrant(p auth.Principal, r auth.Rights) error {
	if r.Role == auth.RoleAdmin {
		return m.h.Cluster.Authorize(p, auth.AdminsWrite)
	}
	return nil
}

func showUser(u auth.UserRecord) api.User {
	return api.User{
		Name:          u.Name,
		Rights:        u.Rights,
		HasPassword:   u.Password != "",
		CreatedAt:     u.CreatedAt,
		CreatedBy:     u.CreatedBy,
		PasswordSetBy: u.PasswordSetBy,
	}
}

func noUser(name string, err error) error {
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrInvalid) {
		return api.NotFoundf("user %q not found", topology.Shorten(name)).
			WithHint("run `piccolo user ls` to list the users")
	}
	return err
}

func (m *manager) listUsers(ctx context.Context, _ auth.Principal, _ op.None) ([]api.User, error) {
	all, err := m.users.ListValues(ctx)
	var out []api.User
	for _, u := range all {
		out = append(out, showUser(u))
	}
	return out, err
}

func (m *manager) addUser(ctx context.Context, p auth.Principal, r api.UserRequest) (_ api.User, err error) {
	if err := m.mayGrant(p, r.Rights); err != nil {
		return api.User{}, err
	}
	if err := cmp.Or(auth.ValidateUserName(r.Name), r.Rights.Validate()); err != nil {
		return api.User{}, api.Invalidf("add user: %w", err)
	}
	u := auth.UserRecord{
		Name:      r.Name,
		Rights:    r.Rights,
		CreatedAt: m.h.Now().UTC(),
		CreatedBy: p.Creator(api.Origin(ctx)),
	}
	if err = m.storeUser(ctx, u); errors.Is(err, store.ErrExists) {
		return api.User{}, api.Conflictf("user %s already exists", r.Name).
			WithHint("run `piccolo user set %s --role ROLE` to change the role", r.Name)
	}
	return showUser(u), err
}

// storeUser creates a user. It returns store.ErrExists if the user already exists.
func (m *manager) storeUser(ctx context.Context, u auth.UserRecord) error {
	m.creating.Lock()
	defer m.creating.Unlock()
	keys, err := m.keys.ListValues(ctx)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(keys, func(k auth.KeyRecord) bool { return k.Token.User == u.Name && k.Rights != nil }):
		return topology.Invalidf("a key named %s already exists: "+
			"a user with the same name would be ambiguous in the audit log", u.Name)
	}
	if err = records.Commit(ctx, m.users.Put(u.Name, 0, u)); errors.Is(err, topology.ErrClusterFull) {
		return api.Invalidf("%w", err) // the released kind of this error
	}
	return err
}

func (m *manager) patchUser(ctx context.Context, p auth.Principal, r api.UserChange) (out api.User, err error) {
	name := r.Name
	patch := r.Patch
	if patch.Rights != nil {
		if err := cmp.Or(patch.Rights.Validate(), m.mayGrant(p, *patch.Rights)); err != nil {
			return out, err
		}
	}
	var hash string
	var setBy auth.Creator
	if password := patch.Password; password != nil && *password != "" {
		if err := auth.ValidatePassword(auth.Secret(*password)); err != nil {
			return out, err
		}
		setBy = p.Creator(api.Origin(ctx))
		if hash, err = m.hashPassword(ctx, auth.Secret(*password)); err != nil {
			return out, err
		}
	}
	_, err = m.users.Update(ctx, records.Writer{}, name, func(u *auth.UserRecord) error {
		refused := m.mayGrant(p, u.Rights)
		if patch.Rights != nil {
			u.Rights = *patch.Rights
		}
		if patch.Password != nil {
			u.Password = hash
			u.PasswordSetBy = setBy
		}
		out = showUser(*u)
		return refused
	})
	return out, noUser(name, err)
}

// removeUser deletes a user together with their keys.
func (m *manager) removeUser(ctx context.Context, p auth.Principal, name string) error {
	return noUser(name, loop.Retry(func() error {
		u, err := m.users.Read(ctx, name)
		if err != nil && !errors.Is(err, store.ErrUnreadable) {
			return err
		}
		if err := m.mayGrant(p, u.Value.Rights); err != nil {
			return err
		}
		keys, revision, err := m.keys.List(ctx)
		if err != nil {
			return err
		}
		writes := []records.Write{m.users.Delete(name, u.Revision), m.keys.Unchanged(revision)}
		for _, k := range keys {
			if k.Value.Rights == nil && k.Value.Token.User == name {
				writes = append(writes, m.keys.Delete(k.Key, store.AnyRevision))
			}
		}
		return records.Commit(ctx, writes...)
	}, store.ErrConflict))
}
