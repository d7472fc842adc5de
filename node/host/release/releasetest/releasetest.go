package releasetest

import (
	"cmp"
	"compress/gzip"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"aead.dev/minisign"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/pack"
)

// Key signs releases in one test.
type Key struct {
	// Public is the line that release.Verify and main.releaseKeys take.
	Public  string
	private *minisign.PrivateKey
}

// NewKey makes a key that is written nowhere.
func NewKey(t testing.TB) Key {
	t.Helper()
	public, private, err := minisign.GenerateKey(nil)
	must(t, err)
	return Key{Public: public.String(), private: &private}
}

// Options say what a release has. All may be left out.
type Options struct {
	// Version is v0.0.1-test by default.
	Version string
	// Time is the first of January 2025 by default. install.sh refuses an upgrade to one in the future.
	Time time.Time
	// Program is the path of the file that is installed as piccolo; by default a script that prints the version.
	Program string
	// Key signs the release; by default a new, untrusted one.
	Key Key
	// Arches get the same program each; by default there is only this machine's.
	Arches []string
	// Files are added to the tarballs, or replace those of the same name.
	Files map[string][]byte
	// Edit changes the manifest before it is signed.
	Edit func(*release.Manifest)
}

// Write makes dir and writes a release into it. The working directory must be in Piccolo's source.
func Write(t testing.TB, dir string, o Options) *release.Set {
	t.Helper()
	root := sourceRoot(t)
	defaultTime := time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	m, err := pack.NewManifest(root, cmp.Or(o.Version, "v0.0.1-test"), cmp.Or(o.Time, defaultTime))
	must(t, err)
	files, err := pack.Source(root)
	must(t, err)
	placeholders := []string{
		"completions/piccolo.bash", "completions/_piccolo", "completions/piccolo.fish",
		"licenses/modules.txt", "man/piccolo.1",
	}
	for _, name := range placeholders {
		files[name] = []byte("# a release for tests\n")
	}
	files["piccolo"] = []byte("#!/bin/sh\necho piccolo " + m.Version + "\n")
	if o.Program != "" {
		files["piccolo"], err = os.ReadFile(o.Program)
		must(t, err)
	}
	maps.Copy(files, o.Files)
	if len(o.Arches) == 0 {
		o.Arches = []string{release.OwnArch()}
	}
	if o.Key.private == nil {
		o.Key = NewKey(t)
	}
	must(t, os.MkdirAll(dir, 0o755))
	must(t, os.WriteFile(filepath.Join(dir, "install.sh"), files["install.sh"], 0o755))
	for _, arch := range o.Arches {
		must(t, pack.Tarball(dir, &m, arch, files, gzip.BestSpeed))
	}
	if o.Edit != nil {
		o.Edit(&m)
	}
	must(t, pack.Finish(dir, m, o.Key.private))
	set, err := release.Open(dir)
	must(t, err)
	return set
}

func sourceRoot(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	must(t, err)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "scripts/release/install.sh")); err == nil {
			return dir
		}
	}
	t.Fatal("the working directory is not in Piccolo's source: write the release before t.Chdir")
	return ""
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
