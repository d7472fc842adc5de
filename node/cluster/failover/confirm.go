package failover

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// confirmTimeout bounds the question to the other masters whether they have gone on
// without this one. They answer within milliseconds, or are lost.
const confirmTimeout = time.Second

const (
	// confirmPause lies between two questions that nobody answers. It is longer than
	// one takes, so that all who wait for its end go on then.
	confirmPause = 2 * confirmTimeout
	// confirmPatience is how long after an absence the others are asked while none
	// answers: a network needs half a minute to come up behind its cable.
	confirmPatience = 30 * time.Second
)

// outage is what a master knows of the time in which it was away, stopped as a
// whole or without a cable: another may have been made the master meanwhile.
type outage struct {
	// plugged is when the network was there again; nil: it has never been away.
	plugged atomic.Pointer[time.Time]

	mu sync.Mutex // held while the others are asked
	// settled is up to when it is known whether they have gone on, tried when they
	// were asked last.
	settled, tried time.Time
}

// networkBack notes that this machine has a network again.
func (a *outage) networkBack() {
	now := time.Now()
	a.plugged.Store(&now)
}

// mustConfirm reports whether the others are to be asked now because of an absence until away.
func (a *outage) mustConfirm(away, now time.Time) bool {
	return away.After(a.settled) && (away.After(a.tried) || now.Sub(a.tried) >= confirmPause)
}

// recordAnswer notes that the others were asked at now, and whether any of them has answered.
func (a *outage) recordAnswer(away, now time.Time, answered bool) {
	a.tried = now
	if answered || now.Sub(away) >= confirmPatience {
		a.settled = away
	}
}

// NetworkBack notes that this machine has a network again.
func (c *Controller) NetworkBack() { c.outage.networkBack() }

// ConfirmLeadership is the store's: after each absence, and before anybody hears of a change
// again, the other masters are asked for their epoch. Where none answers this
// master goes on alone, and asks again for a while.
func (c *Controller) ConfirmLeadership(ctx context.Context) error {
	away := c.master.Stopped()
	if at := c.outage.plugged.Load(); at != nil && at.After(away) {
		away = *at
	}
	c.outage.mu.Lock()
	defer c.outage.mu.Unlock()
	now := time.Now()
	if !c.outage.mustConfirm(away, now) {
		return nil
	}
	// It is asked for everybody who waits.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmTimeout)
	defer cancel()
	mine, others := c.master.Epoch(), c.reachable()
	answers := c.askMasters(ctx, others, workload.Standing{Epoch: mine})
	for _, s := range answers {
		if s.Epoch.Newer(mine) {
			c.CheckEpochs()
			return api.Unavailablef("%w: epoch %s has begun while this master was away (%s), and it leads no longer", topology.ErrSuperseded, s.Epoch, s.Epoch.Reason).
				WithHint("ask the master at %s, or this one again in some seconds, when it follows", s.address)
		}
	}
	c.outage.recordAnswer(away, now, len(answers) > 0 || len(others) == 0)
	return nil
}
