package transfer

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/tree"
)

func removing(paths ...string) Delivery { return Delivery{Paths: tree.Choices{Remove: paths}} }

// oldCopies returns the files of the listed old copies.
func (s *site) oldCopies() string {
	usage, err := inProcess().Stat(s.t.Context(), Place{Path: s.path})
	must(s.t, err)
	var all []string
	for _, dir := range usage.Kept {
		all = append(all, shown(s.t, dir))
	}
	return strings.Join(all, " ")
}

func (s *site) wantOldCopies(want string) {
	s.t.Helper()
	if got := s.oldCopies(); got != want {
		s.t.Errorf("old copies = %q, want %q", got, want)
	}
}

func (s *site) wantConflicts(project, want string) {
	s.t.Helper()
	if got := s.deploy(project, Delivery{}); got != want {
		s.t.Errorf("conflicts = %q, want %q", got, want)
	}
}

// editUntilExpiry deploys enough versions of the file "a" for all replaced files to expire.
func (s *site) editUntilExpiry() {
	for n := range keptDeliveries + 1 {
		s.wantConflicts(fmt.Sprint("a=edit", n), "")
	}
}

func (s *site) backUp() []byte {
	var archive bytes.Buffer
	must(s.t, inProcess().ExportWithRecord(s.t.Context(), Place{Path: s.path}, &archive))
	return archive.Bytes()
}

// restore also starts the service again.
func (s *site) restore(archive []byte) {
	o := Options{Record: true, Delivery: s.id}
	_, err := inProcess().Import(s.t.Context(), Place{Path: s.path}, bytes.NewReader(archive), o)
	must(s.t, err, s.start(s.id))
}

// snapshot copies the path with its record, as the snapshot of a protected volume does.
func (s *site) snapshot() []byte {
	var archive bytes.Buffer
	must(s.t, inProcess().Export(s.t.Context(), Place{Path: filepath.Dir(s.path)}, &archive))
	return archive.Bytes()
}

// restoreSnapshot also starts the service again.
func (s *site) restoreSnapshot(archive []byte) {
	disk := filepath.Dir(s.path)
	must(s.t, os.RemoveAll(disk), os.Mkdir(disk, 0o700))
	_, err := extract(s.t.Context(), disk, bytes.NewReader(archive), Options{NoReserve: true})
	must(s.t, err)
	keep := job{Do: doKeepRestored, Place: Place{Path: s.path}, Delivery: Delivery{ID: s.id}}
	_, err = keep.onProject(s.t.Context(), nil, nil)
	must(s.t, err, s.start(s.id))
}

func TestFilesAreRemovedOnlyOnRequest(t *testing.T) {
	const all = "a=2 b=1 d/ d/x=1 d/y=1"
	for name, c := range map[string]struct {
		choice    Delivery
		want, old string
	}{
		"no choice":          {want: all},
		"keep":               {choice: Delivery{Keep: true}, want: all},
		"overwrite":          {choice: Delivery{Overwrite: true}, want: all},
		"remove a file":      {choice: removing("b"), want: "a=2 d/ d/x=1 d/y=1", old: "data/ data/b=1"},
		"remove a directory": {choice: removing("d"), want: "a=2 b=1", old: "data/ data/d/ data/d/x=1 data/d/y=1"},
		"remove all but one": {
			choice: Delivery{Paths: tree.Choices{Remove: []string{"."}, Keep: []string{"d/x"}}},
			want:   "a=2 d/ d/x=1",
			old:    "data/ data/b=1 data/d/ data/d/y=1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := filled(t, "a=1 b=1 d/ d/x=1 d/y=1", true)
			s.deploy("a=2", Delivery{})
			before := s.id
			s.deploy("a=2", c.choice)
			s.want(c.want)
			s.wantOldCopies(c.old)
			must(t, s.start(before))
			s.want(all)
			s.wantOldCopies("")
		})
	}
}

func TestOnlyTheUserDeletesRemovedAndOverwrittenFiles(t *testing.T) {
	s := filled(t, "a=1 b=1", true)
	s.write("a=s")
	choice := removing(".")
	choice.Overwrite = true
	s.deploy("a=2", choice)
	s.editUntilExpiry()
	s.wantOldCopies("data/ data/a=s data/b=1")
	must(t, inProcess().RemoveOld(t.Context(), Place{Path: s.path}))
	s.wantOldCopies("")
}

func TestFilesThatFormat4RemovedBecomeAnOldCopy(t *testing.T) {
	s := filled(t, "a=1", true)
	replaced := filepath.Join(s.path+recordSuffix, "replaced-000001", "data")
	must(t, os.MkdirAll(replaced, 0o700), os.WriteFile(filepath.Join(replaced, "photo"), []byte("1"), 0o600))
	s.editUntilExpiry()
	s.wantOldCopies("data/ data/photo=1")
}

func TestFirstCheckoutChangesNothingAfterAClone(t *testing.T) {
	s := filled(t, "a=1 db=\x001 wal=\x001", true)
	s.write("db=\x00s wal")
	s.wantConflicts("a=2", "")
	s.wantConflicts("a=2 db=\x001 wal=\x001", "")
	s.want("a=2 db=\x00s")
}

func TestBackupBringsTheRecordToANewNode(t *testing.T) {
	s := filled(t, "a=1 db=\x001", true)
	s.write("db=\x00s")
	other := filled(t, "", false)
	other.id = s.id
	other.restore(s.backUp())
	other.wantConflicts("a=2 db=\x001", "")
	other.want("a=2 db=\x00s")
}

func TestLargeRecordSurvivesABackup(t *testing.T) {
	s := filled(t, "a=1", true)
	p, unlock, err := lockProject(t.Context(), s.path, Delivery{})
	must(t, err)
	files := tree.Empty()
	for n := range 8000 {
		files[fmt.Sprint(strings.Repeat("é", 100), n)] = tree.Entry{Sum: tree.Dir}
	}
	must(t, p.adopt(s.id, version{Files: files}))
	unlock()
	other := filled(t, "", false)
	other.restore(s.backUp())
	if r, _ := readRecord(other.path); r.Digest != files.Digest() {
		t.Errorf("digest of the restored record = %q, want %q", r.Digest, files.Digest())
	}
}

func TestRestoreWinsOverADelivery(t *testing.T) {
	const project, restored = "a=2 db=\x002", "a=1 db=\x00s"
	for _, kind := range []string{"backup", "snapshot", "snapshot with the prepared delivery"} {
		t.Run(kind, func(t *testing.T) {
			s := filled(t, "a=1 db=\x001", true)
			s.write("db=\x00s")
			backup, early := s.backUp(), s.snapshot()
			id, _ := s.prepare(project, Delivery{Overwrite: true})
			late := s.snapshot()
			must(t, s.start(id))
			switch kind {
			case "backup":
				s.restore(backup)
			case "snapshot":
				s.restoreSnapshot(early)
			default:
				s.restoreSnapshot(late)
			}
			s.want(restored)
			s.wantConflicts(project, "a db")
			s.deploy(project, Delivery{Keep: true, Paths: tree.Choices{Overwrite: []string{"a"}}})
			s.want("a=2 db=\x00s")
			s.wantConflicts("a=3 db=\x002", "")
		})
	}
}
