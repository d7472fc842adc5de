package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	actionTimeout = 5 * time.Minute
	runsKept      = 10
	// maxFailure limits the stored text of an error, in characters.
	maxFailure = 500
)

// due is a rule whose action is to run.
type due struct {
	*entry
	// rule is the entry's rule at that time, and next is its state after the action.
	rule *rule.Rule
	next rule.State
	// revision is that of the record from which the rule was found to be due.
	revision int64
}

// start runs the action of rules that belong to one app. The caller must hold l.mu.
func (l *leader) start(ctx context.Context, rules []due) {
	first := rules[0]
	c := l.begin(rules, "rule "+first.ref.String())
	for _, d := range rules {
		if d.rule.Durable() {
			served := d.stored(d.next)
			served.Failure = ""
			c.Served = append(c.Served, l.rules.Put(d.ref.key(), d.revision, served))
		}
	}
	ctx = l.Audited(ctx, auth.AuditEntry{
		Principal: c.By, User: "rule", Action: auth.AppsWrite.String(), Operation: string(first.rule.Do),
		Resource: first.ref.String(), App: first.source.App,
	})
	l.working.Go(func() { _, _ = l.perform(ctx, rules, c) }) // the result is kept in the entries
}

// runNow runs a rule's action for a user. It serves no due time. The action commits with in its transaction.
func (l *leader) runNow(
	ctx context.Context, p auth.Principal, ref Ref, with []records.Write,
) (workload.RuleRun, error) {
	l.load()
	l.mu.Lock()
	var err error
	e := l.entries[ref]
	switch {
	case e == nil:
		err = notFound(ref.String())
	case isLevel(e.source.Rule):
		err = api.Invalidf("cannot run rule %s: it only follows its condition", ref)
	case e.suspended():
		err = api.Conflictf("cannot run rule %s: its service is stopped", ref).
			WithHint("run `piccolo app start %s` first", ref.App)
	case e.rule == nil:
		err = api.Conflictf("cannot run rule %s: %s", ref, e.state.Problem)
	case l.busy[ref.App]:
		err = api.Conflictf("cannot run rule %s: a rule of its app is running", ref).WithHint("try again in a minute")
	}
	if err != nil {
		l.mu.Unlock()
		return workload.RuleRun{}, err
	}
	rules := []due{{entry: e, rule: e.rule}}
	c := l.begin(rules, p.String())
	c.Manual = true
	c.Served = with
	l.mu.Unlock()
	return l.perform(ctx, rules, c)
}

// begin marks rules as running. The caller must hold l.mu, and then call perform.
func (l *leader) begin(rules []due, by string) action.Call {
	c := action.Call{App: rules[0].app.App, By: by, Writer: l.writer}
	for _, d := range rules {
		d.running = true
		l.busy[d.ref.App] = true
		c.Rules = append(c.Rules, action.Rule{Service: d.service(), Rule: d.rule.Rule})
	}
	return c
}

// perform calls the action and records the result. It returns an error only if the action was postponed or canceled.
func (l *leader) perform(ctx context.Context, rules []due, c action.Call) (workload.RuleRun, error) {
	ref := rules[0].ref
	began := time.Now()
	run := workload.RuleRun{Start: l.Now().UTC()}
	err := errors.New("this version of piccolo does not support the action")
	if do := l.table.Do[c.Rules[0].Do]; do != nil {
		limited, cancel := context.WithTimeout(ctx, actionTimeout)
		run.Message, err = do(limited, c)
		_ = l.Fresh(limited) // so that the next pass sees the served time; otherwise its write is a conflict
		cancel()
	}
	run.Duration = topology.Duration(time.Since(began).Round(time.Millisecond))
	// After a store error the action may have taken effect, so it is retried only if its record would show that.
	guarded := !c.Manual && !slices.ContainsFunc(rules, func(d due) bool { return !d.rule.Durable() })
	unstored := errors.Is(err, store.ErrNoQuorum) || errors.Is(err, store.ErrConflict) ||
		errors.Is(err, store.ErrExists)
	canceled := err != nil && ctx.Err() != nil
	storeUnavailable := errors.Is(err, store.ErrNoQuorum) || errors.Is(err, store.ErrClosed)
	interrupted := errors.Is(err, store.ErrDeposed) || canceled || (c.Manual && storeUnavailable)
	later := errors.Is(err, action.ErrLater) || interrupted || guarded && unstored
	failures, partial := errors.AsType[action.Failures](err)
	if err != nil && !partial {
		run = withFailure(run, err)
	} else if run.Message != "" && c.App.Name != "" {
		l.Event(workload.Event{
			Kind:    "App",
			App:     c.App.Name,
			Message: fmt.Sprintf("app %s: rule %s: %s", c.App.Name, ref, run.Message),
		})
	} else if run.Message != "" {
		l.Event(workload.Event{Kind: "Rule", Message: fmt.Sprintf("rule %s: %s", ref, run.Message)})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.wake()
	delete(l.busy, ref.App)
	for _, d := range rules {
		switch d.running = false; {
		case later && !c.Manual:
			d.postponed = err.Error()
			d.retryAt = time.Since(l.began) + retryDelay
		case !later:
			d.finish(withFailure(run, failures[d.service()]), c.Manual)
		}
	}
	if interrupted {
		return run, api.Unavailablef("rule %s was interrupted: %w", ref, err).
			WithHint("run `piccolo rule show %s` to see its last run", ref)
	} else if later {
		return run, api.Conflictf("cannot run rule %s: %v", ref, err)
	}
	return withFailure(run, failures[rules[0].service()]), nil
}

// withFailure marks a run as failed, unless err is nil.
func withFailure(run workload.RuleRun, err error) workload.RuleRun {
	if err != nil {
		run.Message = ""
		run.ExitCode = 1
		run.Error = fmt.Sprintf("%.*s", maxFailure, api.Classify(err).Message)
	}
	return run
}

func (d due) finish(run workload.RuleRun, manual bool) {
	if !manual && d.rule == d.entry.rule { // otherwise a deploy has changed the rule meanwhile
		d.state = d.next
		d.postponed = ""
	}
	if run.Error == "" || d.failure == "" { // a new text for each failure would be a write for each
		d.failure = run.Error
	}
	d.runs = append([]workload.RuleRun{run}, d.runs[:min(len(d.runs), runsKept-1)]...)
}
