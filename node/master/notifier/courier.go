package notifier

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/alerting/channel"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// retryMin and retryMax lie between two attempts at a channel.
	retryMin, retryMax = 2 * time.Second, time.Minute
	// failingPatience is how long a channel may fail before that is an alert.
	failingPatience = 5 * time.Minute
)

// courier is the one writer of a channel's outbox. A channel that hangs keeps no other one waiting.
type courier struct {
	*leader
	channel alerting.Channel
	outbox  alerting.Outbox
	// unsaved: the store does not know yet that a message has arrived.
	unsaved bool
	// failing is since when attempts fail, pause the time after the last one, and retry when the next one may be made.
	failing, retry time.Time
	pause          time.Duration
}

// run works until ctx ends. An attempt ends only with term.
func (c *courier) run(ctx, term context.Context) {
	for {
		r, err := c.outboxes.Get(ctx, c.channel.Name)
		if c.outbox = r.Value; err == nil || errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable) {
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

// step sends what is due, and returns when to look again, 0 for after the next change.
func (c *courier) step(ctx context.Context) time.Duration {
	if c.unsaved {
		c.save(ctx)
	}
	s := c.situation(c.opts.Cluster.Alerts())
	var next time.Time
	c.outbox, next = c.c.Update(c.channel.Name, c.outbox, s)
	again := next.Sub(s.Now)
	if c.unsaved {
		again = loop.Earlier(again, storeAgain)
	}
	at := c.c.SendAt(c.outbox, s.Now)
	if at.IsZero() {
		// What waited is silenced or over: there is nothing left to fail.
		id := alerting.FailingID(c.channel.Name)
		if c.failing = (time.Time{}); slices.ContainsFunc(s.Alerts, func(a workload.Alert) bool { return a.ID == id }) && !c.opts.Cluster.Drop(ctx, id) {
			again = loop.Earlier(again, storeAgain)
		}
		return max(again, 0)
	}
	if wait := max(at.Sub(s.Now), time.Until(c.retry)); wait > 0 {
		return loop.Earlier(again, wait)
	}
	message := c.c.Compose(c.opts.Cluster.Name(), c.outbox.Sending(), s.Now)
	// A full disk is what people must hear of: only a master that may lead no longer keeps quiet.
	if err := c.save(ctx); errors.Is(err, store.ErrDeposed) || errors.Is(err, store.ErrNoQuorum) || ctx.Err() != nil {
		return storeAgain
	}
	answer, err := c.send(ctx, c.channel, message)
	if err != nil {
		c.failed(ctx, err)
		return c.pause
	}
	if strings.HasPrefix(answer, channel.Partly) {
		c.opts.Logger.Warn("an alert has not reached all recipients", "channel", c.channel.Name, "answer", answer)
	}
	c.outbox.Delivered(s.Now)
	c.failing, c.retry, c.pause = time.Time{}, time.Time{}, 0
	_ = c.save(ctx) // the next step tries again
	c.opts.Cluster.Drop(ctx, alerting.FailingID(c.channel.Name))
	return lookPause
}

// save writes nothing if the outbox is as it was: attempts over a cut link cost no flash.
func (c *courier) save(ctx context.Context) error {
	_, _, err := c.outboxes.Put(ctx, c.channel.Name, c.outbox, store.WithTerm(c.term), store.Urgent())
	c.unsaved = err != nil
	return err
}

func (c *courier) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if c.failing.IsZero() {
		c.failing = time.Now()
		c.opts.Logger.Warn("an alert is not sent yet, trying again", "channel", c.channel.Name, "error", err)
	}
	c.pause = min(max(2*c.pause, retryMin), retryMax)
	c.retry = time.Now().Add(c.pause)
	if time.Since(c.failing) >= failingPatience {
		c.opts.Cluster.Raise(ctx, workload.Alert{
			ID: alerting.FailingID(c.channel.Name), Kind: alerting.ChannelFailing, Severity: workload.SeverityWarning,
			Message: "channel " + c.channel.Name + " takes no messages: they wait", Hint: "`piccolo alert test " + c.channel.Name + "` shows why",
		})
	}
}
