package compose_test

import (
	"encoding/json"
	"flag"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

var update = flag.Bool("update", false, "write the golden files again")

const apps = "../../../testdata/apps"

// golden is what a Compose file makes.
type golden struct {
	App      any      `json:"app"`
	Warnings []string `json:"warnings"`
	Files    []string `json:"files,omitempty"`
}

func TestSampleAppsLoadReproducibly(t *testing.T) {
	files, err := filepath.Glob(apps + "/*.yaml")
	if err != nil || len(files) < 14 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	dir, err := filepath.Abs(apps)
	runtest.OK(t, err)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".yaml"), func(t *testing.T) {
			env := map[string]string{"GRAFANA_PASSWORD": "secret", "NEXTCLOUD_DB_PASSWORD": "secret"}
			r, err := compose.Load(t.Context(), compose.Options{Files: []string{file}, Env: env})
			runtest.OK(t, err)
			again, err := compose.Load(t.Context(), compose.Options{Files: []string{file}, Env: env})
			if diff := cmp.Diff(r, again); err != nil || diff != "" {
				t.Errorf("read again it differs: %v\n%s", err, diff)
			}
			out := golden{App: r.App, Warnings: []string{}}
			for _, w := range r.Warnings {
				out.Warnings = append(out.Warnings, w.String())
			}
			for _, f := range r.Files {
				out.Files = append(out.Files, string(f.Kind)+" "+f.Name+": "+string(f.Content))
			}
			b, err := json.MarshalIndent(out, "", "  ")
			runtest.OK(t, err)
			got := strings.ReplaceAll(string(b), dir, "/apps") + "\n"
			name := filepath.Join(apps, "golden", strings.TrimSuffix(filepath.Base(file), ".yaml")+".json")
			compare(t, name, got)
		})
	}
}
