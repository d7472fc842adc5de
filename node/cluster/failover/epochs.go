package failover

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// epochPause rate-limits checks of the other masters' epochs, because any gossip member can trigger one.
const epochPause = time.Second

// epoch returns the newest epoch known to this node.
func (c *Controller) epoch() workload.Epoch {
	if e := c.newestEpoch.Load(); e != nil {
		return *e
	}
	return c.m.Epoch
}

// outdated reports whether the local store is from an older epoch.
func (c *Controller) outdated() bool {
	return Facts{Epoch: c.epoch(), StoreEpoch: c.m.StoreEpoch}.outdated()
}

// saveNewestEpoch saves and returns the newest epoch known to this master or found in answers.
func (c *Controller) saveNewestEpoch(answers []masterStatus) workload.Epoch {
	newest := c.epoch()
	rival := ""
	for _, s := range answers {
		switch {
		case s.Epoch.Newer(newest):
			if err := c.opts.Dir.RaiseEpoch(s.Epoch); err != nil { // step down even if the disk is full
				c.logger.Warn("cannot save the newer epoch yet", "epoch", s.Epoch, "error", err)
			}
			newest = s.Epoch
			c.newestEpoch.Store(&newest)
		case s.Epoch.Rival(newest):
			rival = fmt.Sprintf("the master at %s leads a conflicting epoch %s, "+
				"which began while the two masters were disconnected; "+
				"run `piccolo recover` on the master whose data you want to keep", s.address, s.Epoch)
		}
	}
	c.health.setConflict(rival, c.logger)
	return newest
}

// CheckEpochs requests a check of the other masters' epochs.
func (c *Controller) CheckEpochs() { wake.Up(c.checkEpochs) }

// HeardEpoch triggers a check if an epoch number from gossip is newer. The number itself is not trusted.
func (c *Controller) HeardEpoch(number uint64) {
	if number > c.opts.Node.Epoch().Known().Number {
		c.CheckEpochs()
	}
}

// WatchEpochs monitors the quorum and the other masters' epochs. It returns ErrRestart if a newer epoch has begun
// elsewhere.
func (c *Controller) WatchEpochs(ctx context.Context) error {
	tick := time.NewTicker(majorityEvery)
	defer tick.Stop()
	asked := time.Time{}
	for {
		requested := false
		select {
		case <-tick.C:
		case <-c.checkEpochs:
			requested = true
		case <-ctx.Done():
			return nil
		}
		lost := c.checkMajority(ctx)
		if !requested && !lost || time.Since(asked) < epochPause {
			continue
		}
		asked = time.Now()
		before := c.epoch()
		answers := c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: before})
		if newest := c.saveNewestEpoch(answers); newest.Newer(before) {
			c.logger.Warn("another master started a newer epoch; stepping down to rejoin as a standby",
				"epoch", newest.Number, "reason", newest.Reason)
			return ErrRestart
		}
	}
}

// ExchangeEpochs exchanges epochs with another master before this master follows it, and fails if they differ. A master
// in an older epoch learns of the newer one this way.
func (c *Controller) ExchangeEpochs(ctx context.Context, link *client.Agent) error {
	ctx, cancel := context.WithTimeout(ctx, masterconn.CallTimeout)
	defer cancel()
	mine := c.opts.Node.Epoch()
	theirs, err := link.Stand(ctx, workload.Standing{Epoch: mine})
	if err != nil {
		return err
	}
	c.opts.Node.CompareClocks(link, theirs)
	switch {
	case theirs.Epoch.Newer(mine):
		c.CheckEpochs()
		return fmt.Errorf("peer is in epoch %s, but this master is in epoch %s: %w",
			theirs.Epoch, mine, topology.ErrSuperseded)
	case mine.Rival(theirs.Epoch):
		c.CheckEpochs() // to report the conflict
		fallthrough
	case mine.Newer(theirs.Epoch):
		return fmt.Errorf("peer is in epoch %s, but this master is in epoch %s", theirs.Epoch, mine)
	}
	return nil
}

// reportLifetime is how long a node's report of a newer epoch stays valid. The node tries to attach again within that
// time.
const reportLifetime = time.Minute

// newerEpochReport records that a node follows a newer epoch, started by a master that is now lost. The report alone
// never makes this master step down, or any node could depose it. The user is notified and decides.
type newerEpochReport struct {
	node  string
	epoch workload.Epoch
	at    time.Time
}

// ReportNewerEpoch records that a node follows a newer epoch than this master.
func (c *Controller) ReportNewerEpoch(node string, knows workload.Epoch) {
	if knows.Number <= c.master.Epoch().Known().Number+EpochMargin {
		c.reportedEpoch.Store(&newerEpochReport{node: node, epoch: knows, at: time.Now()})
	}
}

// newerEpochElsewhere returns the newer epoch that a node has recently reported and a message for the user, or zero
// values if there is none.
func (c *Controller) newerEpochElsewhere() (workload.Epoch, string) {
	r := c.reportedEpoch.Load()
	if r == nil || time.Since(r.at) > reportLifetime {
		return workload.Epoch{}, ""
	}
	return r.epoch, fmt.Sprintf("%s and possibly other nodes no longer accept this master's plans: "+
		"they follow epoch %s, which began without it (%s). Bring back the master of that epoch; "+
		"changes made here until then will be lost. "+
		"If that master is permanently lost, run `piccolo recover` here to make the nodes follow this master again",
		r.node, r.epoch, r.epoch.Reason)
}
