package podman

import (
	"go/ast"
	"go/parser"
	"go/token"
	gotypes "go/types"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// TestCreateRequestMatchesPodman reads the source of package specgen, which cannot be imported without build tags.
func TestCreateRequestMatchesPodman(t *testing.T) {
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/containers/podman/v5").Output()
	ok(t, err)
	names, _ := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "pkg/specgen/*.go"))
	theirs := structFields(t, names...)
	ours := structFields(t, "create_request.go")
	if len(ours) < reflect.TypeFor[createRequest]().NumField() {
		t.Fatalf("found only %d fields in create_request.go", len(ours))
	}
	for field := range ours {
		if !theirs[field] {
			t.Errorf("Podman has no field %s", field)
		}
	}
}

// structFields returns the name, unqualified type and tag of every struct field in the files.
func structFields(t *testing.T, files ...string) map[string]bool {
	fields, qualifier := map[string]bool{}, regexp.MustCompile(`\w+\.`)
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if f, ok := n.(*ast.Field); ok && len(f.Names) == 1 && f.Names[0].IsExported() {
				kind := strings.ToLower(qualifier.ReplaceAllString(gotypes.ExprString(f.Type), ""))
				field := f.Names[0].Name + " " + strings.Replace(kind, "namespacemode", "string", 1)
				if f.Tag != nil {
					field += " " + f.Tag.Value
				}
				fields[field] = true
			}
		}
	}
	return fields
}
