package rule

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/types"

	"piccolo.io/piccolo/node/workload"
)

// condition compiles When or Clear for the place where the rule runs, and records the facts that it reads.
func (r *Rule) condition(text string, signals map[string]workload.Signal) (*program, error) {
	declared := types.Map{}
	for name, s := range signals {
		declared[name] = types.TypeOf(s.Default)
	}
	// expr cannot compile the fields of a struct inside a types.Map.
	env := map[string]any{"signals": declared, "time": Time{}}
	l := language{example: `signals.gear == "park"`}
	if r.Do.OnNode() {
		env["node"] = Host{}
		env["online"] = false
		l.names = fmt.Sprintf("a rule with do: %s runs on a node and can read signals, time, node and online", r.Do)
	} else {
		env["service"] = Service{}
		env["nodes"] = []Node{}
		env["apps"] = []App{}
		env["instances"] = []Instance{}
		l.names = fmt.Sprintf(
			"a rule with do: %s runs on the leader and can read signals, time, service, nodes, apps and instances",
			r.Do)
	}
	l.options = []expr.Option{expr.Env(env), expr.DisableBuiltin("now")}
	root, err := l.parse(text)
	if err != nil {
		return nil, err
	}
	if err := r.addReads(root, env, signals); err != nil {
		return nil, err
	}
	return l.compile(text)
}

// addReads adds the facts that an expression reads to r.reads. Facts must be named literally, so that Step can tell
// whether they are known.
func (r *Rule) addReads(root ast.Node, env map[string]any, signals map[string]workload.Signal) error {
	bare := 0 // uses of a record without a field name
	isRecord := func(name string) bool { return slices.Contains([]string{"signals", "time", "service", "$env"}, name) }
	ast.Walk(&root, visitor(func(n ast.Node) {
		switch n := n.(type) {
		case *ast.IdentifierNode:
			if isRecord(n.Value) {
				bare++
			} else if env[n.Value] != nil {
				r.reads = append(r.reads, n.Value)
			}
		case *ast.MemberNode:
			record, _ := n.Node.(*ast.IdentifierNode)
			field, named := n.Property.(*ast.StringNode)
			switch {
			case !named:
			case record != nil && isRecord(record.Value) && record.Value != "$env":
				bare--
				r.reads = append(r.reads, record.Value+"."+field.Value)
			case slices.Contains([]string{"cpu", "load", "memory", "memory_available", "disk", "temperature", "flash"}, field.Value):
				r.readsUsage = true
			}
		}
	}))
	slices.Sort(r.reads)
	r.reads = slices.Compact(r.reads)
	for _, name := range r.Signals() {
		s, ok := signals[name]
		switch {
		case !ok:
			return fmt.Errorf("unknown signal %.70q: declare it under signals in the top-level x-piccolo", name)
		case s.Metric != "" && r.Do.OnNode():
			return fmt.Errorf(
				"signal %s is a metric, which only the leader reads: pass it on through a rule with do: set", name)
		}
	}
	if bare > 0 {
		return errors.New("signals, time and service must be followed by a field name, such as time.hour")
	}
	return nil
}

// Signals returns the sorted names of the signals that the rule's conditions read.
func (r *Rule) Signals() (names []string) {
	for _, fact := range r.reads {
		if name, ok := strings.CutPrefix(fact, "signals."); ok {
			names = append(names, name)
		}
	}
	return names
}

// NeedsStats reports whether the rule reads the CPU or memory usage of instances, which requires querying their nodes.
func (r *Rule) NeedsStats() bool {
	return r.Reads("service.cpu") || r.Reads("service.memory") || r.Reads("instances") && r.readsUsage
}

// Reads reports whether a condition of the rule reads the fact, such as "nodes" or "service.cpu".
func (r *Rule) Reads(fact string) bool { return slices.Contains(r.reads, fact) }

func (r *Rule) readsTime() bool {
	return r.Reads("time.hour") || r.Reads("time.minute") || r.Reads("time.weekday")
}

// evaluate evaluates When and Clear, and sets the Values, Unknown and Problem of s.
func (r *Rule) evaluate(s *State, f Facts, date time.Time) Verdict {
	local := date.In(r.zone)
	now := Time{Hour: local.Hour(), Minute: local.Minute(), Weekday: int(local.Weekday())}
	s.Values = make(map[string]any, len(r.reads))
	for _, fact := range r.reads {
		value, known := r.value(fact, f, now)
		s.Values[fact] = value
		if !known || date.IsZero() && strings.HasPrefix(fact, "time.") {
			s.Values[fact] = nil
			s.Unknown = append(s.Unknown, fact)
		}
	}
	if len(s.Unknown) > 0 {
		return Verdict{Unknown: true}
	}
	env := map[string]any{
		"signals": f.Signals, "time": now, "node": f.Node, "online": f.Online,
		"service": f.Service, "nodes": f.Nodes, "apps": f.Apps, "instances": f.Instances,
	}
	holds, err := r.when.run(env)
	clears := any(true)
	if err == nil && r.clear != nil {
		clears, err = r.clear.run(env)
	}
	if err != nil {
		s.Problem = "cannot evaluate the condition: " + language{}.explain(err).Error()
	}
	return Verdict{Holds: holds == true, Clears: clears == true, Unknown: err != nil}
}

// value returns a fact for display, and whether it is known. A list is shown as its length.
func (r *Rule) value(fact string, f Facts, now Time) (any, bool) {
	switch fact {
	case "time.hour":
		return now.Hour, true
	case "time.minute":
		return now.Minute, true
	case "time.weekday":
		return now.Weekday, true
	case "node":
		return f.Node.Name, true
	case "online":
		return f.Online, true
	case "service.replicas":
		return f.Service.Replicas, true
	case "service.cpu":
		return f.Service.CPU, !math.IsNaN(f.Service.CPU)
	case "service.memory":
		return f.Service.Memory, !math.IsNaN(f.Service.Memory)
	case "nodes":
		return len(f.Nodes), !r.readsUsage || !f.Unheard()
	case "apps":
		return len(f.Apps), true
	case "instances":
		unmeasured := func(i Instance) bool { return workload.InstanceState(i.State).Runs() && math.IsNaN(i.CPU) }
		return len(f.Instances), !r.readsUsage || !slices.ContainsFunc(f.Instances, unmeasured)
	}
	value := f.Signals[strings.TrimPrefix(fact, "signals.")]
	return value, value != nil
}
