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

// Wait returns when something has changed, or after d at the latest if that is not 0. It is
// false once ctx has ended.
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

// Earlier is after how long to look again, of two such times. 0 and less are never.
func Earlier(a, b time.Duration) time.Duration {
	if b > 0 && (a <= 0 || b < a) {
		return b
	}
	return a
}

// Tries bounds the attempts at a change that others make, too.
const Tries = 8

// Retry calls f until it fails with none of these errors, Tries times at most.
func Retry(f func() error, again ...error) error {
	for try := 1; ; try++ {
		err := f()
		if try == Tries || !slices.ContainsFunc(again, func(target error) bool { return errors.Is(err, target) }) {
			return err
		}
	}
}

// Marks are the ids of what a loop is to look at, each once however often it was marked.
type Marks struct {
	wake chan struct{}
	mu   sync.Mutex
	ids  map[string]bool
}

// NewMarks has none yet.
func NewMarks() *Marks { return &Marks{wake: make(chan struct{}, 1), ids: map[string]bool{}} }

// Add marks an id. It never blocks.
func (m *Marks) Add(id string) {
	m.mu.Lock()
	m.ids[id] = true
	m.mu.Unlock()
	wake.Up(m.wake)
}

// Remove takes a mark away.
func (m *Marks) Remove(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.ids, id)
}

// Next waits until something is marked, and takes all marks. It is false once ctx has ended.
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
