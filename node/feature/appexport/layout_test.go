package appexport

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

func TestLayoutOfAVolumesArchive(t *testing.T) {
	// An entry that begins with "-" is a deletion.
	for entries, want := range map[string]layout{
		"":                                {},
		"./state.txt":                     {top: "/state.txt"},
		"./ ./.piccolo-deleted":           {top: "/"},
		"./ ./a -./a ./a":                 {top: "/"},
		"./ ./a -./a -./.piccolo-deleted": {top: "/", hasDeletions: true},
		"./ ./d/ -./d/ ./d":               {top: "/"},
		"./ ./d/ ./d/a -./d/a -./d/ ./d":  {top: "/", hasDeletions: true, replacesDirectory: true},
	} {
		var content bytes.Buffer
		archive := tar.NewWriter(&content)
		for entry := range strings.FieldsSeq(entries) {
			name, deleted := strings.CutPrefix(entry, "-")
			h := &tar.Header{Name: name, PAXRecords: map[string]string{}}
			tarstream.Revision{Deleted: deleted, Replaces: capture.NoContent}.AddTo(h)
			if err := archive.WriteHeader(h); err != nil {
				t.Fatal(err)
			}
		}
		file := filepath.Join(t.TempDir(), "volume.tar")
		if err := os.WriteFile(file, content.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := layoutOf(file); err != nil || got != want {
			t.Errorf("for %q, got %+v, %v; want %+v", entries, got, err, want)
		}
	}
}
