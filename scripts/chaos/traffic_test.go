package main

import (
	"errors"
	"io"
	"slices"
	"testing"
	"time"
)

// Consecutive failures are one outage, even if a later request was answered first. Time without requests does not
// count.
func TestConsecutiveFailuresAreOneOutage(t *testing.T) {
	t.Parallel()
	silent := errors.New("no answer")
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var q requests
	for _, r := range []struct {
		after time.Duration
		err   error
	}{
		{0, nil}, {300 * time.Millisecond, nil}, {100 * time.Millisecond, silent}, {200 * time.Millisecond, silent},
		{400 * time.Millisecond, silent}, {time.Minute, nil}, {time.Minute + 100*time.Millisecond, silent}, {time.Minute + 200*time.Millisecond, nil},
	} {
		q.add(request{start.Add(r.after), r.err})
	}
	r := newReport(io.Discard, "")
	q.judge("the port", r)
	if want := []string{"requests at the port: 8, 4 failed, longest outage 0.2 s"}; !slices.Equal(r.notes, want) || len(r.log) != 3 {
		t.Errorf("%q, want %q; %q", r.notes, want, r.log)
	}
}
