package board

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"slices"
	"sync"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
)

// Status returns the status of an app's node rules, with one entry for each node that has the rule. A rule that no node
// answers for has the state unknown.
func Status(ctx context.Context, h *feature.Host, app workload.App) (all []workload.RuleStatus) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, s := range app.Services {
		if !slices.ContainsFunc(s.Rules, func(r workload.Rule) bool { return r.Do.OnNode() }) {
			continue
		}
		ref := Ref{App: app.Name, Service: s.Name}
		nodes, _ := holders(h.Cluster.Instances(app.Name), s.Name)
		var found []workload.RuleStatus
		var err error
		for _, a := range ask[[]workload.RuleStatus](ctx, h, nodes, statusCall, ref) {
			found = append(found, a.value...)
			err = cmp.Or(err, a.problem())
		}
		for _, r := range s.Rules {
			sameName := func(st workload.RuleStatus) bool { return st.Name == r.Name }
			if r.Do.OnNode() && !slices.ContainsFunc(found, sameName) {
				e := entry{Ref: Ref{App: app.Name, Service: s.Name, Name: r.Name}}
				e.define(r, app)
				st := e.status()
				st.State = stateUnknown
				st.Problem = cmp.Or(err, errNoNode(e.Ref)).Error()
				found = append(found, st)
			}
		}
		all = append(all, found...)
	}
	return all
}

// Run runs a rule on the nodes that have it, and waits for the runs to end. It returns a failed run if there is one.
func Run(ctx context.Context, h *feature.Host, app, service, name string) (workload.RuleRun, error) {
	ref := Ref{App: app, Service: service, Name: name}
	return runOnce(ref, h.Cluster.Instances(app), func(nodes []string) []answer[workload.RuleRun] {
		return ask[workload.RuleRun](ctx, h, nodes, runCall, ref)
	})
}

// runOnce implements Run. A moving slot is on two nodes, and the second is called only if the first has
// started nothing.
func runOnce(
	ref Ref, instances []workload.InstanceStatus, call func(nodes []string) []answer[workload.RuleRun],
) (workload.RuleRun, error) {
	nodes, slots := holders(instances, ref.Service)
	var served []string
	needed := func(node string, covered []string) bool {
		return slices.ContainsFunc(slots[node], func(slot string) bool { return !slices.Contains(covered, slot) })
	}
	declined := func(a answer[workload.RuleRun]) bool { return a.refused || a.value.Error == runner.NotStarted }
	var answers []answer[workload.RuleRun]
	for {
		var now, later []string
		covered := slices.Clone(served)
		for _, node := range nodes {
			if needed(node, covered) {
				now = append(now, node)
				covered = append(covered, slots[node]...)
			} else {
				later = append(later, node)
			}
		}
		nodes = later
		if len(now) == 0 {
			break
		}
		for _, a := range call(now) {
			answers = append(answers, a)
			if !declined(a) {
				served = append(served, slots[a.node]...)
			}
		}
	}
	var runs []workload.RuleRun
	var err error
	for _, a := range answers {
		switch {
		case declined(a) && !needed(a.node, served):
		case a.err == nil:
			runs = append(runs, a.value)
		default:
			err = cmp.Or(err, a.problem())
		}
	}
	if len(runs) == 0 {
		return workload.RuleRun{}, cmp.Or(err, errNoNode(ref))
	}
	run := runs[max(0, slices.IndexFunc(runs, func(r workload.RuleRun) bool { return r.Error != "" }))]
	if err != nil {
		run.Message = "some nodes did not run the rule: " + err.Error()
	}
	return run, nil
}

func errNoNode(r Ref) error {
	return api.Conflictf("no node has rule %s yet", r).WithHint("run `piccolo app show %s` to see its instances", r.App)
}

// holders returns the nodes with an instance of the service, the lost ones last, and the slots of each.
func holders(instances []workload.InstanceStatus, service string) (nodes []string, slots map[string][]string) {
	slots = map[string][]string{}
	for _, lost := range []bool{false, true} {
		for _, i := range instances {
			if i.Service != service || i.Node == "" || (i.State == workload.StateLost) != lost {
				continue
			}
			if slots[i.Node] == nil {
				nodes = append(nodes, i.Node)
			}
			slots[i.Node] = append(slots[i.Node], i.Slot)
		}
	}
	return nodes, slots
}

// answer is the result of a call to a node.
type answer[T any] struct {
	node  string
	value T
	err   error
	// refused means that the node was unreachable or rejected the call.
	refused bool
}

// problem returns the error, unless the node only lacks the rule.
func (a answer[T]) problem() error {
	if a.err == nil || api.Classify(a.err).Kind == api.KindNotFound {
		return nil
	}
	return a.err
}

// ask calls a handler on the nodes concurrently.
func ask[T any](ctx context.Context, h *feature.Host, nodes []string, handler string, ref Ref) []answer[T] {
	answers := make([]answer[T], len(nodes))
	var calls sync.WaitGroup
	for n, node := range nodes {
		calls.Go(func() {
			a := &answers[n]
			s, err := h.Open(ctx, node, handler, ref)
			a.node = node
			a.err = err
			a.refused = err != nil
			if err != nil {
				return
			}
			defer s.Close()
			if a.err = json.NewDecoder(io.LimitReader(s, maxAnswer)).Decode(&a.value); a.err != nil {
				kind := api.Classify(a.err).Kind
				a.refused = kind == api.KindNotFound || kind == api.KindConflict
			}
		})
	}
	calls.Wait()
	return answers
}
