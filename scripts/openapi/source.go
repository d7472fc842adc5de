package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
)

// source holds what reflection cannot see. Types are keyed by typeName, and fields by typeName + "." + the field name.
type source struct {
	docs map[string]string
	// constants holds the values of each type's string constants.
	constants map[string][]string
	// operations holds the doc comment of each declaration by ID, without the variable's name.
	operations map[string]string
}

// typeName returns a name such as "node/auth.Role".
func typeName(t reflect.Type) string {
	return strings.TrimPrefix(t.PkgPath(), "piccolo.io/piccolo/") + "." + t.Name()
}

func readSource(root string) (*source, error) {
	s := &source{docs: map[string]string{}, constants: map[string][]string{}, operations: map[string]string{}}
	return s, filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == root {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		dir, err := filepath.Rel(root, filepath.Dir(name))
		for _, decl := range file.Decls {
			if group, ok := decl.(*ast.GenDecl); ok {
				s.add(filepath.ToSlash(dir)+".", group)
			}
		}
		return err
	})
}

func (s *source) add(prefix string, group *ast.GenDecl) {
	for _, spec := range group.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			name := prefix + spec.Name.Name
			s.docs[name] = sentence(spec.Name.Name, spec.Doc, group.Doc)
			if t, ok := spec.Type.(*ast.StructType); ok {
				for _, f := range t.Fields.List {
					for _, field := range f.Names {
						s.docs[name+"."+field.Name] = text(f.Doc, f.Comment)
					}
				}
			}
		case *ast.ValueSpec:
			for i, value := range spec.Values {
				if t, ok := spec.Type.(*ast.Ident); ok && group.Tok == token.CONST && stringOf(value) != "" {
					s.constants[prefix+t.Name] = append(s.constants[prefix+t.Name], stringOf(value))
				}
				if id := operationID(value); id != "" {
					s.operations[id] = sentence(spec.Names[i].Name, spec.Doc, group.Doc)
				}
			}
		}
	}
}

// operationID returns the ID of an op.Op literal, or "" for any other expression.
func operationID(e ast.Expr) string {
	literal, ok := e.(*ast.CompositeLit)
	if !ok {
		return ""
	}
	if _, generic := literal.Type.(*ast.IndexListExpr); generic {
		for _, element := range literal.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				if key, ok := pair.Key.(*ast.Ident); ok && key.Name == "ID" {
					return stringOf(pair.Value)
				}
			}
		}
	}
	return ""
}

func stringOf(e ast.Expr) (s string) {
	if literal, ok := e.(*ast.BasicLit); ok {
		s, _ = strconv.Unquote(literal.Value) // empty unless it is a string
	}
	return s
}

// text returns the first nonempty comment on one line.
func text(comments ...*ast.CommentGroup) string {
	for _, c := range comments {
		if words := strings.Fields(c.Text()); len(words) > 0 {
			return strings.Join(words, " ")
		}
	}
	return ""
}

// sentence returns a doc comment without its subject: "Foo is a bar." becomes "A bar."
func sentence(name string, comments ...*ast.CommentGroup) string {
	rest, found := strings.CutPrefix(text(comments...), name+" ")
	if !found {
		return rest
	}
	return capitalized(strings.TrimPrefix(rest, "is "))
}

func capitalized(s string) string { return strings.ToUpper(s[:min(1, len(s))]) + s[min(1, len(s)):] }
