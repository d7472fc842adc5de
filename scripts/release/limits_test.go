package release

import (
	"errors"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// limitCell is the value of a row: "256 KiB <!-- node/workload: MaxFileBytes -->".
var limitCell = regexp.MustCompile(`\| ([\d,]+) (?:(\w+) )?<!-- (\S+): (.+?) --> \|`)

// TestLimitsPage compares each value in docs/limits.md and docs/dev/limits.md with the constant that its row names.
func TestLimitsPage(t *testing.T) {
	src := sourceImporter{token.NewFileSet(), map[string]*types.Package{}}
	compareLimits(t, src, "../../docs/limits.md")
	compareLimits(t, src, "../../docs/dev/limits.md")
}

func compareLimits(t *testing.T, src sourceImporter, file string) {
	units := map[string]int64{
		"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30,
		"s": int64(time.Second), "min": int64(time.Minute), "hours": int64(time.Hour), "days": int64(24 * time.Hour),
	}
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile(`(?m)^\|.*$`).FindAllString(string(page), -1)
	if len(rows) < 20 {
		t.Fatalf("%s has only %d rows", file, len(rows))
	}
	for _, row := range rows[2:] {
		m := limitCell.FindStringSubmatch(row)
		if m == nil || units[m[2]] == 0 {
			t.Errorf("no value of the form `256 KiB <!-- PACKAGE: CONSTANT -->` in %s", row)
			continue
		}
		stated, _ := strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64)
		pkg, err := src.Import(modulePrefix + m[3])
		if err != nil {
			t.Errorf("check the row %s: %v", row, err)
			continue
		}
		got, err := types.Eval(src.files, pkg, token.NoPos, m[4])
		if err != nil || got.Value == nil {
			t.Errorf("%s is not a constant of %s: %v", m[4], m[3], err)
		} else if !constant.Compare(got.Value, token.EQL, constant.MakeInt64(stated*units[m[2]])) {
			t.Errorf("the code has %s for %s", got.Value, row)
		}
	}
}

const modulePrefix = "piccolo.io/piccolo/"

// sourceImporter type-checks this module's packages just far enough to evaluate their constants, exported or not.
type sourceImporter struct {
	files    *token.FileSet
	packages map[string]*types.Package
}

func (s sourceImporter) Import(path string) (*types.Package, error) {
	if pkg := s.packages[path]; pkg != nil {
		return pkg, nil
	}
	var names []string
	var text any // nil reads the file
	if dir, ours := strings.CutPrefix(path, modulePrefix); ours {
		names, _ = filepath.Glob(filepath.Join("..", "..", dir, "*.go"))
	} else if path == "time" {
		names, text = []string{"time.go"}, "package time; type Duration int64; const Millisecond, Second, Minute, Hour Duration = 1e6, 1e9, 60e9, 3600e9"
	}
	var files []*ast.File
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(s.files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	if len(files) == 0 {
		return nil, errors.New("no such package in this module")
	}
	// Libraries are not loaded, so errors are expected. A constant that depends on one has no value.
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.packages[path], _ = config.Check(path, s.files, files, nil)
	return s.packages[path], nil
}
