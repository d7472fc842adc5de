package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestNewNodePublishesNoPortOnItsPublicAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	const older = topology.PublicPortsFormat - 1
	for _, test := range []struct {
		name         string
		master, node int
		// wantPorts is NoPorts if the private addresses must be closed too.
		wantPorts topology.PortList
	}{
		{"current", topology.Format, topology.Format, ""},
		{"older-node", topology.Format, older, topology.NoPorts},
		{"older-master", older, topology.Format, topology.NoPorts},
	} {
		c.change(c.self, func(n *topology.Node) { n.Format = test.master })
		b := newBoard(t, c, test.name)
		r := b.registration(c.token(auth.JoinOptions{}))
		r.IP, r.Format = "203.0.113.5", test.node
		must[workload.Admission](t)(c.Register(t.Context(), b.id, r))
		if n := c.node(b.id); n.ServesPublicly(5432) || n.Ports != test.wantPorts || len(n.PublicAddresses) != 1 {
			t.Errorf("%s: got ports %q and public ports %q at %v", test.name, n.Ports, n.PublicPorts, n.PublicAddresses)
		}
		set := func(list topology.PortList) (topology.Node, error) {
			return c.EditNode(t.Context(), b.id, func(n *topology.Node) error { return n.SetPublicPorts(list) })
		}
		if n, err := set("+80"); err != nil || !n.ServesPublicly(80) || n.ServesPublicly(5432) {
			t.Errorf("%s: after opening port 80, got ports %q and public ports %q, %v", test.name, n.Ports, n.PublicPorts, err)
		}
		if _, err := set("443"); errors.Is(err, topology.ErrOutdated) != (test.name != "current") {
			t.Errorf("%s: a list of public ports: %v", test.name, err)
		}
	}
}

func TestRestoredMasterKeepsOnlyListedPublicPorts(t *testing.T) {
	t.Parallel()
	for old, want := range map[topology.PortList]topology.PortList{"": topology.Unlisted, "443": "443"} {
		c := newCluster(t, nil)
		c.change(c.self, func(n *topology.Node) { n.PublicPorts = old })
		c.stop()
		fresh := topology.Node{ID: "n-fresh", Name: "main", IP: "203.0.113.5", Role: topology.RoleMaster}
		must[Revived](t)(Revive(t.Context(), c.store, Revival{Now: c.wall.now(), Node: fresh}))
		got, err := c.nodes.Collection.Get(t.Context(), fresh.ID)
		if err != nil || got.Value.PublicPorts != want {
			t.Errorf("successor of a master with %q has %q, %v, want %q", old, got.Value.PublicPorts, err, want)
		}
	}
}
