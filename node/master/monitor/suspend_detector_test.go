package monitor

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/topology"
)

// Leases that expired while the leader was suspended prove nothing. A node becomes NotReady only if it stays away.
func TestSuspendedLeaderIgnoresExpiredLeases(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3*time.Second)
	b := c.ready("kitchen")
	c.suspend.mu.Lock()
	c.suspend.last -= time.Minute // it has just woken
	c.suspend.mu.Unlock()
	c.leads().monitor.examine(t.Context(), suspicion{b, "lease"})
	if n := c.node(b); n.Status != topology.StatusReady {
		t.Errorf("node is %s (%s), want StatusReady", n.Status, n.Reasons)
	}
	c.loseLease(b)
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonHeartbeatMissed)
}

// A store that was restored has none. A node that has not
// found the master yet has the whole time of its heartbeats.
func TestStartWithoutLeasesGivesNodesTime(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	c.loseLease(b)
	o := c.leads()
	o.monitor.examine(t.Context(), suspicion{b, "start"})
	if o.judge.facts(c.node(b)).HeartbeatMissed {
		t.Error("its heartbeats are missed, and there was no time for one")
	}
}

// A board that is dead when the master starts and answers the
// mesh later is not Ready before its heartbeat comes.
func TestNodeLostAtTheStartNeedsAHeartbeat(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3*time.Second)
	b := c.ready("kitchen")
	c.suspend.mu.Lock()
	c.suspend.woke = time.Now().Add(startGrace) // the check at the start is within it, as with slower heartbeats
	c.suspend.mu.Unlock()
	c.lose(b, gossip.ErrRefused)
	c.loseLease(b)
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonHeartbeatMissed, topology.ReasonUnreachable)
}

func TestSuspensionIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, suspended := time.Now(), time.Duration(0)
		p := newSuspendDetector(func() time.Duration { return time.Since(began) + suspended })
		p.begin()
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = p.run(ctx) })
		time.Sleep(time.Hour)
		if rest := p.graceLeft(time.Hour); rest != 0 {
			t.Errorf("never stopped, and %s are left", rest)
		}
		if !p.stopped.IsZero() {
			t.Error("never stopped, and it says so")
		}
		cancel()
		running.Wait()
		time.Sleep(time.Minute) // nothing runs
		if rest := p.graceLeft(30 * time.Second); rest != 30*time.Second {
			t.Errorf("just woken, and %s are left", rest)
		}
		if p.stopped != time.Now() {
			t.Errorf("just woken, and it was stopped until %s", p.stopped)
		}
		time.Sleep(1500 * time.Millisecond)
		if rest := p.graceLeft(30 * time.Second); rest != 28500*time.Millisecond {
			t.Errorf("1.5 s later %s are left", rest)
		}
		suspended = time.Hour // and no time has passed for this process
		if rest := p.graceLeft(30 * time.Second); rest != 30*time.Second || p.stopped != time.Now() {
			t.Errorf("the machine was suspended: %s are left, stopped until %s", rest, p.stopped)
		}
	})
}
