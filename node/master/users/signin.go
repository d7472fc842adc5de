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
	// After freeAttempts wrong passwords for one name, or from one address, the next attempt waits a second, and twice as
	// long after each further one, up to maxPause.
	freeAttempts = 3
	maxPause     = 15 * time.Minute
	// maxFailures bounds the names and addresses that are remembered.
	maxFailures = 1024
	// hashPatience is how long a password waits for its turn.
	hashPatience = 5 * time.Second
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

// hash does the work of a password, one at a time, and gives its 19 MiB back at once.
func (m *Manager) hash(ctx context.Context, work func() error) error {
	select {
	case m.hashing <- struct{}{}:
		defer func() { <-m.hashing }()
		return work()
	case <-time.After(hashPatience):
		return fmt.Errorf("%w: too many passwords wait to be checked", topology.ErrTooOften)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// HashPassword returns what is stored of one.
func (m *Manager) HashPassword(ctx context.Context, p auth.Secret) (hash string, err error) {
	err = m.hash(ctx, func() error {
		defer debug.FreeOSMemory()
		hash = auth.HashPassword(p)
		return nil
	})
	return hash, err
}

// SignIn checks a password, and returns its user. With auth.ErrUnauthenticated the user's name is set if there is one
// of that name, for the audit only.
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
		if err := m.mayTry(who); err != nil { // those that have waited with it count, too
			return err
		}
		defer debug.FreeOSMemory()
		right := u.HasPassword(password)
		if m.countFailures(who, right); !right {
			return fmt.Errorf("%w: the name or the password is wrong", auth.ErrUnauthenticated)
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

// countFailures counts a wrong password against each of who; a right one clears their counts.
func (m *Manager) countFailures(who []string, right bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range who {
		f := m.failures[key]
		if delete(m.failures, key); right {
			continue
		}
		if len(m.failures) >= maxFailures { // a flood of new names must not wipe out the count of one that is being guessed
			delete(m.failures, slices.MinFunc(slices.Collect(maps.Keys(m.failures)), func(a, b string) int { return m.failures[a].count - m.failures[b].count }))
		}
		if time.Since(f.last) > 24*time.Hour {
			f.count = 0
		}
		m.failures[key] = failures{f.count + 1, time.Now()}
	}
}

// CheckSession finds who holds a session of this user.
func (m *Manager) CheckSession(ctx context.Context, user, bearer string) (auth.Principal, error) {
	u, err := Credential(ctx, m.users, user)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return auth.Principal{}, err
	}
	return u.CheckSession(bearer, m.opts.Now())
}
