package transfer

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/tree"
)

// site is a project path on a node. Its files are written as "NAME=CONTENT", "NAME/" or "NAME->TARGET", with spaces between.
type site struct {
	t        *testing.T
	path, id string
	revision int
}

func packed(t *testing.T, files string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	if !strings.HasPrefix(files, "data=") { // a single file
		files = "./ " + files
	}
	for text := range strings.FieldsSeq(files) {
		name, content, _ := strings.Cut(text, "=")
		h := &tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(content)), Uid: os.Getuid(), Gid: os.Getgid()}
		if name, target, ok := strings.Cut(text, "->"); ok {
			h.Typeflag, h.Name, h.Linkname = tar.TypeSymlink, name, target
		} else if strings.HasSuffix(text, "/") {
			h.Typeflag, h.Mode = tar.TypeDir, 0o755
		}
		must(t, w.WriteHeader(h))
		_, _ = w.Write([]byte(content))
	}
	must(t, w.Close())
	return gzipped(t, out.Bytes())
}

// memoryDir is like t.TempDir, but prefers a file system in memory, because each delivery syncs the whole file system.
func memoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "piccolo-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return dir
}

// filled returns a path as its first deploy leaves it. Without a record, it is one of an earlier release.
func filled(t *testing.T, files string, record bool) *site {
	dir, err := filepath.EvalSymlinks(memoryDir(t))
	must(t, err)
	s, archive := &site{t: t, path: filepath.Join(dir, "data")}, packed(t, files)
	_, err = inProcess().Import(t.Context(), Place{Path: s.path}, bytes.NewReader(archive), Options{File: strings.HasPrefix(files, "data=")})
	if must(t, err); record {
		s.id = treeOfArchive(archive).Digest()
		_, err = inProcess().Deliver(t.Context(), s.path, Delivery{ID: s.id}, bytes.NewReader(archive))
		must(t, err)
	}
	return s
}

// write changes files as the service would. "NAME" alone removes one.
func (s *site) write(files string) {
	for text := range strings.FieldsSeq(files) {
		name, content, keep := strings.Cut(text, "=")
		name, target, link := strings.Cut(name, "->")
		file := filepath.Join(s.path, name)
		if must(s.t, os.RemoveAll(file)); keep {
			must(s.t, os.WriteFile(file, []byte(content), 0o644))
		} else if link {
			must(s.t, os.Symlink(target, file))
		}
	}
}

func shown(t *testing.T, dir string) string {
	var all []string
	must(t, filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(strings.TrimPrefix(file, dir+"/"), filepath.Dir(dir)+"/")
		if target, _ := os.Readlink(file); target != "" {
			all = append(all, name+"->"+target)
		} else if content, err := os.ReadFile(file); err == nil {
			all = append(all, name+"="+string(content))
		} else if file != dir {
			all = append(all, name+"/")
		}
		return err
	}))
	return strings.Join(all, " ")
}

func (s *site) want(files string) {
	s.t.Helper()
	if got := shown(s.t, s.path); got != files {
		s.t.Errorf("got %q, want %q", got, files)
	}
}

// prepare returns the new delivery, or the conflicts that prevent it.
func (s *site) prepare(files string, d Delivery) (id, conflicts string) {
	archive := packed(s.t, files)
	list, err := json.Marshal(treeOfArchive(archive))
	must(s.t, err)
	d.Digest, d.From = treeOfArchive(archive).Digest(), s.id
	d.ID = fmt.Sprint(d.Digest, "-", s.revision)
	c, err := inProcess().Compare(s.t.Context(), s.path, d, bytes.NewReader(list))
	must(s.t, err)
	if _, _, undecided := d.Paths.WithDefault(d.Overwrite, d.Keep).Resolve(c.Conflicts); len(undecided) > 0 {
		return "", strings.Join(undecided.Paths(), " ")
	}
	must(s.t, inProcess().Prepare(s.t.Context(), s.path, d, io.MultiReader(bytes.NewReader(list), bytes.NewReader(archive))))
	return d.ID, ""
}

// start creates a container of a new revision. It has no archive, like a directory that is too large for a secret.
func (s *site) start(id string) error {
	s.revision++
	_, err := inProcess().Deliver(s.t.Context(), s.path, Delivery{ID: id, Revision: s.revision}, strings.NewReader(""))
	if err == nil {
		s.id = id
	}
	return err
}

func (s *site) deploy(files string, d Delivery) (conflicts string) {
	id, conflicts := s.prepare(files, d)
	if conflicts == "" {
		must(s.t, s.start(id))
	}
	return conflicts
}

func TestRollbackConflictsAreThoseThatItWouldMeet(t *testing.T) {
	for service, want := range map[string]string{"": "", "b=s": "", "a=s": "a", "new=s": "new"} {
		s := filled(t, "a=1 b=1", true)
		first := s.id
		s.deploy("a=2 b=1 new=2", Delivery{})
		s.write(service)
		before := shown(t, s.path)

		conflicts, err := inProcess().RollbackConflicts(t.Context(), s.path, Delivery{ID: first}, strings.NewReader(""))
		must(t, err)
		if got := strings.Join(conflicts.Paths(), " "); got != want {
			t.Errorf("after the service wrote %q: conflicts = %q, want %q", service, got, want)
		}
		s.want(before)
		if err := s.start(first); (err != nil) != (want != "") {
			t.Errorf("after the service wrote %q: the rollback returned %v, although the conflicts are %q", service, err, want)
		}
	}
}

func TestDeliveryMergesEditsOrReportsConflicts(t *testing.T) {
	for name, c := range map[string]struct {
		first, service, project string
		// want is the result with no choice or, after the conflicts, with Overwrite. kept is the result with Keep.
		conflicts, want, kept string
	}{
		"only the service":        {first: "a=1", service: "a=s", project: "a=1", want: "a=s"},
		"only the project":        {first: "a=1 b=1 d/ d/x=1", project: "a=2 e/ e/\xff=1 l->/etc", want: "a=2 b=1 d/ d/x=1 e/ e/\xff=1 l->/etc"},
		"different files":         {first: "a=1 b=1", service: "b=s db=\x00", project: "a=2 b=1", want: "a=2 b=s db=\x00"},
		"the same edit":           {first: "a=1 b=1", service: "db=s", project: "a=1 b=2 db=s", want: "a=1 b=2 db=s"},
		"a single file":           {first: "data=1", project: "data=2", want: "data=2"},
		"a used directory":        {first: "d/ d/x=1", service: "d/y=s", project: "", want: "d/ d/x=1 d/y=s"},
		"types":                   {first: "a=1 d/ d/x=1", project: "a/ a/x=1 d=1", conflicts: "a d", want: "a/ a/x=1 d=1", kept: "a=1 d/ d/x=1"},
		"a placeholder":           {first: "i=\x001", project: "i=lfs", conflicts: "i", want: "i=lfs", kept: "i=\x001"},
		"binary, nothing written": {first: "i=\x001", project: "i=\x002", want: "i=\x002"},
		"both":                    {"a=1 b=1", "a=s", "a=2 b=2", "a", "a=2 b=2", "a=s b=2"},
		"both, a single file":     {"data=1", ".=s", "data=2", ".", "data=2", "data=s"},
		"both have added":         {"", "a=s", "a=2", "a", "a=2", "a=s"},
		"the project removes":     {first: "a=1", service: "a=s", want: "a=s"},
		"the service removes":     {"a=1", "a", "a=2", "a", "a=2", ""},
		"a database":              {"a=1 db=\x001", "wal=s", "a=2 db=\x002 new=\x00", "db new", "a=2 db=\x002 new=\x00 wal=s", "a=2 db=\x001 wal=s"},
		"a removed database":      {first: "db=\x001", service: "wal=s", want: "db=\x001 wal=s"},
		"a directory in use":      {"d/", "d/x=s", "d=1", "d", "d=1", "d/ d/x=s"},
		"a link in the way":       {"d/ d/x=1 e/ e/x=1", "d->e", "d/ d/x=2 e/ e/x=1", "d d/x", "d/ d/x=2 e/ e/x=1", "d->e e/ e/x=1"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, d := range []Delivery{{Overwrite: c.conflicts != ""}, {Keep: true}} {
				s := filled(t, c.first, true)
				s.write(c.service)
				first, before := s.id, shown(t, s.path)
				if _, got := s.prepare(c.project, Delivery{}); got != c.conflicts {
					t.Fatalf("got the conflicts %q, want %q", got, c.conflicts)
				}
				s.want(before)
				if s.deploy(c.project, d); d.Keep && c.conflicts != "" {
					s.want(c.kept)
				} else {
					s.want(c.want)
				}
				must(t, s.start(first))
				s.want(before)
			}
		})
	}
}

func TestRollbackToAKeptFile(t *testing.T) {
	type deploy struct {
		files string
		Delivery
	}
	overwrite := deploy{"a=3 b=2", Delivery{Overwrite: true}}
	for name, c := range map[string]struct {
		later []deploy
		want  string
	}{
		"overwritten next":  {[]deploy{overwrite}, "a=s b=1"},
		"kept again":        {[]deploy{{"a=3 b=1", Delivery{Keep: true}}, {files: "a=3 b=2"}}, "a=s b=1"},
		"left alone":        {[]deploy{{files: "a=2 b=2"}}, "a=s b=1"},
		"overwritten later": {[]deploy{{files: "a=2 b=2"}, overwrite}, "a=s b=1"},
	} {
		t.Run(name, func(t *testing.T) {
			s := filled(t, "a=1 b=1", true)
			s.write("a=s")
			s.deploy("a=2 b=1", Delivery{Keep: true})
			kept := s.id
			for _, d := range c.later {
				s.deploy(d.files, d.Delivery)
			}
			must(t, s.start(kept))
			s.want(c.want)
		})
	}
}

func TestFileWithoutATimeGetsThatOfItsDelivery(t *testing.T) {
	s := filled(t, "a=1", true)
	s.deploy("a=2", Delivery{})
	if e := entryAt(filepath.Join(s.path, "a"), false); e.Time <= 0 {
		t.Errorf("got the time %d", e.Time)
	}
}

func TestWithoutRecordEveryDifferenceIsAConflict(t *testing.T) {
	s := filled(t, "a=1 b=1", false)
	s.write("db=s")
	if got := s.deploy("a=2 b=1 c=1", Delivery{}); got != "a c" {
		t.Errorf("got the conflicts %q", got)
	}
	s.deploy("a=2 b=1 c=1", Delivery{Overwrite: true})
	s.want("a=2 b=1 c=1 db=s")
	must(t, s.start(""))
	s.want("a=1 b=1 c=1 db=s")
	if got := s.deploy("a=3 b=1", Delivery{}); !strings.HasPrefix(got, "a") {
		t.Errorf("after the rollback: got the conflicts %q", got)
	}
}

// The user creates such a directory to replace that of a removed node.
func TestEmptyDirectoryWithoutRecordGetsAllFiles(t *testing.T) {
	const files = "a=1 b=1"
	archives := map[string][]byte{
		"the revision has the files":          packed(t, files),
		"they are too large for the revision": nil,
	}
	for name, archive := range archives {
		t.Run(name, func(t *testing.T) {
			s := filled(t, "", false)
			s.id = treeOfArchive(packed(t, files)).Digest()
			_, err := inProcess().Deliver(t.Context(), s.path, Delivery{ID: s.id}, bytes.NewReader(archive))
			must(t, err)

			if conflicts := s.deploy(files, Delivery{}); conflicts != "" {
				t.Fatalf("the deploy has the conflicts %q, want none", conflicts)
			}
			s.want(files)
		})
	}
}

func TestFilesThatTheServiceDeletedAreNotDeliveredAgain(t *testing.T) {
	s := filled(t, "a=1 b=1", true)
	s.write("a b")
	s.deploy("a=1 b=1", Delivery{})
	s.want("")
}

func TestWriteAfterTheComparisonIsNotOverwritten(t *testing.T) {
	s := filled(t, "a=1 b=1", true)
	first := s.id
	id, _ := s.prepare("a=2 b=2", Delivery{Overwrite: true})
	s.write("b=s")
	if err := s.start(id); err == nil || !strings.Contains(err.Error(), "differs in b") {
		t.Errorf("got %v", err)
	}
	s.want("a=1 b=s")

	s.deploy("a=2 b=1", Delivery{})
	s.write("a=s")
	if err := s.start(first); err == nil {
		t.Error("a rollback has overwritten the service's file")
	}
	skipped, err := inProcess().Deliver(t.Context(), s.path, Delivery{ID: first, Revision: 1}, strings.NewReader(""))
	if _, due := (Delivery{ID: first}).Due(s.path, false); err != nil || skipped == "" || due {
		t.Errorf("an automatic rollback: got %q, %v, due: %t", skipped, err, due)
	}
	s.want("a=s b=s")
}

func TestCrashAtAnyMoveIsUndone(t *testing.T) {
	const before, after = "a=1 b=1 d/ d/x=1 f=1", "a=2 c/ c/x=1 d=1 f/ f/x=1"
	for done, all := 0, 1; done <= all; done++ {
		s := filled(t, before, true)
		id, _ := s.prepare(after, Delivery{Overwrite: true, Paths: tree.Choices{Remove: []string{"."}}})
		p := &project{Delivery: Delivery{ID: id}, ctx: t.Context(), path: s.path, dir: s.path + recordSuffix}
		must(t, p.open())
		base := treeOfArchive(packed(t, before))
		changes, _ := p.states(base, treeOfArchive(packed(t, after))).Plan()
		var err error
		p.Moves, err = p.movesFor(changes, base, false)
		must(t, err, p.saveRecord())
		all = len(p.Moves)
		for _, m := range p.Moves[:done] {
			must(t, p.rename(m.From, m.To, m.Exchange))
		}
		if _, due := (Delivery{ID: s.id}).Due(s.path, false); !due {
			t.Error("nothing is due")
		}
		must(t, s.start(s.id))
		s.want(before)
		must(t, s.start(id))
		s.want(after)
	}
}

func TestReplacedFilesAreBounded(t *testing.T) {
	s := filled(t, "a=0", true)
	for n := range 2*keptDeliveries + 2 {
		s.deploy(fmt.Sprint("a=", n+1), Delivery{})
	}
	counts := map[string]int{}
	entries, err := os.ReadDir(s.path + recordSuffix)
	for _, e := range entries {
		kind, _, _ := strings.Cut(e.Name(), "-")
		counts[kind]++
	}
	if want := map[string]int{"record": 1, "replaced": keptDeliveries, "version": 2 * keptDeliveries}; err != nil || !maps.Equal(counts, want) {
		t.Errorf("got %v, %v", counts, err)
	}
	must(t, inProcess().Remove(t.Context(), Place{Path: s.path}))
	if left := shown(t, filepath.Dir(s.path)); left != "" {
		t.Errorf("left: %s", left)
	}
}

func TestPathsStayInside(t *testing.T) {
	for _, name := range []string{"../a", "/a", "a/../b", ""} {
		text, err := json.Marshal(tree.Tree{name: {}})
		var got tree.Tree
		if must(t, err); json.Unmarshal(text, &got) == nil {
			t.Errorf("accepted %q", slices.Collect(maps.Keys(got)))
		}
	}
}
