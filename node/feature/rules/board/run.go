package board

import (
	"cmp"
	"context"
	"encoding/json"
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

// start performs a rule's action in the background. resume is the Requested time of a run that an earlier daemon
// started, or zero. result, if not nil, must have room for the result.
func (b *board) start(ctx context.Context, e *entry, resume time.Time, result chan<- workload.RuleRun) {
	e.running = true
	r := e.rule.Rule
	statuses := b.statuses(e)
	began := time.Now()
	sameBoot := !resume.IsZero() && e.Boot == machine.StartID()
	var jobs []runner.Job
	for _, i := range b.plan.Instances {
		job := runner.Job{
			App:      e.App,
			Service:  e.Service,
			Slot:     i.Slot,
			Timeout:  time.Duration(r.Timeout),
			Resume:   resume,
			SameBoot: sameBoot,
		}
		if i.App == e.App && i.Service == e.Service && i.Gate == workload.GateJob && !slices.Contains(jobs, job) {
			jobs = append(jobs, job)
		}
	}
	b.runs.Go(func() {
		var run workload.RuleRun
		if r.Do == workload.DoRun {
			run = b.runJobs(ctx, jobs)
		} else {
			run = b.exec(ctx, r, statuses)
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
		if b.do(ctx, func(context.Context) { b.finish(e, run) }) == nil && result != nil {
			result <- run
		}
	})
}

// runJobs runs the node's replicas of a job together, and returns a failed run if there is one.
func (b *board) runJobs(ctx context.Context, jobs []runner.Job) workload.RuleRun {
	if len(jobs) == 0 {
		return workload.RuleRun{Error: "not started: the node has no instance of the job"}
	}
	runs := make([]workload.RuleRun, len(jobs))
	var all sync.WaitGroup
	for n, job := range jobs {
		all.Go(func() { runs[n], _ = b.Runner.RunJob(ctx, job) }) // fails only when ctx is done
	}
	all.Wait()
	return runs[max(0, slices.IndexFunc(runs, func(r workload.RuleRun) bool { return r.Error != "" }))]
}

// exec runs a rule's command in the first ready container.
func (b *board) exec(ctx context.Context, r workload.Rule, statuses []workload.InstanceStatus) workload.RuleRun {
	at := slices.IndexFunc(statuses, ready)
	if at < 0 {
		return workload.RuleRun{Error: "not started: " + notAvailable}
	}
	c := podman.Container{ID: statuses[at].Container, PID: statuses[at].PID}
	timeout := time.Duration(r.Timeout)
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
	e.running = false
	e.Requested = time.Time{}
	e.Boot = ""
	e.runs = append([]workload.RuleRun{run}, e.runs[:min(len(e.runs), keptRuns-1)]...)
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
func (b *board) serveRun(ctx context.Context, request json.RawMessage, s io.ReadWriter) (refusal error) {
	var ref Ref
	if err := json.Unmarshal(request, &ref); err != nil {
		return err
	}
	result := make(chan workload.RuleRun, 1)
	start := func(ctx context.Context) { refusal = b.runNow(ctx, ref, result) }
	if err := b.do(ctx, start); err != nil || refusal != nil {
		return cmp.Or(err, refusal)
	}
	select {
	case run := <-result:
		return json.NewEncoder(s).Encode(run)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *board) runNow(ctx context.Context, ref Ref, result chan<- workload.RuleRun) error {
	found := slices.DeleteFunc(slices.Clone(b.entries), func(e *entry) bool {
		if e.App != ref.App || e.Service != ref.Service {
			return true
		}
		// A request without a name selects all of the service's rules, except those that enable it.
		implied := ref.Name == "" && e.def.Do != workload.DoEnable
		return e.Name != ref.Name && !implied
	})
	if len(found) == 0 {
		return api.NotFoundf("rule %.200q not found on node %s", ref, b.plan.Name).
			WithHint("run it on a node that has its service")
	}
	e := found[0]
	switch {
	case len(found) > 1:
		return api.Invalidf("service %s has several rules", ref).WithHint("name one, such as %s", e)
	case e.def.Do == workload.DoEnable:
		return api.Invalidf("rule %s only follows its condition", e).
			WithHint("set its signals with `piccolo signal set`")
	case e.rule == nil, e.suspended != "":
		return api.Conflictf("cannot run rule %s: %s", e, e.status().Problem).
			WithHint("run `piccolo app show %s` for details", e.App)
	case b.busy(e):
		return api.Conflictf("rule %s is already running on %s", e, b.plan.Name).WithHint("wait for the run to end")
	}
	e.request()
	if err := b.save(); err != nil {
		b.Logger.Warn("cannot store the state of rules", "error", err)
	}
	b.start(ctx, e, time.Time{}, result)
	return nil
}
