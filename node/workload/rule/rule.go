package rule

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// DefaultTimeout limits a run whose rule sets no timeout.
const DefaultTimeout = time.Hour

// Rule is a compiled rule, with its defaults filled in. It is immutable.
type Rule struct {
	workload.Rule
	when, clear *program
	schedule    *schedule
	zone        *time.Location
	// reads lists the facts that the conditions read, sorted. readsUsage means that they read metrics of list elements.
	reads      []string
	readsUsage bool
}

// Compile compiles the trigger of a rule, using the app's Timezone and Signals. The error is a Problem. Check validates
// everything else.
func Compile(in workload.Rule, app workload.App) (r *Rule, err error) {
	r = &Rule{Rule: in, zone: time.UTC}
	r.Name = cmp.Or(r.Name, string(r.Do))
	switch r.Do {
	case workload.DoRun, workload.DoExec:
		r.Timeout = cmp.Or(r.Timeout, topology.Duration(DefaultTimeout))
	case workload.DoUpdate, workload.DoRestart:
		r.Late = cmp.Or(r.Late, topology.Duration(time.Hour))
	case workload.DoAlert:
		r.Severity = cmp.Or(r.Severity, workload.SeverityWarning)
	}
	if r.When != "" {
		if r.when, err = r.condition(r.When, app.Signals); err != nil {
			return nil, Problem{Key: []string{"when"}, Message: err.Error()}
		}
	}
	if r.Clear != "" {
		if r.clear, err = r.condition(r.Clear, app.Signals); err != nil {
			return nil, Problem{Key: []string{"clear"}, Message: err.Error()}
		}
	}
	if r.At != "" || r.readsTime() {
		if r.zone, err = loadZone(app.Timezone); err != nil {
			return nil, Problem{Key: []string{"timezone"}, Message: err.Error()}
		}
	}
	if r.At != "" {
		if r.schedule, err = parseSchedule(r.At, r.zone); err != nil {
			return nil, Problem{Key: []string{"at"}, Message: err.Error()}
		}
	}
	return r, nil
}

// Trigger describes when the rule acts.
func (r *Rule) Trigger() string {
	var parts []string
	if r.At != "" {
		parts = append(parts, "at "+r.At+" ("+r.zone.String()+")")
	}
	if r.Every > 0 {
		parts = append(parts, "every "+short(r.Every))
	}
	if r.When != "" {
		parts = append(parts, "when "+strings.Join(strings.Fields(r.When), " "))
	}
	if r.For > 0 {
		parts = append(parts, "for "+short(r.For))
	}
	return cmp.Or(strings.Join(parts, " "), "manual")
}

// short formats a duration without trailing zero units.
func short(d topology.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(time.Duration(d).String())
}

// Interval returns the shortest time between two repetitions of the action, or 0 if the rule does not repeat. For a
// schedule, it is at most an hour.
func (r *Rule) Interval() time.Duration {
	if r.schedule != nil {
		return r.schedule.gap()
	}
	return time.Duration(r.Every)
}

// Durable reports whether State.Served must be stored whenever it changes, before acting. Due times less than an hour
// apart are kept in memory while the daemon runs, so they are not made up after a crash.
func (r *Rule) Durable() bool { return r.schedule != nil && r.schedule.gap() >= time.Hour }

// Clocks is the current time.
type Clocks struct {
	// Mono is the non-negative time since any fixed instant. It never jumps.
	Mono time.Duration
	// Date is zero while the date is unknown.
	Date time.Time
}

// State is the state of a rule between steps. A new State may have Served set to the stored value, and On for a rule
// whose effect is already in place.
type State struct {
	// On is always true for a rule without When. Pending means that When holds but the rule is not on yet.
	On, Pending bool
	// Served is the latest due time that was served or skipped, or the time at which the schedule began.
	Served time.Time
	// Next is the next time of At or Every, if it is known.
	Next time.Time
	// Unknown lists the facts that the rule lacks. It then neither acts nor turns on or off.
	Unknown []string
	// Problem explains a failure that needs the user's attention.
	Problem string
	// Values holds the facts that the conditions read; nil means unknown.
	Values map[string]any

	delay Delay
	// repeatAt is the Mono time of the next repetition. Each turning on moves restedAt one flapPause further.
	repeatAt, restedAt time.Duration
	// due caches the first due time after dueAfter.
	due, dueAfter time.Time
}

const (
	// A condition turns a rule on flapBurst times in a row, and then once per flapPause.
	flapBurst, flapPause = 30, time.Minute
	// The clock can jump, so a schedule reads it every clockPeriod, or every datePeriod while the date is unknown.
	clockPeriod, datePeriod = time.Minute, 5 * time.Second
	// A served time more than maxAhead in the future came from a wrong clock.
	maxAhead = 24 * time.Hour
)

// Step evaluates the rule. It returns the new state, whether to act now, and the time after which Step must be called
// again. If that is 0, only a change of the facts can have an effect.
func (r *Rule) Step(s State, f Facts, c Clocks) (next State, act bool, again time.Duration) {
	s.Unknown = nil
	s.Problem = ""
	s.Next = time.Time{}
	date := c.Date.Round(0).UTC()
	was := s.On
	known := true
	var waits []time.Duration
	if r.when == nil {
		s.On = true
	} else {
		v := r.evaluate(&s, f, date)
		known = !v.Unknown
		waits = append(waits, s.turn(v, time.Duration(r.For), c.Mono))
	}
	switch {
	case date.IsZero() && (r.schedule != nil || r.readsTime()):
		waits = append(waits, datePeriod)
	case r.readsTime():
		waits = append(waits, time.Minute-date.Sub(date.Truncate(time.Minute)))
	}
	switch {
	case r.schedule != nil && date.IsZero():
		s.Unknown = append(s.Unknown, "date")
		s.Problem = "the schedule is waiting because the date is unknown: set the clock or enable NTP"
	case r.schedule != nil:
		act = r.serve(&s, date, known) && s.On
		waits = append(waits, clockPeriod)
		if s.Next.After(date) {
			waits = append(waits, s.Next.Sub(date))
		}
	case !known || !s.On:
	case r.Every > 0:
		act = !was || c.Mono >= s.repeatAt
		if act {
			s.repeatAt = c.Mono + time.Duration(r.Every)
		}
		waits = append(waits, s.repeatAt-c.Mono)
		if !date.IsZero() {
			s.Next = date.Add(s.repeatAt - c.Mono)
		}
	case r.when != nil && !was:
		act = true
		if r.For > 0 && (r.Do == workload.DoGrow || r.Do == workload.DoShrink) { // each step needs For again
			s.On = false
			waits = append(waits, s.turn(Verdict{Holds: true}, time.Duration(r.For), c.Mono))
		}
	}
	if waits = slices.DeleteFunc(waits, func(d time.Duration) bool { return d <= 0 }); len(waits) > 0 {
		again = slices.Min(waits)
	}
	return s, act, again
}

// turn turns the rule on or off, and returns how long it remains pending.
func (s *State) turn(v Verdict, delay, now time.Duration) time.Duration {
	before := s.delay
	on, wait := s.delay.Switch(s.On, v, delay, now)
	if on && !s.On {
		wait = s.restedAt - (flapBurst-1)*flapPause - now
		if wait > 0 {
			on = false
			s.delay = before
		} else {
			s.restedAt = max(s.restedAt, now) + flapPause
		}
	}
	s.On = on
	s.Pending = wait > 0
	return wait
}

// serve advances Served to the latest due time, and reports whether there was one that is not too late. While the
// condition is not known, a due time stays open.
func (r *Rule) serve(s *State, now time.Time, known bool) (due bool) {
	if s.Served.IsZero() || s.Served.Sub(now) > maxAhead {
		s.Served = now
	}
	if !s.dueAfter.Equal(s.Served) {
		s.due = r.schedule.next(s.Served)
		s.dueAfter = s.Served
	}
	if known && !s.due.IsZero() && !s.due.After(now) {
		s.Served = r.schedule.latest(s.due, now)
		s.due = r.schedule.next(s.Served)
		s.dueAfter = s.Served
		due = r.Late == 0 || now.Sub(s.Served) <= time.Duration(r.Late)
	}
	s.Next = s.due
	return due
}

// Verdict is the result of evaluating the conditions of a rule.
type Verdict struct {
	// Holds is the value of when, and Clears is that of clear, or true if there is no such condition.
	Holds, Clears bool
	// Unknown means that the conditions lack input.
	Unknown bool
}

// Delay tracks how long a condition has held. The zero value is ready for use.
type Delay struct {
	running bool
	since   time.Duration
}

// Switch returns whether a rule is on after a verdict, and how much longer its condition must hold to turn it on. A
// rule turns on once its condition has held for delay. It turns off as soon as the condition is false and the
// verdict clears it. now is a monotonic time.
func (d *Delay) Switch(on bool, v Verdict, delay, now time.Duration) (bool, time.Duration) {
	if on || v.Unknown || !v.Holds {
		*d = Delay{}
		return on && (v.Unknown || v.Holds || !v.Clears), 0
	}
	if !d.running {
		*d = Delay{running: true, since: now}
	}
	if wait := d.since + delay - now; wait > 0 {
		return false, wait
	}
	*d = Delay{}
	return true, 0
}
