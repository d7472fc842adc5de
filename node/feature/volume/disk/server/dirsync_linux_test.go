package server

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"
)

func TestOnlyDirectoriesWithAJournalAreSyncedAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounts a file system")
	}
	image, root := filepath.Join(t.TempDir(), "image"), t.TempDir()
	must(0, command(t.Context(), "sh", "-ec", `mkfs.ext4 -q "$0" 16M; mount -o loop "$0" "$1"; cd "$1"; mkdir files db old gone; : >old/db-journal`, image, root))
	t.Cleanup(func() { must(0, unix.Unmount(root, unix.MNT_DETACH)) })
	events := must(newEvents())
	must(0, reportWrites(events, root))
	w := newJournalWatch("test", os.NewFile(uintptr(events), "events"), slog.New(slog.DiscardHandler))
	defer w.events.Close()
	calls, failure := 0, errors.New("the step cannot start")
	w.set = func(dirs []handle) error {
		if calls++; calls > 1 {
			failure = eachDir(root, dirs, setDirSync)
		}
		return failure
	}
	write := func(name string) { must(0, os.WriteFile(filepath.Join(root, name), []byte("data"), 0o600)) }

	write("db/db-journal")
	w.beforeFlush()
	for i := range 500 { // more events than one read returns
		write(fmt.Sprint("files/my-journal", i))
	}
	for _, dir := range []string{"gone", "db", "old"} {
		write(dir + "/db-journal")
	}
	must(0, os.RemoveAll(filepath.Join(root, "gone")))
	w.beforeFlush()
	for dir, want := range map[string]bool{".": false, "files": false, "db": true, "old": true} {
		f := must(os.Open(filepath.Join(root, dir)))
		if got := must(unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS))&dirSyncFlag != 0; got != want {
			t.Errorf("%s has dirsync: %t, want %t", dir, got, want)
		}
		f.Close()
	}
	write("db/other-journal")
	if w.beforeFlush(); calls != 2 || failure != nil {
		t.Errorf("the step ran %d times, want 2: %v", calls, failure)
	}
}

func TestEachFlushWaitsForASlowStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release, flushed := make(chan error), make(chan bool, 1)
		w := &journalWatch{pending: []handle{{1}}, set: func([]handle) error { return <-release }}
		w.beforeFlush() // must return, because the step may need it
		go func() { w.beforeFlush(); flushed <- true }()
		if synctest.Wait(); len(flushed) > 0 {
			t.Error("the second flush did not wait")
		}
		release <- nil
		if synctest.Wait(); len(flushed) == 0 {
			t.Error("the flush still waits after the step")
		}
	})
}
