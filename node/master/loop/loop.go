package loop

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

// Wait blocks until changed fires or d elapses. A d of 0 means no timeout. It returns false when ctx is done.
func Wait(ctx context.Context, changed <-chan struct{}, d time.Duration) bool {
	var due <-chan time.Time
	if d > 0 {
		due = time.After(d)
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
		return false
	}
	return true
}

// Earlier returns the shorter of two delays. A delay of 0 or less means never.
func Earlier(a, b time.Duration) time.Duration {
	if b > 0 && (a <= 0 || b < a) {
		return b
	}
	return a
}

// Tries limits the attempts at a write that can conflict with others.
const Tries = 8

// Retry calls f up to Tries times, for as long as it fails with one of the errors in again.
func Retry(f func() error, again ...error) error {
	for try := 1; ; try++ {
		err := f()
		if try == Tries || !slices.ContainsFunc(again, func(target error) bool { return errors.Is(err, target) }) {
			return err
		}
	}
}

// Marks is a deduplicated set of IDs waiting to be processed by a loop.
type Marks struct {
	wake chan struct{}
	mu   sync.Mutex
	ids  map[string]bool
}

// NewMarks returns an empty set.
func NewMarks() *Marks { return &Marks{wake: make(chan struct{}, 1), ids: map[string]bool{}} }

// Add marks an ID. It never blocks.
func (m *Marks) Add(id string) {
	m.mu.Lock()
	m.ids[id] = true
	m.mu.Unlock()
	wake.Up(m.wake)
}

// Remove unmarks an ID.
func (m *Marks) Remove(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.ids, id)
}

// Next waits until an ID is marked, then returns and clears all marks. ok is false when ctx is done.
func (m *Marks) Next(ctx context.Context) (ids []string, ok bool) {
	if !Wait(ctx, m.wake, 0) {
		return nil, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	ids = slices.Collect(maps.Keys(m.ids))
	clear(m.ids)
	return ids, true
}
