package board

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// partName names the feature's part of plans and reports. The others name the handlers on a node.
	partName, statusCall, runCall = "rules", "rule-status", "rule-run"
	resultsCall, cancelCall       = "rule-results", "rule-cancel"
	statusTimeout                 = 3 * time.Second
	// maxAnswer limits a node's answer, in bytes.
	maxAnswer = 4 << 20
)

// Ref identifies a rule.
type Ref struct {
	App     string `json:"app"`
	Service string `json:"service"`
	Name    string `json:"name"`
}

func (r Ref) String() string { return strings.TrimSuffix(r.App+"/"+r.Service+"/"+r.Name, "/") }

// Failure describes a rule that has not succeeded since it failed, or that cannot be evaluated. In a report, one
// without an Error is the success of a moved job.
type Failure struct {
	Ref
	// Node is the ID of the reporting node.
	Node  string         `json:"-"`
	Error string         `json:"error"`
	Marks workload.Marks `json:"error_marks,omitempty"`
	// Output holds the last lines of the failed run.
	Output []string `json:"output,omitempty"`
	// LostAt is the time of a lost run, in Unix seconds. A success repeats that of the movedJob that it answers.
	LostAt int64 `json:"lost_at,omitempty"`
}

// part is what a node needs to run the rules of one app.
type part struct {
	Timezone string           `json:"timezone,omitempty"`
	Broker   *workload.Broker `json:"broker,omitempty"`
	// Signals has only the signals that the rules mention, so that setting another one changes no plan.
	Signals map[string]workload.Signal `json:"signals,omitempty"`
	Values  map[string]any             `json:"values,omitempty"`
	// Rules is keyed by service.
	Rules map[string][]workload.Rule `json:"rules"`
}

// RunHere runs a run or exec rule on the responding node, without a master, and responds when the run has ended. The
// name may be empty if the service has only one such rule.
var RunHere = op.Op[Ref, workload.RuleRun]{
	ID: "runRuleHere", Route: "POST /api/v1/self/rules/run", Summary: "run a rule on this node",
	Needs: auth.SelfWrite, ServedBy: op.LocalRoot, Flags: op.NoWait | op.Long,
	Audit: func(r Ref) (string, string) { return fmt.Sprintf("run rule %.200s", r), "" },
}

// Serve adds the rules to the nodes' plans, and serves RunHere. values returns the stored signal values of an app, and
// must not block.
func Serve(h *feature.Host, values func(app string) map[string]any) {
	h.PlanWith(partName, func(plans map[string][]workload.Instance) func(string) any {
		parts := partsByNode(h, plans, values)
		return func(node string) any { return parts[node] } // a nil map adds nothing to the plan
	})
	h.PlanWith(movedName, func(plans map[string][]workload.Instance) func(string) any {
		lists := movedJobs(h.Cluster.Nodes(), plans, Failures(h), func(node string) []Failure {
			reported, _ := feature.Reported[[]Failure](h, node, partName)
			return reported
		})
		return func(node string) any { return lists[node] }
	})
	runHere := func(ctx context.Context, _ auth.Principal, ref Ref) (run workload.RuleRun, err error) {
		var answer bytes.Buffer
		request, err := json.Marshal(ref)
		if err == nil {
			err = h.Node.Handler(runCall)(ctx, request, &answer)
		}
		if err == nil {
			err = json.Unmarshal(answer.Bytes(), &run)
		}
		return run, err
	}
	op.Handle(h.Router, RunHere, runHere)
}

// partsByNode returns the parts of all plans, by node ID and app.
func partsByNode(
	h *feature.Host, plans map[string][]workload.Instance, values func(string) map[string]any,
) map[string]map[string]part {
	type action struct {
		service string
		do      workload.RuleAction
	}
	all := map[string]map[string]part{}
	nodes := h.Cluster.Nodes()
	for _, state := range h.Status().States() {
		app := state.App
		on := map[action][]string{}
		var involved []string
		for _, s := range app.Services {
			for _, r := range s.Rules {
				if a := (action{s.Name, r.Do}); r.Do.OnNode() && on[a] == nil {
					on[a] = nodesFor(nodes, plans, app.Name, s.Name, r.Do)
					involved = append(involved, on[a]...)
				}
			}
		}
		slices.Sort(involved)
		for _, node := range slices.Compact(involved) {
			if all[node] == nil {
				all[node] = map[string]part{}
			}
			all[node][app.Name] = partOf(app, func(service string, do workload.RuleAction) bool {
				return slices.Contains(on[action{service, do}], node)
			}, values)
		}
	}
	return all
}

// partOf returns the part with the node rules of app that wanted selects.
func partOf(app workload.App, wanted func(string, workload.RuleAction) bool, values func(string) map[string]any) part {
	p := part{app.Timezone, app.Broker, map[string]workload.Signal{}, map[string]any{}, map[string][]workload.Rule{}}
	conditions := ""
	for _, s := range app.Services {
		for _, r := range s.Rules {
			if r.Do.OnNode() && wanted(s.Name, r.Do) {
				p.Rules[s.Name] = append(p.Rules[s.Name], r)
				conditions += r.When + r.Clear
			}
		}
	}
	if conditions == "" {
		return p
	}
	stored := values(app.Name)
	for name, s := range app.Signals {
		if !strings.Contains(conditions, name) {
			continue
		}
		p.Signals[name] = s
		if v, set := stored[name]; set {
			p.Values[name] = v
		}
	}
	return p
}

// nodesFor returns the nodes that run a service's rules with an action: all that have an instance, except that exec
// goes to the lowest slot of a replicated service. It prefers an instance that may run and whose node is not lost.
func nodesFor(
	all []topology.Node, plans map[string][]workload.Instance, app, service string, do workload.RuleAction,
) []string {
	var nodes []string
	var best []int
	for _, n := range all {
		for _, i := range plans[n.ID] {
			if i.App != app || i.Service != service {
				continue
			}
			slot, _ := strconv.Atoi(i.Slot)
			rank := []int{0, slot, i.Revision}
			if n.Lost() || i.Stopped {
				rank[0] = 1
			}
			switch {
			case do != workload.DoExec, i.Slot == n.ID:
				nodes = append(nodes, n.ID)
			case best == nil, slices.Compare(rank, best) < 0:
				nodes = []string{n.ID}
				best = rank
			}
		}
	}
	return nodes
}

// Failures returns the failures that the nodes have reported, except for rules that were removed or stopped.
func Failures(h *feature.Host) (all []Failure) {
	for _, n := range h.Cluster.Nodes() {
		failures, _ := feature.Reported[[]Failure](h, n.ID, partName)
		for _, f := range failures {
			state, _ := h.Status().State(f.App)
			s := state.App.Service(f.Service)
			named := func(r workload.Rule) bool { return r.Name == f.Name }
			if f.Error != "" && s != nil && !state.Record.Stops(s.Name) && slices.ContainsFunc(s.Rules, named) {
				f.Node = n.ID
				all = append(all, f)
			}
		}
	}
	return all
}
