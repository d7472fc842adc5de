package container

import (
	"bytes"
	"context"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// restartingMaster sends only half of its archive, unless the request is a repetition.
type restartingMaster struct {
	op.Doer
	archive []byte
}

func (m restartingMaster) Stream(_ context.Context, _, path string, _, out any) error {
	w := out.(io.Writer)
	if strings.Contains(path, "again=true") {
		_, err := w.Write(m.archive)
		return err
	}
	_, _ = w.Write(m.archive[:len(m.archive)/2])
	return api.Interruptedf("lost the connection")
}

func TestInterruptedDownloadStartsOverInTheSamePlace(t *testing.T) {
	source := t.TempDir()
	content := bytes.Repeat([]byte("line\n"), 5000)
	if err := os.WriteFile(filepath.Join(source, "log"), content, 0o600); err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := (tree{top: "/", open: os.OpenRoot}).pack(&archive, source); err != nil {
		t.Fatal(err)
	}
	for destination, want := range map[string]string{"new": "new", ".": "logs"} {
		dir := t.TempDir()
		arg := arguments{First: "shop/web:/logs", Second: filepath.Join(dir, destination)}
		if _, err := copyFiles(t.Context(), restartingMaster{archive: archive.Bytes()}, arg); err != nil {
			t.Fatalf("copy to %s: %v", destination, err)
		}
		entries, _ := os.ReadDir(filepath.Join(dir, want))
		got, _ := os.ReadFile(filepath.Join(dir, want, "log"))
		if len(entries) != 1 || !bytes.Equal(got, content) {
			t.Errorf("%s has %v with %d bytes, want only log with %d", want, entries, len(got), len(content))
		}
	}
}

// restartingNode unpacks each upload, but loses the connection afterwards unless the request is a repetition.
type restartingNode struct{ op.Doer }

func (restartingNode) Stream(_ context.Context, _, path string, in, _ any) error {
	archive, err := io.ReadAll(in.(io.Reader))
	if err != nil {
		return err
	}
	_, text, _ := strings.Cut(path, "?")
	query, err := url.ParseQuery(text)
	if err != nil {
		return err
	}
	err = localTree.unpack(bytes.NewReader(archive), query.Get("path"), "")
	if err != nil || query.Has("again") {
		return err
	}
	return api.Interruptedf("lost the connection")
}

var localTree = tree{top: "/", open: os.OpenRoot, uid: -1, gid: -1}

func TestInterruptedUploadStartsOverInTheSamePlace(t *testing.T) {
	source := t.TempDir()
	runtest.OK(t, os.CopyFS(source, fstest.MapFS{"site/page": {Data: []byte("text")}}))
	for _, c := range []struct{ from, to, want string }{
		{from: "/site/page", to: "/new", want: "new"},
		{from: "/site/page", to: "", want: "page"},
		{from: "/site", to: "/", want: "site/page"},
		{from: "/site", to: "", want: "site/page"},
		{from: "/site/.", to: "/new", want: "new/page"},
		{from: "/site", to: "/new", want: "new/page"},
	} {
		var archive bytes.Buffer
		runtest.OK(t, localTree.pack(&archive, source+c.from))
		for _, first := range []string{source + c.from, "-"} {
			synctest.Test(t, func(t *testing.T) {
				to := newTree(t, nil)
				ctx := op.WithTerminal(t.Context(), op.Terminal{In: bytes.NewReader(archive.Bytes())})
				arg := arguments{First: first, Second: "shop/web:" + to.top + c.to}
				if _, err := copyFiles(ctx, restartingNode{}, arg); err != nil {
					t.Errorf("copy of %s as %s to %q: %v", c.from, first, c.to, err)
				}
				wantFiles(t, to, map[string]string{c.want: "text"})
			})
		}
	}
}

// changingMaster sends the first bytes of one archive, and all of another if the request is a repetition.
type changingMaster struct {
	op.Doer
	before, after []byte
}

func (m changingMaster) Stream(_ context.Context, _, path string, _, out any) error {
	if strings.Contains(path, "again=true") {
		_, err := out.(io.Writer).Write(m.after)
		return err
	}
	_, _ = out.(io.Writer).Write(m.before)
	return api.Interruptedf("lost the connection")
}

func TestInterruptedArchiveContinuesOnStandardOutput(t *testing.T) {
	type files = map[string]string
	archiveOf := func(content files) []byte {
		var archive bytes.Buffer
		runtest.OK(t, newTree(t, content).pack(&archive, "/logs"))
		return archive.Bytes()
	}
	const log = "first line, second line"
	before := files{"logs/a/b": "1", "logs/a-b": log, "logs/z": "2"}
	whole := archiveOf(before)
	inLog := bytes.Index(whole, []byte("second"))
	// continued returns the files on standard output if the connection is lost after cut bytes.
	continued := func(cut int, after files) (to tree, err error) {
		var out bytes.Buffer
		master := changingMaster{before: whole[:cut], after: archiveOf(after)}
		synctest.Test(t, func(t *testing.T) {
			ctx := op.WithTerminal(t.Context(), op.Terminal{Out: &out})
			_, err = copyFiles(ctx, master, arguments{First: "shop/web:/logs", Second: "-"})
		})
		if err != nil {
			return to, err
		}
		if count := bytes.Count(out.Bytes(), []byte("logs/a/b")); count != 1 {
			t.Errorf("cut after %d bytes: the archive has a file %d times", cut, count)
		}
		to = newTree(t, nil)
		return to, to.unpack(&out, "/", "")
	}

	for _, cut := range []int{0, 100, 512, inLog, inLog + 100, len(whole) - 1024, len(whole)} {
		to, err := continued(cut, before)
		runtest.OK(t, err)
		wantFiles(t, to, before)
	}

	to, err := continued(inLog, files{"logs/a/b": "other", "logs/a-b": log + ", third line", "logs/z": "new"})
	runtest.OK(t, err)
	wantFiles(t, to, files{"logs/a/b": "1", "logs/a-b": log, "logs/z": "new"})

	for name, after := range map[string]files{
		"rewritten":           {"logs/a-b": strings.ToUpper(log)},
		"truncated":           {"logs/a-b": log[:15]},
		"deleted":             {"logs/z": "2"},
		"deleted as the last": {"logs/a/b": "1"},
	} {
		if _, err := continued(inLog, after); err == nil || !strings.Contains(err.Error(), `"logs/a-b" has changed`) {
			t.Errorf("the file was %s: got %v, want an error that names it", name, err)
		}
	}
}

func TestRepeatedDownloadWaitsForItsOwnInstance(t *testing.T) {
	instances := []workload.InstanceStatus{
		{Service: "web", Slot: "1", State: workload.StateLost},
		{Service: "web", Slot: "2", State: workload.StateRunning},
	}
	for slot, want := range map[string]bool{"": true, "1": true, "2": false} {
		if got := (Target{Service: "web", Slot: slot}).isAway(instances); got != want {
			t.Errorf("slot %q: away = %t, want %t", slot, got, want)
		}
	}
}
