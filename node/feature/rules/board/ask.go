package board

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"slices"
	"sync"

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
		for _, a := range ask[[]workload.RuleStatus](ctx, h, nodes, statusCall, func(string) any { return ref }) {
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
func ask[T any](
	ctx context.Context, h *feature.Host, nodes []string, handler string, request func(node string) any,
) []answer[T] {
	answers := make([]answer[T], len(nodes))
	var calls sync.WaitGroup
	for n, node := range nodes {
		calls.Go(func() {
			a := &answers[n]
			s, err := h.Open(ctx, node, handler, request(node))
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
