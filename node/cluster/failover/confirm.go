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

// confirmTimeout is the timeout for asking the other masters whether a newer epoch has begun. A reachable master
// responds within milliseconds.
const confirmTimeout = time.Second

const (
	// confirmPause is the interval between unanswered queries. It exceeds confirmTimeout so that all callers blocked on
	// one query proceed when it ends.
	confirmPause = 2 * confirmTimeout
	// confirmationWait is how long after an outage unanswered queries are repeated. A network can take 30 seconds to
	// come up after the cable is plugged in.
	confirmationWait = 30 * time.Second
)

// outage tracks periods in which this master was suspended or disconnected. Another master may have taken over during
// such a period.
type outage struct {
	// plugged is when the network last came back, or nil if it was never down.
	plugged atomic.Pointer[time.Time]

	mu sync.Mutex // held while the other masters are queried
	// settled is the end of the last outage that needs no further check. tried is the time of the last query.
	settled, tried time.Time
}

// mustConfirm reports whether an outage that ended at away requires a query now.
func (a *outage) mustConfirm(away, now time.Time) bool {
	return away.After(a.settled) && (away.After(a.tried) || now.Sub(a.tried) >= confirmPause)
}

// recordAnswer records a query made at now and whether any master responded.
func (a *outage) recordAnswer(away, now time.Time, answered bool) {
	a.tried = now
	if answered || now.Sub(away) >= confirmationWait {
		a.settled = away
	}
}

// NetworkBack records that the machine's network is up again.
func (c *Controller) NetworkBack() { c.outage.plugged.Store(new(time.Now())) }

// ConfirmLeadership checks the other masters' epochs after an outage. The store calls it before it acknowledges a
// change. If no master responds, this master continues alone and repeats the check for a limited time.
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
	// The query serves all blocked callers, so one caller must not cancel it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmTimeout)
	defer cancel()
	mine := c.master.Epoch()
	others := c.reachable()
	answers := c.askMasters(ctx, others, workload.Standing{Epoch: mine})
	for _, s := range answers {
		if s.Epoch.Newer(mine) {
			c.CheckEpochs()
			return api.Unavailablef("%w: epoch %s began while this master was unavailable (%s), "+
				"so it is no longer the leader", topology.ErrSuperseded, s.Epoch, s.Epoch.Reason).
				WithHint("use the master at %s, or retry here in a few seconds, after this master has rejoined",
					s.address)
		}
	}
	c.outage.recordAnswer(away, now, len(answers) > 0 || len(others) == 0)
	return nil
}
