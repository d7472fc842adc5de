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

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

const (
	// Entries about one subject are limited to a burst of eventBurst, then one per eventEvery. Each writes about 4.5 KB
	// to the SD card, so a crash loop costs 0.25 MB a day. The next entry reports how many were dropped.
	eventBurst = 20
	eventEvery = 30 * time.Minute
	// maxSubjects limits the subjects with their own rate limit. Further subjects share one.
	maxSubjects = 600
)

// eventLimiter rate-limits the entries about one subject.
type eventLimiter struct {
	pace  *rate.Limiter
	quiet int // entries dropped since the last recorded one
}

// eventLimiters holds a limiter per subject. It is safe for concurrent use.
type eventLimiters struct {
	mu    sync.Mutex
	about map[string]*eventLimiter
}

// allow reports whether an entry about a subject may be recorded at uptime up, and returns how many were dropped since
// the last one.
func (t *eventLimiters) allow(about string, up time.Duration) (ok bool, quiet int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.about == nil {
		t.about = map[string]*eventLimiter{}
	}
	if _, known := t.about[about]; !known && len(t.about) >= maxSubjects {
		about = ""
	}
	x := t.about[about]
	if x == nil {
		x = &eventLimiter{pace: rate.NewLimiter(rate.Every(eventEvery), eventBurst)}
		t.about[about] = x
	}
	if !x.pace.AllowN(time.Unix(0, 0).Add(up), 1) {
		x.quiet++
		return false, 0
	}
	quiet = x.quiet
	x.quiet = 0
	return true, quiet
}

// forget removes the limiters of subjects that no longer exist. Instance names change with every app revision.
func (t *eventLimiters) forget(about ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range about {
		delete(t.about, a)
	}
}

// record adds e to the outbox unless its subject is over the rate limit.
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
		e.Message += fmt.Sprintf(" (rate limited: %d earlier changes not recorded)", quiet)
	}
	a.opts.Outbox.Add(e)
}

// event records an event about the node itself.
func (a *Agent) event(topic string, severity workload.Severity, message string) {
	a.record(topic, outbox.Entry{Kind: outbox.KindEvent, Topic: topic, Severity: string(severity), Message: message})
}

// AppEvent records an event about a part of an app, such as a rule. Each subject has its own rate limit.
func (a *Agent) AppEvent(topic, app, subject string, severity workload.Severity, message workload.Text) {
	a.record(topic+" "+subject, outbox.Entry{
		Kind:     outbox.KindEvent,
		Topic:    topic,
		Severity: string(severity),
		Message:  message.Plain,
		Data:     workload.Event{App: app, Marks: message.Marks}.Data(),
	})
}

const topicInstance = "Instance"

// recordedInstance is the last recorded state of an instance.
type recordedInstance struct {
	state  workload.InstanceState
	reason string
}

// recordInstances records the instance state changes and removals since the last call. It skips transitional states,
// such as pulling an image. Only the runner's goroutine may call it.
func (a *Agent) recordInstances() {
	now := map[string]recordedInstance{}
	for _, s := range a.work.Statuses() {
		before := a.instances[s.ID]
		if !worthRecording(s.State) {
			now[s.ID] = before
			continue
		}
		now[s.ID] = recordedInstance{state: s.State, reason: s.Reason}
		if before.state == s.State && (s.State != workload.StateBackOff || before.reason == s.Reason) {
			continue
		}
		about := "instance " + s.ID
		if s.State == workload.StateFailed {
			about = "failed " + s.ID // a separate limit, so that restarts cannot suppress the failure
		}
		a.record(about, instanceEntry(s))
	}
	for _, id := range slices.Sorted(maps.Keys(a.instances)) {
		if _, ok := now[id]; ok {
			continue
		}
		if a.instances[id].state != "" {
			a.record("instance "+id, outbox.Entry{
				Kind:    outbox.KindEvent,
				Topic:   topicInstance,
				Message: id + " was removed",
				Data:    map[string]string{"instance": id},
			})
		}
		a.eventLimiters.forget("instance "+id, "failed "+id)
	}
	a.instances = now
}

func worthRecording(s workload.InstanceState) bool {
	switch s {
	case workload.StateRunning, workload.StateHealthy, workload.StateUnhealthy,
		workload.StateBackOff, workload.StateStopped, workload.StateFailed,
		workload.StateIdle:
		return true
	}
	return false
}

func instanceEntry(s workload.InstanceStatus) outbox.Entry {
	e := outbox.Entry{
		Kind:     outbox.KindEvent,
		Topic:    topicInstance,
		Severity: string(workload.SeverityInfo),
		Message:  s.ID + " is " + string(s.State),
	}
	e.Data = map[string]string{
		"instance": s.ID,
		"app":      s.App,
		"service":  s.Service,
		"state":    string(s.State),
		"revision": strconv.Itoa(s.Revision),
	}
	if s.Reason != "" {
		text := workload.Say(e.Message, ": ", s.Why())
		e.Message = text.Plain
		maps.Copy(e.Data, workload.Event{Marks: text.Marks}.Data())
	}
	switch s.State {
	case workload.StateBackOff, workload.StateFailed:
		e.Severity = string(workload.SeverityError)
		e.Data["exit_code"] = strconv.Itoa(s.ExitCode)
	case workload.StateUnhealthy:
		e.Severity = string(workload.SeverityWarning)
	}
	return e
}

// recordAlerts records the node's alerts that were raised or cleared since the last call.
func (a *Agent) recordAlerts() {
	if a.opts.Outbox == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := map[string]workload.Alert{}
	for _, alert := range a.alerts() {
		now[alert.Kind] = alert
		if _, active := a.alerting[alert.Kind]; !active {
			a.recordAlert(alert, "raised")
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(a.alerting)) {
		if _, active := now[kind]; !active {
			a.recordAlert(a.alerting[kind], "cleared")
		}
	}
	a.alerting = now
}

func (a *Agent) recordAlert(alert workload.Alert, what string) {
	a.record("alert "+alert.Kind, outbox.Entry{
		Kind:     outbox.KindAlert,
		Topic:    alert.Kind,
		Severity: string(alert.Severity),
		Message:  what + ": " + alert.Message,
		Data:     map[string]string{"id": alert.ID, "state": what, "hint": alert.Hint},
	})
}

const (
	// historyBytes limits the size of one batch of entries.
	historyBytes = 64 << 10
	// After a backlog batch that took time t, the upload pauses for historyShare*t. This leaves most of the link and
	// the master to heartbeats, plans and workloads.
	historyShare = 3
	// historyPause caps that pause.
	historyPause = 10 * time.Second
	// historyRetryMin and historyRetryMax bound the retry delay while the master accepts no entries.
	historyRetryMin = time.Second
	historyRetryMax = time.Minute
)

// unsent returns the number of entries that the attached master lacks or, when not attached, that no master has.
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

// history uploads the outbox: first the backlog, in order, then new entries as they arrive. It starts after the first
// heartbeat reply, report and plan fetch.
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
			s.a.opts.Logger.Warn("cannot read node events for upload; retrying", "error", err)
			if !wake.Sleep(ctx, historyRetryMax) {
				return ctx.Err()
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
		batch := workload.History{Live: entries[0].Sequence > backlog, Entries: s.a.past(entries)}
		reply, err := s.sendHistory(ctx, batch)
		if err != nil {
			return err
		}
		before := s.a.received.Load()
		got := max(before, reply.Received) // a master that is short of space accepts only some entries, or none
		s.a.received.Store(got)
		box.Ack(reply.Acknowledged)
		pause := min(historyShare*time.Since(began), historyPause)
		switch {
		case got == before:
			pause = historyRetryMin
		case got >= backlog:
			pause = 0
			s.a.applySignal(SignalCaughtUp, "", nil) // the backlog is sent; newer entries follow
		}
		if !wake.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

// sendHistory retries until the master accepts the batch or ctx is done. It skips a batch that is rejected as invalid,
// because a retry would fail too.
func (s *session) sendHistory(ctx context.Context, h workload.History) (workload.HistoryReply, error) {
	h.Node = s.a.opts.Identity.ID
	h.Log = s.a.opts.Outbox.Log()
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     historyRetryMin,
		Multiplier:          2,
		RandomizationFactor: 0.3,
		MaxInterval:         historyRetryMax,
	}
	for {
		var reply workload.HistoryReply
		err := errors.New("checking whether the master is still reachable")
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
			s.a.opts.Logger.Error("master rejected node events", "error", err)
			if n := len(h.Entries); n > 0 {
				reply.Received = h.Entries[n-1].Sequence
			}
			return reply, nil
		}
		s.a.opts.Logger.Debug("cannot send node events; retrying", "error", err)
		if !wake.Sleep(ctx, pause.NextBackOff()) {
			return reply, ctx.Err()
		}
	}
}

// acknowledgedHistory handles the acknowledgment in a heartbeat reply.
func (a *Agent) acknowledgedHistory(r workload.HistoryReply) {
	if a.opts.Outbox != nil && a.received.Load() >= r.Acknowledged {
		a.opts.Outbox.Ack(r.Acknowledged)
	}
}

// past converts entries for upload. Entries written in this boot before the time was known are dated by their uptime.
func (a *Agent) past(entries []outbox.Entry) []workload.Past {
	now := a.opts.Moment()
	return Past(entries, workload.Past{Boot: a.opts.Outbox.Boot(), Up: now.Up, At: now.At, Trusted: now.Trusted})
}

// Past converts outbox entries to workload.Past and corrects their times using now; see workload.CorrectTimes.
func Past(entries []outbox.Entry, now workload.Past) []workload.Past {
	out := make([]workload.Past, len(entries))
	for n, e := range entries {
		out[n] = workload.Past{
			Sequence: e.Sequence,
			Boot:     e.Boot,
			Up:       e.Up,
			At:       e.At,
			Trusted:  e.Trusted,
			Kind:     string(e.Kind),
			Severity: e.Severity,
			Topic:    e.Topic,
			Message:  e.Message,
			Data:     e.Data,
		}
		if g := e.Gap; g != nil {
			out[n].Gap = &workload.PastGap{From: g.From, To: g.To, Count: g.Count, Why: g.Why}
		}
	}
	workload.CorrectTimes(out, now)
	return out
}
