package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// againPatience bounds one try to take a seat again: between two, a person can order
// this node to recover.
const againPatience = 3 * time.Second

// followAfterRemoval takes a seat again for a master that the store has removed and that the
// cluster still wants as one: of two masters the second gives its vote up that
// way. It reports false where it is to be no master any more.
//
// What this master knew stays on its disk until it has it all from the others: as
// a snapshot, which `piccolo recover` finds, and set aside.
func (c *Controller) followAfterRemoval(ctx context.Context) (bool, error) {
	lead := c.facts(c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: c.epoch()})).Leaders()
	if len(lead) == 0 {
		if len(c.reachable()) == 0 {
			return false, nil
		}
		return false, errors.New("no master that leads is reached")
	}
	switch wanted, err := c.wantedAsMaster(ctx, lead); {
	case err != nil:
		return false, err
	case !wanted:
		return false, nil
	}
	dir := c.opts.Dir.Join(datadir.EtcdDir)
	if err := c.saveSnapshotOnce(ctx, store.Stopped(dir, c.opts.Sealer)); err != nil {
		c.logger.Warn("no snapshot of this master's own store, which is only set aside then", "error", err)
	}
	soon, cancel := context.WithTimeout(ctx, againPatience)
	defer cancel()
	peers, err := masterconn.TakeSeat(soon, c.opts.Dir, c.opts.Source, c.opts.Clock, lead, workload.HostPort(c.opts.Node.Address().String(), c.m.EtcdPeerPort), true)
	if err != nil {
		return false, err
	}
	// In this order: without a directory and without peers it would found a cluster. (followLeaders does it the other way
	// round: what is wrong with its store is written down until the end.)
	_, err = c.opts.Dir.Change(func(m *datadir.Membership) {
		m.Peers, m.Loss = peers, false
		m.Notice = "the store has given this master's vote up, and it follows again"
	})
	if err != nil {
		return false, err
	}
	aside, err := store.Quarantine(dir, c.opts.Clock.Now())
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	c.logger.Info("this master follows again, without a vote for now", "aside", aside.Path)
	return true, nil
}

// saveSnapshotOnce puts a snapshot into the snapshot store, unless an earlier try has done it.
func (c *Controller) saveSnapshotOnce(ctx context.Context, from store.Source) error {
	revision, err := from.Revision(ctx)
	if err != nil {
		return err
	}
	if newest, err := c.opts.Snapshots.Newest(ctx); err == nil && newest.Revision == revision {
		return nil
	}
	_, err = c.opts.Snapshots.Save(ctx, from)
	return err
}

// wantedAsMaster asks the masters that lead whether this node is one of them.
func (c *Controller) wantedAsMaster(ctx context.Context, lead []string) (bool, error) {
	var all error
	for _, address := range lead {
		err := c.askSecrets(ctx, address)
		var refusal *api.Error
		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, topology.ErrRemoved), errors.As(err, &refusal) && (refusal.Kind == api.KindDenied || refusal.Kind == api.KindNotFound):
			return false, nil
		}
		all = errors.Join(all, fmt.Errorf("%s: %w", address, err))
	}
	return false, all
}

// askSecrets succeeds for who is a master.
func (c *Controller) askSecrets(ctx context.Context, address string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, againPatience)
	defer cancel()
	link, err := c.opts.Links.Dial(ctx, address)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, link.Close()) }()
	_, err = link.FetchSecrets(ctx)
	return err
}
