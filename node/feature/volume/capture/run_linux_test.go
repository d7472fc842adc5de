package capture

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// rig captures the state of directories. It keeps the content of their files as "INDEX/NAME".
type rig struct {
	t       *testing.T
	dirs    []string
	files   map[string]string
	reads   map[string]int
	pauses  int
	options Options
	// stamped has the content of each stamp that a capture has reported. Later captures know them.
	stamped map[Stamp]string
	// afterRead is called when the content of a file has been read before the pause.
	afterRead func(name string)
}

func newRig(t *testing.T, dirs ...string) *rig {
	t.Parallel()
	r := &rig{t: t, dirs: dirs, files: map[string]string{}, reads: map[string]int{}, stamped: map[Stamp]string{}, afterRead: func(string) {}}
	r.options = Options{quietTime: tick, Pause: func() error { r.pauses++; return nil }}
	return r
}

func (r *rig) path(name string) string { return filepath.Join(r.dirs[name[0]-'0'], name[2:]) }

func (r *rig) write(name, text string) { must(r.t, os.WriteFile(r.path(name), []byte(text), 0o600)) }

func (r *rig) capture() (consistent bool) {
	var volumes []Volume
	for i, dir := range r.dirs {
		f, err := os.Open(dir)
		must(r.t, err)
		defer f.Close()
		known := slices.SortedFunc(maps.Keys(r.stamped), func(a, b Stamp) int { return bytes.Compare(a[:], b[:]) })
		sink := func(c Change) error { return r.apply(i, c) }
		volumes = append(volumes, Volume{Dir: f, Name: ".", Sink: sink, Incremental: true, Known: known})
	}
	consistent, err := Run(r.t.Context(), volumes, r.options)
	must(r.t, err)
	return consistent
}

func (r *rig) apply(volume int, c Change) error {
	name := fmt.Sprint(volume, c.Name[1:])
	delete(r.files, name)
	if c.SameAs != "" {
		r.files[name] = r.files[fmt.Sprint(volume, c.SameAs[1:])]
	}
	if c.Omitted {
		r.files[name] = r.stamped[c.Stamp]
	}
	if c.Content == nil {
		return nil
	}
	content, err := io.ReadAll(c.Content)
	r.files[name] = string(bytes.TrimRight(content, "\x00"))
	r.reads[name]++
	if c.Stamp != (Stamp{}) {
		r.stamped[c.Stamp] = r.files[name]
	}
	if r.pauses == 0 {
		r.afterRead(name)
	}
	return err
}

// want captures the state, and compares it and the number of pauses.
func (r *rig) want(pauses int, files map[string]string) {
	r.t.Helper()
	if consistent := r.capture(); !consistent || r.pauses != pauses || !maps.Equal(r.files, files) {
		r.t.Errorf("got %q, consistent = %t after %d pauses; want %q after %d", r.files, consistent, r.pauses, files, pauses)
	}
}

// mapFile maps a page of a new file for writing, and closes the file.
func (r *rig) mapFile(name, text string) []byte {
	r.write(name, string(make([]byte, os.Getpagesize())))
	f, err := os.OpenFile(r.path(name), os.O_RDWR, 0)
	must(r.t, err)
	defer f.Close()
	page, err := unix.Mmap(int(f.Fd()), 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(r.t, err)
	r.t.Cleanup(func() { _ = unix.Munmap(page) })
	copy(page, text)
	return page
}

func TestUnchangedFilesNeedNoPauseEvenIfTheyAreOpen(t *testing.T) {
	r := newRig(t, t.TempDir())
	r.write("0/plain", "a")
	r.mapFile("0/mapped", "b")
	r.want(0, map[string]string{"0/plain": "a", "0/mapped": "b"})
}

func TestLaterCaptureReadsOnlyWhatMayHaveChanged(t *testing.T) {
	r := newRig(t, t.TempDir())
	must(t, os.Mkdir(r.path("0/album"), 0o700))
	r.write("0/album/photo", "a")
	r.write("0/edited", "b")
	must(t, os.Chtimes(r.path("0/edited"), time.Time{}, time.Unix(1e9, 0)))
	page := r.mapFile("0/mapped", "c")
	r.want(0, map[string]string{"0/album/photo": "a", "0/edited": "b", "0/mapped": "c"})
	if len(r.stamped) == 0 {
		t.Skip("the file system is in memory or has no leases, so every capture reads every file")
	}

	must(t, os.Rename(r.path("0/album"), r.path("0/holiday")))
	r.write("0/edited", "B")
	must(t, os.Chtimes(r.path("0/edited"), time.Time{}, time.Unix(1e9, 0)))
	copy(page, "C")
	clear(r.files)
	r.want(0, map[string]string{"0/holiday/photo": "a", "0/edited": "B", "0/mapped": "C"})
	if r.reads["0/holiday/photo"] != 0 || len(r.stamped) != 3 {
		t.Errorf("read %v and stamped %q, want no read of the photo and no stamp for the mapped file", r.reads, r.stamped)
	}
}

func TestFileSystemsWithoutAChangeTimeGiveNoStamps(t *testing.T) {
	for _, system := range []fileSystem{unix.MSDOS_SUPER_MAGIC, unix.EXFAT_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC, unknownFileSystem} {
		if system.hasChangeTimes() {
			t.Errorf("type %#x counts as having change times", system)
		}
	}
}

func TestListingKeepsItsEntriesInFewBytes(t *testing.T) {
	entries := []entry{
		newEntry("a"), {name: "album", first: 7, sent: outdated, size: NoContent, children: new(listing)},
		{name: "album.db", first: 8, sent: 9, size: 1 << 40}, {name: "b", first: 10, size: NoContent, children: new(listing)},
	}
	for i := range 1000 {
		entries = append(entries, entry{name: fmt.Sprintf("img_%04d.jpg", i), first: ^stamp(i), sent: ^stamp(i), size: 4e6})
	}
	var l listing
	l.pack(entries, nil)
	if !slices.Equal(l.unpack(), entries) || len(l.packed) > 21*len(entries) {
		t.Errorf("%d entries take %d bytes, and begin with %+v", len(entries), len(l.packed), l.unpack()[:5])
	}
}

func TestAlwaysPauseTakesWhatAStopWrites(t *testing.T) {
	r := newRig(t, t.TempDir())
	r.write("0/old", "a")
	r.options.AlwaysPause = true
	r.options.Pause = func() error { r.pauses++; r.write("0/saved", "b"); return nil }
	r.want(1, map[string]string{"0/old": "a", "0/saved": "b"})
}

func TestStateSpansAllVolumesAndOnlyChangesAreReadAgain(t *testing.T) {
	r := newRig(t, t.TempDir(), t.TempDir())
	for _, name := range []string{"0/db", "0/journal", "0/photo", "1/log"} {
		r.write(name, "old")
	}
	r.afterRead = func(name string) {
		if name == "1/log" {
			r.write("0/db", "new")
			r.write("1/log", "new")
			must(t, os.Remove(r.path("0/journal")))
		}
	}
	r.want(1, map[string]string{"0/db": "new", "0/photo": "old", "1/log": "new"})
	if r.reads["0/photo"] != 1 {
		t.Errorf("the unchanged file was read %d times", r.reads["0/photo"])
	}
}

func TestWriteThroughAMappingIsTaken(t *testing.T) {
	for name, parent := range map[string]string{"disk": "", "memory": "/dev/shm"} {
		t.Run(name, func(t *testing.T) {
			dir, err := os.MkdirTemp(parent, "capture")
			if err != nil {
				t.Skip(err)
			}
			defer os.RemoveAll(dir)
			r := newRig(t, dir)
			page := r.mapFile("0/db", "old") // the page is dirty, so the next write needs no fault
			must(t, os.Link(r.path("0/db"), r.path("0/link")))
			r.afterRead = func(string) { copy(page, "new") }
			r.want(1, map[string]string{"0/db": "new", "0/link": "new"})
		})
	}
}

// A file that is read at once could change again within the tick that gave it its stamp.
func TestFileIsNotReadByTheScanThatFindsIt(t *testing.T) {
	r := newRig(t, t.TempDir())
	r.write("0/db", "text")
	f, err := os.Open(r.dirs[0])
	must(t, err)
	defer f.Close()
	all := &run{ctx: t.Context(), Options: Options{Progress: func() {}, quietTime: time.Hour}, seed: maphash.MakeSeed()}
	all.volumes = []*volume{newVolume(Volume{Dir: f, Name: ".", Sink: func(c Change) error { return r.apply(0, c) }})}
	found, err := all.scan(sendSteady)
	if err != nil || found != (findings{difference: true, wait: time.Hour}) {
		t.Errorf("got %+v, %v; want a difference, nothing sent, and a wait of an hour", found, err)
	}
}

func TestWriterThatIsNotPausedIsReported(t *testing.T) {
	r := newRig(t, t.TempDir())
	text := ""
	r.options.Progress = func() {
		text += "x"
		r.write("0/log", text)
	}
	if consistent := r.capture(); consistent || r.pauses != maxPauses || r.files["0/log"] == "" {
		t.Errorf("got %q, consistent = %t after %d pauses; want the file, and an inconsistent state",
			r.files, consistent, r.pauses)
	}
}

func TestSpoolKeepsWritesOnlyIfItCan(t *testing.T) {
	var out bytes.Buffer
	s := &Spool{Out: &out}
	write := func(text string) string {
		_, err := io.WriteString(s, text)
		must(t, err)
		return out.String()
	}
	s.Hold([]string{"/nowhere"})
	if got := write("a"); got != "a" {
		t.Errorf("without a directory, Out has %q", got)
	}
	s.Hold([]string{"/nowhere", t.TempDir()})
	if s.file == nil || !s.hasRoom(0) {
		t.Skip("the temporary directory has no room, or no unnamed files")
	}
	if got := write("b"); got != "a" {
		t.Errorf("with room, Out has %q", got)
	}
	s.dir, s.allowed = "/nowhere", 0
	if got := write("c"); got != "abc" {
		t.Errorf("once there is no room, Out has %q", got)
	}
}
