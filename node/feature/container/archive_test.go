package container

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

// newTree returns a tree with the given files. A content that begins with "->" makes a symlink.
func newTree(t *testing.T, files map[string]string) tree {
	top := t.TempDir()
	for name, content := range files {
		name = filepath.Join(top, name)
		runtest.OK(t, os.MkdirAll(filepath.Dir(name), 0o755))
		if link, ok := strings.CutPrefix(content, "->"); ok {
			runtest.OK(t, os.Symlink(link, name))
		} else {
			runtest.OK(t, os.WriteFile(name, []byte(content), 0o600))
		}
	}
	return tree{top, func(dir string) (*os.Root, error) { return os.OpenRoot(top + dir) }, -1, -1, "", ""}
}

func wantFiles(t *testing.T, in tree, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	runtest.OK(t, filepath.WalkDir(in.top, func(path string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, in.top+"/")
		if link, err := os.Readlink(path); err == nil {
			got[name] = "->" + link
		} else if content, err := os.ReadFile(path); err == nil {
			got[name] = string(content)
		}
		return err
	}))
	if !maps.Equal(got, want) {
		t.Errorf("got files %v\nwant %v", got, want)
	}
}

func TestCopyKeepsModesAndRefusesBadPaths(t *testing.T) {
	from := newTree(t, map[string]string{"run/d/a": "new", "run/d/e/empty": "", "run/d/l": "->/etc/passwd", "var": "->/run", "up": "->../../.."})
	runtest.OK(t, syscall.Mkfifo(from.top+"/run/d/pipe", 0o600))
	to := newTree(t, map[string]string{"srv/old": "old", "srv/d/kept": "kept", "link": "->/srv"})
	runtest.OK(t, os.Chmod(from.top+"/run/d/a", 0o755|fs.ModeSetuid))
	for _, c := range []struct{ from, to, refusal string }{
		{from: "/var/d", to: "/link"},
		{from: "/up/run/d/a", to: "/srv/old"},
		{from: "/run/d/e/", to: "/srv/renamed"},
		{from: "/run/d/a", to: "/missing/", refusal: "cannot write /missing/a: no such file"},
		{from: "/run/d", to: "/srv/old", refusal: "file exists"},
		{from: "/run/d/l", refusal: "cannot read /run/d/l: no such file"},
		{from: "/run/d/pipe", refusal: "not a regular file"},
	} {
		var archive bytes.Buffer
		err := from.pack(&archive, c.from)
		if err == nil {
			err = to.unpack(&archive, c.to, "")
		}
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("copy %+v: error = %v, want refusal %q", c, err, c.refusal)
		}
	}
	wantFiles(t, to, map[string]string{"link": "->/srv", "srv/old": "new", "srv/renamed/empty": "",
		"srv/d/kept": "kept", "srv/d/a": "new", "srv/d/e/empty": "", "srv/d/l": "->/etc/passwd"})
	for name, want := range map[string]fs.FileMode{"/srv/old": 0o600, "/srv/d/a": 0o700} {
		if info, err := os.Stat(to.top + name); err != nil || info.Mode()&^0o055 != want {
			t.Errorf("mode of %s = %v, %v; want %v, ignoring the bits 055", name, info.Mode(), err, want)
		}
	}
}

func TestCopyIntoADirectoryDoesNotFollowItsLinks(t *testing.T) {
	var archive bytes.Buffer
	runtest.OK(t, newTree(t, map[string]string{"a": "new"}).pack(&archive, "/a"))
	to := newTree(t, map[string]string{"d/a": "->/good", "good": "good"})
	runtest.OK(t, to.unpack(&archive, "/d", "a"))
	wantFiles(t, to, map[string]string{"d/a": "new", "good": "good"})
}

func TestCutArchiveKeepsTheOldFile(t *testing.T) {
	var archive bytes.Buffer
	runtest.OK(t, newTree(t, map[string]string{"a": strings.Repeat("x", 2000)}).pack(&archive, "/a"))
	to := newTree(t, map[string]string{"a": "old"})
	for _, n := range []int{0, 100, 512, 2511} {
		if err := to.unpack(bytes.NewReader(archive.Bytes()[:n]), "/a", ""); err == nil {
			t.Errorf("%d bytes were accepted", n)
		}
	}
	wantFiles(t, to, map[string]string{"a": "old"})
}

func TestArchiveStaysInTheDestination(t *testing.T) {
	dir := tar.Header{Name: "d", Typeflag: tar.TypeDir}
	file := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeReg} }
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}
	}
	to := newTree(t, map[string]string{"home/good": "good"})
	for _, entries := range [][]tar.Header{
		{file("../good")}, {link("d", "good")}, {dir, file("good")}, {dir, file("d/../good")}, {dir, file(to.top + "/home/good")},
		{dir, link("d/l", ".."), file("d/l/good")}, {dir, link("d/l", to.top+"/home"), file("d/l/good")},
		{dir, {Name: "d/h", Typeflag: tar.TypeLink, Linkname: "good"}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, h := range entries {
			runtest.OK(t, w.WriteHeader(&h))
		}
		if err := to.unpack(&archive, "/home", "d"); err == nil {
			t.Errorf("accepted %v", entries)
		}
		runtest.OK(t, os.RemoveAll(to.top+"/home/d"))
		wantFiles(t, to, map[string]string{"home/good": "good"})
	}
}

func TestNamesThatAreNotUTF8(t *testing.T) {
	files := map[string]string{"d/caf\xe9/men\xfc": "a", "d/z": "b"}
	from, to := newTree(t, files), newTree(t, nil)
	var archive bytes.Buffer
	runtest.OK(t, from.pack(&archive, "/d"))
	runtest.OK(t, to.unpack(&archive, "/d", ""))
	wantFiles(t, to, files)
	if checkPath("/d/caf\xe9") == nil {
		t.Error("a path that JSON cannot carry was accepted")
	}
}
