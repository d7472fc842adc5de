package apps

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestNodeIsReturningUntilItsReportIsCurrent(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	n := c.ready("a")
	for name, test := range map[string]struct {
		ago              time.Duration
		unreported, want bool
	}{
		"it has just returned":    {ago: -time.Hour, want: true},
		"it takes long to report": {ago: time.Hour, unreported: true, want: true},
		"it has reported":         {ago: time.Hour},
	} {
		c.unreported.Store(test.unreported)
		r := returningNodes{n.ID: time.Now().Add(-test.ago)}
		runtest.OK(t, r.removeReported(t.Context(), c.Manager))
		if got := r.left(n.ID) > 0; got != test.want {
			t.Errorf("%s: returning is %t, want %t", name, got, test.want)
		}
	}
}

// A master before format 5 presents every session as reported, so only the time protects a node that attaches to it.
func TestReturnTimeRestartsWhileANodeHasNoSession(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	n := c.ready("a")
	returned := time.Now().Add(-time.Hour)
	r := returningNodes{n.ID: returned}
	r.observe(n.ID, false, false, true)
	if !r[n.ID].Equal(returned) {
		t.Errorf("the time of an attached node restarted at %v", r[n.ID])
	}
	r.observe(n.ID, false, false, false)
	if !r[n.ID].After(returned) {
		t.Error("the time of a node without a session did not restart")
	}
	r = returningNodes{n.ID: time.Time{}}
	r.observe(n.ID, false, false, false)
	if !r[n.ID].IsZero() {
		t.Error("a new leader delays a node that it has not seen lost")
	}
}

func TestNewLeaderWaitsOnlyUntilANodeHasReported(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	n := c.ready("a")
	c.unreported.Store(true)
	r := newReturningNodes(c.Manager)
	runtest.OK(t, r.removeReported(t.Context(), c.Manager))
	if r.left(n.ID) == 0 {
		t.Error("the new leader trusts the stored report of a node that has not reported in its session")
	}
	c.unreported.Store(false)
	runtest.OK(t, r.removeReported(t.Context(), c.Manager))
	if left := r.left(n.ID); left != 0 {
		t.Errorf("the node has reported, and is returning for another %v", left)
	}
}
