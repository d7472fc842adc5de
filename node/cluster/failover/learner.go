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

// reopenTimeout is the timeout for one attempt to rejoin the store. It is short because a recovery request is handled
// only between attempts.
const reopenTimeout = 3 * time.Second

// followAfterRemoval rejoins the store if this master was removed from it but is still meant to be a master. This is
// how the second of two masters gives up its vote. It returns false if the node is no longer a master.
//
// The old data stays on disk until replication completes, both quarantined and as a snapshot that `piccolo recover` can
// find.
func (c *Controller) followAfterRemoval(ctx context.Context) (bool, error) {
	lead := c.facts(c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: c.epoch()})).Leaders()
	if len(lead) == 0 {
		if len(c.reachable()) == 0 {
			return false, nil
		}
		return false, errors.New("cannot reach a master with a quorum")
	}
	if wanted, err := c.wantedAsMaster(ctx, lead); err != nil || !wanted {
		return false, err
	}
	dir := c.opts.Dir.Join(datadir.EtcdDir)
	if err := c.saveSnapshotOnce(ctx, store.Stopped(dir, c.opts.Sealer)); err != nil {
		c.logger.Warn("cannot snapshot the local store; moving it aside without a snapshot", "error", err)
	}
	soon, cancel := context.WithTimeout(ctx, reopenTimeout)
	defer cancel()
	peerAddress := workload.HostPort(c.opts.Node.Address().String(), c.m.EtcdPeerPort)
	peers, err := masterconn.JoinStore(soon, c.opts.Dir, c.opts.Source, c.opts.Clock, lead, peerAddress, true)
	if err != nil {
		return false, err
	}
	// Save the peers first: with neither a directory nor peers, the store would bootstrap a new cluster. followLeaders
	// uses the opposite order because its store stays marked unusable until the end.
	_, err = c.opts.Dir.Change(func(m *datadir.Membership) {
		m.Peers = peers
		m.Loss = false
		m.Notice = "this master lost its vote and rejoined the store as a non-voter"
	})
	if err != nil {
		return false, err
	}
	aside, err := store.Quarantine(dir, c.opts.Clock.Now())
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	c.logger.Info("rejoined the store as a non-voter", "aside", aside.Path)
	return true, nil
}

// saveSnapshotOnce saves a snapshot unless an earlier attempt already saved this revision.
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

// wantedAsMaster asks the masters in lead whether this node is still a master.
func (c *Controller) wantedAsMaster(ctx context.Context, lead []string) (bool, error) {
	var all error
	for _, address := range lead {
		err := c.askSecrets(ctx, address)
		var refusal *api.Error
		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, topology.ErrRemoved),
			errors.As(err, &refusal) && (refusal.Kind == api.KindDenied || refusal.Kind == api.KindNotFound):
			return false, nil
		}
		all = errors.Join(all, fmt.Errorf("%s: %w", address, err))
	}
	return false, all
}

// askSecrets fetches the masters' secrets, which succeeds only for a master.
func (c *Controller) askSecrets(ctx context.Context, address string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, reopenTimeout)
	defer cancel()
	link, err := c.opts.Links.Dial(ctx, address)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, link.Close()) }()
	_, err = link.FetchSecrets(ctx)
	return err
}
