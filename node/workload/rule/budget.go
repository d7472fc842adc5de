package rule

import (
	"errors"
	"reflect"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/vm"
)

// Expr's own budget counts allocations, but not time, nor values that contain another value many times. So each
// operation is also charged for the size of its operands before it runs: one step per value and per 4 bytes of text.
const (
	// maxSteps limits an evaluation, and maxOperand one operand.
	maxSteps, maxOperand = 500_000, 30_000
	// maxPatterns limits the compiled size of all literal regular expressions in an expression, and of each computed
	// one.
	maxPatterns = 4000
	// slowWeight multiplies the charge of functions that take quadratic time or read files.
	slowWeight = 100
	// compileWeight multiplies the charge of compiling a computed pattern.
	compileWeight = 10
	// These names are not valid identifiers, so an expression can neither call nor shadow them.
	chargeName, matchName = "(charge)", "(matches)"
)

var errBudget = errors.New("the expression needs too much memory or time: simplify it")

// program is a compiled expression that fails when it has used up its budget. It is safe for concurrent use.
type program struct{ code *vm.Program }

// budget is the number of steps that one evaluation has left.
type budget struct {
	left int
	// patterns holds the computed patterns that the evaluation has paid for.
	patterns map[string]pattern
}

type pattern struct {
	*regexp.Regexp
	size int
}

// newProgram compiles an expression that language.parse has accepted.
func newProgram(text string, options []expr.Option) (*program, error) {
	options = append(slices.Clip(options),
		expr.Function(chargeName, spend),
		expr.Function(matchName, match),
		expr.Patch(visitor(addCharges)),
	)
	code, err := expr.Compile(text, options...)
	return &program{code}, err
}

// run evaluates a copy of the program, in which a new budget replaces the empty ones among the constants.
func (p *program) run(env any) (any, error) {
	code := *p.code
	left := &budget{left: maxSteps}
	code.Constants = slices.Clone(code.Constants)
	for i, c := range code.Constants {
		if _, ok := c.(budget); ok {
			code.Constants[i] = left
		}
	}
	return expr.Run(&code, env)
}

// spend takes an operand, a weight and the budget, and returns the operand.
func spend(args ...any) (any, error) {
	n := sizeOf(reflect.ValueOf(args[0]), maxOperand)
	b := args[2].(*budget)
	b.left -= n * args[1].(int)
	if n > maxOperand || b.left < 0 {
		return nil, errBudget
	}
	return args[0], nil
}

// match takes a text, a computed pattern and the budget, and reports whether the text matches.
func match(args ...any) (any, error) {
	if args[0] == nil || args[1] == nil {
		return false, nil
	}
	text, isText := args[0].(string)
	source, isSource := args[1].(string)
	if !isText || !isSource {
		return nil, errors.New("matches needs text on both sides")
	}
	b := args[2].(*budget)
	p, err := b.compile(source)
	if err == nil {
		_, err = spend(text, 1+p.size/16, b)
	}
	return err == nil && p.MatchString(text), err
}

// compile returns a computed pattern. Each step is charged before it runs.
func (b *budget) compile(source string) (p pattern, err error) {
	if _, err := spend(source, 1, b); err != nil {
		return p, err
	}
	if p, ok := b.patterns[source]; ok {
		return p, nil
	}
	weight := compileWeight
	if strings.Contains(source, "(?") { // ignoring case makes large ranges slow to parse
		weight = slowWeight
	}
	if b.left -= len(source) * weight; len(source) > maxPatterns || b.left < 0 {
		return p, errBudget
	}
	p.size = patternSize(source)
	if b.left -= p.size * compileWeight; p.size > maxPatterns || b.left < 0 {
		return p, errBudget
	}
	if p.Regexp, err = regexp.Compile(source); err != nil {
		return p, err
	}
	if b.patterns == nil {
		b.patterns = map[string]pattern{}
	}
	b.patterns[source] = p
	return p, nil
}

// sizeOf returns the size of v in steps. It stops counting above limit.
func sizeOf(v reflect.Value, limit int) int {
	n := 1
	switch v.Kind() {
	case reflect.Interface:
		return sizeOf(v.Elem(), limit)
	case reflect.String:
		n += v.Len() / 4
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && n <= limit; i++ {
			n += sizeOf(v.Index(i), limit-n)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && n <= limit; i++ {
			n += sizeOf(v.Field(i), limit-n)
		}
	case reflect.Map:
		for i := v.MapRange(); i.Next() && n <= limit; {
			n += sizeOf(i.Key(), limit-n) + sizeOf(i.Value(), limit-n)
		}
	}
	return n
}

// addCharges wraps the operands of a node in calls of spend.
func addCharges(node ast.Node) {
	charge := func(operand *ast.Node, weight int) {
		ast.Patch(operand, &ast.CallNode{
			Callee:    &ast.IdentifierNode{Value: chargeName},
			Arguments: []ast.Node{*operand, &ast.IntegerNode{Value: weight}, &ast.ConstantNode{Value: budget{}}},
		})
	}
	switch n := node.(type) {
	case *ast.BinaryNode:
		switch literal, ok := n.Right.(*ast.StringNode); {
		case n.Operator != "matches":
			charge(&n.Left, 1)
			charge(&n.Right, 1)
		case ok:
			charge(&n.Left, 1+patternSize(literal.Value)/16)
		default: // becomes match(left, right, budget) == true
			call := &ast.CallNode{
				Callee:    &ast.IdentifierNode{Value: matchName},
				Arguments: []ast.Node{n.Left, n.Right, &ast.ConstantNode{Value: budget{}}},
			}
			call.SetLocation(n.Location())
			n.Operator = "=="
			n.Left = call
			n.Right = &ast.BoolNode{Value: true}
		}
	case *ast.PredicateNode:
		charge(&n.Node, 1)
	case *ast.PairNode:
		charge(&n.Key, 1)
	case *ast.MemberNode:
		if _, named := n.Property.(*ast.StringNode); !named {
			charge(&n.Property, 1)
		}
	case *ast.SliceNode:
		charge(&n.Node, 1)
	case *ast.CallNode:
		if _, method := n.Callee.(*ast.MemberNode); method {
			for i, arg := range n.Arguments {
				kind := arg.Type().Kind()
				needsStaticType := kind == reflect.Pointer || kind == reflect.Int
				if !needsStaticType {
					charge(&n.Arguments[i], 1)
				}
			}
		}
	case *ast.BuiltinNode:
		loops := slices.ContainsFunc(n.Arguments, func(arg ast.Node) bool {
			_, ok := arg.(*ast.PredicateNode)
			return ok
		})
		for i, arg := range n.Arguments {
			switch {
			case loops, n.Name == "len" && arg.Type().Kind() == reflect.Slice: // a loop is charged for each iteration
			case n.Name == "uniq", n.Name == "date", n.Name == "timezone":
				charge(&n.Arguments[i], slowWeight)
			default:
				charge(&n.Arguments[i], 1)
			}
		}
	}
}

// patternSize estimates the compiled size of a regular expression.
func patternSize(source string) int {
	parsed, err := syntax.Parse(source, syntax.Perl)
	if err != nil {
		return 0 // the compiler reports it
	}
	var size func(*syntax.Regexp) int
	size = func(r *syntax.Regexp) int {
		n := 1 + len(r.Rune)
		for _, sub := range r.Sub {
			n += size(sub)
		}
		return min(n, maxPatterns+1) * max(1, r.Min, r.Max)
	}
	return size(parsed)
}

// checkSize rejects an expression that is too expensive to compile. The parser uses b twice in a < b < c, so the tree
// can be exponentially larger than its text.
func checkSize(root ast.Node) (err error) {
	defer func() {
		if err != nil {
			_ = recover() // a panic is the only way to end ast.Walk
		}
	}()
	nodes := 0
	patterns := 0
	ast.Walk(&root, visitor(func(n ast.Node) {
		if b, ok := n.(*ast.BinaryNode); ok && b.Operator == "matches" {
			if literal, ok := b.Right.(*ast.StringNode); ok {
				patterns += patternSize(literal.Value)
			}
		}
		if nodes++; nodes > 2*maxNodes {
			err = errBudget
		} else if patterns > maxPatterns {
			err = errors.New("the pattern after matches is too large: use smaller repeat counts")
		}
		if err != nil {
			panic(err)
		}
	}))
	return nil
}
