package board

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
)

const stateUnknown = "unknown"

// record is the state of a rule that survives a power cut.
type record struct {
	// Served is the latest due time of a durable rule, and Schedule identifies the schedule that it belongs to.
	Served   time.Time `json:"served,omitzero"`
	Schedule string    `json:"schedule,omitempty"`
	// Handover is set for a schedule that is not durable, from a clean stop of the daemon until the rule's next step.
	Handover handover `json:"handover,omitzero"`
	// Requested is the system time at which the job's run in progress was requested, and Boot identifies that boot.
	Requested time.Time `json:"requested,omitzero"`
	Boot      string    `json:"boot,omitempty"`
	// Failed is a failed run that no successful run has followed.
	Failed *workload.RuleRun `json:"failed,omitempty"`
	// Interrupted means that the daemon stopped, or the job left the plan, during the latest run.
	Interrupted bool `json:"interrupted,omitempty"`
}

// handover lets the next daemon of the same boot make up a due time that passes during a restart, as in an upgrade.
// After a reboot, the job may have run on another node meanwhile.
type handover struct {
	Served time.Time `json:"served"`
	Boot   string    `json:"boot"`
}

// entry is a rule and its state.
type entry struct {
	Ref
	record
	// rule is compiled from def and app. If that failed, it is nil, and state.Problem has the error.
	def   workload.Rule
	app   workload.App
	rule  *rule.Rule
	state rule.State

	suspended string
	running   bool
	skipped   int
	runs      []workload.RuleRun // newest first
}

// define compiles the rule if it has changed. A new schedule begins with its next due time.
func (e *entry) define(r workload.Rule, app workload.App) {
	if reflect.DeepEqual(r, e.def) && reflect.DeepEqual(app, e.app) {
		return
	}
	if schedule := r.At + " " + app.Timezone; schedule != e.Schedule {
		e.Schedule = schedule
		e.Served = time.Time{}
		e.state = rule.State{On: e.state.On}
		e.Handover = handover{}
	}
	if e.rule == nil {
		e.state.Served = e.Served
		if !e.Handover.Served.IsZero() && e.Handover.Boot == machine.StartID() {
			e.state.Served = e.Handover.Served
		}
	}
	if r.Every != e.def.Every {
		e.state = rule.State{On: e.state.On, Served: e.state.Served}
	}
	var err error
	e.def = r
	e.app = app
	if e.rule, err = rule.Compile(r, app); err != nil {
		e.state.Problem = err.Error()
	}
}

// step evaluates the rule. The record must be saved before the rule acts.
func (e *entry) step(f rule.Facts, c rule.Clocks) (act bool, again time.Duration) {
	e.state, act, again = e.rule.Step(e.state, f, c)
	e.Handover = handover{} // after a crash, it would repeat a run
	if e.rule.Durable() {
		e.Served = e.state.Served
	}
	return act, again
}

// handOver adds to the record what a frequent schedule otherwise keeps only in memory.
func (e *entry) handOver() {
	if e.rule != nil && e.def.At != "" && !e.rule.Durable() {
		e.Handover = handover{Served: e.state.Served, Boot: machine.StartID()}
	}
}

// request marks the rule as running. A job's container outlives the daemon, so its run is also recorded.
func (e *entry) request() {
	e.running = true
	if e.def.Do == workload.DoRun {
		e.Requested = time.Now().UTC().Round(0)
		e.Boot = machine.StartID()
		e.Interrupted = false
	}
}

// release undoes request.
func (e *entry) release() {
	e.running = false
	e.Requested = time.Time{}
	e.Boot = ""
}

// addRun adds a run to the latest ones.
func (e *entry) addRun(run workload.RuleRun) {
	e.runs = append([]workload.RuleRun{run}, e.runs[:min(len(e.runs), keptRuns-1)]...)
}

// failure returns the rule's failure, whose Error is empty if there is none. A problem with its trigger does not count
// in the daemon's first minute, when the date is often unknown.
func (e *entry) failure(uptime time.Duration) Failure {
	switch {
	case e.rule == nil, e.state.Problem != "" && uptime >= time.Minute:
		return Failure{Ref: e.Ref, Error: e.state.Problem}
	case e.Failed == nil:
		return Failure{Ref: e.Ref}
	}
	lastLines := e.Failed.Output[max(0, len(e.Failed.Output)-failureLines):]
	return Failure{Ref: e.Ref, Error: e.Failed.Error, Marks: e.Failed.ErrorMarks, Output: lastLines}
}

func (e *entry) status() workload.RuleStatus {
	s := workload.RuleStatus{
		App: e.App, Service: e.Service, Name: e.Name, Do: e.def.Do, Problem: cmp.Or(e.suspended, e.state.Problem),
		Next: e.state.Next, Skipped: e.skipped, Values: e.state.Values, Runs: slices.Clone(e.runs),
	}
	if e.rule != nil {
		s.Trigger = e.rule.Trigger()
	}
	if len(s.Runs) == 0 && e.Failed != nil { // from before the daemon started
		s.Runs = append(s.Runs, *e.Failed)
	}
	switch {
	case e.running:
		s.State = "running"
	case e.suspended != "":
		s.State = "suspended"
		s.Next = time.Time{}
	case e.rule == nil, len(e.state.Unknown) > 0:
		s.State = stateUnknown
	case e.def.When == "", e.state.Pending:
		s.State = "waiting"
	case e.state.On:
		s.State = "on"
	default:
		s.State = "off"
	}
	return s
}
