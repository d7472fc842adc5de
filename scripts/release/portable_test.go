//go:build lint

package release

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var smallFilesOnly = regexp.MustCompile(`^(\(\*os\.Root\)\.(Open|OpenFile|Create)|os\.OpenInRoot)$`)

// writesSmallFiles creates only files of up to keptproject.MaxProjectFile, and its layer may not import package disk.
const writesSmallFiles = "node/workload/compose/fetched.go"

// TestProgramIsPortable checks the program's types for a Mac and for 32 bits, which takes
// seconds where compiling takes minutes.
func TestProgramIsPortable(t *testing.T) {
	for system, arch := range map[string]string{"darwin": "arm64", "linux": "arm"} {
		listed := command{dir: projectRoot(t), env: []string{"GOOS=" + system, "GOARCH=" + arch, "CGO_ENABLED=0"},
			args: []string{"go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap", "."}}.must(t)
		positions, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
		for in := json.NewDecoder(strings.NewReader(listed)); in.More(); { // each after what it imports
			p := listedPackage{checked: checked}
			if err := in.Decode(&p); err != nil {
				t.Fatal(err)
			}
			if checked[p.ImportPath] != nil {
				continue
			}
			config := types.Config{
				Importer: p, Sizes: types.SizesFor("gc", arch), IgnoreFuncBodies: !strings.HasPrefix(p.ImportPath, "piccolo.io/"),
				Error: func(err error) { t.Errorf("type check for %s/%s: %v", system, arch, err) },
			}
			var info types.Info
			if !config.IgnoreFuncBodies && p.ImportPath != "piccolo.io/piccolo/node/host/disk" {
				info.Uses = map[*ast.Ident]types.Object{}
			}
			checked[p.ImportPath], _ = config.Check(p.ImportPath, positions, p.parse(t, positions), &info) // Error has each one
			for name, used := range info.Uses {
				if strings.HasSuffix(positions.File(name.Pos()).Name(), writesSmallFiles) {
					continue
				}
				if f, ok := used.(*types.Func); ok && smallFilesOnly.MatchString(f.FullName()) {
					t.Errorf("%s: %s fails above 2 GiB on 32 bits: use disk.OpenIn", positions.Position(name.Pos()), f.FullName())
				}
			}
		}
		if checked["piccolo.io/piccolo"] == nil {
			t.Errorf("%s/%s: the program was not checked", system, arch)
		}
	}
}

// listedPackage is one of `go list -json`.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string
	checked         map[string]*types.Package
}

func (p listedPackage) Import(path string) (*types.Package, error) {
	if vendored, ok := p.ImportMap[path]; ok {
		path = vendored
	}
	return p.checked[path], nil
}

func (p listedPackage) parse(t *testing.T, positions *token.FileSet) (files []*ast.File) {
	t.Helper()
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return files
}
