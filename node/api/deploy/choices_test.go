package deploy

import (
	"context"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
)

func TestProjectPathsBecomeRelativeToTheMount(t *testing.T) {
	w := compose.Writable{Source: "./app/data"}
	for name, want := range map[string][]string{
		".":              {"."},
		"app":            {"."},
		"./app/data/":    {"."},
		"app/data/a/b":   {"a/b"},
		"app/database":   nil,
		"app/data/../db": nil,
		"/app/data":      nil,
	} {
		if got := inside(w, name); !slices.Equal(got, want) {
			t.Errorf("inside(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestPlanRefusesOrReportsWhatEndangersData(t *testing.T) {
	files := tree.Tree{"a": {}, "db": {}}
	overwrite := func(name string) Choices { return Choices{Paths: tree.Choices{Overwrite: []string{name}}} }
	for name, c := range map[string]struct {
		choices          Choices
		replaces         string
		found            FilesComparison
		refusal, warning string
	}{
		"missing files": {
			found:   FilesComparison{Left: tree.Summary{Files: 40, First: "page"}},
			warning: "keeps 40 files",
		},
		"one of two conflicts is resolved": {
			choices: overwrite("data/a"),
			found:   FilesComparison{Conflicts: files},
			refusal: "node: ./data/db",
		},
		"restored files":       {found: FilesComparison{Conflicts: files, Restored: true}, refusal: "restored files"},
		"a mistyped path":      {choices: overwrite("date/a"), refusal: "not in a writable path"},
		"renamed":              {replaces: "old", found: FilesComparison{Written: true}, refusal: "/shop/old"},
		"renamed with consent": {replaces: "old", found: FilesComparison{Written: true}, choices: overwrite("data")},
		"renamed, not written": {replaces: "old"},
	} {
		t.Run(name, func(t *testing.T) {
			d := Deliveries{
				Choices: c.choices,
				Compare: func(context.Context, FilesRequest) (FilesComparison, error) { return c.found, nil },
			}
			refusal := ""
			err := d.Plan(t.Context(), &compose.Result{
				App:      workload.App{Name: "shop"},
				Writable: []compose.Writable{{Source: "./data", Name: "data", Files: files, Replaces: c.replaces}},
			})
			if err != nil {
				refusal = err.Error()
			}
			wantPart(t, "error", refusal, c.refusal)
			wantPart(t, "warnings", strings.Join(d.Warnings, "\n"), c.warning)
		})
	}
}

// wantPart checks that got contains want, and is empty if that is.
func wantPart(t *testing.T, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("%s = %q, want %q", what, got, want)
	}
}
