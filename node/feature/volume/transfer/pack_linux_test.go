package transfer

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
)

// disturb makes a random change below dir. Many of them fail, and change nothing.
func disturb(r *rand.Rand, dir string) {
	names := []string{"file", "zeros", "sparse", "new", "sub", "sub/hard", "sub/empty", "shared", "shared/plain", "new/x"}
	a := filepath.Join(dir, names[r.IntN(len(names))])
	b := filepath.Join(dir, names[r.IntN(len(names))])
	switch r.IntN(8) {
	case 0:
		_ = os.RemoveAll(a)
	case 1, 2:
		_ = os.Rename(a, b)
	case 3:
		_ = os.Link(a, b)
	case 4:
		_ = os.Mkdir(a, 0o750)
	case 5:
		_ = unix.Removexattr(a, "user.binary")
		_ = unix.Setxattr(b, "user.binary", []byte("set"), 0)
	default:
		_ = os.WriteFile(a, fmt.Append(nil, r.Int()), 0o644)
	}
}

// countFiles returns what Check should: the regular files, with one name for each.
func countFiles(t *testing.T, dir string) (files int, size int64) {
	seen := map[uint64]bool{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil && d.Type().IsRegular() && unix.Lstat(path, &st) == nil && !seen[st.Ino] {
			seen[st.Ino] = true
			files++
			size += st.Size
		}
		return err
	}))
	return files, size
}

// throughPacks makes an incremental backup of an archive, and returns the archive that restores it.
func throughPacks(t *testing.T, archive []byte) []byte {
	ctx := t.Context()
	dir, err := target.Open(ctx, target.Config{URL: t.TempDir()})
	must(t, err)
	defer dir.Close()
	key, err := clusterbackup.NewKey("home", strings.Repeat("ab", 16), time.Now())
	must(t, err)
	present := func(context.Context) error { return nil }
	r := &packs.Repository{Target: dir, Series: "data", CheckPresent: present, CheckReadable: present}
	w, err := r.Begin(ctx, packs.Options{Recipient: key.Recipient(), Check: CheckEntry})
	must(t, err)
	defer w.Close()
	var index, restored bytes.Buffer
	must(t, w.Store(ctx, bytes.NewReader(archive), &index, func(int64) {}))
	// A leader of 1.0 takes the index for the archive.
	_, extractErr := extract(ctx, t.TempDir(), bytes.NewReader(index.Bytes()), Options{})
	if _, _, checkErr := Check(bytes.NewReader(index.Bytes())); extractErr == nil || checkErr == nil {
		t.Errorf("the index passes for an archive: %v, %v", extractErr, checkErr)
	}
	x, err := r.Open(index.Bytes(), key)
	must(t, err)
	must(t, x.WriteTar(ctx, &restored, ""))
	return restored.Bytes()
}

func TestFileThatChangesWhileItIsReadIsLabeled(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/edited", []byte("old"), 0o600), os.WriteFile(dir+"/steady", []byte("old"), 0o600))
	v, err := openVolume(dir)
	must(t, err)
	defer v.Dir.Close()
	var out bytes.Buffer
	p := newPacker(&out)
	v.Incremental = true
	stamped := false
	v.Sink = func(c capture.Change) error {
		if c.Name == "./edited" && c.Stamp != (capture.Stamp{}) {
			stamped = true
			must(t, os.WriteFile(dir+"/edited", []byte("new"), 0o600))
		}
		return p.add(c)
	}
	_, err = capture.Run(t.Context(), []capture.Volume{v}, capture.Options{Pause: func() error { return nil }})
	must(t, err, p.close())
	if !stamped {
		t.Skip("files on this file system get no stamps")
	}
	var names []string
	archive := tar.NewReader(&out)
	for h, err := archive.Next(); err == nil; h, err = archive.Next() {
		names = append(names, h.Name)
	}
	if want := []string{"./", "./edited", tarstream.TornLabel, "./steady", "./", "./edited"}; !slices.Equal(names, want) {
		t.Errorf("got %q, want %q", names, want)
	}
}

// TestArchiveHasTheFinalState changes volumes while they are read. The first one is left alone.
func TestArchiveHasTheFinalState(t *testing.T) {
	t.Parallel()
	const count = 40
	var dirs []string
	var volumes []capture.Volume
	var packers []*packer
	var archives [count]bytes.Buffer
	paused := false
	for i := range count {
		dir := t.TempDir()
		transfertest.Fill(t, dir)
		v, err := openVolume(dir)
		must(t, err)
		defer v.Dir.Close()
		p := newPacker(&archives[i])
		random := rand.New(rand.NewPCG(1, uint64(i)))
		v.Sink = func(c capture.Change) error {
			if !paused && i > 0 && random.IntN(count) < i {
				disturb(random, dir)
			}
			return p.add(c)
		}
		dirs, volumes, packers = append(dirs, dir), append(volumes, v), append(packers, p)
	}
	consistent, err := capture.Run(t.Context(), volumes, capture.Options{Pause: func() error { paused = true; return nil }})
	if err != nil || !consistent {
		t.Fatalf("consistent = %t, %v", consistent, err)
	}

	for i, dir := range dirs {
		must(t, packers[i].close())
		for way, archive := range map[string][]byte{"directly": archives[i].Bytes(), "from packs": throughPacks(t, archives[i].Bytes())} {
			to := Place{Path: filepath.Join(t.TempDir(), "data")}
			_, err := inProcess().Import(t.Context(), to, bytes.NewReader(archive), Options{})
			must(t, err)
			if got, want := transfertest.Describe(t, to.Path), transfertest.Describe(t, dir); got != want {
				t.Errorf("volume %d was restored %s as:\n%s\nwant:\n%s", i, way, got, want)
			}
		}
		files, size, err := Check(&archives[i])
		if wantFiles, wantSize := countFiles(t, dir); files != wantFiles || size != wantSize || err != nil {
			t.Errorf("volume %d: Check found %d files of %d bytes, %v; want %d of %d", i, files, size, err, wantFiles, wantSize)
		}
	}
}

// TestTarOpensAnArchiveWithDeletions runs the commands of the manual.
func TestTarOpensAnArchiveWithDeletions(t *testing.T) {
	t.Parallel()
	from, to := t.TempDir(), t.TempDir()
	exported(t, from) // skips the test without GNU tar
	transfertest.Fill(t, from)
	v, err := openVolume(from)
	must(t, err)
	defer v.Dir.Close()
	var archive bytes.Buffer
	p := newPacker(&archive)
	v.Sink = p.add
	stop := func() error {
		must(t, os.Rename(from+"/sub", from+"/moved"), os.Remove(from+"/--help"), os.WriteFile(from+"/zeros", nil, 0))
		return nil
	}
	_, err = capture.Run(t.Context(), []capture.Volume{v}, capture.Options{Pause: stop, AlwaysPause: true})
	must(t, err, p.close())

	open := exec.CommandContext(t.Context(), "sh", "-ec", `tar xp --xattrs --xattrs-include='*'
		test ! -s ./--help
		xargs -0 rm -rf <.piccolo-deleted
		touch -r "$0" .`, from)
	open.Dir = to
	open.Stdin = &archive
	if out, err := open.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("%v: %s", err, out)
	}
	if got, want := transfertest.Describe(t, to), transfertest.Describe(t, from); got != want {
		t.Errorf("tar extracted:\n%s\nwant:\n%s", got, want)
	}
}

// Piccolo 1.0 knows no deletions, and refuses an entry of a type that it does not know.
func TestOnlyAnArchiveWithDeletionsHasAnEntryThatFormat5Refuses(t *testing.T) {
	known := []byte{tar.TypeDir, tar.TypeReg, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo, tar.TypeXGlobalHeader}
	created := capture.Change{Name: "./journal", Mode: unix.S_IFREG, Replaces: capture.NoContent}
	deleted := capture.Change{Name: "./journal", Mode: unix.S_IFREG, Deleted: true}
	for name, test := range map[string]struct {
		changes []capture.Change
		refused bool
	}{
		"unchanged":     {[]capture.Change{created}, false},
		"deleted":       {[]capture.Change{created, deleted}, true},
		"created again": {[]capture.Change{created, deleted, created}, false},
	} {
		var archive bytes.Buffer
		p := newPacker(&archive)
		for _, c := range test.changes {
			must(t, p.add(c))
		}
		must(t, p.close())

		refused := false
		entries := tar.NewReader(&archive)
		for {
			h, err := entries.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			must(t, err)
			refused = refused || !slices.Contains(known, h.Typeflag)
		}
		if refused != test.refused {
			t.Errorf("%s: refused = %t, want %t", name, refused, test.refused)
		}
	}
}

// TestArchivesOfChangingVolumesAsRoot includes owners, ACLs and capabilities.
func TestArchivesOfChangingVolumesAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	TestArchiveHasTheFinalState(t)
}
