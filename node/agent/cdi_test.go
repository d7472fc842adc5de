package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

// TestValidCDINamesAreReported reports the names in JSON and YAML files, and skips files and names that are invalid.
func TestValidCDINamesAreReported(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"a.json":      "{\n\t\"kind\": \"example.org/tpu\",\n\t\"devices\": [\n\t\t{\"name\": \"0\"}\n\t]\n}",
		"b.yaml":      "kind: example.org/gpu\ndevices: [{name: all}, {name: 0}, {name: 'a b'}, {name: " + strings.Repeat("x", 300) + "}]",
		"broken.yaml": "kind: [",
		"large.yaml":  "kind: example.org/large\ndevices: [{name: all}]" + strings.Repeat("\n", maxCDIFile),
		"other.txt":   "kind: example.org/other\ndevices: [{name: all}]",
	} {
		runtest.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	d := &devices{dir: t.TempDir(), cdiDirs: []string{dir, filepath.Join(dir, "missing")}, logger: slog.New(slog.DiscardHandler)}
	d.rescan()
	if got := d.known(); !slices.Equal(got, []string{"example.org/gpu=0", "example.org/gpu=all", "example.org/tpu=0"}) {
		t.Errorf("devices = %q, want gpu=0, gpu=all and tpu=0 of example.org", got)
	}
}
