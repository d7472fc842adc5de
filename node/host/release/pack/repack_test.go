package pack

import (
	"compress/gzip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release"
)

func TestRepackReproducesOriginalTarball(t *testing.T) {
	files := Files{"piccolo": []byte("binary"), InfoFile: []byte("version=v1.2\narch=arm64\ntime=1000\n")}
	m := release.Manifest{Version: "v1.2", Time: time.Unix(1000, 0), Tarballs: map[string]release.Tarball{}}
	if err := Tarball(t.TempDir(), &m, "arm64", files, gzip.DefaultCompression); err != nil {
		t.Fatal(err)
	}
	from := t.TempDir()
	write := func(files Files) {
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(from, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	write(files)
	write(Files{SumsFile: files.Sums(), "boards.yaml": []byte("the user's own file")})
	set, err := Repack(from, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := set.Check("arm64"); err != nil || set.Manifest.Tarballs["arm64"] != m.Tarballs["arm64"] {
		t.Errorf("got %+v, %v; want the original %+v", set.Manifest.Tarballs, err, m.Tarballs)
	}
	write(Files{"piccolo": []byte("other")})
	if _, err := Repack(from, t.TempDir()); err == nil || !strings.Contains(err.Error(), "piccolo does not match") {
		t.Errorf("with a modified file: %v", err)
	}
}
