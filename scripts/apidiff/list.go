package main

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// listing collects the declarations of an API.
type listing struct {
	lines   map[string]bool
	exposed map[*types.TypeName]bool
}

// declarations returns the sorted declarations of the client, of the types that it exposes, and of node.Run.
func declarations(packages types.Importer) ([]string, error) {
	scopes := map[string]*types.Scope{}
	for _, path := range []string{clientPackage, apiPackage, nodePackage} {
		pkg, err := packages.Import(path)
		if err != nil {
			return nil, err
		}
		scopes[path] = pkg.Scope()
	}

	l := listing{lines: map[string]bool{}, exposed: map[*types.TypeName]bool{}}
	for _, name := range scopes[clientPackage].Names() {
		object := scopes[clientPackage].Lookup(name)
		onlyForNodes := name == "Agent" || name == "DialAgent"
		if object.Exported() && !onlyForNodes {
			l.addObject(object)
			l.expose(object.Type())
		}
	}
	// The client returns this type as an error, so no signature names it.
	l.expose(scopes[apiPackage].Lookup("Error").Type())

	// The types of the options are not exposed: some are the daemon's own interfaces, for tests.
	l.addObject(scopes[nodePackage].Lookup("Run"))
	l.addFields("node.Options", scopes[nodePackage].Lookup("Options").Type())

	for name := range l.exposed {
		// A package that was only referred to lacks its constants until it is imported.
		pkg, err := packages.Import(name.Pkg().Path())
		if err != nil {
			return nil, err
		}
		l.addConstants(pkg.Scope(), name.Type())
	}
	return slices.Sorted(maps.Keys(l.lines)), nil
}

func (l listing) add(format string, args ...any) { l.lines[fmt.Sprintf(format, args...)] = true }

// addObject adds a constant, a variable or a function.
func (l listing) addObject(object types.Object) {
	name := object.Pkg().Name() + "." + object.Name()
	switch object := object.(type) {
	case *types.Const:
		l.add("%s const %s = %s", name, format(object.Type()), object.Val().ExactString())
	case *types.Var:
		l.add("%s var %s", name, format(object.Type()))
	case *types.Func:
		l.add("%s %s", name, format(object.Type()))
	}
}

// addConstants adds the exported constants of type t.
func (l listing) addConstants(scope *types.Scope, t types.Type) {
	for _, name := range scope.Names() {
		constant, ok := scope.Lookup(name).(*types.Const)
		if ok && constant.Exported() && types.Identical(constant.Type(), t) {
			l.addObject(constant)
		}
	}
}

// addFields adds the exported fields of a struct type.
func (l listing) addFields(name string, t types.Type) {
	for field := range t.Underlying().(*types.Struct).Fields() {
		if field.Exported() {
			l.add("%s.%s field %s", name, field.Name(), format(field.Type()))
		}
	}
}

// expose adds the module's types that a program can reach from a value of type t.
func (l listing) expose(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			l.expose(argument)
		}
		l.exposeNamed(t.Origin())
	case *types.Map:
		l.expose(t.Key())
		l.expose(t.Elem())
	case interface{ Elem() types.Type }:
		l.expose(t.Elem())
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() || field.Embedded() {
				l.expose(field.Type())
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			l.expose(method.Type())
		}
	case *types.Signature:
		for v := range t.Params().Variables() {
			l.expose(v.Type())
		}
		for v := range t.Results().Variables() {
			l.expose(v.Type())
		}
	}
}

// exposeNamed adds a type of the module with its fields and methods.
func (l listing) exposeNamed(t *types.Named) {
	pkg := t.Obj().Pkg()
	ours := pkg != nil && strings.HasPrefix(pkg.Path(), module)
	if !ours || l.exposed[t.Obj()] {
		return
	}
	l.exposed[t.Obj()] = true

	name := pkg.Name() + "." + t.Obj().Name()
	if _, ok := t.Underlying().(*types.Struct); ok {
		l.add("%s struct", name)
		l.addFields(name, t)
	} else {
		// An interface is one line, because a new method breaks the programs that implement it.
		l.add("%s type %s", name, format(t.Underlying()))
	}
	l.expose(t.Underlying())

	for method := range t.Methods() {
		if !method.Exported() {
			continue
		}
		l.add("%s.%s %s", name, method.Name(), format(method.Type()))
		if pkg.Path() == clientPackage {
			l.expose(method.Type())
		}
	}
}

// format prints a type without the names of parameters, which may change.
func format(t types.Type) string {
	return types.TypeString(unnamed(t), (*types.Package).Name)
}

func unnamed(t types.Type) types.Type {
	signature, ok := t.(*types.Signature)
	if !ok {
		return t
	}
	strip := func(tuple *types.Tuple) *types.Tuple {
		var variables []*types.Var
		for v := range tuple.Variables() {
			variables = append(variables, types.NewParam(v.Pos(), v.Pkg(), "", unnamed(v.Type())))
		}
		return types.NewTuple(variables...)
	}
	params, results := strip(signature.Params()), strip(signature.Results())
	return types.NewSignatureType(nil, nil, nil, params, results, signature.Variadic())
}
