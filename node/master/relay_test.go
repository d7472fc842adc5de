package master

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Each plan of a large cluster has maxCarriers carriers, which include the nodes of its site.
func TestCarriersIncludeTheNodesOfTheSite(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	var ids []string
	var ops []store.Op
	for i := range 2 * maxCarriers {
		n := topology.Node{ID: fmt.Sprintf("n-%012d", i), Name: fmt.Sprint("board", i), Status: topology.StatusPending}
		n.Format = topology.Format
		if i%maxCarriers == 0 {
			n.Labels = map[string]string{topology.SiteLabel: "barn"}
		}
		ids = append(ids, n.ID)
		ops = append(ops, c.nodes.OpPut(n.ID, 0, n), c.plans.OpPut(n.ID, 0, workload.Plan{Node: n.ID}),
			c.reports.OpPut(n.ID, 0, workload.Report{Key: []byte("key")}))
	}
	runtest.OK(t, c.nodes.Commit(t.Context(), ops...))
	runtest.OK(t, c.Fresh(t.Context()))
	carriers := map[string]map[string]bool{}
	for _, id := range ids {
		carriers[id] = map[string]bool{}
	}
	for _, id := range ids {
		for _, p := range c.carriedBy(id) {
			carriers[p.Key][id] = true
		}
	}
	for id, by := range carriers {
		if len(by) != maxCarriers || by[id] {
			t.Errorf("the plan of %s is carried by %v", id, by)
		}
	}
	if a, b := ids[0], ids[maxCarriers]; !carriers[a][b] || !carriers[b][a] {
		t.Error("the two nodes of a site do not carry each other's plans")
	}
}
