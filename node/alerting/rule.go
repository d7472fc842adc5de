package alerting

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// Rule defines an alert condition. A condition of the form any(nodes|apps|instances|secrets, …) raises one alert per
// matching element. Any other condition raises one alert for the cluster.
type Rule struct {
	Name string `json:"name"`
	When string `json:"when"`
	// For is how long When must be continuously true. Nil means one minute.
	For *topology.Duration `json:"for,omitempty"`
	// Clear is the condition that resolves the alert. By default, the alert resolves when When becomes false. A
	// condition of the form all(LIST, …) is evaluated per element.
	Clear string `json:"clear,omitempty"`
	// Severity defaults to warning.
	Severity workload.Severity `json:"severity,omitempty"`
	Message  string            `json:"message,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
}

// RuleKind is the prefix of the alert kind for rules. The rule's name follows it.
const RuleKind = "Rule/"

// maxSubjects limits the alerts per rule.
const maxSubjects = 50

// compiled is a Rule with compiled expressions.
type compiled struct {
	Rule
	when, clear rule.Query
	// err is why the rule cannot be compiled.
	err error
}

func (r Rule) compile(place string) (c compiled, err error) {
	c.Rule = r
	if r.When == "" {
		return c, invalid(place, "when is required, for example when: any(nodes, .temperature > 75)")
	}
	if c.when, err = rule.CompileQuery(r.When, "any", ""); err != nil {
		return c, invalid(place+".when", "%v", err)
	}
	if r.Clear != "" {
		if c.clear, err = rule.CompileQuery(r.Clear, "all", cmp.Or(c.when.List, "none")); err != nil {
			return c, invalid(place+".clear", "%v", err)
		}
	}
	if len(r.Message) > maxText {
		return c, invalid(place+".message", "too long: the limit is %d bytes", maxText)
	}
	if r.For != nil {
		err = between(place+".for", *r.For, 0, 7*24*time.Hour)
	}
	return c, cmp.Or(err, validateSeverity(place, r.Severity), validateLabels(place, r.Labels))
}

// matches returns the subjects for which q is true: elements of its list, or the cluster.
func matches(q rule.Query, f rule.Cluster) ([]subject, error) {
	found, err := q.Run(f)
	return asSubjects(found), err
}

// Evaluator evaluates rules repeatedly and tracks how long each condition has been true.
type Evaluator struct {
	rules  []compiled
	delays map[string]rule.Delay // by alert ID
	start  time.Time             // of the first evaluation
}

// NewEvaluator compiles the rules. If one is invalid, it returns the error together with an Evaluator that raises an
// alert for that rule and evaluates the others.
func NewEvaluator(rules []Rule) (*Evaluator, error) {
	e := &Evaluator{}
	var first error
	for i, r := range rules {
		c, err := r.compile(fmt.Sprintf("rules[%d]", i))
		c.err = err
		first = cmp.Or(first, err)
		e.rules = append(e.rules, c)
	}
	return e, first
}

// NeedsStats reports whether a rule may read the CPU or memory usage of instances, which requires querying every node.
func (e *Evaluator) NeedsStats() bool {
	return slices.ContainsFunc(e.rules, func(r compiled) bool {
		text := r.When + r.Clear
		usesMetrics := strings.Contains(text, "cpu") || strings.Contains(text, "memory")
		return usesMetrics && strings.Contains(text, "instances")
	})
}

// Evaluate returns the rule alerts that should be active now, given those that are already active. Active
// alerts keep their message and stay active while their subject's metrics are unknown.
func (e *Evaluator) Evaluate(f rule.Cluster, active []workload.Alert, now time.Time) (due []workload.Alert) {
	delays := map[string]rule.Delay{}
	e.start = cmp.Or(e.start, now)
	for _, r := range e.rules {
		own := slices.DeleteFunc(slices.Clone(active), func(a workload.Alert) bool { return a.Kind != RuleKind+r.Name })
		var holds, cleared []subject
		err := r.err
		if err == nil {
			holds, err = matches(r.when, f)
		}
		if err == nil && r.Clear != "" {
			cleared, err = matches(r.clear, f)
		}
		if err != nil {
			failed := r.alert(subject{fact: f, key: "@failed"})
			failed.Message = fmt.Sprintf("cannot evaluate rule %s: %v", r.Name, err)
			others := slices.DeleteFunc(own, func(a workload.Alert) bool { return a.ID == failed.ID })
			due = append(due, others...)
			due = append(due, failed)
			continue
		}
		resolved := func(a workload.Alert) bool { return r.ends(a, f, holds, cleared) }
		due = append(due, slices.DeleteFunc(slices.Clone(own), resolved)...)
		pending := time.Minute
		if r.For != nil {
			pending = time.Duration(*r.For)
		}
		for _, s := range holds[:min(len(holds), maxSubjects)] {
			a := r.alert(s)
			if slices.ContainsFunc(own, func(o workload.Alert) bool { return o.ID == a.ID }) {
				continue
			}
			delay := e.delays[a.ID]
			next := delay
			if on, _ := next.Switch(false, rule.Verdict{Holds: true}, pending, now.Sub(e.start)); on {
				due = append(due, a)
				next = delay // stays due until the alert has been raised
			}
			delays[a.ID] = next
		}
	}
	e.delays = delays
	return due
}

// ends reports whether an active alert of the rule is resolved.
func (r compiled) ends(a workload.Alert, f rule.Cluster, holds, cleared []subject) bool {
	isIt := func(s subject) bool { return r.id(s) == a.ID }
	all := subjects(f, r.when.List)
	i := slices.IndexFunc(all, isIt)
	if i < 0 { // the subject no longer exists
		return true
	}
	on, _ := new(rule.Delay).Switch(true, rule.Verdict{
		Holds: slices.ContainsFunc(holds, isIt), Unknown: all[i].unknown,
		Clears: r.Clear == "" || r.clear.List == "" && len(cleared) > 0 || slices.ContainsFunc(cleared, isIt),
	}, 0, 0)
	return !on
}

// id returns the alert ID for s. It is unique across rules because names cannot contain a colon. The ID is part
// of a route, so the slash in the name of an inherited rule is replaced.
func (r compiled) id(s subject) string {
	return strings.TrimSuffix("Rule-"+strings.ReplaceAll(r.Name, "/", ".")+":"+s.key, ":")
}

func (r compiled) alert(s subject) workload.Alert {
	message := cmp.Or(r.Message, r.Name)
	if s.name != "" {
		message = s.name + ": " + message
	}
	var values []string
	for f, v := range reflect.ValueOf(s.fact).Fields() {
		if name := f.Tag.Get("expr"); slices.Contains(r.when.Fields, name) && (v.CanFloat() || v.CanInt()) {
			number := v.Convert(reflect.TypeFor[float64]()).Float()
			values = append(values, name+" "+strings.TrimSuffix(fmt.Sprintf("%.1f", number), ".0"))
		}
	}
	if len(values) > 0 {
		message += " (" + strings.Join(values, ", ") + ")"
	}
	return workload.Alert{
		ID:       r.id(s),
		Kind:     RuleKind + r.Name,
		Node:     s.node,
		App:      s.app,
		Severity: cmp.Or(r.Severity, workload.SeverityWarning),
		Message:  message,
		Hint:     "rule condition: " + r.When,
	}
}
