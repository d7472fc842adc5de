package users

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// Limits on users and keys. A user's keys must fit in the transaction that deletes the user.
	maxUsers, maxKeys, maxKeysOfUser = 100, 200, 20
	// usedEvery is how often a key's last use is stored. A metrics scraper uses its key constantly.
	usedEvery = 24 * time.Hour
	// readTimeout is the timeout for the quorum read of a credential.
	readTimeout = 500 * time.Millisecond
)

// Options configures a Manager. All fields are required.
type Options struct {
	Store *store.Member
	// Masters returns the masters. All must support users and keys before one can be created.
	Masters func() []topology.Node
	Now     func() time.Time
	Logger  *slog.Logger
}

// Manager manages users and keys. It is safe for concurrent use.
type Manager struct {
	opts  Options
	users *store.Collection[auth.UserRecord]
	keys  *store.Collection[auth.KeyRecord]
	// hashing is a semaphore held while a password is hashed.
	hashing chan struct{}
	// unwritten holds the IDs of the keys whose last use must be stored.
	unwritten *loop.Marks

	mu       sync.Mutex
	used     map[string]time.Time // last use on this master, by key ID
	failures map[string]failures
}

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	return &Manager{
		opts: o, users: store.NewCollection[auth.UserRecord](o.Store, "accounts", "account"), keys: store.NewCollection[auth.KeyRecord](o.Store, "keys", "key"),
		hashing: make(chan struct{}, 1), unwritten: loop.NewMarks(), used: map[string]time.Time{}, failures: map[string]failures{},
	}
}

// Run stores the last-use times of keys until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	for {
		ids, ok := m.unwritten.Next(ctx)
		if !ok {
			return nil
		}
		for _, id := range ids {
			_, _, err := m.keys.Modify(ctx, id, func(k *auth.KeyRecord) error {
				if now := m.opts.Now().UTC(); now.Sub(k.LastUsed) >= usedEvery {
					k.LastUsed = now
				}
				return nil
			})
			if err != nil {
				m.opts.Logger.Debug("cannot record key use", "key", id, "error", err)
			}
		}
	}
}

// Users returns all users, sorted by name.
func (m *Manager) Users(ctx context.Context) ([]auth.UserRecord, error) {
	return records.Values(ctx, m.users)
}

// AddUser creates a user. It returns store.ErrExists if the user already exists.
func (m *Manager) AddUser(ctx context.Context, u auth.UserRecord) error {
	if err := topology.Understood(m.opts.Masters(), 1, "users"); err != nil {
		return err
	}
	all, err := records.Values(ctx, m.users)
	if err != nil {
		return err
	}
	keys, err := records.Values(ctx, m.keys)
	switch {
	case err != nil:
		return err
	case len(all) >= maxUsers:
		return topology.Invalidf("too many users: the limit is %d", maxUsers)
	case slices.ContainsFunc(keys, func(k auth.KeyRecord) bool { return k.Token.User == u.Name && k.Rights != nil }):
		return topology.Invalidf("a key named %s already exists: a user with the same name would be ambiguous in the audit log", u.Name)
	}
	_, err = m.users.Create(ctx, u.Name, u)
	return err
}

// EditUser updates a user, or returns store.ErrNotFound. edit may be called more than once.
func (m *Manager) EditUser(ctx context.Context, name string, edit func(*auth.UserRecord) error) error {
	_, _, err := m.users.Modify(ctx, name, edit)
	return err
}

// RemoveUser deletes a user and their keys if may accepts the user's rights. It returns store.ErrNotFound if the user
// does not exist.
func (m *Manager) RemoveUser(ctx context.Context, name string, may func(auth.Rights) error) error {
	return loop.Retry(func() error {
		u, err := m.users.Get(ctx, name)
		if err != nil && !errors.Is(err, store.ErrUnreadable) {
			return err
		}
		if err := may(u.Value.Rights); err != nil {
			return err
		}
		keys, revision, err := records.Readable(ctx, m.keys)
		if err != nil {
			return err
		}
		ops := []store.Op{m.users.OpDelete(name, u.Revision), m.keys.OpCheckAll(revision)}
		for _, k := range keys {
			if k.Value.Rights == nil && k.Value.Token.User == name {
				ops = append(ops, m.keys.OpDelete(k.Key, store.AnyRevision))
			}
		}
		_, err = m.opts.Store.Commit(ctx, ops...)
		return err
	}, store.ErrConflict)
}

// Keys returns all keys, with the latest use known to this master.
func (m *Manager) Keys(ctx context.Context) ([]auth.KeyRecord, error) {
	all, err := records.Values(ctx, m.keys)
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, k := range all {
		if at := m.used[k.Token.ID]; at.After(k.LastUsed) {
			all[i].LastUsed = at
		}
	}
	return all, err
}

// AddKey creates a key if may accepts its rights, and returns those rights. It returns store.ErrNotFound if the key is
// for a user who does not exist.
func (m *Manager) AddKey(ctx context.Context, k auth.KeyRecord, may func(auth.Rights) error) (auth.Rights, error) {
	if err := topology.Understood(m.opts.Masters(), 1, "keys"); err != nil {
		return auth.Rights{}, err
	}
	name := k.Token.User
	u, err := m.users.Get(ctx, name)
	rights := u.Value.Rights
	switch {
	case k.Rights != nil && err == nil:
		return rights, topology.Invalidf("%s is a user, and a user's keys inherit the user's rights: omit the role, or choose another name", name)
	case k.Rights != nil && errors.Is(err, store.ErrNotFound):
		rights = *k.Rights
	case err != nil:
		return rights, err
	}
	if err := may(rights); err != nil {
		return rights, err
	}
	all, err := records.Values(ctx, m.keys)
	if err != nil {
		return rights, err
	}
	if n := len(all); n >= maxKeys || len(slices.DeleteFunc(all, func(o auth.KeyRecord) bool { return o.Token.User != name })) >= maxKeysOfUser {
		return rights, topology.Invalidf("too many keys: the limit is %d in total and %d per name; run `piccolo key rm` to remove one", maxKeys, maxKeysOfUser)
	}
	_, err = m.opts.Store.Commit(ctx, m.keys.OpCreate(k.Token.ID, k), m.users.OpCheck(name, u.Revision))
	return rights, err
}

// RemoveKey revokes a key if may accepts its rights. It returns store.ErrNotFound if the key does not exist.
func (m *Manager) RemoveKey(ctx context.Context, id string, may func(auth.Rights) error) error {
	k, err := m.keys.Get(ctx, id)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return err
	}
	rights, err := m.rightsOf(ctx, k.Value)
	if errors.Is(err, store.ErrNoQuorum) { // other errors are ignored: a key without a user has no rights
		return err
	}
	if err := may(rights); err != nil {
		return err
	}
	m.mu.Lock()
	delete(m.used, id)
	m.mu.Unlock()
	return m.keys.Delete(ctx, id, store.AnyRevision)
}

func (m *Manager) rightsOf(ctx context.Context, k auth.KeyRecord) (auth.Rights, error) {
	if k.Rights != nil {
		return *k.Rights, nil
	}
	u, err := Credential(ctx, m.users, k.Token.User)
	return u.Rights, err
}

// Credential reads a record with a quorum read. Without quorum it falls back to the local copy, so that read access
// keeps working; nothing can be changed in that state.
func Credential[T any](ctx context.Context, c *store.Collection[T], key string) (T, error) {
	quick, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	r, err := c.Get(quick, key)
	if errors.Is(err, store.ErrNoQuorum) {
		r, err = c.GetStale(ctx, key)
	}
	return r.Value, err
}

// CheckKey validates a key and returns its principal. It returns store.ErrNotFound if the key ID is unknown.
func (m *Manager) CheckKey(ctx context.Context, t auth.Token) (auth.Principal, error) {
	k, err := Credential(ctx, m.keys, t.ID)
	if err != nil {
		return auth.Principal{}, err
	}
	now := m.opts.Now().UTC()
	if _, err := k.Token.Check(t, now); err != nil {
		return auth.Principal{}, err
	}
	rights, err := m.rightsOf(ctx, k)
	if err != nil {
		return auth.Principal{}, err
	}
	m.mu.Lock()
	m.used[t.ID] = now
	m.mu.Unlock()
	if now.Sub(k.LastUsed) >= usedEvery {
		m.unwritten.Add(t.ID)
	}
	return auth.Holder(k.Token.User, rights), nil
}
