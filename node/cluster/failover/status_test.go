package failover

import (
	"testing"
	"time"
)

// Others that a network does not reach yet are asked again for a while,
// and not by every write.
func TestAbsentMastersAreRetriedButNotOnEveryWrite(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var a outage
	for _, x := range []struct {
		away, now     time.Duration
		due, answered bool
	}{
		{away: 0, now: 0, due: true},
		{away: 0, now: confirmTimeout, due: false},
		{away: confirmTimeout, now: confirmTimeout, due: true}, // away once more
		{away: confirmTimeout, now: confirmTimeout + confirmPause, due: true, answered: true},
		{away: confirmTimeout, now: confirmationWait, due: false},
		{away: time.Hour, now: time.Hour + confirmationWait, due: true},
		{away: time.Hour, now: 2 * time.Hour, due: false}, // they are lost
	} {
		away, now := began.Add(x.away), began.Add(x.now)
		if due := a.mustConfirm(away, now); due != x.due {
			t.Errorf("away until %s, at %s: mustConfirm = %v, want the opposite", x.away, x.now, due)
		}
		if x.due {
			a.recordAnswer(away, now, x.answered)
		}
	}
}

// A disk is full since it was found so first.
func TestFullSinceKeepsTheFirstTime(t *testing.T) {
	t.Parallel()
	ready := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	full := ready.Add(time.Hour)
	var m health
	if since := m.recordFull(false, ready); !since.IsZero() {
		t.Errorf("there is space, and it is full since %s", since)
	}
	m.recordFull(true, full)
	since := m.recordFull(true, full.Add(4*time.Second))
	if !since.Equal(full) {
		t.Errorf("it is full since %s", since)
	}
	m.recordFull(false, full.Add(time.Minute))
	if since := m.recordFull(true, full.Add(time.Hour)); !since.Equal(full.Add(time.Hour)) {
		t.Errorf("full again, since %s", since)
	}
}
