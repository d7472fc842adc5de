package daemon_test

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

// TestPlanFromNeighbour: a node that was off while its plan changed has the newest one from a
// neighbour, though no master is there any more and both have been off since.
func TestPlanFromNeighbour(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	late, other := c.Node(1), c.Node(2)
	level := func(n *nodetest.Node, level string) topology.Node {
		t.Helper()
		record, err := c.Master().API().PatchNode(bounded(t), n.Name, api.NodePatch{LogLevel: &level})
		ok(t, err)
		return record
	}
	obeys := func(n *nodetest.Node) int64 {
		t.Helper()
		st, err := n.API().Status(bounded(t))
		ok(t, err)
		return st.Value.Self.PlanRevision
	}
	late.Kill()
	before := level(late, "debug").PlanRevision
	newest := int64(0)
	nodetest.Eventually(t, nodetest.Patience, "the next plan", func() error {
		n, err := c.Record(late)
		if newest = n.PlanRevision; err == nil && newest <= before {
			err = fmt.Errorf("it is %d, before it was %d", newest, before)
		}
		return err
	})
	level(other, "warn") // its next heartbeat comes at once
	nodetest.Eventually(t, nodetest.Patience, "the neighbour obeys its own plan", func() error {
		if now := obeys(other); now <= newest {
			return fmt.Errorf("it is %d", now)
		}
		return nil
	})
	nodetest.Eventually(t, nodetest.Patience, "what the neighbour carries", func() error {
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
	nodetest.Eventually(t, nodetest.Patience, "the plan that the neighbour had", func() error {
		if now := obeys(late); now != newest {
			return fmt.Errorf("it obeys %d, and the newest is %d", now, newest)
		}
		return nil
	})
	nodetest.Eventually(t, nodetest.Patience, "the island", func() error {
		st, err := late.API().Status(bounded(t))
		if err != nil {
			return err
		}
		is := st.Value.Self.ReachableNodes
		if is == nil || len(is.Nodes) != 1 || is.Nodes[0].Name != other.Name || is.Nodes[0].PlanRevision != obeys(other) || is.NewestPlan != is.Nodes[0].PlanRevision {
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
	if now := obeys(late); now != newest {
		t.Errorf("with a master it obeys %d instead of %d", now, newest)
	}
}
