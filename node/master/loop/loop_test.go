package loop

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestEarlierReturnsTheShorterDelay(t *testing.T) {
	for _, c := range [][3]time.Duration{{0, 0, 0}, {0, 2, 2}, {2, 0, 2}, {1, 2, 1}, {2, 1, 1}, {0, -1, 0}} {
		if got := Earlier(c[0], c[1]); got != c[2] {
			t.Errorf("of %v and %v it is %v", c[0], c[1], got)
		}
	}
}

// Retry repeats a call only after a conflict, and a limited number of times.
func TestRetryRepeatsOnlyConflicts(t *testing.T) {
	faster := errors.New("another writer was faster")
	for want, errs := range map[int][]error{
		1:     {nil},
		3:     {faster, fmt.Errorf("write: %w", faster), nil},
		2:     {faster, errors.New("the disk is full")},
		Tries: slices.Repeat([]error{faster}, 2*Tries),
	} {
		calls := 0
		err := Retry(func() error { calls++; return errs[calls-1] }, faster)
		if calls != want || err != errs[want-1] {
			t.Errorf("%d calls of %d, %v", calls, want, err)
		}
	}
}

// What was marked twice is there once, and the end of ctx ends the wait.
func TestMarksAreDeduplicated(t *testing.T) {
	m := NewMarks()
	for _, id := range []string{"a", "b", "a", "c"} {
		m.Add(id)
	}
	m.Remove("c")
	if ids, ok := m.Next(t.Context()); !ok || !slices.Equal(slices.Sorted(slices.Values(ids)), []string{"a", "b"}) {
		t.Errorf("Next = %v, %v; want a and b, true", ids, ok)
	}
	ctx, end := context.WithCancel(t.Context())
	end()
	if ids, ok := m.Next(ctx); ok {
		t.Errorf("%v after the end", ids)
	}
}
