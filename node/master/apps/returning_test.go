package apps

import (
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

// TestReturningNode: the time for which a node is lost does not count while it is expected back.
func TestReturningNode(t *testing.T) {
	c := newCluster(t)
	gone, restarts := c.ready("attic"), c.ready("barn")
	s := newScheduler()
	for _, n := range []topology.Node{gone, restarts} {
		c.change(n.ID, func(n *topology.Node) {
			n.Status, n.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
		})
		s.lost[n.ID] = time.Now().Add(-time.Minute)
	}
	c.mu.Lock()
	c.returns = map[string]time.Time{restarts.ID: time.Now().Add(time.Hour)}
	c.mu.Unlock()
	now, err := c.situation(s)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range now.Boards {
		switch {
		case b.Node.ID == gone.ID && b.LostFor < time.Minute:
			t.Errorf("a node that said nothing is lost for %s", b.LostFor)
		case b.Node.ID == restarts.ID && b.LostFor > 0:
			t.Errorf("a node that is expected back is lost for %s", b.LostFor)
		}
	}
	if len(now.Boards) < 2 {
		t.Errorf("there are %d boards", len(now.Boards))
	}
}
