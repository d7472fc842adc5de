package failover

import (
	"errors"
	"slices"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// facts are what this master knows of itself, and of the others that have answered.
func (c *Controller) facts(answers []masterStatus) Facts {
	f := Facts{Damage: c.m.Damage, Full: c.diskFull(), Epoch: c.epoch(), StoreEpoch: c.m.StoreEpoch, Joining: c.m.Joining, Failed: c.failed != "", Away: c.rejoin != nil}
	for _, s := range answers {
		f.Answers = append(f.Answers, Answer{Address: s.address, Epoch: s.Epoch, Revision: s.Revision, Leads: s.Quorum})
	}
	return f
}

// leftOf says what a remedy would bring back.
func (c *Controller) leftOf(r store.Remedy) Left {
	l := Left{Source: string(r.Way), Revision: r.Revision, Lost: r.Lost, OnlyVoter: slices.Equal(r.Voters, []string{c.m.ID})}
	if r.Way == store.WayNone {
		l.Source = ""
	}
	return l
}

// diskFull says that this master's disk has no space for what the masters write, or nothing.
func (c *Controller) diskFull() string {
	if err := store.Room(c.opts.Dir.Join(datadir.EtcdDir)); errors.Is(err, store.ErrDiskFull) {
		return err.Error()
	}
	return ""
}

// otherMasters are the API addresses of the other masters of the cluster. An
// address that this node had itself is none of them, nor is one from before it
// joined, unless it has heard of no others.
func (c *Controller) otherMasters() []string {
	nodes := c.opts.Node.View().Nodes
	if len(nodes) == 0 {
		return masterconn.Others(c.m, c.m.Masters)
	}
	var out []string
	for _, n := range nodes {
		if n.Role == topology.RoleMaster && n.ID != c.m.ID {
			out = append(out, workload.HostPort(n.IP, n.APIPort))
		}
	}
	return out
}
