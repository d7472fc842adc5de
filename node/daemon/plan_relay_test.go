package daemon_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

// A node that was off while its plan changed gets the new plan from a neighbor, without a master and after both
// restarted.
func TestNodeGetsItsPlanFromANeighbor(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	late, other := c.Node(1), c.Node(2)
	applied := func(n *nodetest.Node) int64 {
		t.Helper()
		st, err := n.API().Status(bounded(t))
		ok(t, err)
		return st.Value.Self.PlanRevision
	}
	late.Kill()
	before := patch(t, c.Master(), late.Name, api.NodePatch{LogLevel: new("debug")}).PlanRevision
	newest := waitNode(t, c.Master(), late.ID, "the next plan", func(n topology.Node) bool { return n.PlanRevision > before }).PlanRevision
	patch(t, c.Master(), other.Name, api.NodePatch{LogLevel: new("warn")}) // triggers a heartbeat
	waitStatus(t, other, "its own plan", func(s api.Status) bool { return s.Self.PlanRevision > newest })
	eventually(t, "what the neighbour carries", func() error {
		metrics, err := other.API().Metrics(bounded(t))
		if err == nil && !strings.Contains(string(metrics), fmt.Sprintf("piccolo_plans_carried_revision %d\n", newest)) {
			err = fmt.Errorf("it has no plan %d", newest)
		}
		return err
	})
	c.Master().Kill()
	waitMode(t, other, "Offline", "")
	other.Restart()
	late.Restart()
	waitStatus(t, late, "the relayed plan", func(s api.Status) bool { return s.Self.PlanRevision == newest })
	eventually(t, "the island", func() error {
		st, err := late.API().Status(bounded(t))
		if err != nil {
			return err
		}
		is := st.Value.Self.ReachableNodes
		if is == nil || len(is.Nodes) != 1 || is.Nodes[0].Name != other.Name || is.Nodes[0].PlanRevision != applied(other) || is.NewestPlan != is.Nodes[0].PlanRevision {
			return fmt.Errorf("it is %+v", is)
		}
		list, err := late.API().Nodes(bounded(t))
		if err != nil {
			return err
		}
		for _, n := range list.Value {
			if n.ID != late.ID && (n.Reached == nil || *n.Reached != (n.ID == other.ID)) || n.ID == late.ID && n.Reached != nil {
				return fmt.Errorf("%s is reached: %v", n.Name, n.Reached)
			}
		}
		return nil
	})
	c.Master().Restart()
	for _, n := range []*nodetest.Node{late, other} {
		waitMode(t, n, "Online", "")
		c.WaitStatus(n, topology.StatusReady)
	}
	if now := applied(late); now != newest {
		t.Errorf("with a master it applies %d instead of %d", now, newest)
	}
}
