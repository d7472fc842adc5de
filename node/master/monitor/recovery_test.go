package monitor

import (
	"errors"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/topology"
)

// Each character is a second after the return, in which a check fails (x), is answered (a)
// or is not made (.). lost is the second in which the node is lost again.
func TestReturnedNodeIsLostAgainIfChecksFail(t *testing.T) {
	for checks, lost := range map[string]int{"xxxx": 3, "xxaxxaxxaxxa": -1, "......x": 6, "xxa.....x": 8} {
		back := time.Now()
		r, got := recovery{until: back.Add(recoveryTime)}, -1
		for second, check := range checks {
			excused := true
			switch check {
			case 'a':
				r.silent = time.Time{}
			case 'x':
				r, excused = r.failed(back.Add(time.Duration(second)*time.Second), gossip.ErrUnreachable)
			}
			if !excused {
				got = second
				break
			}
		}
		if got != lost {
			t.Errorf("%s: lost in second %d, want %d", checks, got, lost)
		}
	}
}

// TestSlowNodeDoesNotFlap: one failed check just after a return leaves the node Ready.
func TestSlowNodeDoesNotFlap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	c.mu.Lock()
	c.silentSession[b] = true
	c.mu.Unlock()
	c.lose(b, gossip.ErrUnreachable)
	c.Suspect(b, "gossip")
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonUnreachable)
	c.lose(b, nil)
	c.waitStatus(b, topology.StatusReady)
	mo := c.leads().monitor
	mo.statusChanged(c.node(b)) // the mirror may not have called it yet
	c.lose(b, gossip.ErrUnreachable)
	if next := mo.examine(t.Context(), suspicion{b, "gossip"}); next == "" {
		t.Error("the first failed check was final")
	}
	c.Suspect(b, "gossip")
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonUnreachable)
}

func TestRestartExcusesOnlyAStalledDaemon(t *testing.T) {
	stalled := errors.Join(gossip.ErrUnreachable, gossip.ErrHostUp)
	tests := []struct {
		name        string
		loss, check error
		want        bool
	}{
		{name: "stall after a restart", loss: gossip.ErrRefused, check: stalled, want: true},
		{name: "power cut after a restart", loss: gossip.ErrRefused, check: gossip.ErrUnreachable},
		{name: "link drops again", loss: gossip.ErrUnreachable, check: gossip.ErrUnreachable, want: true},
		{name: "exit after a stall", loss: stalled, check: gossip.ErrRefused},
	}
	for _, test := range tests {
		now := time.Now()
		lost, _ := recovery{}.failed(now, test.loss)
		_, got := lost.returned(now).failed(now.Add(time.Second), test.check)
		if got != test.want {
			t.Errorf("%s: excused = %v, want %v", test.name, got, test.want)
		}
	}
}
