package nodetest

import (
	"io"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/store/storetest"
)

// Restore brings the cluster back from a backup on a fresh machine, at an
// address of its own, and starts it. It is the cluster's master from then on.
func (c *Cluster) Restore(
	name string,
	from io.Reader,
	key clusterbackup.Key,
	before ...func(*Node),
) (*Node, setup.RestoreResult) {
	c.t.Helper()
	n := c.Prepare(name)
	n.Options.APIPort = storetest.FreePort(c.t)
	n.Options.EtcdPeerPort = storetest.FreePort(c.t)
	for _, change := range before {
		change(n)
	}
	res, err := setup.Restore(c.t.Context(), setup.RestoreOptions{
		InitOptions: setup.InitOptions{Options: n.Options, Name: n.Name, Advertise: n.advertise},
		Backup:      from,
		Key:         key,
	})
	if err != nil {
		c.t.Fatalf("restore on %s: %v", name, err)
	}
	n.ID = res.NodeID
	c.nodes = append([]*Node{n}, c.nodes...)
	n.Start()
	return n, res
}
