package master

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestRecordsAreCompressedOnlyForMastersThatReadThem(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen") // of format 0, which does not matter for a sub
	containers := 20
	stored := func(compressed bool) bool {
		r, _ := c.reports.Get(b.id)
		return r.Compressed == compressed && len(r.Value.Containers) == containers
	}
	report := func(what string, compressed bool) {
		t.Helper()
		containers++
		r := b.report()
		r.Containers = nil
		for i := range containers {
			r.Containers = append(r.Containers, workload.Container{ID: fmt.Sprint("c", i), Name: fmt.Sprint("web", i), Image: "app:1", State: "running"})
		}
		b.send(r)
		runtest.Until(t, what, func() bool { return stored(compressed) })
	}
	c.change(c.self, func(n *topology.Node) { n.Format = topology.Format })
	report("a compressed report", true)
	c.change(c.self, func(n *topology.Node) { n.Format = 2 })
	runtest.Until(t, "the report is rewritten for an older master", func() bool { return stored(false) })
	report("a plain report for an older master", false)

	c.change(c.self, func(n *topology.Node) { n.Format = topology.Format })
	away := topology.Node{ID: "n-000000000009", Name: "away", Role: topology.RoleMaster, Status: topology.StatusPending, Format: topology.Format}
	runtest.OK(t, c.nodes.Commit(t.Context(), c.nodes.OpPut(away.ID, 0, away)))
	report("a plain report while a master is away", false)
}
