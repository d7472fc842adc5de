package alerting

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/parser"
	"github.com/expr-lang/expr/vm"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Rule is a threshold. One of the form any(nodes|apps|instances, …) makes an alert for each that it holds for; another
// makes one for the cluster.
type Rule struct {
	Name string `json:"name"`
	When string `json:"when"`
	// For is how long When must hold without a break; a minute where it is nil.
	For *topology.Duration `json:"for,omitempty"`
	// Clear ends the alert; without it that ends when When no longer holds. Of the form all(LIST, …) it counts for each.
	Clear string `json:"clear,omitempty"`
	// Severity is warning where it is empty.
	Severity workload.Severity `json:"severity,omitempty"`
	Message  string            `json:"message,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
}

// RuleKind begins the kind of a rule's alerts; its name follows.
const RuleKind = "Rule/"

const (
	// maxSubjects bounds the alerts of one rule.
	maxSubjects = 50
	// maxNodes and maxLoops bound the work of an expression: its size, and how deep its loops lie in one another.
	maxNodes, maxLoops = 300, 2
)

// compiled is a Rule that can be run.
type compiled struct {
	Rule
	when, clear expression
}

// expression is true or false. With a list it is the filter of that list instead.
type expression struct {
	program *vm.Program
	list    string
	// fields that it reads of the list's elements.
	fields []string
}

func (r Rule) compile(place string) (c compiled, err error) {
	c.Rule = r
	if r.When == "" {
		return c, invalid(place, "when is missing, such as when: any(nodes, .temperature > 75)")
	}
	if c.when, err = compile(r.When, "any", ""); err != nil {
		return c, invalid(place+".when", "%v", err)
	}
	if r.Clear != "" {
		if c.clear, err = compile(r.Clear, "all", cmp.Or(c.when.list, "none")); err != nil {
			return c, invalid(place+".clear", "%v", err)
		}
	}
	if len(r.Message) > maxText {
		return c, invalid(place+".message", "it has more than %d bytes", maxText)
	}
	if r.For != nil {
		err = between(place+".for", *r.For, 0, 7*24*time.Hour)
	}
	return c, cmp.Or(err, validateSeverity(place, r.Severity), validateLabels(place, r.Labels))
}

// compile makes a filter of quantifier(LIST, …), for any list or for only one.
func compile(text, quantifier, only string) (e expression, err error) {
	if len(text) > maxText {
		return e, fmt.Errorf("it has more than %d bytes", maxText)
	}
	options := []expr.Option{expr.Env(Facts{}), expr.MaxNodes(maxNodes)}
	if e.program, err = expr.Compile(text, append(options, expr.AsBool(), expr.WarnOnAny())...); err != nil {
		return e, explain(err)
	}
	tree, err := parser.Parse(text)
	if err != nil {
		return e, explain(err)
	}
	if depth(tree.Node) > maxLoops {
		return e, fmt.Errorf("it has ranges, or more than %d loops in one another", maxLoops)
	}
	top, ok := tree.Node.(*ast.BuiltinNode)
	if !ok || top.Name != quantifier {
		return e, nil
	}
	list, ok := top.Arguments[0].(*ast.IdentifierNode)
	if !ok || only != "" && list.Value != only {
		return e, nil
	}
	ast.Walk(&top.Arguments[1], visitor(func(n ast.Node) {
		if m, ok := n.(*ast.MemberNode); ok {
			if name, ok := m.Property.(*ast.StringNode); ok && !slices.Contains(e.fields, name.Value) {
				e.fields = append(e.fields, name.Value)
			}
		}
	}))
	e.list = list.Value
	e.program, err = expr.Compile(strings.Replace(text, quantifier, "filter", 1), options...)
	return e, explain(err)
}

type visitor func(ast.Node)

func (v visitor) Visit(n *ast.Node) { v(*n) }

// depth is how many loops lie in one another; a range counts as too many.
func depth(root ast.Node) (deepest int) {
	ast.Walk(&root, visitor(func(n ast.Node) {
		switch n := n.(type) {
		case *ast.PredicateNode:
			if deepest <= maxLoops {
				deepest = max(deepest, 1+depth(n.Node))
			}
		case *ast.BinaryNode:
			if n.Operator == ".." {
				deepest = maxLoops + 1
			}
		}
	}))
	return deepest
}

// explain puts the library's error into one line, with the names that there are.
func explain(err error) error {
	var at *file.Error
	if !errors.As(err, &at) {
		if err != nil && strings.HasPrefix(err.Error(), "expected bool") {
			return errors.New("it is not true or false: compare it, such as any(nodes, .temperature > 75)")
		}
		return err
	}
	message := strings.NewReplacer("alerting.", "", "float64", "number").Replace(at.Message)
	if strings.HasPrefix(message, "unknown name") {
		message += ": use nodes, apps or instances, and a dot before their fields"
	}
	for _, t := range []reflect.Type{reflect.TypeFor[Node](), reflect.TypeFor[App](), reflect.TypeFor[Instance]()} {
		if strings.Contains(message, t.Name()+" has no field") {
			message += ": it has " + strings.Join(fieldNames(t), ", ")
		}
	}
	return fmt.Errorf("column %d: %s", at.Column+1, message)
}

func fieldNames(t reflect.Type) (names []string) {
	for f := range t.Fields() {
		if name := f.Tag.Get("expr"); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// run returns the subjects for which it is true: some of the list, or the cluster.
func (e expression) run(f Facts) ([]subject, error) {
	out, err := expr.Run(e.program, f)
	if err != nil {
		return nil, explain(err)
	}
	if out == true {
		return []subject{theCluster{}}, nil
	}
	list, _ := out.([]any)
	subjects := make([]subject, 0, len(list))
	for _, x := range list {
		if s, ok := x.(subject); ok {
			subjects = append(subjects, s)
		}
	}
	return subjects, nil
}

// Evaluator runs rules again and again, and remembers since when each holds.
type Evaluator struct {
	rules []compiled
	since map[string]time.Time // by the alert's id
}

// NewEvaluator compiles the rules.
func NewEvaluator(rules []Rule) (*Evaluator, error) {
	e := &Evaluator{}
	for i, r := range rules {
		c, err := r.compile(fmt.Sprintf("rules[%d]", i))
		if err != nil {
			return nil, err
		}
		e.rules = append(e.rules, c)
	}
	return e, nil
}

// NeedsStats reports whether a rule may read the processor time or memory of instances, which costs a question to
// every node.
func (e *Evaluator) NeedsStats() bool {
	return slices.ContainsFunc(e.rules, func(r compiled) bool {
		text := r.When + r.Clear
		return strings.Contains(text, "instances") && (strings.Contains(text, "cpu") || strings.Contains(text, "memory"))
	})
}

// Evaluate returns the alerts of rules that are to stand now. standing are those that do: they keep their words, and
// stay while their subject's figures are not known.
func (e *Evaluator) Evaluate(f Facts, standing []workload.Alert, now time.Time) (due []workload.Alert) {
	since := map[string]time.Time{}
	for _, r := range e.rules {
		own := slices.DeleteFunc(slices.Clone(standing), func(a workload.Alert) bool { return a.Kind != RuleKind+r.Name })
		holds, err := r.when.run(f)
		var cleared []subject
		if err == nil && r.Clear != "" {
			cleared, err = r.clear.run(f)
		}
		if err != nil {
			failed := r.alert(failure{})
			failed.Message = fmt.Sprintf("rule %s cannot be evaluated: %v", r.Name, err)
			due = append(append(due, slices.DeleteFunc(own, func(a workload.Alert) bool { return a.ID == failed.ID })...), failed)
			continue
		}
		due = append(due, slices.DeleteFunc(slices.Clone(own), func(a workload.Alert) bool { return r.ends(a, f, holds, cleared) })...)
		patience := time.Minute
		if r.For != nil {
			patience = time.Duration(*r.For)
		}
		for _, s := range holds[:min(len(holds), maxSubjects)] {
			a := r.alert(s)
			if slices.ContainsFunc(own, func(o workload.Alert) bool { return o.ID == a.ID }) {
				continue
			}
			if since[a.ID] = cmp.Or(e.since[a.ID], now); now.Sub(since[a.ID]) >= patience {
				due = append(due, a)
			}
		}
	}
	e.since = since
	return due
}

// ends reports whether an alert of the rule is over.
func (r compiled) ends(a workload.Alert, f Facts, holds, cleared []subject) bool {
	isIt := func(s subject) bool { return r.id(s) == a.ID }
	all := f.subjects(r.when.list)
	i := slices.IndexFunc(all, isIt)
	switch {
	case i < 0: // its subject is gone
		return true
	case slices.ContainsFunc(holds, isIt), all[i].unknown():
		return false
	}
	return r.Clear == "" || r.clear.list == "" && len(cleared) > 0 || slices.ContainsFunc(cleared, isIt)
}

// id cannot be that of another rule's alert: no name has a colon.
func (r compiled) id(s subject) string {
	return strings.TrimSuffix("Rule-"+r.Name+":"+s.about().key, ":")
}

func (r compiled) alert(s subject) workload.Alert {
	about := s.about()
	message := cmp.Or(r.Message, r.Name)
	if about.name != "" {
		message = about.name + ": " + message
	}
	var values []string
	for f, v := range reflect.ValueOf(s).Fields() {
		if name := f.Tag.Get("expr"); slices.Contains(r.when.fields, name) && (v.CanFloat() || v.CanInt()) {
			values = append(values, name+" "+strings.TrimSuffix(fmt.Sprintf("%.1f", v.Convert(reflect.TypeFor[float64]()).Float()), ".0"))
		}
	}
	if len(values) > 0 {
		message += " (" + strings.Join(values, ", ") + ")"
	}
	return workload.Alert{
		ID: r.id(s), Kind: RuleKind + r.Name, Node: about.node, App: about.app, Severity: cmp.Or(r.Severity, workload.SeverityWarning),
		Message: message, Hint: "the rule is " + r.When,
	}
}
