package volume

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/podman"
)

// addWriter adds a running container that can write to a path, and returns the file that stands for its freezer.
func (b *board) addWriter(pid int, path string) string {
	id := strings.Repeat(strconv.Itoa(pid), 64)[:64]
	b.fake.Put(podman.Container{ID: id, Name: id[:8], State: podman.StateRunning, PID: pid, Writable: []string{path}})
	process := filepath.Join(b.fake.Root(), "proc", strconv.Itoa(pid))
	group := filepath.Join(b.fake.Root(), "sys/fs/cgroup/freezer", id)
	b.c.Must(errors.Join(os.MkdirAll(process, 0o700), os.MkdirAll(group, 0o700),
		os.WriteFile(process+"/cgroup", []byte("7:freezer:/"+id+"\n"), 0o600),
		os.WriteFile(group+"/freezer.state", nil, 0o600)))
	return group + "/freezer.state"
}

// wasPaused reports whether a freezer was used and thawed since the last call.
func wasPaused(t *testing.T, freezer string) bool {
	t.Helper()
	state, err := os.ReadFile(freezer)
	if err != nil || strings.Contains(string(state), "FROZEN") || os.Truncate(freezer, 0) != nil {
		t.Fatalf("the freezer is %q, %v", state, err)
	}
	return len(state) > 0
}

// hookWriter calls hook before each write.
type hookWriter struct {
	io.Writer
	hook func()
}

func (w hookWriter) Write(b []byte) (int, error) {
	w.hook()
	return w.Writer.Write(b)
}

func TestBackupAndExportPauseOnlyWritersOfChangedData(t *testing.T) {
	c, on, key, _ := startBackedUpShop(t)
	ctx, anna := t.Context(), auth.Admin("anna")
	dir := filepath.Join(on.volumes, podmanName, "_data")
	service, neighbor := on.addWriter(41, dir), on.addWriter(42, dir+"/sub")
	stranger := on.addWriter(43, dir+"-other")
	fill := func() {
		c.Must(errors.Join(os.WriteFile(dir+"/db", []byte("old"), 0o600), os.WriteFile(dir+"/journal", []byte("hot"), 0o600),
			os.WriteFile(dir+"/video", random(16<<20), 0o600))) // it is read last, and outlasts all buffers
	}
	commit := func() { _ = errors.Join(os.WriteFile(dir+"/db", []byte("new"), 0o600), os.Remove(dir+"/journal")) }
	backUp := func(ctx context.Context) volumebackup.Status {
		list, err := volumebackup.Now.Run(ctx, c.Service.Router, anna, volumebackup.Selection{Name: ref})
		c.Must(err)
		return list[0]
	}

	fill()
	if s := backUp(ctx); s.Archive.Pause != 0 || wasPaused(t, service) {
		t.Errorf("unchanged data was paused: %+v", s)
	}
	fill()
	var once sync.Once
	s := backUp(op.WithProgress(ctx, func(p op.Progress) {
		if p.Done > 1<<20 {
			once.Do(commit)
		}
	}))
	if s.Archive.Pause == 0 || s.Changed || !wasPaused(t, service) || !wasPaused(t, neighbor) || wasPaused(t, stranger) {
		t.Errorf("the backup is %+v, want a pause of the two writers", s)
	}
	restored := func(r RestoreRequest, wantDB string, wantJournal bool) {
		t.Helper()
		r.Volume, r.Key = ref, string(key.Encode())
		_, err := Restore.Run(ctx, c.Service.Router, anna, r)
		c.Must(err)
		db, _ := os.ReadFile(dir + "/db")
		if _, err := os.Stat(dir + "/journal"); string(db) != wantDB || (err == nil) != wantJournal {
			t.Errorf("restored %q, and the journal's error is %v", db, err)
		}
	}
	restored(RestoreRequest{}, "new", false)
	// The second upload began before this time, but has a later state.
	restored(RestoreRequest{At: s.Archive.Time.Add(-time.Millisecond)}, "old", true)

	var archive bytes.Buffer
	out := hookWriter{&archive, func() {
		if archive.Len() > 1<<20 && archive.Len() < 2<<20 {
			commit()
		}
	}}
	_, err := Export.Run(ctx, c.Service.Router, anna, ExportRequest{Volume: ref, To: out})
	c.Must(err)
	files := map[string]string{}
	for entries := tar.NewReader(&archive); ; {
		h, err := entries.Next()
		if err != nil {
			break
		}
		text, _ := io.ReadAll(io.LimitReader(entries, 10))
		files[h.Name] = string(text)
	}
	if files["./db"] != "new" || files["./journal"] != "" || !wasPaused(t, service) {
		t.Errorf("the export has %q, want the state after the commit", files)
	}
}

func TestInconsistentArchiveOfAnOlderReleaseIsNamed(t *testing.T) {
	c, _, key, _ := startBackedUpShop(t)
	ctx, admin := t.Context(), c.As(auth.RoleAdmin)
	st, err := c.server.backups.Open(ctx, "usb")
	c.Must(err)
	defer st.Close()
	name := volumebackup.Dir("shop", "db00") + "/00000001-" + time.Now().UTC().Format("20060102T150405Z") + ".tar.zst.age"
	_, err = st.Put(ctx, name, map[string]string{"changed": "true"}, func(w io.Writer) error {
		archive := tar.NewWriter(w)
		return errors.Join(archive.WriteHeader(&tar.Header{Name: "db", Uid: os.Getuid(), Gid: os.Getgid()}), archive.Close())
	})
	c.Must(err)

	const want = "before 1.1"
	listed, err := volumebackup.ListArchives.Call(ctx, admin, volumebackup.ArchivesRequest{Selection: volumebackup.Selection{Name: ref}})
	if err != nil || !strings.Contains(listed[0].Inconsistent, want) {
		t.Errorf("the list is %+v, %v", listed, err)
	}
	drilled, err := Drill.Call(ctx, admin, DrillRequest{Key: string(key.Encode())})
	if err != nil || !strings.Contains(drilled[0].Inconsistent, want) {
		t.Errorf("the drill found %+v, %v", drilled, err)
	}
	done, err := Restore.Call(ctx, admin, RestoreRequest{Volume: ref, Key: string(key.Encode())})
	if err != nil || !strings.Contains(done[0].Inconsistent, want) {
		t.Errorf("the restore returned %+v, %v", done, err)
	}
}
