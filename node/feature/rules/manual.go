package rules

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// kindRun is the kind of a manual run's operation.
const kindRun = "run"

// RunRequest selects the rule to run.
type RunRequest struct {
	Ref
	// ID is a random text of up to 64 bytes that names the operation. With it, the request can be repeated, and
	// returns the result of the first one.
	ID string `query:"id"`
	// Resume is the time since the request with this ID was first sent. It is needed only if that may have been while
	// a master ran version 1.0, which stores no operations.
	Resume time.Duration `query:"resume"`
}

func (r RunRequest) check() error {
	switch {
	case len(r.ID) > 64:
		return api.Invalidf("invalid id: must have at most 64 bytes")
	case r.Resume < 0, r.Resume > 0 && r.ID == "":
		return api.Invalidf("invalid resume: must be positive, and requires the id of the first request")
	}
	return nil
}

// operationID returns the ID, or a digest of it if it has characters that the ID of an operation cannot have.
func (r RunRequest) operationID() string {
	if operation.CheckID(r.ID) != nil {
		return fmt.Sprintf("%.16x", sha256.Sum256([]byte(r.ID)))
	}
	return r.ID
}

// Run performs a rule's action now, regardless of its trigger, and waits for the result. A run that fails is a
// successful response with an error field. The run continues if the caller disconnects.
var Run = op.Op[RunRequest, workload.RuleRun]{
	ID: "runRule", Route: "POST /api/v1/apps/{app}/rules/{service}/{name}/run", Summary: "run a rule",
	Needs: auth.AppsWrite, On: RunRequest.resource, ServedBy: op.Leader, Flags: op.Long,
	Check: RunRequest.check, Repeatable: func(r RunRequest) bool { return r.ID != "" },
	Audit: func(r RunRequest) (string, string) { return "run rule", r.String() },
}

// RunToEnd calls Run as a new operation.
func RunToEnd(ctx context.Context, c op.Doer, ref Ref) (run workload.RuleRun, err error) {
	err = operation.Call(ctx, c, func(id string) (err error) {
		run, err = Run.Call(ctx, c, RunRequest{Ref: ref, ID: id})
		return err
	})
	return run, err
}

// runPlan is the stored form of a RunRequest.
type runPlan struct {
	Rule board.Ref           `json:"rule"`
	Do   workload.RuleAction `json:"do,omitempty"`
	// ID and Resume are those of the request.
	ID     string        `json:"id,omitempty"`
	Resume time.Duration `json:"resume,omitempty"`
}

// runCheckpoint is the progress of a manual run.
type runCheckpoint struct {
	// Nodes lists the IDs of the nodes to which an attempt may have sent orders.
	Nodes []string `json:"nodes,omitempty"`
	// Applied is stored in the transaction of an action that must not take effect twice.
	Applied bool `json:"applied,omitempty"`
}

// run serves Run.
func (s *server) run(ctx context.Context, p auth.Principal, r RunRequest) (run workload.RuleRun, err error) {
	app := r.App
	if app == none {
		app = ""
	}
	err = s.operations.Do(ctx, p, operation.Request{
		ID: r.operationID(), Kind: kindRun, App: app, Summary: "run rule " + r.String(), Options: r.key(),
		Plan: func() (any, error) { return s.planRun(p, r) },
	}, &run)
	return run, err
}

// planRun checks a request before its operation is stored.
func (s *server) planRun(p auth.Principal, request RunRequest) (runPlan, error) {
	ref := request.Ref
	plan := runPlan{Rule: board.Ref(ref), ID: request.ID, Resume: request.Resume}
	state, _ := s.Status().State(ref.App)
	if service := state.App.Service(ref.Service); service != nil {
		for _, r := range slices.Concat(service.Rules, autoscaleRules(service.Autoscale)) {
			if r.Name == ref.Name {
				plan.Do = r.Do
			}
		}
	}
	if plan.Resume > 0 && isCumulative(plan.Do) { // the first request has left no record
		return plan, api.Unavailablef("rule %s was interrupted", ref).OutcomeUnknown().
			WithHint("run `piccolo app show %s` to see its instances", ref.App)
	}
	named := func(service string, r workload.Rule) bool { return service == ref.Service && r.Name == ref.Name }
	return plan, s.mayTrigger(p, state.App, named)
}

// isCumulative reports whether an action has a further effect each time. The leader's other actions change nothing if
// they have already taken effect.
func isCumulative(do workload.RuleAction) bool {
	return do == workload.DoRestart || do == workload.DoGrow || do == workload.DoShrink
}

// attemptRun is one attempt of a manual run.
func (s *server) attemptRun(ctx context.Context, p auth.Principal, plan runPlan) (workload.RuleRun, error) {
	var before runCheckpoint
	if err := operation.Load(ctx, &before); err != nil {
		return workload.RuleRun{}, err
	}
	record := operation.Current(ctx)
	if before.Applied {
		return workload.RuleRun{Start: record.StartedAt}, nil
	}
	if plan.Do.OnNode() {
		return s.runOnNodes(ctx, plan, before)
	}

	// The leader's own actions change the app in one step, so they cannot be canceled.
	if err := operation.Commit(ctx, before); err != nil {
		return workload.RuleRun{}, err
	}
	l, err := s.leading(ctx)
	if err != nil {
		return workload.RuleRun{}, err
	}
	var with []records.Write
	if isCumulative(plan.Do) {
		if with, err = operation.With(ctx, runCheckpoint{Applied: true}); err != nil {
			return workload.RuleRun{}, err
		}
	}
	return l.runNow(ctx, p, Ref(plan.Rule), with)
}

// runOnNodes is one attempt of a job or a command. It can be canceled as long as all its nodes are able to stop it.
func (s *server) runOnNodes(ctx context.Context, plan runPlan, state runCheckpoint) (workload.RuleRun, error) {
	record := operation.Current(ctx)
	request := plan.request(record)
	if len(state.Nodes) > 0 {
		request.Age += max(s.Now().Sub(record.StartedAt), time.Second)
	}
	nodesAreUnknown := plan.Resume > 0 // the first request has left no record
	if nodesAreUnknown {
		if err := operation.Commit(ctx, state); err != nil {
			return workload.RuleRun{}, err
		}
	}
	return board.Run(ctx, s.Host, request, func(nodes []string) error {
		state.Nodes = slices.Concat(state.Nodes, nodes)
		slices.Sort(state.Nodes)
		state.Nodes = slices.Compact(state.Nodes)
		if nodesAreUnknown || slices.ContainsFunc(state.Nodes, s.cannotCancel) {
			return operation.Commit(ctx, state)
		}
		return operation.Save(ctx, state)
	})
}

func (p runPlan) request(record operation.Record) board.Request {
	return board.Request{Ref: p.Rule, Do: p.Do, ID: cmp.Or(p.ID, record.ID), Age: p.Resume}
}

// cannotCancel reports whether a node is too old to stop a manual run.
func (s *server) cannotCancel(id string) bool {
	n, err := s.Cluster.Node(id)
	return err == nil && n.Format < board.CancelFormat
}

// abortRun stops a manual run that was canceled.
func (s *server) abortRun(ctx context.Context, _ auth.Principal, plan runPlan) (any, error) {
	var state runCheckpoint
	if err := operation.Load(ctx, &state); err != nil {
		return nil, err
	}
	record := operation.Current(ctx)
	request := plan.request(record)
	request.Age = s.Now().Sub(record.StartedAt)
	run, stopped, err := board.Cancel(ctx, s.Host, request, state.Nodes)
	switch {
	case err != nil:
		return nil, err
	case stopped:
		return nil, operation.ErrCanceled
	}
	return run, nil
}

// storableRun removes a run's output, which may be large or confidential.
func storableRun(result any) any {
	run, _ := result.(workload.RuleRun)
	run.Output = nil
	return run
}
