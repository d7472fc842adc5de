package transfer

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// inProcess returns a Node that runs the jobs of the privileged command in the test's process.
func inProcess() Node {
	return Node{func(ctx context.Context, j job, in io.Reader, out io.Writer) (r result, err error) {
		if j.Do == doStat {
			r.Usage, err = stat(ctx, j.Place.Path)
		} else {
			r.Kept, err = j.run(ctx, in, out)
		}
		return r, err
	}}
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func exported(t *testing.T, path string) *bytes.Buffer {
	t.Helper()
	if version, _ := exec.Command("tar", "--version").Output(); !bytes.Contains(version, []byte("GNU tar")) {
		t.Skip("GNU tar is not installed")
	}
	var archive bytes.Buffer
	must(t, inProcess().Export(t.Context(), Place{Path: path}, &archive))
	return &archive
}

func TestImportRestoresExportAndKeepsOldData(t *testing.T) {
	from, to := t.TempDir(), Place{Path: filepath.Join(t.TempDir(), "new", "data")}
	transfertest.Fill(t, from)
	want, archive := transfertest.Describe(t, from), exported(t, from).Bytes()
	for i, form := range [][]byte{archive, gzipped(t, archive), zstdOf(t, archive)} {
		kept, err := inProcess().Import(t.Context(), to, bytes.NewReader(form), Options{})
		must(t, err)
		if got := transfertest.Describe(t, to.Path); got != want {
			t.Fatalf("import %d:\n%s\nwant:\n%s", i, got, want)
		}
		if (kept == "") != (i == 0) || kept != "" && transfertest.Describe(t, kept) != want {
			t.Errorf("import %d kept %q", i, kept)
		}
	}
	before, err := inProcess().Stat(t.Context(), to)
	must(t, err, inProcess().RemoveOld(t.Context(), to), os.WriteFile(filepath.Join(to.Path, "sub/hard"), nil, 0))
	after, err := inProcess().Stat(t.Context(), to)
	must(t, err)
	if len(before.Kept) != 2 || len(after.Kept) != 0 || before.Fingerprint == after.Fingerprint || before.Bytes>>20 != 1 {
		t.Errorf("before: %+v, after: %+v", before, after)
	}
	must(t, inProcess().Remove(t.Context(), to))
	if !isEmpty(filepath.Dir(to.Path)) {
		t.Error("Remove left files behind")
	}
}

// TestRoundTripAsRoot includes owners, ACLs and capabilities.
func TestRoundTripAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	TestImportRestoresExportAndKeepsOldData(t)
}

func TestSingleFileSurvivesARoundTrip(t *testing.T) {
	from, to := filepath.Join(t.TempDir(), "app.conf"), filepath.Join(t.TempDir(), "app.conf")
	must(t, os.WriteFile(from, []byte("text"), 0o640))
	for _, o := range []Options{{File: true}, {}} { // the second import finds the file
		_, err := inProcess().Import(t.Context(), Place{Path: to}, exported(t, from), o)
		must(t, err)
		if got, want := transfertest.Describe(t, to), transfertest.Describe(t, from); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if len(siblings(to, oldSuffix)) != 1 || len(siblings(to, newSuffix)) != 0 {
		t.Errorf("beside the file: %q", siblings(to, "."))
	}
}

// If tar exits before it has read the whole export, the command that writes to its pipe can die of SIGPIPE.
func TestTarReadsAnExportToItsEnd(t *testing.T) {
	const block, record = 512, 20 * 512
	dir := t.TempDir()
	for size := 0; size <= record; size += block {
		must(t, os.WriteFile(filepath.Join(dir, "file"), bytes.Repeat([]byte("x"), size), 0o600))
		pipeline := exec.CommandContext(t.Context(), "sh", "-ec", "tar -tf - >/dev/null; cat")
		pipeline.Stdin = exported(t, dir)
		unread, err := pipeline.Output()
		must(t, err)
		if len(unread) > 0 {
			t.Errorf("with a file of %d bytes, tar left %d bytes unread", size, len(unread))
		}
	}
}

func gzipped(t testing.TB, b []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write(b)
	must(t, err, w.Close())
	return out.Bytes()
}

func zstdOf(t testing.TB, b []byte) []byte {
	w, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	must(t, err)
	return w.EncodeAll(b, nil)
}

// archiveOf returns an archive whose regular files contain "x".
func archiveOf(t testing.TB, entries ...tar.Header) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, h := range entries {
		h.Uid, h.Gid, h.Mode = os.Getuid(), os.Getgid(), 0o755
		if h.Typeflag == 0 {
			h.Typeflag, h.Size = tar.TypeReg, 1
		}
		must(t, w.WriteHeader(&h))
		_, err := w.Write([]byte("x")[:h.Size])
		must(t, err)
	}
	must(t, w.Close())
	return out.Bytes()
}

func TestImportStripsLeadingComponents(t *testing.T) {
	to := Place{Path: t.TempDir()}
	archive := archiveOf(t, tar.Header{Name: "dbdata/", Typeflag: tar.TypeDir}, tar.Header{Name: "dbdata/a/b"},
		tar.Header{Name: "dbdata/c", Typeflag: tar.TypeLink, Linkname: "dbdata/a/b"})
	kept, err := inProcess().Import(t.Context(), to, bytes.NewReader(archive), Options{Strip: 1})
	if text, _ := os.ReadFile(to.Path + "/c"); string(text) != "x" || kept != "" || err != nil {
		t.Errorf("c contains %q; kept %q, error %v", text, kept, err)
	}
}

// badArchives returns archives by a part of their error message. They refer to a directory "outside" beside the volume.
func badArchives(t testing.TB, outside string) map[string][][]byte {
	link := func(kind byte, name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: kind, Linkname: to}
	}
	good := archiveOf(t, tar.Header{Name: "a"}, tar.Header{Name: "b"})
	zipped, zstded := gzipped(t, good), zstdOf(t, good)
	wrongSum := slices.Clone(zipped)
	wrongSum[len(wrongSum)-6]++
	return map[string][][]byte{
		"truncated":     {nil, good[:100], good[:513], good[:1024], good[:2048], good[:2560], zipped[:len(zipped)-4], zstded[:len(zstded)-2]},
		"checksum":      {wrongSum},
		"no files":      {make([]byte, 2048)},
		"header":        {bytes.Repeat([]byte("text"), 500)},
		"after its end": {slices.Concat(good, good)},
		"leads outside": {
			archiveOf(t, tar.Header{Name: "../outside/file"}), archiveOf(t, tar.Header{Name: outside + "/file"}),
			archiveOf(t, link(tar.TypeLink, "a", "../outside/file")), archiveOf(t, link(tar.TypeLink, "a", outside+"/file")),
		},
		"escapes": {
			archiveOf(t, link(tar.TypeSymlink, "a", outside), tar.Header{Name: "a/file"}),
			archiveOf(t, link(tar.TypeSymlink, "a", "../outside"), tar.Header{Name: "a/file"}),
			archiveOf(t, link(tar.TypeSymlink, "a", "../outside"), link(tar.TypeLink, "b", "a/file")),
		},
		"device nodes": {archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeChar}), archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeBlock})},
		"64 KiB": {archiveOf(t, tar.Header{
			Name: "a", Typeflag: tar.TypeDir, PAXRecords: map[string]string{xattr + "user.a": strings.Repeat("x", maxAttributes)},
		})},
		"its name": {archiveOf(t, link(tar.TypeSymlink, ".", outside))},
		"too long": {archiveOf(t, tar.Header{Name: strings.Repeat("a/", maxDepth) + "a"})},
		"--xattrs": {archiveOf(t, tar.Header{Name: "a", PAXRecords: map[string]string{"SCHILY.acl.access": "user:5:r--\nmask::r--\n"}})},
	}
}

// twoDirectories returns a volume and the directory "outside" beside it, each with a file.
func twoDirectories(t testing.TB) (volume Place, outside string) {
	top := t.TempDir()
	for _, name := range []string{"volume", "outside"} {
		must(t, os.Mkdir(filepath.Join(top, name), 0o755), os.WriteFile(filepath.Join(top, name, "file"), []byte("precious"), 0o600))
	}
	return Place{Path: top + "/volume"}, top + "/outside"
}

func TestBadArchivesChangeNothing(t *testing.T) {
	volume, outside := twoDirectories(t)
	state := func() string {
		return transfertest.Describe(t, volume.Path) + transfertest.Describe(t, outside) + strings.Join(siblings(volume.Path, "."), " ")
	}
	before := state()
	for want, archives := range badArchives(t, outside) {
		for i, archive := range archives {
			_, err := inProcess().Import(t.Context(), volume, bytes.NewReader(archive), Options{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s %d: got error %v", want, i, err)
			}
			if after := state(); after != before {
				t.Fatalf("%s %d changed the files:\n%s\nbefore:\n%s", want, i, after, before)
			}
		}
	}
	good := archiveOf(t, tar.Header{Name: "a"})
	_, err := inProcess().Import(t.Context(), volume, bytes.NewReader(good), Options{Size: 1 << 60})
	if err == nil || !strings.Contains(err.Error(), "not enough disk space") || state() != before {
		t.Errorf("a huge import: got error %v", err)
	}
}

func TestFileReplacesLinkWithoutFollowingIt(t *testing.T) {
	volume, outside := twoDirectories(t)
	before := transfertest.Describe(t, outside)
	archive := archiveOf(t, tar.Header{Name: "a", Typeflag: tar.TypeSymlink, Linkname: outside + "/file"}, tar.Header{Name: "a"},
		tar.Header{Name: "b", Typeflag: tar.TypeSymlink, Linkname: outside}, tar.Header{Name: "b", Typeflag: tar.TypeDir})
	_, err := inProcess().Import(t.Context(), volume, bytes.NewReader(archive), Options{})
	if after := transfertest.Describe(t, outside); err != nil || after != before {
		t.Errorf("error %v; outside:\n%s\nbefore:\n%s", err, after, before)
	}
}

func TestDevicesAreSkippedOnRequest(t *testing.T) {
	to := Place{Path: t.TempDir()}
	archive := archiveOf(t, tar.Header{Name: "null", Typeflag: tar.TypeChar},
		tar.Header{Name: "link", Typeflag: tar.TypeLink, Linkname: "null"}, tar.Header{Name: "file"})
	_, err := inProcess().Import(t.Context(), to, bytes.NewReader(archive), Options{SkipDevices: true})
	if got, _ := os.ReadDir(to.Path); err != nil || len(got) != 1 || got[0].Name() != "file" {
		t.Errorf("got %v, error %v", got, err)
	}
}

func TestLinksBelowWritableBindsAreRefused(t *testing.T) {
	volume, outside := twoDirectories(t)
	sub, alias := volume.Path+"/sub", outside+"/alias"
	must(t, os.Symlink(outside, sub), os.Symlink(volume.Path, alias))
	mounts := []workload.Mount{{Type: workload.MountBind, Source: alias}, {Type: workload.MountBind, Source: sub}}
	app := workload.App{Services: []workload.Service{{Spec: workload.ContainerSpec{Mounts: mounts}}}}
	if _, err := (local{}).find(t.Context(), PlaceOf(app, workload.Data{Path: sub})); err == nil {
		t.Error("the link was followed")
	}
	app.Services[0].Spec.Mounts = mounts[:1]
	p := PlaceOf(app, workload.Data{Path: alias})
	path, err := local{}.find(t.Context(), p)
	must(t, err)
	want := exported(t, path)
	var got bytes.Buffer
	must(t, inProcess().Export(t.Context(), Place{Path: path, Binds: p.Binds}, &got))
	if !bytes.Equal(got.Bytes(), want.Bytes()) {
		t.Error("the archives differ")
	}
	if inProcess().Export(t.Context(), Place{Path: sub, Binds: p.Binds}, io.Discard) == nil {
		t.Error("a link that appeared after the check was followed")
	}
	victim := outside + "/victim"
	must(t, os.Mkdir(victim, 0o755))
	if _, err := (job{Do: doRemove, Place: Place{Path: sub + "/victim"}}).run(t.Context(), nil, nil); err == nil || !isEmpty(victim) {
		t.Errorf("a removal followed a link that appeared after the check: %v", err)
	}
}

func TestOneTurnPerKey(t *testing.T) {
	var all keyedLock
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	done, err := all.lock(ctx, "a")
	_, other := all.lock(ctx, "b")
	must(t, err, other)
	if _, err := all.lock(ctx, "a"); err == nil {
		t.Error("a second caller was admitted")
	}
	go done()
	_, err = all.lock(t.Context(), "a")
	must(t, err)
}

func TestSystemDirectoriesAreNotReplaceable(t *testing.T) {
	for _, path := range []string{"/", "/etc", "/var/lib", "relative", ""} {
		if checkReplaceable(path) == nil {
			t.Errorf("%q is replaceable", path)
		}
	}
	must(t, checkReplaceable(t.TempDir()))
}

func FuzzExtract(f *testing.F) {
	for _, archives := range badArchives(f, "../outside") {
		for _, archive := range archives {
			f.Add(archive)
		}
	}
	f.Fuzz(func(t *testing.T, archive []byte) {
		volume, outside := twoDirectories(t)
		before := transfertest.Describe(t, outside)
		_, _ = extract(t.Context(), volume.Path, bytes.NewReader(archive), Options{})
		if after := transfertest.Describe(t, outside); after != before {
			t.Fatalf("outside:\n%s\nbefore:\n%s", after, before)
		}
	})
}

func TestRemovalsAreSynced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	must(t, os.Mkdir(path, 0o700), os.Mkdir(keptName(path), 0o700))
	for _, j := range []job{{Do: doRemoveOld}, {Do: doRemove}} {
		runtest.WantSync(t, fmt.Sprint("the job ", j.Do), func() error {
			_, err := j.change(t.Context(), path, nil, nil)
			return err
		})
	}
}
