package alerts

import (
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// retryMin and retryMax bound the backoff between delivery attempts.
	retryMin, retryMax = 2 * time.Second, time.Minute
	// failingTimeout is how long a channel may fail before an alert is raised.
	failingTimeout = 5 * time.Minute
)

// courier delivers one channel's notifications and is the only writer of its outbox. Each channel has its own courier,
// so that a hung channel does not block the others.
type courier struct {
	*leader
	channel alerting.Channel
	outbox  alerting.Outbox
	// unsaved is set if the last write of the outbox failed.
	unsaved bool
	// failing is the time of the first consecutive failure, and retry the earliest next attempt.
	failing, retry time.Time
	// failures counts the attempts since the last delivery.
	failures int
}

// run delivers notifications until ctx is done. Only term cancels an attempt in progress.
func (c *courier) run(ctx, term context.Context) {
	for {
		r, err := c.outboxes.Read(ctx, c.channel.Name)
		c.outbox = r.Value
		if err == nil || errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable) {
			break
		}
		if !wake.Sleep(ctx, storeAgain) {
			return
		}
	}
	for {
		changed := c.changed.next()
		if !loop.Wait(ctx, changed, c.step(term)) || !wake.Sleep(ctx, lookPause) {
			return
		}
	}
}

// step sends the notifications that are due. It returns the delay until the next step, or 0 to wait for a change.
func (c *courier) step(ctx context.Context) time.Duration {
	if c.unsaved {
		c.save(ctx)
	}
	s := c.situation(c.h.Cluster.Alerts())
	var next time.Time
	c.outbox, next = c.c.Update(c.channel.Name, c.outbox, s)
	again := next.Sub(s.Now)
	if c.unsaved {
		again = loop.Earlier(again, storeAgain)
	}
	at := c.c.SendAt(c.outbox, s.Now)
	if at.IsZero() {
		// All pending alerts are silenced or resolved, so the channel no longer counts as failing.
		id := alerting.FailingID(c.channel.Name)
		c.failing = time.Time{}
		raised := slices.ContainsFunc(s.Alerts, func(a workload.Alert) bool { return a.ID == id })
		if raised && !c.h.ClearAlert(ctx, id) {
			again = loop.Earlier(again, storeAgain)
		}
		return max(again, 0)
	}
	if wait := max(at.Sub(s.Now), time.Until(c.retry)); wait > 0 {
		return loop.Earlier(again, wait)
	}
	message := c.c.Compose(c.h.Topology().Name, c.outbox.Sending(), s.Now)
	// Send even if the write fails, since a full disk must be reported. Hold back only if this master may no longer be
	// the leader.
	if err := c.save(ctx); errors.Is(err, store.ErrDeposed) || errors.Is(err, store.ErrNoQuorum) || ctx.Err() != nil {
		return storeAgain
	}
	receipt, err := c.send(ctx, c.channel, message)
	if err != nil {
		pause := doubling.Nth(retryMin, retryMax, c.failures)
		c.failures++
		c.retry = time.Now().Add(pause)
		c.failed(ctx, err)
		return pause
	}
	if receipt.Partial {
		c.h.Logger.Warn("notification did not reach all recipients",
			"channel", c.channel.Name, "answer", receipt.Answer)
	}
	c.outbox.Delivered(s.Now)
	c.failing = time.Time{}
	c.retry = time.Time{}
	c.failures = 0
	_ = c.save(ctx) // the next step retries
	c.h.ClearAlert(ctx, alerting.FailingID(c.channel.Name))
	return lookPause
}

// save stores the outbox. An unchanged outbox is not rewritten, so retries cause no flash wear.
func (c *courier) save(ctx context.Context) error {
	r, err := c.outboxes.Read(ctx, c.channel.Name)
	differs := err == nil && !sameJSON(r.Value, c.outbox)
	if differs || errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable) {
		err = c.writer.Commit(ctx, c.outboxes.Put(c.channel.Name, r.Revision, c.outbox, store.Urgent()))
	}
	c.unsaved = err != nil
	return err
}

func (c *courier) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if c.failing.IsZero() {
		c.failing = time.Now()
		c.h.Logger.Warn("cannot send notification, retrying", "channel", c.channel.Name, "error", err)
	}
	if time.Since(c.failing) >= failingTimeout {
		c.h.RaiseAlert(ctx, workload.Alert{
			ID: alerting.FailingID(c.channel.Name), Kind: alerting.ChannelFailing, Severity: workload.SeverityWarning,
			Message: "channel " + c.channel.Name + " is failing: notifications are queued",
			Hint:    "run `piccolo alert test " + c.channel.Name + "` to see the error",
		})
	}
}
