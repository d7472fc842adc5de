package rule

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/parser"
)

// maxText limits the bytes of an expression or message. maxNodes and maxLoops limit an expression's size and loop
// nesting.
const maxText, maxNodes, maxLoops = 1024, 300, 2

// language describes the names that an expression may use.
type language struct {
	options []expr.Option
	// names lists the valid names, and example is a valid expression. Both appear in errors.
	names, example string
}

// parse returns the syntax tree of an expression that is within the limits.
func (l language) parse(text string) (ast.Node, error) {
	if len(text) > maxText {
		return nil, fmt.Errorf("too long: the limit is %d bytes", maxText)
	}
	tree, err := parser.Parse(text)
	if err != nil {
		return nil, l.explain(err)
	}
	if err := checkSize(tree.Node); err != nil {
		return nil, err
	}
	if depth(tree.Node) > maxLoops {
		return nil, fmt.Errorf("must not contain ranges or more than %d nested loops", maxLoops)
	}
	return tree.Node, nil
}

// compile compiles a boolean expression that parse has accepted. It checks the types first, because charges hide them.
func (l language) compile(text string) (*program, error) {
	strict := append(l.options, expr.MaxNodes(maxNodes), expr.AsBool(), expr.WarnOnAny())
	if _, err := expr.Compile(text, strict...); err != nil {
		return nil, l.explain(err)
	}
	p, err := newProgram(text, l.options)
	return p, l.explain(err)
}

// explain rewrites an expr error as one line and lists the valid names.
func (l language) explain(err error) error {
	var at *file.Error
	if !errors.As(err, &at) {
		if err != nil && strings.HasPrefix(err.Error(), "expected bool") {
			return errors.New("must be a boolean expression, for example " + l.example)
		}
		return err
	}
	message := strings.NewReplacer("rule.", "", "float64", "number").Replace(at.Message)
	if strings.HasPrefix(message, "unknown name") {
		message += ": " + l.names
	}
	for _, fact := range []any{Node{}, App{}, Instance{}, Secret{}, Host{}, Service{}, Time{}} {
		if t := reflect.TypeOf(fact); strings.Contains(message, t.Name()+" has no field") {
			message += ": valid fields are " + strings.Join(fieldNames(t), ", ")
		}
	}
	return fmt.Errorf("column %d: %s", at.Column+1, message)
}

func fieldNames(t reflect.Type) (names []string) {
	for f := range t.Fields() {
		if name := f.Tag.Get("expr"); name != "-" {
			names = append(names, name)
		}
	}
	return names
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

// Query is a compiled condition of an alert rule: a boolean expression or, if List is set, a filter over that list.
type Query struct {
	program *program
	List    string
	// Fields lists the element fields that the filter reads.
	Fields []string
}

// CompileQuery compiles an expression over a Cluster. It turns quantifier(LIST, …) into a filter if only is empty or
// names LIST.
func CompileQuery(text, quantifier, only string) (q Query, err error) {
	l := language{
		options: []expr.Option{expr.Env(Cluster{})}, example: "any(nodes, .temperature > 75)",
		names: "use nodes, apps or instances (or secrets), and prefix their fields with a dot",
	}
	root, err := l.parse(text)
	if err != nil {
		return q, err
	}
	if q.program, err = l.compile(text); err != nil {
		return q, err
	}
	top, ok := root.(*ast.BuiltinNode)
	if !ok || top.Name != quantifier {
		return q, nil
	}
	list, ok := top.Arguments[0].(*ast.IdentifierNode)
	if !ok || only != "" && list.Value != only {
		return q, nil
	}
	ast.Walk(&top.Arguments[1], visitor(func(n ast.Node) {
		if m, ok := n.(*ast.MemberNode); ok {
			if name, ok := m.Property.(*ast.StringNode); ok && !slices.Contains(q.Fields, name.Value) {
				q.Fields = append(q.Fields, name.Value)
			}
		}
	}))
	q.List = list.Value
	q.program, err = newProgram(strings.Replace(text, quantifier, "filter", 1), l.options)
	return q, l.explain(err)
}

// Run returns the elements that match a filter. For a boolean expression, it returns c itself if the result is true.
func (q Query) Run(c Cluster) ([]any, error) {
	out, err := q.program.run(c)
	if out == true {
		return []any{c}, nil
	}
	list, _ := out.([]any)
	return list, language{}.explain(err)
}
