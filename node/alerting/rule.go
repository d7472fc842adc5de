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

// Rule defines an alert condition. A condition of the form any(nodes|apps|instances, …) raises one alert per matching
// element. Any other condition raises one alert for the cluster.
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

const (
	// maxSubjects limits the alerts per rule.
	maxSubjects = 50
	// maxNodes and maxLoops limit the size and loop nesting of an expression.
	maxNodes, maxLoops = 300, 2
)

// compiled is a Rule with compiled expressions.
type compiled struct {
	Rule
	when, clear expression
}

// expression is a boolean expression or, if list is set, a filter over that list.
type expression struct {
	program *vm.Program
	list    string
	// fields lists the element fields that the filter reads.
	fields []string
}

func (r Rule) compile(place string) (c compiled, err error) {
	c.Rule = r
	if r.When == "" {
		return c, invalid(place, "when is required, for example when: any(nodes, .temperature > 75)")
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
		return c, invalid(place+".message", "too long: the limit is %d bytes", maxText)
	}
	if r.For != nil {
		err = between(place+".for", *r.For, 0, 7*24*time.Hour)
	}
	return c, cmp.Or(err, validateSeverity(place, r.Severity), validateLabels(place, r.Labels))
}

// compile compiles an expression. It turns quantifier(LIST, …) into a filter if only is empty or names LIST.
func compile(text, quantifier, only string) (e expression, err error) {
	if len(text) > maxText {
		return e, fmt.Errorf("too long: the limit is %d bytes", maxText)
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
		return e, fmt.Errorf("must not contain ranges or more than %d nested loops", maxLoops)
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

// depth returns the loop nesting depth. A range counts as exceeding maxLoops.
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

// explain rewrites an expr error as one line and lists the valid names.
func explain(err error) error {
	var at *file.Error
	if !errors.As(err, &at) {
		if err != nil && strings.HasPrefix(err.Error(), "expected bool") {
			return errors.New("must be a boolean expression, for example any(nodes, .temperature > 75)")
		}
		return err
	}
	message := strings.NewReplacer("alerting.", "", "float64", "number").Replace(at.Message)
	if strings.HasPrefix(message, "unknown name") {
		message += ": use nodes, apps or instances, and prefix their fields with a dot"
	}
	for _, t := range []reflect.Type{reflect.TypeFor[Node](), reflect.TypeFor[App](), reflect.TypeFor[Instance]()} {
		if strings.Contains(message, t.Name()+" has no field") {
			message += ": valid fields are " + strings.Join(fieldNames(t), ", ")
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

// run returns the subjects for which e is true: elements of its list, or the cluster.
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

// Evaluator evaluates rules repeatedly and tracks how long each condition has been true.
type Evaluator struct {
	rules []compiled
	since map[string]time.Time // by alert ID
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

// NeedsStats reports whether a rule may read the CPU or memory usage of instances, which requires querying every node.
func (e *Evaluator) NeedsStats() bool {
	return slices.ContainsFunc(e.rules, func(r compiled) bool {
		text := r.When + r.Clear
		return strings.Contains(text, "instances") && (strings.Contains(text, "cpu") || strings.Contains(text, "memory"))
	})
}

// Evaluate returns the rule alerts that should be active now, given those that are already active. Active
// alerts keep their message and stay active while their subject's metrics are unknown.
func (e *Evaluator) Evaluate(f Facts, active []workload.Alert, now time.Time) (due []workload.Alert) {
	since := map[string]time.Time{}
	for _, r := range e.rules {
		own := slices.DeleteFunc(slices.Clone(active), func(a workload.Alert) bool { return a.Kind != RuleKind+r.Name })
		holds, err := r.when.run(f)
		var cleared []subject
		if err == nil && r.Clear != "" {
			cleared, err = r.clear.run(f)
		}
		if err != nil {
			failed := r.alert(failure{})
			failed.Message = fmt.Sprintf("cannot evaluate rule %s: %v", r.Name, err)
			due = append(append(due, slices.DeleteFunc(own, func(a workload.Alert) bool { return a.ID == failed.ID })...), failed)
			continue
		}
		due = append(due, slices.DeleteFunc(slices.Clone(own), func(a workload.Alert) bool { return r.ends(a, f, holds, cleared) })...)
		pending := time.Minute
		if r.For != nil {
			pending = time.Duration(*r.For)
		}
		for _, s := range holds[:min(len(holds), maxSubjects)] {
			a := r.alert(s)
			if slices.ContainsFunc(own, func(o workload.Alert) bool { return o.ID == a.ID }) {
				continue
			}
			if since[a.ID] = cmp.Or(e.since[a.ID], now); now.Sub(since[a.ID]) >= pending {
				due = append(due, a)
			}
		}
	}
	e.since = since
	return due
}

// ends reports whether an active alert of the rule is resolved.
func (r compiled) ends(a workload.Alert, f Facts, holds, cleared []subject) bool {
	isIt := func(s subject) bool { return r.id(s) == a.ID }
	all := f.subjects(r.when.list)
	i := slices.IndexFunc(all, isIt)
	switch {
	case i < 0: // the subject no longer exists
		return true
	case slices.ContainsFunc(holds, isIt), all[i].unknown():
		return false
	}
	return r.Clear == "" || r.clear.list == "" && len(cleared) > 0 || slices.ContainsFunc(cleared, isIt)
}

// id returns the alert ID for s. It is unique across rules because names cannot contain a colon.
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
		Message: message, Hint: "rule condition: " + r.When,
	}
}
