package upgrade

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// contents are all files of a board but the upgrade's own.
func contents(t *testing.T, r Root) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(string(r), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasPrefix(path, r.path(stateDir)) {
			return err
		}
		b, err := os.ReadFile(path)
		out[path] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestRestoreUndoesTheInstaller holds the list of installed files to what install.sh does.
func TestRestoreUndoesTheInstaller(t *testing.T) {
	r := Root(t.TempDir())
	install := func(o releasetest.Options) {
		t.Helper()
		set := releasetest.Write(t, t.TempDir(), o)
		for _, tarball := range set.Manifest.Tarballs {
			if err := run(t.Context(), "sh", filepath.Join(set.Dir, "install.sh"), "--destdir", string(r), filepath.Join(set.Dir, tarball.File)); err != nil {
				t.Fatal(err)
			}
		}
	}
	keep := func(k Kept) map[string]string {
		t.Helper()
		if err := mirror(string(r), r.state(k.Dir)); err != nil {
			t.Fatal(err)
		}
		return contents(t, r)
	}
	// Only the program was copied, and init has written its unit.
	for _, name := range []string{programPath, "etc/piccolo/piccolo.yaml", "etc/systemd/system/piccolo.service"} {
		if err := os.MkdirAll(filepath.Dir(r.path(name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(r.path(name), []byte("old"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	bare, first := Kept{Dir: "kept-0"}, Kept{Dir: "kept-1"}
	want := map[Kept]map[string]string{bare: keep(bare)}
	install(releasetest.Options{Version: "v1"})
	want[first] = keep(first)
	install(releasetest.Options{Version: "v2", Files: map[string][]byte{"docs/new.md": []byte("new"), "piccolo.service": []byte("new")}})
	for _, k := range []Kept{first, first, bare} {
		if err := r.restore(k); err != nil {
			t.Fatal(err)
		}
		if got := contents(t, r); !maps.Equal(got, want[k]) {
			t.Errorf("%s: %d files, and there were %d; or others in them", k.Dir, len(got), len(want[k]))
		}
	}
	if err := r.restore(Kept{Dir: "kept-2"}); err == nil || !maps.Equal(contents(t, r), want[bare]) {
		t.Errorf("files that are gone were restored: %v", err)
	}
}

func TestCheckRefusesOrdersThatCannotBeInstalled(t *testing.T) {
	r, now := Root(t.TempDir()), time.Now()
	if err := os.MkdirAll(r.path(stateDir), 0o755); err != nil {
		t.Fatal(err)
	}
	small := upgradeplan.UpgradeTarball{Digest: "d", Size: 1, UnpackedSize: 1}
	for want, o := range map[string]upgradeplan.UpgradeOrder{
		"":                                    {Built: now, Tarball: small},
		"is older than the installed version": {Built: now.Add(-2 * time.Hour), Tarball: small},
		"the node's clock":                    {Built: now.Add(time.Minute), Tarball: small},
		"MiB free":                            {Built: now, Tarball: upgradeplan.UpgradeTarball{Digest: "d", UnpackedSize: 1 << 60}},
		"no saved copy of v1":                 {Version: "v1"},
	} {
		if err := r.Check(o, now.Add(-time.Hour), now); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestInstallerLinksTheBinary checks that an upgrade does not write the unpacked binary a second time.
func TestInstallerLinksTheBinary(t *testing.T) {
	if _, err := os.Stat("/sys/fs/selinux/enforce"); err == nil {
		t.Skip("the installer copies under SELinux")
	}
	r, set := Root(t.TempDir()), releasetest.Write(t, t.TempDir(), releasetest.Options{})
	dir := r.state(unpackDir)
	for _, tarball := range set.Manifest.Tarballs {
		const script = `mkdir -p "$2" && tar -xzf "$1" -C "$2" --strip-components=1 && sh "$2/install.sh" --destdir "$3"`
		if err := run(t.Context(), "sh", "-c", script, "sh", filepath.Join(set.Dir, tarball.File), dir, string(r)); err != nil {
			t.Fatal(err)
		}
	}
	unpacked, _ := os.Stat(filepath.Join(dir, "piccolo"))
	if installed, err := os.Stat(r.path(programPath)); err != nil || !os.SameFile(unpacked, installed) {
		t.Errorf("the installed binary is not a link to the unpacked one: %v", err)
	}
}
