package users

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// After freeAttempts wrong passwords for one name or from one address, the next attempt is blocked for a second.
	// The delay doubles with each further failure, up to maxPause.
	freeAttempts = 3
	maxPause     = 15 * time.Minute
	// maxFailures limits the number of tracked names and addresses.
	maxFailures = 1024
	// hashTimeout is how long a request may wait for its turn to hash a password.
	hashTimeout = 5 * time.Second
)

type failures struct {
	count int
	last  time.Time // monotonic
}

func (f failures) pause() time.Duration {
	if f.count < freeAttempts {
		return 0
	}
	return doubling.Nth(time.Second, maxPause, f.count-freeAttempts) - time.Since(f.last)
}

// hash runs work, which hashes a password. Calls are serialized because each hash needs 19 MiB.
func (m *manager) hash(ctx context.Context, work func() error) error {
	select {
	case m.hashing <- struct{}{}:
		defer func() { <-m.hashing }()
		return work()
	case <-time.After(hashTimeout):
		return fmt.Errorf("%w: too many pending password checks", topology.ErrTooOften)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// hashPassword returns the hash to store for a password.
func (m *manager) hashPassword(ctx context.Context, p auth.Secret) (hash string, err error) {
	err = m.hash(ctx, func() error {
		defer debug.FreeOSMemory()
		hash = auth.HashPassword(p)
		return nil
	})
	return hash, err
}

func (m *manager) signIn(ctx context.Context, _ auth.Principal, r api.SignInRequest) (api.Session, error) {
	u, err := m.checkPassword(ctx, r.Name, auth.Secret(r.Password), api.Origin(ctx))
	if err != nil {
		// Audit only existing users, because an unknown name may be a password typed into the wrong field.
		if u.Name != "" && errors.Is(err, auth.ErrUnauthenticated) {
			m.h.Cluster.Record(ctx, auth.Principal{ID: u.Name}, "sign in", u.Name, auth.ErrDenied)
		}
		return api.Session{}, err
	}
	p := auth.Holder(u.Name, u.Rights)
	until := m.h.Now().Add(auth.SessionLifetime).UTC().Truncate(time.Second)
	m.h.Cluster.Record(ctx, p, "sign in", u.Name, nil)
	return api.Session{User: showUser(u), Token: u.Session(until).Reveal(), ExpiresAt: until}, nil
}

// checkPassword verifies a password and returns the user. On auth.ErrUnauthenticated the result holds only the name,
// for the audit log, and only if the user exists.
func (m *manager) checkPassword(
	ctx context.Context, name string, password auth.Secret, address string,
) (auth.UserRecord, error) {
	u, err := m.users.Credential(ctx, name)
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrInvalid) {
		return auth.UserRecord{}, err
	}
	who := []string{"name " + topology.Shorten(name), "address " + address}
	if err := m.mayTry(who); err != nil {
		return auth.UserRecord{}, err
	}
	err = m.hash(ctx, func() error {
		if err := m.mayTry(who); err != nil { // other attempts may have failed while this one waited
			return err
		}
		defer debug.FreeOSMemory()
		right := u.HasPassword(password)
		m.countFailures(who, right)
		if !right {
			return fmt.Errorf("%w: incorrect user name or password", auth.ErrUnauthenticated)
		}
		return nil
	})
	if err != nil {
		return auth.UserRecord{Name: u.Name}, err
	}
	return u, nil
}

func (m *manager) mayTry(who []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range who {
		if pause := m.failures[key].pause(); pause > 0 {
			return fmt.Errorf("%w: too many wrong passwords: try again in %s",
				topology.ErrTooOften, topology.Roughly(pause+time.Second))
		}
	}
	return nil
}

// countFailures increments the failure count of each key in who, or clears the counts if the password was right.
func (m *manager) countFailures(who []string, right bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range who {
		f := m.failures[key]
		delete(m.failures, key)
		if right {
			continue
		}
		// Evict the lowest count, so that a flood of new names cannot reset an attacked one.
		if len(m.failures) >= maxFailures {
			byCount := func(a, b string) int { return m.failures[a].count - m.failures[b].count }
			delete(m.failures, slices.MinFunc(slices.Collect(maps.Keys(m.failures)), byCount))
		}
		if time.Since(f.last) > 24*time.Hour {
			f.count = 0
		}
		m.failures[key] = failures{count: f.count + 1, last: time.Now()}
	}
}

// checkSession validates a user's session token and returns its principal.
func (m *manager) checkSession(ctx context.Context, user, bearer string) (auth.Principal, error) {
	u, err := m.users.Credential(ctx, user)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return auth.Principal{}, err
	}
	return u.CheckSession(bearer, m.h.Now())
}
