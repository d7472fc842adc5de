package packs

import (
	"archive/tar"
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

func TestBackupCostsWhatHasChanged(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = 64<<10, 512<<10
	const photo, video = 50_000, 1 << 20
	w.fill(40, photo)
	w.write("./video", w.bytes(video))
	const all = 40*photo + video
	step := func(what string, wantRead, wantUploaded int) {
		t.Helper()
		uploaded := w.backUp()
		if w.read != wantRead || uploaded < wantUploaded || uploaded > wantUploaded*102/100+all/100 {
			t.Errorf("%s: read %d and uploaded %d bytes, want %d and about %d", what, w.read, uploaded, wantRead, wantUploaded)
		}
	}
	step("the first backup", all, all)
	step("no change", 0, 0)
	w.write("./new", w.bytes(photo))
	step("a new photo", photo, photo)

	for name, f := range maps.Clone(w.volume) {
		delete(w.volume, name)
		w.volume[strings.Replace(name, "album", "holiday", 1)] = f
	}
	step("a renamed folder", 0, 0)
	w.write("./video", "xx"+w.volume["./video"].content[2:])
	step("two changed bytes", video, w.chunkSize)
	for name, f := range w.volume {
		w.write(name, f.content)
	}
	step("a move to another node", all+photo, 0)
	step("no change after the move", 0, 0)
	w.wantRestores(w.backups...)
	for name, content := range w.objects {
		if len(content) > w.packSize+2*w.chunkSize {
			t.Errorf("%s has %d bytes, more than a pack", name, len(content))
		}
	}

	w.newKey()
	step("another recovery key", all+photo, all+photo)
	w.wantRestores(w.newest())
}

func TestInterruptedBackupContinues(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.fill(60, 3000)
	w.write("./video", w.bytes(10*testPack))
	const all = 60*3000 + 10*testPack
	attempts := 1
	for w.store(w.connect(failAfter(40+3*len(w.packs()))), w.archive) != nil && attempts < 30 {
		attempts++
		must(t, w.connect(nil).Sweep(t.Context(), 2*all))
	}
	if limit := all*13/10 + attempts*2*testPack; attempts == 1 || w.received > limit {
		t.Errorf("%d attempts uploaded %d bytes, want several and at most %d", attempts, w.received, limit)
	}
	if w.read > all-60*3000 {
		t.Errorf("the last attempt read %d bytes, want at most those of the video", w.read)
	}
	w.wantRestores(w.newest())
}

func TestTruncatedArchiveIsNoBackup(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.fill(2, 100)
	whole, _ := io.ReadAll(w.archive(nil))
	for size := 0; size < len(whole); size += 256 {
		if w.store(w.connect(nil), func([]capture.Stamp) io.Reader { return bytes.NewReader(whole[:size]) }) == nil {
			t.Errorf("the first %d of %d bytes made a backup", size, len(whole))
		}
	}
}

func TestTargetLearnsNoNamesContentsOrStamps(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("./diary", w.bytes(100))
	w.backUp()
	f := w.volume["./diary"]
	id := w.open(w.newest()).key.identifier()([]byte(f.content))
	for name, content := range w.objects {
		for _, secret := range []string{"diary", f.content, string(f.stamp[:]), string(id[:]), hex.EncodeToString(id[:])} {
			if strings.Contains(name+string(content), secret) {
				t.Errorf("%s contains %q", name, secret)
			}
		}
	}
}

func TestOnePathReadsOnlyItsChunks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = 0, 0
	w.fill(30, 100_000)
	w.backUp()
	w.sent = 0
	const name = "./album/photo-015"
	got, err := w.restore(w.newest(), "/album/photo-015")
	if err != nil || len(got) != 1 || got[name] != w.volume[name].content || w.sent > 100_000+4*ageBlock {
		t.Errorf("restored %d files from %d bytes, %v; want one from little more than its size", len(got), w.sent, err)
	}
	for path, want := range map[string]error{"album/photo": ErrNotInBackup, "album/../../x": ErrOutside} {
		if _, err := w.restore(w.newest(), path); !errors.Is(err, want) {
			t.Errorf("restoring %s: %v, want %v", path, err, want)
		}
	}
}

// entries returns an archive of headers, in which each regular file contains its Uname.
func entries(t *testing.T, headers ...tar.Header) func([]capture.Stamp) io.Reader {
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, h := range headers {
		h.Size = int64(len(h.Uname))
		must(t, archive.WriteHeader(&h))
		_, err := io.WriteString(archive, h.Uname)
		must(t, err)
	}
	must(t, archive.Close())
	return func([]capture.Stamp) io.Reader { return &out }
}

func deleted(name string) tar.Header {
	return tar.Header{Name: name, PAXRecords: map[string]string{"comment": "piccolo-revision deleted=true replaces=-1"}}
}

func link(name, to string) tar.Header {
	return tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: to}
}

func TestOnlyLinksThatLoseTheirTargetTakeMemory(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	must(t, w.store(w.connect(nil), entries(t,
		tar.Header{Name: "./"}, tar.Header{Name: "./a/"}, tar.Header{Name: "./a/one", Uname: "1"}, tar.Header{Name: "./a/two", Uname: "2"},
		tar.Header{Name: "./b/"}, link("./b/one", "./a/one"), tar.Header{Name: "./c/"}, link("./c/two", "./a/two"),
		tar.Header{Name: "./"}, tar.Header{Name: "./log", Uname: "new"},
	)))
	for top, want := range map[string]int{".": 0, "./a": 0, "./b": 1} {
		if l, err := w.open(w.newest()).traceLinks(top); err != nil || len(l.origins) != want {
			t.Errorf("a walk of %s traces %v, %v; want %d entries", top, l.origins, err, want)
		}
	}
	if got, err := w.restore(w.newest(), "b"); err != nil || !maps.Equal(got, map[string]string{"./b/one": "1"}) {
		t.Errorf("b restores to %q, %v", got, err)
	}
}

func TestDamagedFilesCanBeLeftOut(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = 8, 1
	must(t, w.store(w.connect(nil), entries(t, tar.Header{Name: "./"}, tar.Header{Name: "./a", Uname: "intact"})))
	firstPacks := w.packs()
	files := []tar.Header{
		{Name: "./"}, {Name: "./a", Uname: "intact"}, {Name: "./b", Uname: "three chunks, all lost"}, link("./c", "./b"),
		{Name: "./d", Uname: "intact"},
	}
	must(t, w.store(w.connect(nil), entries(t, files...)))
	for _, pack := range w.packs() {
		if !slices.Contains(firstPacks, pack) {
			delete(w.objects, pack)
		}
	}
	if _, err := w.restore(w.newest(), ""); !errors.Is(err, ErrFileDamaged) {
		t.Errorf("got %v, want ErrFileDamaged", err)
	}

	x := w.open(w.newest())
	dropped, err := x.DropDamaged(t.Context(), io.Discard)
	var out bytes.Buffer
	must(t, err, x.WriteTar(t.Context(), &out, ""))
	var got []string
	archive := tar.NewReader(&out)
	for h, err := archive.Next(); err == nil; h, err = archive.Next() {
		content, _ := io.ReadAll(archive)
		got = append(got, h.Name+string(content))
	}
	if !slices.Equal(dropped, []string{"b", "c"}) || !slices.Equal(got, []string{"./", "./aintact", "./dintact"}) {
		t.Errorf("left out %q, and restored %q", dropped, got)
	}
}

func TestRestoreOfSeveralWindows(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = windowBytes/4, 2*windowBytes
	w.fill(10, windowBytes/4) // the third window reuses the buffer of the first
	w.backUp()
	w.wantRestores(w.newest())
}

func TestTruncatedPackLosesOnlyItsEnd(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = 2*ageBlock, 16*ageBlock
	w.fill(4, 2*ageBlock) // random, so that compression changes no size by much
	w.write("./copy", w.volume["./album/photo-000"].content)
	w.backUp()
	pack := w.packs()[0]
	w.objects[pack] = w.objects[pack][:5*ageBlock+ageBlock/2]

	x := w.open(w.newest())
	dropped, err := x.DropDamaged(t.Context(), io.Discard)
	if want := []string{"album/photo-002", "album/photo-003"}; err != nil || !slices.Equal(dropped, want) {
		t.Errorf("left out %q (%v), want %q", dropped, err, want)
	}
	for _, name := range []string{"./album/photo-001", "./copy"} {
		if got, err := w.restore(w.newest(), name); got[name] != w.volume[name].content {
			t.Errorf("%s restores to other content: %v", name, err)
		}
	}
}

func TestStampOfATornFileIsForgotten(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("./db", "as it was")
	torn := tar.Header{Name: "./db", Uname: "as it is?", PAXRecords: map[string]string{}}
	tarstream.Content{Stamp: w.volume["./db"].stamp}.AddTo(&torn)
	label := tar.Header{Format: tar.FormatGNU, Typeflag: tarstream.TypeLabel, Name: tarstream.TornLabel}
	must(t, w.store(w.connect(nil), entries(t, tar.Header{Name: "./"}, torn, label)))
	w.backUp() // the disk was rolled back
	w.wantRestores(w.newest())
}

func TestBackupWithAWastefulPackIsNotSettled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.fill(4, 1000)
	w.backUp()
	maps.DeleteFunc(w.volume, func(name string, _ file) bool { return name != "./album/photo-000" })
	for _, want := range []bool{false, true} {
		if w.backUp(); w.settled != want {
			t.Errorf("Settled() = %t, want %t", w.settled, want)
		}
	}
}

// The node may send another volume for days.
func TestPackDoesNotStayOpenWhileNothingArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.fill(2, 1000)
		whole, _ := io.ReadAll(w.archive(nil))
		in, out := io.Pipe()
		go func() {
			_, _ = out.Write(whole[:len(whole)-tarstream.Block])
			time.Sleep(23 * time.Hour)
			if len(w.packs()) != 1 {
				t.Error("the pack is still being uploaded")
			}
			_, _ = out.Write(whole[len(whole)-tarstream.Block:])
			_ = out.Close()
		}()
		must(t, w.store(w.connect(nil), func([]capture.Stamp) io.Reader { return in }))
		w.wantRestores(w.newest())
	})
}

func TestWalkListsTheFinalState(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	must(t, w.store(w.connect(nil), entries(t,
		tar.Header{Name: "./"}, tar.Header{Name: "./a/"}, tar.Header{Name: "./a/db", Uname: "old"},
		tar.Header{Name: "./a/gone", Uname: "shared"}, tar.Header{Name: "./a.txt"},
		tar.Header{Name: "./b/"}, link("./b/one", "./a/gone"), link("./c", "./a/gone"),
		tar.Header{Name: "./"}, tar.Header{Name: "./a/"}, deleted("./a/gone"),
		tar.Header{Name: "./a/db", Uname: "new"}, tar.Header{Name: "./a/wal", Uname: "log"},
	)))
	var got []string
	must(t, w.open(w.newest()).Walk("", func(h *tar.Header) error {
		got = append(got, h.Name+h.Linkname)
		return nil
	}))
	if want := strings.Fields("./ ./a/ ./a/db ./a/wal ./a.txt ./b/ ./b/one ./c./b/one"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for path, want := range map[string]map[string]string{"a": {"./a/db": "new", "./a/wal": "log"}, "c": {"./c": "shared"}} {
		if got, err := w.restore(w.newest(), path); err != nil || !maps.Equal(got, want) {
			t.Errorf("%s restores to %q, %v; want %q", path, got, err, want)
		}
	}
}

// Anyone can encrypt to the public key, so a pack that decrypts proves nothing.
func TestReplacedPackIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	content := w.bytes(1000)
	w.write("./photo", content)
	w.backUp()
	pack := w.packs()[0]
	plain, err := w.key.Decrypt(bytes.NewReader(w.objects[pack]))
	must(t, err)
	frames, _ := io.ReadAll(plain)
	frames[len(frames)/2] ^= 1
	var replaced bytes.Buffer
	sealed, err := clusterbackup.Encrypt(&replaced, w.key.Recipient())
	must(t, err)
	_, err = sealed.Write(frames)
	must(t, err, sealed.Close())
	w.objects[pack] = replaced.Bytes()

	_, err = w.restore(w.newest(), "")
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), `"./photo" is in pack `+pack) {
		t.Errorf("got %v, want an error that names the file and the pack", err)
	}
}
