package rules

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/feature/rules/signal"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// passPause is the minimum interval between passes, which coalesces bursts of changes.
	passPause = 200 * time.Millisecond
	// retryDelay is the delay before a postponed action or a failed write is retried.
	retryDelay = 15 * time.Second
)

// leader runs the leader's rules for one term.
type leader struct {
	*server
	writer records.Writer
	// began is the origin of the monotonic clock.
	began   time.Time
	mqtt    *signal.Signals
	working sync.WaitGroup

	mu      sync.Mutex
	entries map[Ref]*entry
	// busy holds the apps for which an action is running, by Ref.App.
	busy map[string]bool
	// writes limits the changes of each app's signals.
	writes map[string]*rate.Limiter
	sample sample
}

// entry is one rule in the leader's memory.
type entry struct {
	// source is the rule as declared. A rule from a Compose file has only App and Rule.
	source  action.Builtin
	ref     Ref
	app     apps.State
	rule    *rule.Rule // nil if it does not compile
	state   rule.State
	failure string
	running bool
	// postponed is the reason why the action waits until retryAt.
	postponed string
	retryAt   time.Duration
	runs      []workload.RuleRun
}

func (s *server) newLeader(term store.Term) *leader {
	l := &leader{
		server: s, writer: records.Writer{Term: term}, began: time.Now(),
		entries: map[Ref]*entry{}, busy: map[string]bool{}, writes: map[string]*rate.Limiter{},
	}
	l.mqtt = signal.New(signal.Options{
		Node:    s.OwnPlan().Node + "-leader",
		Changed: s.wake,
		Secret:  s.secret,
		Logger:  s.Logger,
	})
	return l
}

func (s *server) lead(ctx context.Context, term store.Term) error {
	for s.Fresh(ctx) != nil { // a new leader's mirrors may lag
		if !wake.Sleep(ctx, time.Second) {
			return nil
		}
	}
	l := s.newLeader(term)
	defer l.working.Wait()
	l.working.Go(func() { _ = l.mqtt.Run(ctx) }) // returns only when ctx is done
	l.load()
	s.leader.Store(l)
	defer s.leader.CompareAndSwap(l, nil)
	for loop.Wait(ctx, s.changed, l.pass(ctx)) && wake.Sleep(ctx, passPause) {
	}
	return nil
}

// pass evaluates all rules, starts the actions that are due and stores what has changed. It returns the delay until the
// next pass, or 0 to wait for a change.
func (l *leader) pass(ctx context.Context) time.Duration {
	l.load()
	if l.Suspension().Active() {
		return 0
	}
	again := l.measure(ctx)
	again = loop.Earlier(again, l.step(ctx))
	if err := l.save(ctx); err != nil && ctx.Err() == nil {
		l.Logger.Warn("cannot store the state of rules, retrying", "error", err)
		again = loop.Earlier(again, retryDelay)
	}
	return again
}

// load makes the entries match the apps and the built-in rules.
func (l *leader) load() {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.entries
	l.entries = map[Ref]*entry{}
	add := func(app apps.State, service string, source action.Builtin) {
		ref := refOf(source.App, service, source.Rule.Name)
		e := before[ref]
		if e == nil {
			row, _ := l.rules.Get(ref.key())
			e = &entry{ref: ref, failure: row.Value.Failure}
		}
		l.entries[ref] = e
		l.define(e, app, source)
	}
	for _, app := range l.Status().States() {
		for _, service := range app.App.Services {
			for _, r := range append(autoscaleRules(service.Autoscale), service.Rules...) {
				if !r.Do.OnNode() {
					add(app, service.Name, action.Builtin{App: app.App.Name, Rule: r})
				}
			}
		}
	}
	for _, list := range l.table.Builtins {
		for _, b := range list() {
			app, _ := l.Status().State(b.App)
			add(app, "", b)
		}
	}
	maps.DeleteFunc(l.writes, func(app string, _ *rate.Limiter) bool { return !l.exists(app) })
	l.subscribe()
}

// define updates an entry. A rule that is new or has changed starts from its stored state.
func (l *leader) define(e *entry, app apps.State, source action.Builtin) {
	same := reflect.DeepEqual(e.source.Rule, source.Rule) && e.app.App.Timezone == app.App.Timezone &&
		reflect.DeepEqual(e.app.App.Signals, app.App.Signals)
	e.app = app
	e.source = source
	if same {
		return
	}
	e.state = rule.State{}
	e.state.On = l.restore(e).Value.On && isLevel(source.Rule)
	var err error
	if e.rule, err = rule.Compile(source.Rule, app.App); err != nil { // for example, this master lacks the time zone
		e.state.Problem = err.Error()
		l.Changed()
	}
}

// restore returns the entry's record, and takes over a due time that an earlier leader has served, or this one in a
// write whose response was lost.
func (l *leader) restore(e *entry) store.Record[stored] {
	row, _ := l.rules.Get(e.ref.key())
	if row.Value.Schedule == e.schedule() && row.Value.Served > e.state.Served.Unix() {
		e.state.Served = time.Unix(row.Value.Served, 0).UTC()
	}
	return row
}

func (s *server) exists(app string) bool {
	_, _, ok := s.Rollout(app)
	return ok
}

// suspended reports whether the rule's service is stopped.
func (e *entry) suspended() bool {
	return e.ref.Service != none && e.app.Record.Stops(e.ref.Service)
}

func (e *entry) active() bool { return e.rule != nil && !e.suspended() }

func (e *entry) schedule() string { return e.source.Rule.At + " " + e.app.App.Timezone }

// stored returns what must be stored for the entry in a state.
func (e *entry) stored(s rule.State) stored {
	out := stored{Failure: e.failure, On: s.On && isLevel(e.source.Rule)}
	if e.active() && e.rule.Durable() && !s.Served.IsZero() {
		out.Served = s.Served.Unix()
		out.Schedule = e.schedule()
	}
	return out
}

// step advances the rules, and starts at most one action for each app. A rule that is due keeps its old state until its
// action has ended, so it is still due if the action must wait.
func (l *leader) step(ctx context.Context) (again time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clocks := l.clocks()
	facts := l.facts()
	calls := map[string][]due{}
	for _, e := range lean.SortedFunc(maps.Values(l.entries), byTurn) {
		switch {
		case e.suspended():
			e.failure = ""
			e.postponed = ""
			if e.rule != nil {
				e.state = rule.State{}
			}
			continue
		case e.rule == nil, e.running:
			continue
		case e.retryAt > clocks.Mono:
			again = loop.Earlier(again, e.retryAt-clocks.Mono)
			continue
		}
		row := l.restore(e)
		next, act, wait := e.rule.Step(e.state, facts(e), clocks)
		if e.source.Due != nil {
			act, wait = e.source.Due()
			next.On = act
		}
		again = loop.Earlier(again, wait)
		if next.Problem != e.state.Problem {
			e.state.Problem = next.Problem
			l.Changed()
		}
		switch others := calls[e.ref.App]; {
		case !act || isLevel(e.source.Rule):
			e.state = next
			e.postponed = ""
		case l.busy[e.ref.App]: // the end of that action triggers a pass
		case len(others) == 0 || others[0].rule.Do == e.rule.Do && !scales(e.source.Rule):
			calls[e.ref.App] = append(others, due{entry: e, rule: e.rule, next: next, revision: row.Revision})
		}
	}
	for _, rules := range calls {
		l.start(ctx, rules)
	}
	return again
}

// byTurn puts the rule that has not run for longest first, so that a frequent rule cannot starve the others of its app.
func byTurn(a, b *entry) int {
	last := func(e *entry) time.Time {
		if len(e.runs) == 0 {
			return time.Time{}
		}
		return e.runs[0].Start
	}
	return cmp.Or(last(a).Compare(last(b)), strings.Compare(a.ref.key(), b.ref.key()))
}

func (l *leader) clocks() rule.Clocks {
	c := rule.Clocks{Mono: time.Since(l.began)}
	if date, known := l.Date(); known {
		c.Date = date
	}
	return c
}

// save stores the state of the rules, and deletes the records of rules and signals that no longer exist.
func (l *leader) save(ctx context.Context) error {
	var writes []records.Write
	exist := map[string]bool{}
	l.mu.Lock()
	for ref, e := range l.entries {
		exist[ref.key()] = true
		row, ok := l.rules.Get(ref.key())
		want := e.stored(e.state)
		switch {
		case e.running, want == row.Value, e.postponed != "":
		case want == stored{} && ok:
			writes = append(writes, l.rules.Delete(row.Key, row.Revision))
		default:
			writes = append(writes, l.rules.Put(ref.key(), row.Revision, want))
		}
	}
	l.mu.Unlock()
	for _, row := range l.rules.All() {
		if app, _, _ := strings.Cut(row.Key, "/"); !exist[row.Key] && l.settled(app) {
			writes = append(writes, l.rules.Delete(row.Key, row.Revision))
		}
	}
	err := l.pruneSignals(ctx)
	for some := range slices.Chunk(writes, store.MaxTxnOps) {
		err = errors.Join(err, l.writer.Commit(ctx, some...))
	}
	return err
}

// settled reports whether an app is removed or has finished its rollout. Until then a rollback may restore its
// rules and signals.
func (s *server) settled(app string) bool {
	state, ok := s.Status().State(app)
	return ok && !state.RollingOut() || !s.exists(app)
}

// statuses returns the leader's rules of the matching apps.
func (l *leader) statuses(matches func(app string) bool) []workload.RuleStatus {
	l.load() // an app may just have been deployed
	l.mu.Lock()
	defer l.mu.Unlock()
	out := []workload.RuleStatus{}
	for _, e := range l.entries {
		if matches(e.source.App) {
			s := e.status()
			s.Problem = cmp.Or(s.Problem, l.mqtt.Problem(s.App))
			out = append(out, s)
		}
	}
	return out
}

func (e *entry) status() workload.RuleStatus {
	s := workload.RuleStatus{
		App: e.source.App, Service: e.service(), Name: e.ref.Name, Do: e.source.Rule.Do, Trigger: e.source.Trigger,
		Problem: cmp.Or(e.state.Problem, e.postponed, e.failure),
		Next:    e.state.Next,
		Values:  e.state.Values,
		Runs:    slices.Clone(e.runs),
	}
	if e.rule != nil {
		s.Trigger = cmp.Or(s.Trigger, e.rule.Trigger())
	}
	switch {
	case e.suspended():
		s.State = "suspended"
	case e.running:
		s.State = "running"
	case e.rule == nil || len(e.state.Unknown) > 0:
		s.State = "unknown"
		s.Problem = cmp.Or(s.Problem, "no value for "+strings.Join(e.state.Unknown, ", "))
	case e.source.Rule.When == "" || e.state.Pending || e.postponed != "":
		s.State = "waiting"
	case e.state.On:
		s.State = "on"
	default:
		s.State = "off"
	}
	return s
}

// service returns the rule's service, or "" for a built-in rule.
func (e *entry) service() string {
	if e.ref.Service == none {
		return ""
	}
	return e.ref.Service
}
