package board

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

const (
	// keptRuns is the number of results kept in memory, and failureLines that of the output lines in a report.
	keptRuns, failureLines = 10, 3
	// frequent is the interval below which runs cause no events and no writes, except for a failure or recovery.
	frequent = time.Hour
)

// errBusy is the cause of a busyError.
var errBusy = errors.New("the rule is running")

// busyError returns the refusal of a node that is already running a rule.
func busyError(message string) error {
	return &api.Error{Kind: api.KindConflict, Message: message, Hint: "wait for the run to end", Err: errBusy}
}

// start performs a rule's action in the background. resume is the Requested time of a run that an earlier daemon
// started, or zero. manual is nil unless a user has requested the run.
func (b *board) start(ctx context.Context, e *entry, resume time.Time, manual *receipt) {
	e.running = true
	r := e.rule.Rule
	statuses := b.statuses(e)
	began := time.Now()
	job := runner.Job{
		App:      e.App,
		Service:  e.Service,
		Timeout:  time.Duration(r.Timeout),
		Resume:   resume,
		SameBoot: !resume.IsZero() && e.Boot == machine.StartID(),
	}
	var slots []string
	wanted := context.Background()
	if manual != nil {
		manual.supervised = true
		slots = manual.Order.Slots
		wanted = manual.wanted
	}
	job.Canceled = wanted.Done()
	if len(slots) == 0 {
		slots = b.jobSlots(e, !resume.IsZero())
	}
	b.runs.Go(func() {
		var run outcome
		if r.Do == workload.DoRun {
			run = b.runJobs(ctx, job, slots)
		} else {
			run = b.execWhile(ctx, wanted, r, statuses)
			run.Served = slots
		}
		if ctx.Err() != nil {
			return // the next daemon takes the job over
		}
		took := time.Since(began)
		if !resume.IsZero() && b.Clock.Trusted() && time.Since(resume) < 24*time.Hour { // unless the clock has been set
			took = max(took, time.Since(resume))
		}
		date, _ := b.Clock.Date()
		run.Start = date.Add(-took).UTC().Round(time.Millisecond)
		run.Duration = topology.Duration(took.Round(time.Millisecond))
		_ = b.do(ctx, func(context.Context) { b.end(e, run, manual) }) // or the next daemon takes the job over
	})
}

// jobSlots returns the slots of a job on this node. A new run omits a replica that was stopped in order to move.
func (b *board) jobSlots(e *entry, resumed bool) (slots []string) {
	for _, i := range b.plan.Instances {
		ofJob := i.App == e.App && i.Service == e.Service && i.Gate == workload.GateJob
		mayRun := resumed || !i.Stopped || i.Wait != ""
		if ofJob && mayRun && !slices.Contains(slots, i.Slot) {
			slots = append(slots, i.Slot)
		}
	}
	return slots
}

// runJobs runs the node's replicas of a job together.
func (b *board) runJobs(ctx context.Context, job runner.Job, slots []string) outcome {
	if len(slots) == 0 {
		return outcome{RuleRun: workload.RuleRun{Error: "not started: the node has no instance of the job"}}
	}
	runs := make([]workload.RuleRun, len(slots))
	var all sync.WaitGroup
	for n, slot := range slots {
		replica := job
		replica.Slot = slot
		all.Go(func() { runs[n], _ = b.Runner.RunJob(ctx, replica) }) // fails only when ctx is done
	}
	all.Wait()
	return outcomeOf(slots, runs)
}

// outcomeOf merges the runs of slots. A replica that left before it started does not fail the run of the others.
func outcomeOf(slots []string, runs []workload.RuleRun) outcome {
	result := outcome{RuleRun: runs[0]}
	var started []workload.RuleRun
	for n, run := range runs {
		if run.Error == runner.NotStarted {
			result.Unstarted = append(result.Unstarted, slots[n])
			continue
		}
		result.Served = append(result.Served, slots[n])
		result.Canceled = result.Canceled || run.Error == runner.Canceled
		started = append(started, run)
	}
	if len(started) > 0 {
		result.RuleRun = worst(started)
	}
	return result
}

// end completes what start began. A manual run that has not started is no failure of the rule: the master passes it to
// the job's new node, or else the user gets the error. A canceled run neither raises nor resolves a failure.
func (b *board) end(e *entry, run outcome, manual *receipt) {
	switch {
	case manual != nil && run.Error == runner.NotStarted:
		e.release()
	case run.Error == runner.Canceled:
		e.release()
		e.addRun(run.RuleRun)
		b.Event("Rule", e.App, e.String(), workload.SeverityInfo, workload.Say("rule ", e.String(), " was canceled"))
	default:
		b.finish(e, run.RuleRun)
	}
	if manual != nil {
		b.recordOutcome(manual, run)
	}
}

// execWhile is like exec, but kills the command when wanted ends.
func (b *board) execWhile(ctx, wanted context.Context, r workload.Rule, statuses []workload.InstanceStatus) outcome {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	defer context.AfterFunc(wanted, kill)()
	run := b.exec(ctx, r, statuses)
	if run.Error != "" && wanted.Err() != nil {
		return outcome{RuleRun: workload.RuleRun{Error: runner.Canceled, Output: run.Output}, Canceled: true}
	}
	return outcome{RuleRun: run}
}

// exec runs a rule's command in the first ready container.
func (b *board) exec(ctx context.Context, r workload.Rule, statuses []workload.InstanceStatus) workload.RuleRun {
	at := slices.IndexFunc(statuses, ready)
	if at < 0 {
		return workload.RuleRun{Error: "not started: " + notAvailable}
	}
	c := podman.Container{ID: statuses[at].Container, PID: statuses[at].PID}
	timeout := time.Duration(r.Timeout)
	b.Runner.AwaitResume(ctx, c.ID)
	result, err := b.Checker.RunAs(ctx, c, r.User, r.Command, timeout)
	run := workload.RuleRun{ExitCode: result.ExitCode}
	if result.Output != "" {
		run.Output = strings.Split(result.Output, "\n")
	}
	switch {
	case err != nil:
		run.SetWhy(workload.Say(api.CommandFailed, workload.Output(": "+podman.Cause(err))))
	case result.TimedOut:
		run.Error = "timed out after " + topology.Roughly(timeout)
	case !result.Passed:
		run.Error = fmt.Sprintf("exited with code %d", result.ExitCode)
	}
	return run
}

// finish records the result of a run.
func (b *board) finish(e *entry, run workload.RuleRun) {
	e.release()
	e.addRun(run)
	failed := run.Error != ""
	message := workload.Say("succeeded")
	severity := workload.SeverityInfo
	if failed {
		message = workload.Say("failed: ", run.Why())
		severity = workload.SeverityError
	}
	changed := failed != (e.Failed != nil)
	rare := e.rule == nil || e.rule.Interval() == 0 || e.rule.Interval() >= frequent
	if changed || rare {
		b.Event("Rule", e.App, e.String(), severity, workload.Say("rule ", e.String(), " ", message))
	}
	switch {
	case !failed:
		e.Failed = nil
	case changed || rare || run.Start.Sub(e.Failed.Start).Abs() >= frequent:
		e.Failed = &run
	}
}

// serveStatus writes the status of the rules of a service.
func (b *board) serveStatus(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
	var ref Ref
	if err := json.Unmarshal(request, &ref); err != nil {
		return err
	}
	var list []workload.RuleStatus
	err := b.do(ctx, func(context.Context) {
		for _, e := range b.entries {
			if e.App == ref.App && e.Service == ref.Service {
				st := e.status()
				st.Node = b.plan.Name
				if len(e.state.Values) > 0 {
					st.Problem = cmp.Or(st.Problem, b.signals.Problem(e.App))
				}
				list = append(list, st)
			}
		}
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(s).Encode(list)
}

// serveRun runs a rule regardless of its trigger, and writes the result. The run continues if the caller disconnects.
func (b *board) serveRun(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
	var o order
	if err := json.Unmarshal(request, &o); err != nil {
		return err
	}
	var accepted *receipt
	var refusal error
	start := func(ctx context.Context) { accepted, refusal = b.runNow(ctx, o) }
	if err := b.do(ctx, start); err != nil {
		return err
	}
	if errors.Is(refusal, errBusy) && o.ID != "" { // an error would reach the master without its cause
		run := workload.RuleRun{Error: api.Classify(refusal).Message}
		return json.NewEncoder(s).Encode(outcome{RuleRun: run, Busy: true})
	}
	if refusal != nil {
		return refusal
	}
	result, err := accepted.wait(ctx)
	if err != nil {
		return err
	}
	return json.NewEncoder(s).Encode(result)
}

// runNow starts a manual run, unless the node has accepted the same order before, or its request was canceled.
func (b *board) runNow(ctx context.Context, o order) (*receipt, error) {
	for _, r := range b.receipts {
		isCanceled := r.wanted.Err() != nil
		if r.isFor(o) && (isCanceled || slices.Equal(r.Order.Slots, o.Slots)) {
			return r, nil
		}
	}
	e, err := b.runnable(o.Ref)
	if err != nil {
		return nil, err
	}
	accepted := b.accept(o)
	e.request()
	if err := b.save(); err != nil {
		b.Logger.Warn("cannot store the state of rules", "error", err)
	}
	b.start(ctx, e, time.Time{}, accepted)
	return accepted, nil
}

// runnable returns the rule that ref selects, or why it cannot run now.
func (b *board) runnable(ref Ref) (*entry, error) {
	found := slices.DeleteFunc(slices.Clone(b.entries), func(e *entry) bool {
		if e.App != ref.App || e.Service != ref.Service {
			return true
		}
		// A request without a name selects all of the service's rules, except those that enable it.
		implied := ref.Name == "" && e.def.Do != workload.DoEnable
		return e.Name != ref.Name && !implied
	})
	if len(found) == 0 {
		return nil, api.NotFoundf("rule %.200q not found on node %s", ref, b.plan.Name).
			WithHint("run it on a node that has its service")
	}
	e := found[0]
	switch {
	case len(found) > 1:
		return nil, api.Invalidf("service %s has several rules", ref).WithHint("name one, such as %s", e)
	case e.def.Do == workload.DoEnable:
		return nil, api.Invalidf("rule %s only follows its condition", e).
			WithHint("set its signals with `piccolo signal set`")
	case b.busy(e): // also if it is suspended: a moving job finishes its run, and its new node must not begin another
		return nil, busyError(fmt.Sprintf("rule %s is already running on %s", e, b.plan.Name))
	case e.rule == nil, e.suspended != "":
		return nil, api.Conflictf("cannot run rule %s: %s", e, e.status().Problem).
			WithHint("run `piccolo app show %s` for details", e.App)
	}
	return e, nil
}
