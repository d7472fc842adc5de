package apps

import (
	"encoding/json"
	"errors"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestPlanClosesPublicPortsOfAnAppOutsideTheClusterNetwork(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	putRow(t, c.opts.Reports, "n-board", workload.Report{Node: "n-board", Complete: true, TunnelKey: []byte("key")})
	c.change("n-board", func(n *topology.Node) { n.IP, n.PublicPorts = "203.0.113.5", topology.Unlisted })
	app := named("shop", tcp(8080))
	app.Networks["default"] = workload.Network{Subnets: []string{"172.30.0.0/24"}}
	app.Services[0].Placement.Node = "board"
	runtest.OK(t, c.deploy(app))
	c.isOnCluster("shop", false)
	runtest.Until(t, "the plan has the instance", func() bool {
		plan, _ := c.opts.Plans.Get("n-board")
		return len(plan.Value.Instances) > 0
	})
	plan, _ := c.opts.Plans.Get("n-board")
	want := workload.PublicAccess{Ports: topology.NoPorts, Forwarded: true}
	if got := plan.Value.Network; got == nil || got.Public != want {
		t.Errorf("network = %+v, want one with the limit %+v", got, want)
	}
}

func TestOlderMasterIsRefusedWhileItWouldOpenPublicPorts(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	board := c.ready("board")
	c.change(board.ID, func(n *topology.Node) { n.Format, n.PublicPorts = topology.Format, topology.Unlisted })
	older := topology.Node{Name: "old", Format: topology.PublicPortsFormat - 1}
	runtest.OK(t, c.CheckMasterFormat(older))
	features := map[string]json.RawMessage{workload.PublicAddressesReport: json.RawMessage(`["2001:db8::5"]`)}
	putRow(t, c.opts.Reports, board.ID, workload.Report{Node: board.ID, Features: features})
	if err := c.CheckMasterFormat(older); !errors.Is(err, topology.ErrOutdated) {
		t.Errorf("got %v, want ErrOutdated", err)
	}
}
