package rules

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/feature/rules/rebalance"
	"piccolo.io/piccolo/node/feature/rules/source"
	"piccolo.io/piccolo/node/feature/rules/update"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// none replaces the app or service that a built-in rule lacks.
const none = "-"

// Ref identifies a rule. A built-in rule has "-" as its service, and a rule of the cluster also as its app.
type Ref struct {
	App     string `path:"app"`
	Service string `path:"service"`
	Name    string `path:"name"`
}

func refOf(app, service, name string) Ref {
	return Ref{
		App:     cmp.Or(app, none),
		Service: cmp.Or(service, none),
		Name:    name,
	}
}

func (r Ref) key() string { return r.App + "/" + r.Service + "/" + r.Name }

// String returns the name that commands accept.
func (r Ref) String() string {
	parts := slices.DeleteFunc([]string{r.App, r.Service, r.Name}, func(s string) bool { return s == none })
	return strings.Join(parts, "/")
}

func (r Ref) resource() auth.Resource { return auth.OfApp(r.App) }

// List lists the rules of one app or of all apps, each with its last run but without output. A rule that runs on
// several nodes is listed once for each.
var List = op.Op[api.AppQuery, []workload.RuleStatus]{
	ID: "listRules", Route: "GET /api/v1/rules", Summary: "list the rules",
	Needs: auth.AppsRead, On: op.Filtered[api.AppQuery], ServedBy: op.Leader,
}

// Get returns a rule with the values that it reads and its last ten runs. Their output requires logs:read. Use "-" as
// the service of a built-in rule, and as the app of a rule of the cluster.
var Get = op.Op[Ref, workload.RuleStatus]{
	ID: "getRule", Route: "GET /api/v1/apps/{app}/rules/{service}/{name}", Summary: "show a rule",
	Needs: auth.AppsRead, On: Ref.resource, ServedBy: op.Leader,
}

// stored is the part of a rule's state that outlasts a leader. The zero value has no record.
type stored struct {
	// Served is the last due time that was served, in Unix seconds. It applies only to the schedule
	// and zone in Schedule.
	Served   int64  `json:"served,omitempty"`
	Schedule string `json:"schedule,omitempty"`
	// On is the effect of an alert or set rule.
	On bool `json:"on,omitempty"`
	// Failure is the first error since the last success.
	Failure string `json:"failure,omitempty"`
}

type server struct {
	*feature.Host
	operations *operation.Service
	table      action.Table
	// rules is keyed by Ref.key, and signals by APP/NAME.
	rules   *records.Set[stored]
	signals *records.Set[storedSignal]
	// leader is nil unless this master leads.
	leader  atomic.Pointer[leader]
	changed chan struct{}
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	serve(h)
}

func serve(h *feature.Host) *server {
	s := &server{
		Host: h, operations: operation.Of(h), changed: make(chan struct{}, 1),
		rules: feature.Open[stored](h, records.Kind{Prefix: "rules", Tag: "rule", Noun: "rule"}),
		signals: feature.Open[storedSignal](h, records.Kind{
			Prefix: "signals",
			Tag:    "signal",
			Noun:   "signal",
		}),
	}
	s.table.Do = map[workload.RuleAction]action.Func{
		workload.DoRestart: s.restart, workload.DoGrow: s.scale, workload.DoShrink: s.scale,
	}
	update.Serve(h, &s.table)
	source.Serve(h, &s.table)
	op.Handle(h.Router, List, s.list)
	op.Handle(h.Router, Get, s.get)
	op.Handle(h.Router, Run, s.run)
	s.operations.Define(operation.Kind{
		Name: kindRun, Needs: Run.Needs, Work: operation.WorkOf(s.attemptRun), Redact: storableRun,
		Abort:         operation.WorkOf(s.abortRun),
		NeedsNoRecord: true, // the nodes remember the IDs of their runs
		Detached:      true, // a webhook that starts a job need not wait for it
	})
	op.Handle(h.Router, ListSignals, s.listSignals)
	op.Handle(h.Router, SetSignal, s.setSignal)
	// Built-in rules may read any record.
	h.Add(master.Controller{Lead: s.lead, Wake: s.wake, WakeOn: ^(master.AlertsChanged | master.PlansChanged)})
	rebalance.Serve(h, &s.table)
	h.Admit(s.withinLimit)
	h.Alerts(s.alerts)
	h.AlertsAfter(time.Minute, s.problems) // the date is often unknown just after a boot
	board.Serve(h, s.storedValues)
	return s
}

func (s *server) wake() { wake.Up(s.changed) }

func (s *server) withinLimit(app workload.App) error {
	total := app.RuleCount()
	for _, other := range s.Status().States() {
		if other.App.Name != app.Name {
			total += other.App.RuleCount()
		}
	}
	if app.RuleCount() > 0 && total > workload.MaxClusterRules {
		return api.Conflictf("the cluster would have %d rules: the limit is %d", total, workload.MaxClusterRules)
	}
	return nil
}

// leading returns the leader's state, after waiting briefly for a term that has just begun.
func (s *server) leading(ctx context.Context) (*leader, error) {
	for range 30 {
		if l := s.leader.Load(); l != nil {
			return l, nil
		}
		wake.Sleep(ctx, 100*time.Millisecond)
	}
	return nil, api.Unavailablef("this master is %w", store.ErrDeposed).WithHint("try again in a few seconds")
}

// statuses returns the rules of the matching apps, sorted by name. The cluster's rules have the app "".
func (s *server) statuses(ctx context.Context, matches func(app string) bool) ([]workload.RuleStatus, error) {
	l, err := s.leading(ctx)
	if err != nil {
		return nil, err
	}
	states := s.Status().States()
	onNodes := make([][]workload.RuleStatus, len(states))
	var asking sync.WaitGroup
	for i, state := range states {
		if matches(state.App.Name) && state.App.RuleCount() > 0 {
			asking.Go(func() { onNodes[i] = board.Status(ctx, s.Host, state.App) })
		}
	}
	asking.Wait()
	all := append(l.statuses(matches), slices.Concat(onNodes...)...)
	lean.SortFunc(all, func(a, b workload.RuleStatus) int {
		return slices.Compare([]string{a.App, a.Service, a.Name, a.Node}, []string{b.App, b.Service, b.Name, b.Node})
	})
	return all, nil
}

func (s *server) list(ctx context.Context, p auth.Principal, q api.AppQuery) ([]workload.RuleStatus, error) {
	if _, err := s.Cluster.App(q.App); q.App != "" && p.Sees(q.App) && err != nil {
		return nil, err
	}
	all, err := s.statuses(ctx, func(app string) bool { return p.Sees(app) && (q.App == "" || q.App == app) })
	for i, r := range all {
		all[i].Runs = s.withoutOutput(p, r.Runs[:min(len(r.Runs), 1)])
	}
	return all, err
}

func (s *server) withoutOutput(p auth.Principal, runs []workload.RuleRun) []workload.RuleRun {
	for i := range runs {
		runs[i].Output = nil
		runs[i].SetWhy(s.Cluster.VisibleText(p, runs[i].Why()))
	}
	return runs
}

// get merges the runs of a rule that runs on several nodes.
func (s *server) get(ctx context.Context, p auth.Principal, ref Ref) (out workload.RuleStatus, err error) {
	all, err := s.statuses(ctx, func(app string) bool { return cmp.Or(app, none) == ref.App })
	all = slices.DeleteFunc(all, func(r workload.RuleStatus) bool { return refOf(r.App, r.Service, r.Name) != ref })
	if len(all) == 0 {
		return out, cmp.Or(err, notFound(ref.String()))
	}
	out = all[0]
	for _, r := range all[1:] {
		out.Node += "," + r.Node
		out.Runs = append(out.Runs, r.Runs...)
		out.Problem = cmp.Or(out.Problem, r.Problem)
	}
	lean.SortStableFunc(out.Runs, func(a, b workload.RuleRun) int { return b.Start.Compare(a.Start) })
	out.Runs = out.Runs[:min(len(out.Runs), runsKept)]
	if auth.Authorize(p, auth.LogsRead, ref.resource()) != nil {
		out.Runs = s.withoutOutput(p, out.Runs)
	}
	return out, nil
}

func notFound(name string) error {
	return api.NotFoundf("rule %q not found", topology.Shorten(name)).
		WithHint("run `piccolo rule ls` to list the rules")
}

// mayTrigger checks that p may cause the actions of the selected rules. In an app with host access, an operator may
// only restart, start and stop services.
func (s *server) mayTrigger(
	p auth.Principal, app workload.App, selected func(service string, r workload.Rule) bool,
) error {
	harmless := []workload.RuleAction{workload.DoRestart, workload.DoEnable, workload.DoCheck, workload.DoAlert}
	for _, service := range app.Services {
		for _, r := range slices.Concat(service.Rules, autoscaleRules(service.Autoscale)) {
			if p.Confined() && !slices.Contains(harmless, r.Do) && selected(service.Name, r) {
				return s.Cluster.MayReach(p, app.Name)
			}
		}
	}
	return nil
}
