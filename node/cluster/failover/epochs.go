package failover

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// epochPause lies between two looks at the other masters' epochs: anybody in
// the mesh can raise a doubt.
const epochPause = time.Second

// epoch is the newest part of the cluster's history that this node knows of.
func (c *Controller) epoch() workload.Epoch {
	if e := c.newestEpoch.Load(); e != nil {
		return *e
	}
	return c.m.Epoch
}

// outdated: this master's store is of an older epoch.
func (c *Controller) outdated() bool {
	return Facts{Epoch: c.epoch(), StoreEpoch: c.m.StoreEpoch}.outdated()
}

// saveNewestEpoch keeps the newest epoch that this master and the others know, and returns it.
func (c *Controller) saveNewestEpoch(answers []masterStatus) workload.Epoch {
	newest, rival := c.epoch(), ""
	for _, s := range answers {
		switch {
		case s.Epoch.Newer(newest):
			if err := c.opts.Dir.Hear(s.Epoch); err != nil { // a full disk makes no master lead on
				c.logger.Warn("it is not written down yet that a newer epoch has begun", "epoch", s.Epoch, "error", err)
			}
			newest = s.Epoch
			c.newestEpoch.Store(&newest)
		case s.Epoch.Rival(newest):
			rival = fmt.Sprintf("the master at %s leads another epoch %s of the cluster's history: it was begun while the two did not hear each other; `piccolo recover` on the one that is to be kept decides", s.address, s.Epoch)
		}
	}
	c.health.setRivals(rival, c.logger)
	return newest
}

// CheckEpochs asks for a look at the other masters' epochs.
func (c *Controller) CheckEpochs() { wake.Up(c.checkEpochs) }

// HeardEpoch takes the mesh's word for a hint.
func (c *Controller) HeardEpoch(number uint64) {
	if number > c.opts.Node.Epoch().Known().Number {
		c.CheckEpochs()
	}
}

// WatchEpochs watches over whether a majority answers and whether a newer epoch
// has begun elsewhere; then it ends this master's time.
func (c *Controller) WatchEpochs(ctx context.Context) error {
	tick := time.NewTicker(majorityEvery)
	defer tick.Stop()
	asked := time.Time{}
	for {
		doubt := false
		select {
		case <-tick.C:
		case <-c.checkEpochs:
			doubt = true
		case <-ctx.Done():
			return nil
		}
		lost := c.checkMajority(ctx)
		if !doubt && !lost || time.Since(asked) < epochPause {
			continue
		}
		asked = time.Now()
		before := c.epoch()
		if newest := c.saveNewestEpoch(c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: before})); newest.Newer(before) {
			c.logger.Warn("another master has begun a newer epoch; this one leads no longer and comes back as a standby", "epoch", newest.Number, "reason", newest.Reason)
			return ErrRestart
		}
	}
}

// ExchangeEpochs exchanges epochs with another master that is about to be
// followed. One of an earlier epoch hears of it, and is not followed.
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
		return fmt.Errorf("it is of epoch %s, this master of %s: %w", theirs.Epoch, mine, topology.ErrSuperseded)
	case mine.Rival(theirs.Epoch):
		c.CheckEpochs() // to tell of it
		fallthrough
	case mine.Newer(theirs.Epoch):
		return fmt.Errorf("it is of epoch %s, this master of %s", theirs.Epoch, mine)
	}
	return nil
}

// reportHolds is how long a node's word counts that a newer epoch has begun. It asks
// to be let in again before that.
const reportHolds = time.Minute

// newerEpochReport is of a node that follows a newer epoch than this master leads in: another
// master has begun it, and is lost now. The node's word alone ends no master's time,
// or any board could do that; a person is told, and can decide.
type newerEpochReport struct {
	node  string
	epoch workload.Epoch
	at    time.Time
}

// ReportNewerEpoch notes that a node knows a newer epoch than this master leads in.
func (c *Controller) ReportNewerEpoch(node string, knows workload.Epoch) {
	if knows.Number <= c.master.Epoch().Known().Number+config.EpochMargin {
		c.reportedEpoch.Store(&newerEpochReport{node, knows, time.Now()})
	}
}

// newerEpochElsewhere is the newest epoch that a node still tells of, and what that means, in
// words; empty where none does.
func (c *Controller) newerEpochElsewhere() (workload.Epoch, string) {
	r := c.reportedEpoch.Load()
	if r == nil || time.Since(r.at) > reportHolds {
		return workload.Epoch{}, ""
	}
	return r.epoch, fmt.Sprintf("%s, and perhaps others, obey this master no longer: they follow epoch %s, which has begun without it (%s). Bring the master of that epoch back: what is changed here until then is lost. "+
		"If that master is lost for good, `piccolo recover` here makes this one theirs again", r.node, r.epoch, r.epoch.Reason)
}
