package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
)

// patchTest has an earlier state with the file a/b/photo, and a volume whose a/b/photo has changed since.
type patchTest struct {
	*testing.T
	earlier, volume string
}

func newPatchTest(t *testing.T) patchTest {
	x := patchTest{T: t, earlier: t.TempDir(), volume: filepath.Join(t.TempDir(), "data")}
	for dir, text := range map[string]string{x.earlier: "earlier", x.volume: "later"} {
		must(t, os.MkdirAll(dir+"/a/b", 0o750), os.WriteFile(dir+"/a/b/photo", []byte(text), 0o640),
			os.WriteFile(dir+"/a/other", []byte(text), 0o640))
	}
	return x
}

func (x patchTest) stage(name string) (Patch, error) {
	return inProcess().StagePatch(x.Context(), Place{Path: x.volume}, name, exported(x.T, x.earlier), Options{Only: Path(name)})
}

func (x patchTest) wantFile(name, want string) {
	x.Helper()
	if got, err := os.ReadFile(name); string(got) != want {
		x.Errorf("%s has %q (%v), want %q", name, got, err, want)
	}
}

func (x patchTest) wantBeside(want int) {
	x.Helper()
	if got := siblings(x.volume, "."); len(got) != want {
		x.Errorf("beside the volume are %q, want %d entries", got, want)
	}
}

func TestPatchRestoresADirectoryWithAllAttributes(t *testing.T) {
	x := newPatchTest(t)
	must(t, os.RemoveAll(x.earlier+"/a/b"), os.Mkdir(x.earlier+"/a/b", 0o755))
	transfertest.Fill(t, x.earlier+"/a/b")
	patch, err := x.stage("a/b")
	must(t, err)
	kept, err := inProcess().ApplyPatch(t.Context(), patch)
	must(t, err)
	if got, want := transfertest.Describe(t, x.volume+"/a/b"), transfertest.Describe(t, x.earlier+"/a/b"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	x.wantFile(kept+"/a/b/photo", "later")
	x.wantFile(x.volume+"/a/other", "later")
}

func TestPatchHappensOnce(t *testing.T) {
	for name, test := range map[string]struct {
		// prepare runs after the staging.
		prepare  func(patchTest, Patch) error
		replaces bool
	}{
		"changed file":    {func(patchTest, Patch) error { return nil }, true},
		"deleted file":    {func(x patchTest, _ Patch) error { return os.Remove(x.volume + "/a/b/photo") }, false},
		"deleted parents": {func(x patchTest, _ Patch) error { return os.RemoveAll(x.volume + "/a") }, false},
		"power cut before the exchange": {func(x patchTest, p Patch) error {
			kept := x.volume + p.Suffix + "/a/b"
			return errors.Join(os.MkdirAll(kept, 0o700), os.Rename(x.volume+newSuffix+p.ID+"/a/b/photo", kept+"/photo"))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			x := newPatchTest(t)
			photo := x.volume + "/a/b/photo"
			patch, err := x.stage("a/b/photo")
			must(t, err, test.prepare(x, patch))
			kept, err := inProcess().ApplyPatch(t.Context(), patch)
			must(t, err)
			x.wantFile(photo, "earlier")
			if info, err := os.Stat(filepath.Dir(photo)); err != nil || info.Mode().Perm() != 0o750 {
				t.Errorf("the directory is %v (%v), want mode 0750", info, err)
			}

			must(t, os.Remove(photo), os.WriteFile(photo, []byte("newest"), 0o600))
			again, err := inProcess().ApplyPatch(t.Context(), patch)
			if err != nil || again != kept || (kept != "") != test.replaces {
				t.Fatalf("kept %q, and then %q (%v); want an old copy: %t", kept, again, err, test.replaces)
			}
			x.wantFile(photo, "newest")
			inProcess().DiscardPatch(t.Context(), patch)
			if test.replaces {
				x.wantFile(kept+"/a/b/photo", "later")
				x.wantBeside(1)
			}
			must(t, inProcess().RemoveOld(t.Context(), patch.Place))
			x.wantBeside(0)
		})
	}
}

func TestPatchFollowsNoSymbolicLink(t *testing.T) {
	for _, swapped := range []string{"a", "a/b", "a/b/photo"} {
		x := newPatchTest(t)
		outside := newPatchTest(t).volume
		before := transfertest.Describe(t, outside)
		patch, err := x.stage("a/b/photo")
		link := filepath.Join(x.volume, swapped)
		must(t, err, os.RemoveAll(link), os.Symlink(filepath.Join(outside, swapped), link))

		_, err = inProcess().ApplyPatch(t.Context(), patch)
		if swapped == "a/b/photo" {
			must(t, err)
			x.wantFile(link, "earlier")
		} else if err == nil || !strings.Contains(err.Error(), `"`+swapped+`" is now a symbolic link`) {
			t.Errorf("with a link at %s: got %v, want a refusal", swapped, err)
		}
		if after := transfertest.Describe(t, outside); after != before {
			t.Errorf("with a link at %s, the files outside became:\n%s", swapped, after)
		}
	}
}

func TestPatchOfAPathThatTheArchiveLacksLeavesNothing(t *testing.T) {
	x := newPatchTest(t)
	must(t, os.Symlink("a", x.earlier+"/link"))
	for _, name := range []string{"a/none", "none/b", "link/other"} {
		if _, err := x.stage(name); err == nil || !strings.Contains(err.Error(), "has no file or directory") {
			t.Errorf("%s: got %v, want that it is not found", name, err)
		}
		var archive strings.Builder
		err := inProcess().ExportPath(t.Context(), Place{Path: x.earlier}, name, &archive)
		if err == nil || !strings.Contains(err.Error(), "has no file or directory") {
			t.Errorf("export of %s: got %v, want that it is not found", name, err)
		}
	}
	x.wantBeside(0)
}

func TestExportOfAPathHasOnlyItAndItsParents(t *testing.T) {
	x := newPatchTest(t)
	var archive strings.Builder
	must(t, inProcess().ExportPath(t.Context(), Place{Path: x.earlier}, "a/b", &archive))
	_, err := inProcess().Import(t.Context(), Place{Path: x.volume}, strings.NewReader(archive.String()), Options{})
	must(t, err)
	x.wantFile(x.volume+"/a/b/photo", "earlier")
	x.wantFile(x.volume+"/a/other", "")
}
