package transfer

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
)

// runAbandoned runs a job whose caller gave up before the command had started.
func runAbandoned(t *testing.T, j job, input []byte) {
	t.Helper()
	caller, status, err := os.Pipe()
	must(t, err, caller.Close())
	defer status.Close()
	arg, err := json.Marshal(j)
	must(t, err)
	if err := Main(t.Context(), string(arg), bytes.NewReader(input), nil, status); !errors.Is(err, syscall.EPIPE) {
		t.Fatalf("Main returned %v, want a broken pipe", err)
	}
}

func TestAbandonedJobChangesNothing(t *testing.T) {
	archive := gzipped(t, archiveOf(t, tar.Header{Name: "restored"}))
	for _, do := range []string{doStage, doCommit, doSetAside, doRemove, doRemoveOld, doDeliver} {
		t.Run(do, func(t *testing.T) {
			parent := t.TempDir()
			place := Place{Path: filepath.Join(parent, "data")}
			must(t, os.MkdirAll(filepath.Join(place.Path, "present"), 0o755))
			staged, err := inProcess().Stage(t.Context(), place, bytes.NewReader(archive), Options{})
			must(t, err)
			want := transfertest.Describe(t, parent)

			late := job{Do: do, Place: place, ID: newID()}
			switch do {
			case doCommit:
				late.ID = staged.job.ID
			case doDeliver:
				late.Delivery = Delivery{ID: treeOfArchive(archive).Digest()}
			}
			runAbandoned(t, late, archive)

			if got := transfertest.Describe(t, parent); got != want {
				t.Errorf("after the job:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

func TestAbandonedDiscardStillFreesTheSpace(t *testing.T) {
	parent := t.TempDir()
	place := Place{Path: filepath.Join(parent, "data")}
	archive := gzipped(t, archiveOf(t, tar.Header{Name: "restored"}))
	staged, err := inProcess().Stage(t.Context(), place, bytes.NewReader(archive), Options{})
	must(t, err)

	runAbandoned(t, job{Do: doDiscard, Place: place, ID: staged.job.ID}, nil)

	if !isEmpty(parent) {
		t.Errorf("left behind: %q", siblings(place.Path, "."))
	}
}

// The caller of an interrupted commit discards the staged files, while the commit may still be running.
func TestPartlyDiscardedFilesCannotBeCommitted(t *testing.T) {
	place := Place{Path: filepath.Join(t.TempDir(), "data")}
	must(t, os.MkdirAll(filepath.Join(place.Path, "present"), 0o755))
	var files []tar.Header
	for i := range 2000 {
		files = append(files, tar.Header{Name: strconv.Itoa(i)})
	}
	staged, err := inProcess().Stage(t.Context(), place, bytes.NewReader(archiveOf(t, files...)), Options{})
	must(t, err)

	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	must(t, err)
	deletions := os.NewFile(uintptr(fd), "inotify")
	_, err = unix.InotifyAddWatch(fd, place.Path+newSuffix+staged.job.ID, unix.IN_DELETE)
	must(t, err)

	discarded := make(chan struct{})
	go func(s Staged) {
		defer close(discarded)
		defer deletions.Close()
		s.Discard(t.Context())
	}(*staged)
	_, _ = deletions.Read(make([]byte, 4096)) // returns after the first deletion, or fails after the last
	_, err = staged.Commit(t.Context())
	<-discarded

	if err == nil {
		t.Error("the commit succeeded")
	}
	if _, err := os.Stat(filepath.Join(place.Path, "present")); err != nil {
		t.Errorf("the previous contents were replaced: %v", err)
	}
}
