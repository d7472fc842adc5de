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

func (c *Controller) facts(answers []masterStatus) Facts {
	f := Facts{
		Damage:     c.m.Damage,
		Full:       c.diskFull(),
		Epoch:      c.epoch(),
		StoreEpoch: c.m.StoreEpoch,
		Joining:    c.m.Joining,
		Failed:     c.failed != "",
		Away:       c.rejoin != nil,
	}
	for _, s := range answers {
		f.Answers = append(f.Answers, Answer{Address: s.address, Epoch: s.Epoch, Revision: s.Revision, Leads: s.Quorum})
	}
	return f
}

// leftOf describes the data that r would recover.
func (c *Controller) leftOf(r store.Remedy) Left {
	l := Left{
		Source:    string(r.Way),
		Revision:  r.Revision,
		Lost:      r.Lost,
		OnlyVoter: slices.Equal(r.Voters, []string{c.m.ID}),
	}
	if r.Way == store.WayNone {
		l.Source = ""
	}
	return l
}

// diskFull returns a message if the disk has no space for store writes, or else "".
func (c *Controller) diskFull() string {
	if err := store.Room(c.opts.Dir.Join(datadir.EtcdDir)); errors.Is(err, store.ErrDiskFull) {
		return err.Error()
	}
	return ""
}

// otherMasters returns the API addresses of the other masters. It prefers the view, because the membership may list
// this node's former addresses or masters from before it joined.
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
