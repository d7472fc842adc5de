package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// sample is a small module, as an importer. It maps import paths to source code.
type sample map[string]string

func (s sample) Import(path string) (*types.Package, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, s[path], 0)
	if err != nil {
		return nil, err
	}
	config := types.Config{Importer: s}
	return config.Check(path, files, []*ast.File{file}, nil)
}

// listSample lists the API of the sample module after replacing one piece of its code.
func listSample(t *testing.T, from, to string) []string {
	t.Helper()
	edit := strings.NewReplacer(from, to).Replace
	lines, err := declarations(sample{
		nodePackage: edit(`package node; type Options struct{ DataDir string }; func Run(Options) {}`),
		apiPackage: edit(`package api
			type Error struct{ Hint string }
			type Node struct{ Name string; Parts []Part }
			type Part struct{ Size int }
			type Service struct{ Internal bool }`),
		clientPackage: edit(`package client
			import "piccolo.io/piccolo/node/api"
			type HTTP struct{}
			func (*HTTP) Nodes(limit int) []api.Node`),
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

func TestOnlyBreakingChangesAreReported(t *testing.T) {
	before := strings.Join(listSample(t, "", ""), "\n")
	for _, c := range []struct {
		from, to string
		want     []string
	}{
		{"Name string", "Name, Site string", nil},
		{"limit int", "count int", nil},
		{"Internal bool", "", nil},
		{"limit int", "limit uint", []string{"client.HTTP.Nodes func(int) []api.Node"}},
		{"Size int", "Size int64", []string{"api.Part.Size field int"}},
		{"Hint string", "", []string{"api.Error.Hint field string"}},
		{"DataDir", "Dir", []string{"node.Options.DataDir field string"}},
	} {
		if got := missing(before, listSample(t, c.from, c.to)); !slices.Equal(got, c.want) {
			t.Errorf("%q to %q: got %q, want %q", c.from, c.to, got, c.want)
		}
	}
}
