package volume

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

var photoTime = time.Date(2026, 5, 17, 14, 0, 0, 0, time.UTC)

// startWithPhotos returns a volume whose backup has 2026/beach.jpg, which has been overwritten since.
func startWithPhotos(t *testing.T) (c *cluster, on *board, photo PastPath, usb string) {
	c, on, key, usb := startBackedUpShop(t)
	beach := on.file("2026/beach.jpg")
	c.Must(errors.Join(
		os.Mkdir(on.file("2026"), 0o750), os.WriteFile(beach, []byte("sand"), 0o640), os.Chtimes(beach, photoTime, photoTime),
		os.Link(beach, on.file("0-favorite.jpg")), os.WriteFile(on.file("notes"), []byte("old"), 0o600)))
	_, err := volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(errors.Join(err, os.Remove(beach), os.WriteFile(beach, []byte("ruined"), 0o600),
		os.WriteFile(on.file("notes"), []byte("new"), 0o600)))
	return c, on, PastPath{Volume: ref, Path: "/2026/beach.jpg", PastState: PastState{Key: string(key.Encode())}}, usb
}

func (b *board) wantContent(name, want string) {
	b.c.t.Helper()
	if got, err := os.ReadFile(b.file(name)); string(got) != want {
		b.c.t.Errorf("%s has %q (%v), want %q", name, got, err, want)
	}
}

// wantBeside checks the number of old copies and staging directories.
func (b *board) wantBeside(want int) {
	b.c.t.Helper()
	if got, _ := filepath.Glob(b.file("") + ".*"); len(got) != want {
		b.c.t.Errorf("beside the volume are %q, want %d entries", got, want)
	}
}

func TestOneFileIsListedDownloadedAndRestored(t *testing.T) {
	c, on, photo, _ := startWithPhotos(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	top := photo
	top.Path = ""
	for recursive, want := range map[bool]string{
		false: "0-favorite.jpg 2026 notes",
		true:  "0-favorite.jpg 2026 2026/beach.jpg notes",
	} {
		list, err := ListFiles.Call(ctx, admin, FilesRequest{PastPath: top, Recursive: recursive})
		var names []string
		for _, f := range list.Files {
			names = append(names, f.Path)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("recursive = %t: got %q (%v), want %q", recursive, got, err, want)
		}
	}
	list, err := ListFiles.Call(ctx, admin, FilesRequest{PastPath: photo})
	want := PastFile{
		Path: "2026/beach.jpg", Type: "file", Bytes: 4, Mode: 0o640, UID: os.Getuid(), GID: os.Getgid(), Modified: photoTime,
	}
	if !slices.Equal(list.Files, []PastFile{want}) {
		t.Errorf("got %+v (%v), want %+v", list, err, want)
	}
	var content bytes.Buffer
	anna := auth.Admin("anna")
	_, err = DownloadFile.Run(ctx, c.Service.Router, anna, DownloadRequest{PastPath: photo, To: &content})
	if content.String() != "sand" {
		t.Errorf("downloaded %q (%v), want sand", &content, err)
	}

	var stopped atomic.Bool
	on.Report(func(p workload.Plan, r *workload.Report) {
		if len(p.Instances) != 1 || p.Instances[0].Stopped || p.Instances[0].Wait != "" {
			stopped.Store(true)
		}
		on.report(p, r)
	})
	done, err := RestorePath.Call(ctx, c.As(auth.RoleOperator), PathRestoreRequest{PastPath: photo, ID: "one"})
	c.Must(err)
	if stopped.Load() {
		t.Error("the service was stopped")
	}
	on.wantContent("2026/beach.jpg", "sand")
	on.wantContent("notes", "new")
	if info, err := os.Stat(on.file("2026/beach.jpg")); err != nil || info.Mode() != 0o640 || !info.ModTime().Equal(photoTime) {
		t.Errorf("the restored file is %v (%v), want its mode and time", info, err)
	}
	if stored, _ := json.Marshal(c.server.operations.Records()); bytes.Contains(stored, []byte("AGE-SECRET-KEY")) {
		t.Errorf("the recovery key is stored: %s", stored)
	}

	detail, err := Show.Call(ctx, admin, ref)
	if err != nil || !slices.Equal(detail.Copies[0].Replaced, []string{done.Replaced}) {
		t.Fatalf("got %+v (%v), want the old copy %q", detail.Copies, err, done.Replaced)
	}
	var archive bytes.Buffer
	_, err = Export.Run(ctx, c.Service.Router, anna, ExportRequest{Volume: ref, Replaced: done.Replaced, To: &archive})
	if !strings.Contains(archive.String(), "ruined") {
		t.Errorf("the export lacks the replaced file: %v", err)
	}
	_, err = Remove.Call(ctx, admin, RemoveRequest{Volume: ref, Old: true})
	c.Must(err)
	on.wantBeside(0)
}

func TestNameThatIsNotUTF8IsListedAndRestored(t *testing.T) {
	c, on, key, _ := startBackedUpShop(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	const latin1, shown = "caf\xe9", `caf\xe9`
	c.Must(os.WriteFile(on.file(latin1), []byte("old"), 0o600))
	_, err := volumebackup.Now.Call(ctx, admin, volumebackup.Selection{Name: ref})
	c.Must(err)

	r := PastPath{Volume: ref, PastState: PastState{Key: string(key.Encode())}}
	list, err := ListFiles.Call(ctx, admin, FilesRequest{PastPath: r})
	if len(list.Files) != 1 || list.Files[0].Path != shown {
		t.Fatalf("got %+v (%v), want only %s", list.Files, err, shown)
	}
	for _, typed := range []string{shown, latin1} {
		c.Must(os.WriteFile(on.file(latin1), []byte("new"), 0o600))
		r.Path = pathArgument(typed)
		_, err = RestorePath.Call(ctx, admin, PathRestoreRequest{PastPath: r})
		c.Must(err)
		on.wantContent(latin1, "old")
	}
}

func TestPathIsRestoredFromAWholeArchive(t *testing.T) {
	c, on, photo, _ := startWithPhotos(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	// Piccolo 1.0 stored the output of GNU tar, in which the second name of a file has no content.
	c.Must(errors.Join(os.Remove(on.file("0-favorite.jpg")), os.Link(on.file("2026/beach.jpg"), on.file("0-favorite.jpg"))))
	archive, err := exec.Command("tar", "-c", "--sort=name", "--format=posix", "-C", on.file(""), ".").Output()
	c.Must(err)
	wanted, err := photo.of(ref).wanted()
	c.Must(err)
	backup, err := c.server.backups.Find(ctx, c.server.places.All()[0].Data, wanted)
	c.Must(err)
	defer backup.Close()
	manifest, err := backup.Store.Manifest(ctx, backup.Name)
	c.Must(errors.Join(err, backup.Store.Delete(ctx, backup.Name)))
	delete(manifest.Meta, "index")
	_, err = backup.Store.Put(ctx, backup.Name, manifest.Meta, func(w io.Writer) error {
		_, err := w.Write(archive)
		return err
	})
	c.Must(errors.Join(err, os.RemoveAll(on.file("2026")), os.WriteFile(on.file("notes"), []byte("newest"), 0o600)))

	photo.Path = "2026"
	if list, err := ListFiles.Call(ctx, admin, FilesRequest{PastPath: photo}); len(list.Files) != 1 {
		t.Errorf("got %+v (%v), want one file", list, err)
	}
	_, err = RestorePath.Call(ctx, admin, PathRestoreRequest{PastPath: photo})
	c.Must(err)
	on.wantContent("2026/beach.jpg", "ruined")
	on.wantContent("notes", "newest")
	on.wantBeside(0)

	photo.Path = "notes"
	_, err = RestorePath.Call(ctx, admin, PathRestoreRequest{PastPath: photo})
	c.Must(err)
	on.wantContent("notes", "new")
	photo.Path = "2027"
	_, err = RestorePath.Call(ctx, admin, PathRestoreRequest{PastPath: photo})
	c.WantError(err, api.KindNotFound, "has no file or directory")
}

func TestFailedRestoreOfAPathChangesNothing(t *testing.T) {
	c, on, photo, usb := startWithPhotos(t)
	wantRefusal := func(r PastPath, kind api.Kind, text string) {
		t.Helper()
		_, err := RestorePath.Call(t.Context(), c.As(auth.RoleAdmin), PathRestoreRequest{PastPath: r})
		c.WantError(err, kind, text)
		on.wantContent("2026/beach.jpg", "ruined")
		on.wantBeside(0)
	}
	at := func(name string) PastPath { return PastPath{Volume: ref, Path: name, PastState: photo.PastState} }
	wantRefusal(at("2026/../../x"), api.KindInvalid, "must stay inside the volume")
	wantRefusal(at("/"), api.KindInvalid, "the whole volume")
	wantRefusal(at("2026/alps.jpg"), api.KindNotFound, "has no file or directory")

	other, err := clusterbackup.NewKey("home", c.CA.Fingerprint(), time.Now())
	c.Must(err)
	wrongKey := photo
	wrongKey.Key = string(other.Encode())
	wantRefusal(wrongKey, api.KindInvalid, "key")

	operator := c.As(auth.RoleOperator)
	_, err = ListFiles.Call(t.Context(), operator, FilesRequest{PastPath: photo})
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = DownloadFile.Call(t.Context(), operator, DownloadRequest{PastPath: photo, To: io.Discard})
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = DownloadFile.Call(t.Context(), c.As(auth.RoleAdmin), DownloadRequest{PastPath: at("2026"), To: io.Discard})
	c.WantError(err, api.KindInvalid, "not a regular file")

	c.Must(filepath.WalkDir(usb, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.Contains(name, "/packs/") || !strings.HasSuffix(name, ".age") {
			return err
		}
		info, err := d.Info()
		return errors.Join(err, os.WriteFile(name, make([]byte, info.Size()), 0o600))
	}))
	wantRefusal(photo, api.KindConflict, "damaged")
}

func TestRestoreOfAPathKeepsLaterWritesIfItsLeaderDies(t *testing.T) {
	c, on, photo, _ := startWithPhotos(t)
	c.crashes <- func(ctx context.Context, _ func(context.Context)) error {
		node := transfer.On(c.server.Host, on.ID)
		patch, err := node.StagePatch(ctx, c.server.places.All()[0].Place, "notes", archiveOf("notes", nil), transfer.Options{})
		if err != nil {
			return err
		}
		decided := operation.Commit(ctx, pathJournal{Patch: &patch})
		_, err = node.ApplyPatch(ctx, patch)
		return errors.Join(decided, err, os.WriteFile(on.file("notes"), []byte("newest"), 0o600))
	}
	photo.Path = "notes"
	done, err := RestorePath.Call(t.Context(), c.As(auth.RoleAdmin), PathRestoreRequest{PastPath: photo, ID: "once"})
	c.Must(err)
	on.wantContent("notes", "newest")
	on.wantBeside(1)
	if kept, err := os.ReadFile(done.Replaced + "/notes"); string(kept) != "new" {
		t.Errorf("the old copy has %q (%v), want new", kept, err)
	}
}

func TestMountsThatARestoredPathWouldDisplace(t *testing.T) {
	app := workload.App{Name: "shop"}
	volume := func(target, subpath string) workload.Mount {
		return workload.Mount{Type: workload.MountVolume, Source: "db00", Target: target, Subpath: subpath}
	}
	bind := func(source, target string) workload.Mount {
		return workload.Mount{Type: workload.MountBind, Source: source, Target: target}
	}
	named := place.Volume{Data: workload.Data{Key: podmanName}}
	onHost := place.Volume{Data: workload.Data{Key: "shop:/srv/db"}, Place: transfer.Place{Path: "/srv/db"}}
	for name, test := range map[string]struct {
		volume place.Volume
		mounts []workload.Mount
		want   string
	}{
		"the whole volume":         {named, []workload.Mount{volume("/db", "")}, ""},
		"a subpath above":          {named, []workload.Mount{volume("/db", "a")}, ""},
		"a subpath beside":         {named, []workload.Mount{volume("/db", "a/bc")}, ""},
		"the path as a subpath":    {named, []workload.Mount{volume("/db", "a/b")}, "/db"},
		"a mount point inside":     {named, []workload.Mount{volume("/db", ""), bind("/srv/x", "/db/a/b/x")}, "/db/a/b/x"},
		"one inside a subpath":     {named, []workload.Mount{volume("/db", "a"), bind("/srv/x", "/db/b")}, "/db/b"},
		"a host path inside":       {onHost, []workload.Mount{bind("/srv/db/a/b/c", "/c")}, "/c"},
		"the host path as a whole": {onHost, []workload.Mount{bind("/srv/db", "/db")}, ""},
	} {
		service := workload.Service{Spec: workload.ContainerSpec{Mounts: test.mounts}}
		if got := mountWithin(app, service, test.volume, "a/b"); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
