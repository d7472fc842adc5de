package compose_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

// TestBadFilesGetTheirRecordedErrors has a file of messages for each file that is refused.
func TestBadFilesGetTheirRecordedErrors(t *testing.T) {
	files, err := filepath.Glob(apps + "/bad/*.yaml")
	if err != nil || len(files) < 25 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(name, func(t *testing.T) {
			_, err := compose.Load(t.Context(), compose.Options{Files: []string{file}})
			if err == nil {
				t.Fatal("it was taken")
			}
			compare(t, filepath.Join(apps, "bad", name+".txt"), err.Error()+"\n")
		})
	}
}

// compare has the golden file say what is got.
func compare(t *testing.T, name, got string) {
	t.Helper()
	if *update {
		runtest.OK(t, os.WriteFile(name, []byte(got), 0o644))
	}
	want, err := os.ReadFile(name)
	runtest.OK(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("-want +got (go test -update writes it again):\n%s", diff)
	}
}

func TestAllFindingsAtOnce(t *testing.T) {
	r, err := compose.Load(t.Context(), compose.Options{Files: []string{apps + "/bad/unsupported.yaml"}})
	var all *compose.Error
	if !errors.As(err, &all) || len(all.Findings) != 6 {
		t.Fatalf("error = %v, want 6 findings", err)
	}
	f := all.Findings[0]
	if f.File != "unsupported.yaml" || f.Line != 4 || f.Service != "web" || f.Key != "services.web.uts" || f.Hint == "" {
		t.Errorf("finding = %+v, want services.web.uts at unsupported.yaml:4, with a hint", f)
	}
	if r.App.Name != "" || r.Files != nil {
		t.Errorf("a refused file made %+v", r)
	}
}
