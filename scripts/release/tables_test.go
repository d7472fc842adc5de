package release

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

// compareTable compares want with the names in the first column of the table that follows the test's marker in page.
func compareTable(t *testing.T, page string, want []string) {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "<!-- Checked by "+t.Name()+". -->\n\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var got []string
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]+`).FindAllString(table, -1) {
		for _, name := range regexp.MustCompile("`(\\w+/?)").FindAllStringSubmatch(cell, -1) { // `Rule/NAME` is the prefix Rule/
			got = append(got, name[1])
		}
	}
	for _, name := range want {
		if !slices.Contains(got, name) {
			t.Errorf("the table in %s lacks %s", page, name)
		}
	}
	for _, name := range got {
		if !slices.Contains(want, name) {
			t.Errorf("the table in %s has %s, which was not found in the code", page, name)
		}
	}
}

func TestSettingsTable(t *testing.T) {
	var keys []string
	for field := range reflect.TypeFor[topology.Config]().Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		keys = append(keys, key)
	}
	compareTable(t, "docs/commands.md", keys)
}

// TestAlertsTable reads the source, because each package declares its own kinds of alerts.
func TestAlertsTable(t *testing.T) {
	constants := map[string]ast.Expr{} // by PACKAGE.NAME
	uses := map[string][]ast.Expr{}    // by package
	err := filepath.WalkDir("../../node", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		pkg := file.Name.Name
		uses[pkg] = append(uses[pkg], alertKinds(file)...)
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.CONST {
				for _, spec := range decl.Specs {
					spec := spec.(*ast.ValueSpec)
					for i, value := range spec.Values {
						constants[pkg+"."+spec.Names[i].Name] = value
					}
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	kinds, form := map[string]bool{}, regexp.MustCompile(`^[A-Z][a-z]+(/|([A-Z][a-z]+)+)$`)
	for pkg, list := range uses {
		for _, e := range list {
			if kind := leadingString(constants, pkg, e); form.MatchString(kind) {
				kinds[kind] = true
			}
		}
	}
	compareTable(t, "docs/alerts.md", slices.Sorted(maps.Keys(kinds)))
}

// alertKinds returns the expressions that may be the kind of an alert: the field Kind of an Alert, the arguments of the
// helpers that build one, and what a function that calls those helpers assigns to the variable kind.
func alertKinds(file *ast.File) (kinds []ast.Expr) {
	for _, decl := range file.Decls {
		var found, assigned []ast.Expr
		for n := range ast.Preorder(decl) {
			switch n := n.(type) {
			case *ast.CompositeLit:
				found = append(found, kindFields(n)...)
			case *ast.CallExpr:
				if slices.Contains([]string{"Warn", "alert", "newAlert", "raise"}, lastName(n.Fun)) || file.Name.Name == "agent" && lastName(n.Fun) == "add" {
					found = append(found, n.Args...)
				}
			case *ast.AssignStmt:
				if lastName(n.Lhs[0]) == "kind" {
					assigned = append(assigned, n.Rhs[0])
				}
			}
		}
		if len(found) > 0 {
			kinds = slices.Concat(kinds, found, assigned)
		}
	}
	return kinds
}

// kindFields returns the values of the field Kind if lit is an Alert, or a slice of them.
func kindFields(lit *ast.CompositeLit) (values []ast.Expr) {
	if lastName(lit.Type) != "Alert" {
		return nil
	}
	for n := range ast.Preorder(lit) {
		if field, ok := n.(*ast.KeyValueExpr); ok && lastName(field.Key) == "Kind" {
			values = append(values, field.Value)
		}
	}
	return values
}

// lastName returns Name for Name, x.Name and []x.Name.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.ArrayType:
		return lastName(e.Elt)
	}
	return ""
}

// leadingString returns the value of a string constant, or of the constant that begins a concatenation.
func leadingString(constants map[string]ast.Expr, pkg string, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		return strings.Trim(e.Value, `"`)
	case *ast.BinaryExpr:
		return leadingString(constants, pkg, e.X)
	case *ast.SelectorExpr:
		return leadingString(constants, lastName(e.X), e.Sel)
	case *ast.Ident:
		return leadingString(constants, pkg, constants[pkg+"."+e.Name])
	}
	return ""
}
