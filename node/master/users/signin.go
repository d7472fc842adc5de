package users

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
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
	return min(time.Second<<min(f.count-freeAttempts, 10), maxPause) - time.Since(f.last)
}

// hash runs work, which hashes a password. Calls are serialized because each hash needs 19 MiB.
func (m *Manager) hash(ctx context.Context, work func() error) error {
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

// HashPassword returns the hash to store for a password.
func (m *Manager) HashPassword(ctx context.Context, p auth.Secret) (hash string, err error) {
	err = m.hash(ctx, func() error {
		defer debug.FreeOSMemory()
		hash = auth.HashPassword(p)
		return nil
	})
	return hash, err
}

// SignIn verifies a password and returns the user. On auth.ErrUnauthenticated the result holds only the name, for the
// audit log, and only if the user exists.
func (m *Manager) SignIn(ctx context.Context, name string, password auth.Secret, address string) (auth.UserRecord, error) {
	u, err := Credential(ctx, m.users, name)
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
		if m.countFailures(who, right); !right {
			return fmt.Errorf("%w: incorrect user name or password", auth.ErrUnauthenticated)
		}
		return nil
	})
	if err != nil {
		return auth.UserRecord{Name: u.Name}, err
	}
	return u, nil
}

func (m *Manager) mayTry(who []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range who {
		if pause := m.failures[key].pause(); pause > 0 {
			return fmt.Errorf("%w: too many wrong passwords: try again in %s", topology.ErrTooOften, topology.Roughly(pause+time.Second))
		}
	}
	return nil
}

// countFailures increments the failure count of each key in who, or clears the counts if the password was right.
func (m *Manager) countFailures(who []string, right bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range who {
		f := m.failures[key]
		if delete(m.failures, key); right {
			continue
		}
		if len(m.failures) >= maxFailures { // evict the lowest count, so that a flood of new names cannot reset an attacked one
			delete(m.failures, slices.MinFunc(slices.Collect(maps.Keys(m.failures)), func(a, b string) int { return m.failures[a].count - m.failures[b].count }))
		}
		if time.Since(f.last) > 24*time.Hour {
			f.count = 0
		}
		m.failures[key] = failures{f.count + 1, time.Now()}
	}
}

// CheckSession validates a user's session token and returns its principal.
func (m *Manager) CheckSession(ctx context.Context, user, bearer string) (auth.Principal, error) {
	u, err := Credential(ctx, m.users, user)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return auth.Principal{}, err
	}
	return u.CheckSession(bearer, m.opts.Now())
}
