package compose_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestCopiedPathIsReadOnlyWhereItHasChanged(t *testing.T) {
	o := mounting(t, "'./conf:/c', './large:/l'", compose.Past{Copied: true})
	r := load(t, o)
	if len(r.Imports)+len(r.Files) > 0 || len(r.Writable) != 2 {
		t.Fatalf("%d imports, %d files and %d writable paths, want only 2 paths", len(r.Imports), len(r.Files), len(r.Writable))
	}
	now := time.Now()
	write := func(name, text string, age time.Duration) {
		path := filepath.Join(o.Dir, "conf", name)
		runtest.OK(t, os.WriteFile(path, []byte(text), 0o644))
		runtest.OK(t, os.Chtimes(path, now, now.Add(-age)))
	}
	write("old", "1", time.Hour)
	write("recent", "1", 0)
	write("edited", "1", time.Hour)
	w := &r.Writable[0]
	runtest.OK(t, w.ListCopied(now))
	first := w.Files

	// The same size and time show which files are not read again.
	write("old", "2", time.Hour)
	write("recent", "2", 0)
	write("edited", "2", time.Minute)
	runtest.OK(t, w.ListCopied(now))
	for name, want := range map[string]bool{"old": false, "recent": true, "edited": true} {
		if read := w.Files[name].Sum != first[name].Sum; read != want {
			t.Errorf("%s was read again: %t, want %t", name, read, want)
		}
	}
}
