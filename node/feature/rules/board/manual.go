package board

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
)

// startWithin is the age up to which a resumed request that no node knows is taken not to have arrived. The receipt of
// an older one, as from a laptop that was asleep, may have been dropped.
const startWithin = time.Minute

// Request is a user's request to run a rule.
type Request struct {
	Ref
	Do workload.RuleAction
	// ID is empty if the caller will not resume the request.
	ID string
	// Age is the time since the first attempt, and zero in that attempt.
	Age time.Duration
}

// Run runs a rule once for each slot, and waits for the runs to end. It returns a failed run if there is one. It calls
// announce before it sends orders to nodes, and sends none if that fails. The runs continue if ctx ends.
func Run(
	ctx context.Context, h *feature.Host, r Request, announce func(nodes []string) error,
) (workload.RuleRun, error) {
	id := cmp.Or(r.ID, rand.Text())
	var earlier []answer[[]outcome]
	if r.Age > 0 {
		// The job may have left the node that ran it, so ask every node that the first attempt could reach.
		var nodes []string
		for _, n := range h.Cluster.Nodes() {
			if !n.Lost() || h.Now().Sub(n.LostAt()) <= r.Age+startWithin {
				nodes = append(nodes, n.ID)
			}
		}
		earlier = ask[[]outcome](ctx, h, nodes, resultsCall, func(string) any { return order{Ref: r.Ref, ID: id} })
	}
	m := newManualRun(r, h.Cluster.Instances(r.App))
	if err := m.resume(earlier); err != nil {
		return workload.RuleRun{}, err
	}
	return m.run(func(slots map[string][]string) ([]answer[outcome], error) {
		nodes := slices.Sorted(maps.Keys(slots))
		if err := announce(nodes); err != nil {
			return nil, err
		}
		answers := ask[outcome](ctx, h, nodes, runCall, func(node string) any {
			return order{Ref: r.Ref, ID: id, Slots: slots[node]}
		})
		return answers, context.Cause(ctx) // the runs that have ended must not pass for all of them
	})
}

// manualRun is the master's state of a Request. A moving slot is on two nodes, and the second is asked for it only if
// the first has certainly not started it.
type manualRun struct {
	Request
	// nodes is in the order of preference, and slots has the slots of each.
	nodes []string
	slots map[string][]string
	// served holds the slots that have run or may have, and asked the pairs of a node and a slot that were tried.
	served  map[string]bool
	asked   map[[2]string]bool
	answers []answer[outcome]
}

func newManualRun(r Request, instances []workload.InstanceStatus) *manualRun {
	m := &manualRun{Request: r, served: map[string]bool{}, asked: map[[2]string]bool{}}
	m.nodes, m.slots = holders(instances, r.Service)
	for node, slots := range m.slots {
		global := slots[0] == node
		if r.Do == workload.DoExec && !global { // the command runs once, on the node that has the rule
			m.slots[node] = []string{"1"}
		}
	}
	return m
}

// resume adds what the nodes have done for earlier attempts. It fails if running the other slots could repeat a run.
func (m *manualRun) resume(earlier []answer[[]outcome]) error {
	var unanswered error
	for _, a := range earlier {
		unanswered = cmp.Or(unanswered, a.err)
		for _, result := range a.value {
			m.add(answer[outcome]{node: a.node, value: result}, nil)
		}
	}
	known := len(m.answers) > 0
	var err *api.Error
	switch {
	case known && len(m.assign()) == 0:
		return nil
	case unanswered != nil:
		err = api.Interruptedf("cannot get the result of rule %s: %s", m.Ref, api.Classify(unanswered).Message)
	case !known && m.Age > startWithin:
		err = api.Unavailablef("no node has the result of rule %s", m.Ref)
	default:
		return nil
	}
	return err.OutcomeUnknown().WithHint("run `piccolo rule show %s` to see its last run", m.Ref)
}

// run calls the nodes, each with its slots, until every slot is served or has no node left.
func (m *manualRun) run(call func(slots map[string][]string) ([]answer[outcome], error)) (workload.RuleRun, error) {
	for slots := m.assign(); len(slots) > 0; slots = m.assign() {
		answers, err := call(slots)
		if err != nil {
			return workload.RuleRun{}, err
		}
		for _, a := range answers {
			m.add(a, slots[a.node])
		}
	}
	return m.result()
}

// assign gives each slot that is not served to the first node that has not been asked for it.
func (m *manualRun) assign() map[string][]string {
	byNode := map[string][]string{}
	taken := maps.Clone(m.served)
	for _, node := range m.nodes {
		for _, slot := range m.slots[node] {
			if !taken[slot] && !m.asked[[2]string{node, slot}] {
				taken[slot] = true
				byNode[node] = append(byNode[node], slot)
			}
		}
	}
	return byNode
}

// add records a node's answer to an order for slots.
func (m *manualRun) add(a answer[outcome], slots []string) {
	namesSlots := len(a.value.Served)+len(a.value.Unstarted) > 0
	switch {
	case namesSlots:
	case a.value.Busy:
		a.err = busyError(a.value.Error)
		a.value.Served = m.slots[a.node]
	case a.refused:
		a.value.Unstarted = m.slots[a.node]
	default:
		a.value.Served = m.slots[a.node]
	}
	for _, slot := range slices.Concat(slots, a.value.Unstarted) {
		m.asked[[2]string{a.node, slot}] = true
	}
	for _, slot := range a.value.Served {
		m.served[slot] = true
	}
	m.answers = append(m.answers, a)
}

// result merges the answers.
func (m *manualRun) result() (workload.RuleRun, error) {
	var runs []workload.RuleRun
	var err error
	for _, a := range m.answers {
		declined := len(a.value.Served) == 0
		missed := slices.ContainsFunc(a.value.Unstarted, func(slot string) bool { return !m.served[slot] })
		resumable := m.ID != "" && !declined && errors.Is(a.err, op.ErrInterrupted)
		switch {
		case declined && !missed: // other nodes have run its slots
		case resumable:
			return workload.RuleRun{}, a.err
		case a.err != nil:
			err = cmp.Or(err, a.problem())
		default:
			runs = append(runs, a.value.RuleRun)
			if missed && !declined {
				err = cmp.Or(err, errors.New("a replica was "+runner.NotStarted))
			}
		}
	}
	if len(runs) == 0 {
		return workload.RuleRun{}, cmp.Or(err, errNoNode(m.Ref))
	}
	run := worst(runs)
	if err != nil {
		run.Message = "some nodes did not run the rule: " + err.Error()
	}
	return run, nil
}

// worst returns the first failed run, or else the first one.
func worst(runs []workload.RuleRun) workload.RuleRun {
	failed := slices.IndexFunc(runs, func(r workload.RuleRun) bool { return r.Error != "" })
	return runs[max(0, failed)]
}
