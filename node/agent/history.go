package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

const (
	// tellBurst entries about one thing are kept at once, and then one in
	// tellEvery: each costs a card some 4.5 KB, so that what never stops, such as a
	// container that ends again and again, costs 0.25 MB a day. What comes between
	// is counted, and the next entry says how many there were.
	tellBurst = 20
	tellEvery = 30 * time.Minute
	// maxTellers things have a pace of their own; all others share one.
	maxTellers = 600
)

// eventLimiter bounds how much is kept about one thing.
type eventLimiter struct {
	pace  *rate.Limiter
	quiet int // not told since
}

// eventLimiters are those of all things. Its methods may be called at any time.
type eventLimiters struct {
	mu    sync.Mutex
	about map[string]*eventLimiter
}

// allow reports whether an entry about a thing is kept at up, and how many were not
// since the last one.
func (t *eventLimiters) allow(about string, up time.Duration) (ok bool, quiet int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.about == nil {
		t.about = map[string]*eventLimiter{}
	}
	if _, known := t.about[about]; !known && len(t.about) >= maxTellers {
		about = ""
	}
	x := t.about[about]
	if x == nil {
		x = &eventLimiter{pace: rate.NewLimiter(rate.Every(tellEvery), tellBurst)}
		t.about[about] = x
	}
	if !x.pace.AllowN(time.Unix(0, 0).Add(up), 1) {
		x.quiet++
		return false, 0
	}
	quiet, x.quiet = x.quiet, 0
	return true, quiet
}

// forget lets go of what is known of things that are gone: each revision of an app
// has instances of other names.
func (t *eventLimiters) forget(about ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range about {
		delete(t.about, a)
	}
}

// record keeps an entry about a thing, at that thing's pace.
func (a *Agent) record(about string, e outbox.Entry) {
	if e.Kind == outbox.KindEvent && e.Topic != topicInstance {
		a.opts.Node.OnEvent(e.Topic, e.Message)
	}
	if a.opts.Outbox == nil {
		return
	}
	ok, quiet := a.eventLimiters.allow(about, a.opts.Clock.Now())
	if !ok {
		return
	}
	if quiet > 0 {
		e.Message += fmt.Sprintf(" (%d changes of it before this one were not kept: there are too many)", quiet)
	}
	a.opts.Outbox.Add(e)
}

// event keeps what happened to the node itself.
func (a *Agent) event(topic string, severity workload.Severity, message string) {
	a.record(topic, outbox.Entry{Kind: outbox.KindEvent, Topic: topic, Severity: string(severity), Message: message})
}

const topicInstance = "Instance"

// recordedInstance is what was said of an instance.
type recordedInstance struct {
	state  workload.InstanceState
	reason string
}

// recordInstances keeps what became of the instances since it was called last: that
// one runs, is well or ill, has ended and why, is given up, or is gone. How it gets
// there, such as that its image is pulled, is not kept. Only the loop of the
// instances calls it.
func (a *Agent) recordInstances() {
	now := map[string]recordedInstance{}
	for _, s := range a.work.Statuses() {
		before := a.instances[s.ID]
		if !worthRecording(s.State) {
			now[s.ID] = before
			continue
		}
		now[s.ID] = recordedInstance{s.State, s.Reason}
		if before.state == s.State && (s.State != workload.StateBackOff || before.reason == s.Reason) {
			continue
		}
		about := "instance " + s.ID
		if s.State == workload.StateFailed {
			about = "failed " + s.ID // must not be lost among its attempts
		}
		a.record(about, instanceEntry(s))
	}
	for _, id := range slices.Sorted(maps.Keys(a.instances)) {
		if _, ok := now[id]; ok {
			continue
		}
		if a.instances[id].state != "" {
			a.record("instance "+id, outbox.Entry{Kind: outbox.KindEvent, Topic: topicInstance, Message: id + " is removed", Data: map[string]string{"instance": id}})
		}
		a.eventLimiters.forget("instance "+id, "failed "+id)
	}
	a.instances = now
}

func worthRecording(s workload.InstanceState) bool {
	switch s {
	case workload.StateRunning, workload.StateHealthy, workload.StateUnhealthy, workload.StateBackOff, workload.StateStopped, workload.StateFailed:
		return true
	}
	return false
}

func instanceEntry(s workload.InstanceStatus) outbox.Entry {
	e := outbox.Entry{Kind: outbox.KindEvent, Topic: topicInstance, Severity: string(workload.SeverityInfo), Message: s.ID + " is " + string(s.State)}
	if s.Reason != "" {
		e.Message += ": " + s.Reason
	}
	e.Data = map[string]string{"instance": s.ID, "app": s.App, "service": s.Service, "state": string(s.State), "revision": strconv.Itoa(s.Revision)}
	switch s.State {
	case workload.StateBackOff, workload.StateFailed:
		e.Severity = string(workload.SeverityError)
		e.Data["exit_code"] = strconv.Itoa(s.ExitCode)
	case workload.StateUnhealthy:
		e.Severity = string(workload.SeverityWarning)
	}
	return e
}

// recordAlerts keeps which of the node's own alerts were raised and cleared since it
// was called last.
func (a *Agent) recordAlerts() {
	if a.opts.Outbox == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := map[string]workload.Alert{}
	for _, alert := range a.alerts() {
		now[alert.Kind] = alert
		if _, stands := a.alerting[alert.Kind]; !stands {
			a.recordAlert(alert, "raised")
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(a.alerting)) {
		if _, stands := now[kind]; !stands {
			a.recordAlert(a.alerting[kind], "cleared")
		}
	}
	a.alerting = now
}

func (a *Agent) recordAlert(alert workload.Alert, what string) {
	a.record("alert "+alert.Kind, outbox.Entry{
		Kind: outbox.KindAlert, Topic: alert.Kind, Severity: string(alert.Severity), Message: what + ": " + alert.Message,
		Data: map[string]string{"id": alert.ID, "state": what, "hint": alert.Hint},
	})
}

const (
	// historyBytes bounds one batch of what has happened.
	historyBytes = 64 << 10
	// historyShare: after a batch of the backlog that took t, the link and the
	// master are left alone for historyShare times t, so that heartbeats, plans and
	// work have the most of both.
	historyShare = 3
	// historyPause bounds that pause.
	historyPause = 10 * time.Second
	// historyRetryMin and Max lie between two attempts while a master takes nothing.
	historyRetryMin = time.Second
	historyRetryMax = time.Minute
)

// unsent counts what the master that is attached to does not have yet, or without
// one, what no master has.
func (a *Agent) unsent() int {
	if a.opts.Outbox == nil {
		return 0
	}
	s := a.opts.Outbox.Stats()
	if got := a.received.Load(); got > s.Acknowledged {
		return int(max(got, s.Last) - got)
	}
	return s.Waiting
}

// history sends what has happened: once the newest report and the plan are
// settled and the master has told the time, first what had waited, in order, then
// each thing as it comes.
func (s *session) history(ctx context.Context) error {
	box := s.a.opts.Outbox
	if box == nil {
		return nil
	}
	s.a.received.Store(0)
	defer s.a.received.Store(0)
	for _, settled := range []<-chan struct{}{s.timed.done, s.reported.done, s.planned.done} {
		select {
		case <-settled:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	reply, err := s.sendHistory(ctx, workload.History{})
	if err != nil {
		return err
	}
	box.Resume(reply.Received, reply.BootOf)
	box.Ack(reply.Acknowledged)
	s.a.received.Store(reply.Received)
	backlog := box.Stats().Last
	for {
		entries, err := box.Range(s.a.received.Load(), historyBytes)
		if err != nil {
			s.a.opts.Logger.Warn("what happened on this node is not sent, trying again", "error", err)
			if err := wait(ctx, historyRetryMax); err != nil {
				return err
			}
			continue
		}
		if len(entries) == 0 {
			s.a.applySignal(SignalCaughtUp, "", nil)
			select {
			case <-box.Added():
			case <-ctx.Done():
				return ctx.Err()
			}
			continue
		}
		began := time.Now()
		reply, err := s.sendHistory(ctx, workload.History{Live: entries[0].Sequence > backlog, Entries: s.a.past(entries)})
		if err != nil {
			return err
		}
		before := s.a.received.Load()
		got := max(before, reply.Received) // a master without room takes a part, or nothing
		s.a.received.Store(got)
		box.Ack(reply.Acknowledged)
		pause := min(historyShare*time.Since(began), historyPause)
		switch {
		case got == before:
			pause = historyRetryMin
		case got >= backlog:
			pause = 0
			s.a.applySignal(SignalCaughtUp, "", nil) // with what had waited; what has come since follows
		}
		if err := wait(ctx, pause); err != nil {
			return err
		}
	}
}

// sendHistory tries until a master takes the batch or ctx ends. A batch that is
// not taken for what is in it is left out: it would not be taken a second time.
func (s *session) sendHistory(ctx context.Context, h workload.History) (workload.HistoryReply, error) {
	h.Node, h.Log = s.a.opts.Identity.ID, s.a.opts.Outbox.Log()
	pause := &backoff.ExponentialBackOff{InitialInterval: historyRetryMin, Multiplier: 2, RandomizationFactor: 0.3, MaxInterval: historyRetryMax}
	for {
		var reply workload.HistoryReply
		err := errors.New("the master is being asked whether it still answers")
		if s.a.Status().Mode.Allows(OperationHistory) {
			err = s.call(ctx, func(ctx context.Context) (err error) {
				reply, err = s.link.History(ctx, h)
				return err
			})
		}
		switch {
		case err == nil:
			return reply, nil
		case ctx.Err() != nil:
			return reply, ctx.Err()
		case errors.Is(err, topology.ErrInvalid):
			s.a.opts.Logger.Error("the master does not take what happened on this node", "error", err)
			if n := len(h.Entries); n > 0 {
				reply.Received = h.Entries[n-1].Sequence
			}
			return reply, nil
		}
		s.a.opts.Logger.Debug("what happened on this node waits", "error", err)
		if err := wait(ctx, pause.NextBackOff()); err != nil {
			return reply, err
		}
	}
}

// acknowledgedHistory takes what a heartbeat's answer says.
func (a *Agent) acknowledgedHistory(r workload.HistoryReply) {
	if a.opts.Outbox != nil && a.received.Load() >= r.Acknowledged {
		a.opts.Outbox.Ack(r.Acknowledged)
	}
}

// past are entries as a master gets them. Those of this boot from before the time
// was known are dated by how long the machine had run then.
func (a *Agent) past(entries []outbox.Entry) []workload.Past {
	now := a.opts.Moment()
	return Past(entries, workload.Past{Boot: a.opts.Outbox.Boot(), Up: now.Up, At: now.At, Trusted: now.Trusted})
}

// Past are entries of an outbox in the words of the cluster, with their times
// corrected by now; see workload.CorrectTimes.
func Past(entries []outbox.Entry, now workload.Past) []workload.Past {
	out := make([]workload.Past, len(entries))
	for n, e := range entries {
		out[n] = workload.Past{
			Sequence: e.Sequence, Boot: e.Boot, Up: e.Up, At: e.At, Trusted: e.Trusted, Kind: string(e.Kind), Severity: e.Severity,
			Topic: e.Topic, Message: e.Message, Data: e.Data,
		}
		if g := e.Gap; g != nil {
			out[n].Gap = &workload.PastGap{From: g.From, To: g.To, Count: g.Count, Why: g.Why}
		}
	}
	workload.CorrectTimes(out, now)
	return out
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
